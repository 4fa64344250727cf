//! Address families.
//!
//! IPv4-mapped IPv6 addresses are IPv4 everywhere, as in Go's `net.IP`: `ferrolb_compat::go::ip` converts them when it
//! parses text.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::go::quote::quote;

/// The address as a number, used to choose one of several nodes for it.
pub(crate) fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// The family of an address, or the families of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IpFamily {
    V4,
    V6,
    /// One IPv4 and one IPv6 address.
    Dual,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum FamilyError {
    #[error("invalid address {}", quote(.0))]
    Invalid(String),
    #[error("same address family {}", Quoted(.0))]
    Same(Vec<IpAddr>),
    #[error("invalid ips length {0}")]
    Count(usize),
}

impl IpFamily {
    pub(crate) fn of(ip: IpAddr) -> Self {
        match ip {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// The family, or both.
    pub(crate) fn each(self) -> &'static [Self] {
        match self {
            Self::V4 => &[Self::V4],
            Self::V6 => &[Self::V6],
            Self::Dual => &[Self::V4, Self::V6],
        }
    }

    /// # Errors
    /// There must be one address, or one of each family.
    pub(crate) fn of_all(ips: &[IpAddr]) -> Result<Self, FamilyError> {
        match ips {
            [ip] => Ok(Self::of(*ip)),
            [first, second] if Self::of(*first) != Self::of(*second) => Ok(Self::Dual),
            [_, _] => Err(FamilyError::Same(ips.to_vec())),
            _ => Err(FamilyError::Count(ips.len())),
        }
    }
}

impl fmt::Display for IpFamily {
    /// Same format as MetalLB.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "ipv4",
            Self::V6 => "ipv6",
            Self::Dual => "dual",
        })
    }
}

/// Addresses as Go's `%q` prints a list: `["10.0.0.1" "fd00::1"]`.
#[derive(Debug)]
pub struct Quoted<'a>(pub &'a [IpAddr]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted: Vec<String> = self.0.iter().map(|ip| format!("\"{ip}\"")).collect();
        write!(f, "[{}]", quoted.join(" "))
    }
}

/// The union of sorted lists. A single list is shared instead of copied.
pub fn union(lists: &[&Arc<[IpAddr]>]) -> Arc<[IpAddr]> {
    if let [only] = lists {
        return Arc::clone(only);
    }
    list(lists.iter().flat_map(|list| list.iter().copied()).collect())
}

/// A sorted list. An empty one takes no memory, which matters because a speaker keeps two lists for each Service of the cluster.
pub fn list(ips: BTreeSet<IpAddr>) -> Arc<[IpAddr]> {
    match ips.is_empty() {
        true => Arc::default(),
        false => ips.into_iter().collect(),
    }
}
