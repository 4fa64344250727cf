//! Released addresses, which go back to the same Service, or to others when all other addresses are in use.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::ranges::is_buggy;
use crate::view::ObjectKey;

/// The maximum number of Services whose released addresses are remembered. The oldest entries are dropped.
const MAX_SERVICES: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct Remembered {
    /// From the oldest to the newest.
    released: BTreeMap<u64, (ObjectKey, Vec<IpAddr>)>,
    services: BTreeMap<ObjectKey, u64>,
    /// Released addresses that no Service has.
    pub(super) free: BTreeMap<IpAddr, u64>,
    last: u64,
}

impl Remembered {
    /// Remembers the addresses that a Service has released. Returns the addresses that are no longer remembered as a result.
    pub(super) fn add(
        &mut self,
        service: &ObjectKey,
        addresses: &[IpAddr],
        is_free: impl Fn(&IpAddr) -> bool,
    ) -> Vec<IpAddr> {
        self.last += 1;
        let free = addresses.iter().filter(|ip| is_free(ip));
        self.free.extend(free.map(|ip| (*ip, self.last)));
        self.services.insert(service.clone(), self.last);
        let released = (service.clone(), addresses.to_vec());
        self.released.insert(self.last, released);
        let is_full = self.released.len() > MAX_SERVICES;
        let first = is_full.then(|| self.released.pop_first()).flatten();
        let Some((number, (service, addresses))) = first else {
            return Vec::new();
        };
        if self.services.get(&service) == Some(&number) {
            self.services.remove(&service);
        }
        let is_last = |ip: &IpAddr| self.free.get(ip) == Some(&number);
        let forgotten: Vec<IpAddr> = addresses.into_iter().filter(is_last).collect();
        for ip in &forgotten {
            self.free.remove(ip);
        }
        forgotten
    }

    /// The addresses that a Service had.
    pub(super) fn of(&self, service: &ObjectKey) -> Option<&[IpAddr]> {
        let (_, addresses) = self.released.get(self.services.get(service)?)?;
        Some(addresses)
    }

    /// The address of a network that was released first.
    pub(super) fn oldest(&self, cidr: &IpNet, avoid_buggy: bool) -> Option<IpAddr> {
        self.released
            .iter()
            .flat_map(|(number, (_, addresses))| addresses.iter().map(move |ip| (number, ip)))
            .find(|(number, ip)| {
                cidr.contains(*ip)
                    && self.free.get(ip) == Some(number)
                    && !(avoid_buggy && is_buggy(**ip))
            })
            .map(|(_, ip)| *ip)
    }
}
