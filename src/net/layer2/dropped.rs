//! Finds interfaces on which hosts ask for an address, while the kernel's reverse path filter drops what they send there.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::{Problem, Protocol, ResponderId};

use super::Shared;
use crate::net::return_path::{has_policy_rules, reverse_path_filter, route_to};

/// Thousands of addresses can have the same problem.
const MAX_PROBLEMS: usize = 20;

/// Of each search: hosts choose the addresses from which they ask.
const MAX_LOOKUPS: usize = 100;

/// The last host that has asked for an address, with the index of each interface.
#[derive(Debug, Default)]
pub(super) struct Askers(Vec<(u32, Ipv4Addr)>);

impl Askers {
    /// Interfaces come and go with pods.
    const MAX: usize = 8;

    pub(super) fn set(&mut self, interface: u32, host: Ipv4Addr) {
        // RFC 5227: a probe has no address.
        if !host.is_unspecified() {
            self.0.retain(|(index, _)| *index != interface);
            self.0.truncate(Self::MAX - 1);
            self.0.insert(0, (interface, host));
        }
    }
}

pub(super) fn find(shared: &Shared, interfaces: &[Interface]) -> Vec<Problem> {
    let mut asked: BTreeMap<(u32, Ipv4Addr), Vec<IpAddr>> = BTreeMap::new();
    for (ip, address) in &shared.state().addresses {
        for asker in &address.askers.0 {
            asked.entry(*asker).or_default().push(*ip);
        }
    }
    let dropped = |((index, host), addresses): ((u32, Ipv4Addr), Vec<IpAddr>)| {
        let interface = interfaces
            .iter()
            .find(|interface| interface.index == index)?;
        shared.responder(ResponderId {
            interface: index,
            protocol: Protocol::Arp,
        })?;
        let has_address = interface
            .addresses
            .iter()
            .any(|address| address.net.addr().is_ipv4());
        // Linux' `__fib_validate_source`: without an address, the loose mode drops them, too.
        match reverse_path_filter(&interface.name) {
            1 => {}
            2 if !has_address => {}
            _ => return None,
        }
        let answers = route_to(host.into()).ok().map(|route| route.interface);
        let is_dropped =
            answers.as_ref() != Some(&interface.name) && !has_policy_rules(host.into());
        let problems = addresses
            .into_iter()
            .map(move |address| Problem::RequestsDropped {
                address,
                client: host.into(),
                interface: interface.name.clone(),
                has_address,
                answers: answers.clone(),
            });
        is_dropped.then_some(problems)
    };
    let problems = asked.into_iter().take(MAX_LOOKUPS).filter_map(dropped);
    problems.flatten().take(MAX_PROBLEMS).collect()
}
