use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use super::Pool;

/// Finds the pool of an address. Maps the first address of each CIDR to its last address and the index of its pool.
#[derive(Debug, Clone, Default)]
pub(crate) struct PoolIndex(BTreeMap<IpAddr, (IpAddr, usize)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum PoolError {
    #[error("{0} is not in any address pool")]
    NoPool(IpAddr),
    #[error("{0} is in a different address pool than the first address")]
    OtherPool(IpAddr),
    #[error("{0} ends in .0 or .255, which its address pool avoids")]
    Buggy(IpAddr),
    #[error("{0} is shared, which needs `share: ports` for its address pool")]
    Shared(IpAddr),
}

impl PoolError {
    pub(crate) fn ip(self) -> IpAddr {
        match self {
            Self::NoPool(ip) | Self::OtherPool(ip) | Self::Buggy(ip) | Self::Shared(ip) => ip,
        }
    }
}

impl PoolIndex {
    pub(crate) fn new(pools: &[Pool]) -> Self {
        let cidrs = pools.iter().enumerate().flat_map(|(index, pool)| {
            let cidrs = pool.addresses.iter();
            cidrs.map(move |cidr| (cidr.network(), (cidr.broadcast(), index)))
        });
        Self(cidrs.collect())
    }

    /// The index of the pool.
    pub(crate) fn find(&self, ip: IpAddr) -> Option<usize> {
        let (_, (last, index)) = self.0.range(..=ip).next_back()?;
        (ip <= *last).then_some(*index)
    }

    /// The indices of the pools with an address of this CIDR. An index can occur several times.
    pub(crate) fn overlapping(&self, cidr: IpNet) -> impl Iterator<Item = usize> {
        self.0
            .range(cidr.network()..=cidr.broadcast())
            .map(|(_, (_, index))| *index)
            .chain(self.find(cidr.network()))
    }

    /// The index of the pool that contains all of the addresses.
    ///
    /// # Errors
    /// No pool contains all of them.
    pub(crate) fn find_all(&self, ips: &[IpAddr]) -> Result<usize, PoolError> {
        let mut found = None;
        for ip in ips {
            let index = self.find(*ip).ok_or(PoolError::NoPool(*ip))?;
            if *found.get_or_insert(index) != index {
                return Err(PoolError::OtherPool(*ip));
            }
        }
        // An empty list is in no pool.
        found.ok_or(PoolError::NoPool(Ipv4Addr::UNSPECIFIED.into()))
    }
}
