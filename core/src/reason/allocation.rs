//! Why a Service gets no IP from the pools, or only one of two.

use std::fmt::{self, Display};
use std::net::IpAddr;

use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::ANNOTATION_ADDRESS_POOL;

use super::{
    ALLOCATION_FAILED, APPLY_TIME, AddressInUse, Classification, Code, Describe, PortInUse, Reason,
    Remedy, SharingConflict,
};
use crate::ip::{FamilyError, IpFamily};
use crate::ip_conflicts::IpOwner;
use crate::text::{list, reasons_of_each};
use crate::view::ObjectKey;

/// No pool has a free IP for the Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoFreeAddress {
    pub family: IpFamily,
    /// The pool that the Service requests.
    pub requested: Option<String>,
    pub pools: Vec<(String, PoolReason)>,
}

/// # Manual: `no-free-address` (assignment)
/// Cause: no pool has an address for this Service; the Event has the reason for each pool
///
/// Fix: if the pool is full, add addresses. If it has `auto-assign: false`, request it with `metallb.universe.tf/address-pool`. If it
/// is reserved, correct the labels of the Service or widen `serviceAllocation`. For dual-stack, add unused addresses so that one
/// pool has both IP families
impl Describe for NoFreeAddress {
    fn classification(&self) -> Classification {
        let needs_pool = self
            .pools
            .iter()
            .all(|(_, why)| matches!(why, PoolReason::Reserved(_)));
        let remedy = if needs_pool {
            Remedy::AddToConfig
        } else {
            Remedy::ExtendPool
        };
        Classification::error(Code::NoFreeAddress, ALLOCATION_FAILED).remedy(remedy)
    }

    fn message(&self) -> String {
        let family = self.family;
        match (&self.requested, &self.pools[..]) {
            (_, []) => "no available IPs: no address pool is configured".to_owned(),
            (Some(name), [(_, why)]) => format!(
                "no available IPs in pool {} for {family} IPFamily: {why}",
                quote(name)
            ),
            (_, pools) => format!(
                "no available IPs for {family} IPFamily{}",
                reasons_of_each(pools)
            ),
        }
    }

    fn advice(&self) -> String {
        let reasons = || self.pools.iter().map(|(_, why)| why);
        if self.pools.is_empty() {
            return "add an address pool".to_owned();
        }
        let conflict = self.conflict();
        // The sharing keys are the same, so the user wants to share.
        let wants_sharing = conflict
            .and_then(Reason::get::<AddressInUse>)
            .is_some_and(|conflict| conflict.why == SharingConflict::Backend);
        let is_full = conflict.is_some_and(Reason::is::<PortInUse>)
            || reasons().any(|why| matches!(why, PoolReason::Full | PoolReason::FullWithHosts(_)));
        let manual_pool = self
            .pools
            .iter()
            .find(|(_, why)| *why == PoolReason::NoAutoAssign);
        if is_full && !wants_sharing {
            "add addresses to a pool".to_owned()
        } else if let Some(conflict) = conflict {
            conflict.fix()
        } else if reasons().any(|why| *why == PoolReason::NoFamily(IpFamily::Dual)) {
            "put unused addresses of both families into one pool, or set ipFamilyPolicy: SingleStack".to_owned()
        } else if reasons().any(|why| matches!(why, PoolReason::NoFamily(_))) {
            "put addresses of the Service's family into a pool".to_owned()
        } else if let Some((pool, _)) = manual_pool {
            format!("set the annotation {ANNOTATION_ADDRESS_POOL}: {pool}")
        } else {
            "correct the namespace or the labels of the Service, or add a pool for it".to_owned()
        }
    }

    fn holders(&self) -> &[ObjectKey] {
        self.conflict()
            .map_or(&[], |conflict| conflict.inner.holders())
    }

    fn without_details(&self) -> Option<Reason> {
        self.map_conflicts(Reason::without_details)
    }

    fn without_secrets(&self) -> Option<Reason> {
        self.map_conflicts(Reason::without_secrets)
    }
}

impl NoFreeAddress {
    /// The sharing conflict of the first pool that has one.
    fn conflict(&self) -> Option<&Reason> {
        self.pools.iter().find_map(|(_, why)| match why {
            PoolReason::InUse(conflict) => Some(conflict),
            _ => None,
        })
    }

    /// Replaces the sharing conflicts of all pools. `None`: there are none.
    fn map_conflicts(&self, replace: fn(&Reason) -> Reason) -> Option<Reason> {
        if !self
            .pools
            .iter()
            .any(|(_, why)| matches!(why, PoolReason::InUse(_)))
        {
            return None;
        }
        let mut copy = self.clone();
        for (_, why) in &mut copy.pools {
            if let PoolReason::InUse(conflict) = why {
                *conflict = replace(conflict);
            }
        }
        Some(Reason::new(copy))
    }
}

