//! Finds interfaces on which clients send ARP requests for an announced IP, but where the kernel's reverse path filter drops their traffic.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::{Problem, Protocol, ResponderId};

use super::Shared;
use crate::net::return_path::{has_policy_rules, reverse_path_filter, route_to};

/// Thousands of addresses can have the same problem.
const MAX_PROBLEMS: usize = 20;

/// The maximum number of route lookups per search. It is limited because the clients choose the source IPs of their requests.
const MAX_LOOKUPS: usize = 100;

/// For each interface index, the last client that sent an ARP request for an IP.
#[derive(Debug, Default)]
pub(super) struct Askers(Vec<(u32, Ipv4Addr)>);

impl Askers {
    /// The most interfaces to remember, because interfaces come and go with pods.
    const MAX: usize = 8;

    pub(super) fn set(&mut self, interface: u32, host: Ipv4Addr) {
        // RFC 5227: an ARP probe has no sender IP.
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
        let responder = shared.responder(ResponderId {
            interface: index,
            protocol: Protocol::Arp,
        })?;
        let has_address = interface
            .addresses
            .iter()
            .any(|address| address.net.addr().is_ipv4());
        // Linux's `__fib_validate_source`: on an interface without an address, loose mode drops the packets too.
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
            .filter(move |address| !responder.silence.covers_replies(*address))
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
