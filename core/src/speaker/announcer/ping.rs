//! Which clients get a reply to ping for the IP of a Service with `loadBalancerSourceRanges`.
//!
//! The speaker replies through a packet socket, before kube-proxy's rules see the request, so it has to apply those ranges itself. All
//! Services count, whichever node announces them, so that the restriction is in place before an IP moves here.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::Command;
use ipnet::IpNet;

use super::claims::Claims;
use super::service::LoadBalancer;

pub(super) type SourceRanges = Arc<[IpNet]>;

/// The source ranges of the Services that have some, by IP.
#[derive(Debug, Default)]
pub(super) struct PingClients(Claims<IpAddr, SourceRanges, SourceRanges>);

impl PingClients {
    /// Adds a Service, or removes it if `change` is -1.
    pub(super) fn count(&mut self, service: &LoadBalancer, change: i32) {
        for ip in service.addresses.iter() {
            match &service.source_ranges {
                Some(ranges) => self.0.count(*ip, ranges, change),
                None => self.0.touch(*ip),
            }
        }
    }

    /// Returns the changes since the last call. A shared IP replies to the clients of each of its Services. `services_with` counts all
    /// Services that have an IP, with or without source ranges.
    pub(super) fn take_commands(&mut self, services_with: impl Fn(IpAddr) -> i32) -> Vec<Command> {
        self.0
            .take_changes(|ip, restricted| {
                let count: i32 = restricted.iter().map(|(_, services)| services).sum();
                let ranges: BTreeSet<IpNet> = restricted
                    .iter()
                    .flat_map(|(ranges, _)| ranges.iter().copied())
                    .collect();
                (count >= services_with(ip)).then(|| ranges.into_iter().collect())
            })
            .into_iter()
            .map(|(ip, ranges)| Command::RestrictPing(ip, ranges))
            .collect()
    }
}