/// Why a pool has no address for a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolReason {
    Full,
    /// Other devices or nodes have some of the addresses.
    FullWithHosts(Vec<(IpAddr, IpOwner)>),
    /// The Service cannot share an address that has its sharing key, or the only address: [`AddressInUse`] or
    /// [`PortInUse`].
    InUse(Reason),
    NoAutoAssign,
    /// For others, such as `Services with exposure=internal`.
    Reserved(String),
    NoFamily(IpFamily),
}

impl Display for PoolReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("all addresses are in use"),
            Self::FullWithHosts(owners) => {
                let owners: Vec<String> = owners
                    .iter()
                    .map(|(ip, owner)| format!(" {ip} by {owner}"))
                    .collect();
                write!(f, "all addresses are in use,{}", list(&owners))
            }
            Self::InUse(conflict) => match conflict.get() {
                Some(AddressInUse {
                    address,
                    holders,
                    why,
                    ..
                }) => {
                    write!(f, "{address} belongs to {}, ", list(holders))?;
                    match why {
                        SharingConflict::Existing => f.write_str("which does not share it"),
                        why => write!(f, "but {why}"),
                    }
                }
                None => conflict.fmt(f),
            },
            Self::NoAutoAssign => f.write_str("auto-assign is false"),
            Self::Reserved(users) => write!(f, "only for {users}"),
            Self::NoFamily(IpFamily::Dual) => f.write_str("not both IPv4 and IPv6 addresses"),
            Self::NoFamily(family) => write!(f, "no {family} addresses"),
        }
    }
}

/// A Service that prefers both IP families lacks one, which only another pool than its own has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OneFamily {
    pub missing: IpFamily,
    pub pool: String,
    pub other: String,
    /// Whether the Service's IP is of the family of its first cluster IP.
    pub has_primary_family: bool,
}

/// # Manual: `one-family` (settings)
/// Cause: a Service with `PreferDualStack` has one address, because IPv4 and IPv6 addresses are in different pools
///
/// Fix: add unused addresses of the missing family to the Service's pool. `ipFamilyPolicy: SingleStack` keeps only an IP of the Service's
/// first family, and merging the pools takes the IP from each Service that requests the removed one
impl Describe for OneFamily {
    fn classification(&self) -> Classification {
        Classification::warning(Code::OneFamily, "LoadBalancerFailed")
    }

    fn message(&self) -> String {
        let Self {
            missing,
            pool,
            other,
            ..
        } = self;
        format!(
            "no {missing} address with ipFamilyPolicy PreferDualStack: a Service uses only one pool, and {pool} has none, only {other}"
        )
    }

    fn advice(&self) -> String {
        let Self {
            missing,
            pool,
            other,
            ..
        } = self;
        // SingleStack leaves only the family of the first cluster IP.
        let single_stack = if self.has_primary_family {
            ", or set ipFamilyPolicy: SingleStack"
        } else {
            ""
        };
        format!(
            "add unused {missing} addresses to pool {pool}{single_stack}; merging {pool} and {other} into one pool can change the IPs of their Services"
        )
    }
}

/// The IP family of the Service cannot be derived from its cluster IPs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidClusterIps {
    pub why: FamilyError,
    pub keeps_address: bool,
}

/// # Manual: `invalid-cluster-ips` (assignment)
/// Cause: `spec.clusterIPs` does not contain exactly one address per IP family
///
/// Fix: recreate the Service, and request its current IP to keep it
impl Describe for InvalidClusterIps {
    fn classification(&self) -> Classification {
        let event = if self.keeps_address {
            "noclusterIPsIPFamily"
        } else {
            ALLOCATION_FAILED
        };
        Classification::error(Code::InvalidClusterIps, event)
    }

    fn message(&self) -> String {
        format!("Failed to retrieve clusterIPs family: {}", self.why)
    }

    fn advice(&self) -> String {
        String::new()
    }
}

/// A pool selects namespaces by their labels, and the controller does not know the Service's Namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownNamespace;

/// # Manual: `unknown-namespace` (assignment)
/// Cause: a pool has `namespaceSelectors`, and the controller has no RBAC permission to read Namespaces
///
/// Fix: allow the controller to list and watch `namespaces`, as the RBAC rules in FerroLB's manifest do. A Service that its pool does not
/// select then loses its IP
impl Describe for UnknownNamespace {
    fn classification(&self) -> Classification {
        Classification::error(Code::UnknownNamespace, ALLOCATION_FAILED).event_after(APPLY_TIME)
    }

    fn message(&self) -> String {
        "an IPAddressPool selects namespaces by their labels, but the controller cannot read the Namespace".to_owned()
    }

    fn advice(&self) -> String {
        "apply the roles of FerroLB's manifest, which changes the IP of each Service that its pool does not select".to_owned()
    }
}
