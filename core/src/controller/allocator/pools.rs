use std::net::IpAddr;

use ipnet::IpNet;

use super::ranges::is_buggy;
use crate::config::Pool;
use crate::config::pool_index::{PoolError, PoolIndex};
use crate::status::{PoolUsage, Usage};

/// The pools in configured order.
#[derive(Debug, Default)]
pub(super) struct Pools {
    index: PoolIndex,
    pub(super) pools: Vec<Pool>,
    pub(super) usage: Vec<PoolUsage>,
}

impl PoolUsage {
    fn of_unused(pool: &Pool) -> Self {
        let mut usage = Self {
            name: pool.name.clone(),
            ..Self::default()
        };
        for cidr in &pool.addresses {
            let capacity = &mut usage.family(cidr.network()).capacity;
            *capacity = capacity.saturating_add(size(cidr, pool.avoid_buggy_ips));
        }
        usage
    }

    /// The usage of the address family of `ip`.
    fn family(&mut self, ip: IpAddr) -> &mut Usage {
        match ip {
            IpAddr::V4(_) => &mut self.v4,
            IpAddr::V6(_) => &mut self.v6,
        }
    }

    pub fn total(&self) -> Usage {
        Usage {
            capacity: self.v4.capacity.saturating_add(self.v6.capacity),
            in_use: self.v4.in_use + self.v6.in_use,
        }
    }
}

impl Pools {
    pub(super) fn new(pools: &[Pool]) -> Self {
        Self {
            index: PoolIndex::new(pools),
            pools: pools.to_vec(),
            usage: pools.iter().map(PoolUsage::of_unused).collect(),
        }
    }

    pub(super) fn find(&self, ips: &[IpAddr]) -> Result<&Pool, PoolError> {
        let index = self.index.find_all(ips)?;
        let pool = &self.pools[index];
        match ips.iter().find(|ip| is_buggy(**ip)) {
            Some(ip) if pool.avoid_buggy_ips => Err(PoolError::Buggy(*ip)),
            _ => Ok(pool),
        }
    }

    /// Changes the number of Services in the pool of these addresses.
    pub(super) fn count_service(&mut self, addresses: &[IpAddr], change: i64) {
        if let Some(index) = addresses.first().and_then(|ip| self.index.find(*ip)) {
            self.usage[index].services += change;
        }
    }

    /// Changes the number of addresses in use in the pool of an address.
    pub(super) fn count(&mut self, ip: IpAddr, change: i64) {
        if let Some(index) = self.index.find(ip) {
            self.usage[index].family(ip).in_use += change;
        }
    }
}

/// The number of addresses that Services can have.
fn size(cidr: &IpNet, avoid_buggy_ips: bool) -> i64 {
    let host_bits = cidr.max_prefix_len() - cidr.prefix_len();
    if host_bits >= 62 {
        return i64::MAX;
    }
    let buggy = match host_bits {
        _ if !avoid_buggy_ips || cidr.network().is_ipv6() => 0,
        0 => i64::from(is_buggy(cidr.network())),
        1..8 => i64::from(is_buggy(cidr.network())) + i64::from(is_buggy(cidr.broadcast())),
        _ => 2 << (host_bits - 8),
    };
    (1 << host_bits) - buggy
}
