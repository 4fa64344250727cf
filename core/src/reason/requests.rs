//! Why a Service does not get the IPs or the pool that it requests.

use std::fmt::{self, Display};
use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::ANNOTATION_LOAD_BALANCER_IPS;

use super::{ALLOCATION_FAILED, Classification, Code, Describe, Reason, Remedy};
use crate::config::parse::request_help;
use crate::config::pool_index::PoolError;
use crate::ip::{FamilyError, IpFamily, Quoted};
use crate::text::list;

/// The Service requests a pool that does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownPool {
    pub pool: String,
    /// The pools that the Service can use.
    pub known: Vec<String>,
}

/// # Manual: `unknown-pool` (assignment)
/// Cause: the annotation `address-pool` names a pool that does not exist
///
/// Fix: use one of the pools in the Event, or add the pool to the configuration that the Event names
impl Describe for UnknownPool {
    fn classification(&self) -> Classification {
        Classification::error(Code::UnknownPool, ALLOCATION_FAILED).remedy(Remedy::AddToConfig)
    }

    fn message(&self) -> String {
        let pool = quote(&self.pool);
        if self.known.is_empty() {
            return format!("unknown pool {pool}");
        }
        let known: Vec<String> = self.known.iter().map(|name| visible(name)).collect();
        format!("unknown pool {pool}: this Service can use {}", list(&known))
    }

    fn advice(&self) -> String {
        match parse_ip(&self.pool) {
            Some(ip) => format!(
                "to request an address, use the annotation {ANNOTATION_LOAD_BALANCER_IPS}: {ip}"
            ),
            None => "correct the annotation, or add the pool".to_owned(),
        }
    }
}

/// Quotes a name that has unusual characters, such as a trailing space.
fn visible(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if name.chars().all(is_plain) {
        name.to_owned()
    } else {
        quote(name)
    }
}

/// A pool that has a free address for the Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub pool: String,
    pub addresses: Vec<IpAddr>,
}

impl Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, such as {}", self.pool, list(&self.addresses))
    }
}

/// No pool has the requested IPs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressNotAllowed {
    pub addresses: Vec<IpAddr>,
    pub why: PoolError,
    pub offer: Option<Offer>,
}

/// # Manual: `address-not-allowed` (assignment)
/// Cause: the requested address is in no pool, in another pool than the requested one, or ends in .0 or .255 in a pool with
/// `avoid-buggy-ips`
///
/// Fix: request another address, or add it to the pool
impl Describe for AddressNotAllowed {
    fn classification(&self) -> Classification {
        Classification::error(Code::AddressNotAllowed, ALLOCATION_FAILED)
            .remedy(Remedy::AddToConfig)
    }

    fn message(&self) -> String {
        format!(
            "{} is not allowed in config: {}",
            Quoted(&self.addresses),
            self.why
        )
    }

    fn advice(&self) -> String {
        match (&self.why, &self.offer) {
            (PoolError::Buggy(_), _) => {
                "request another one, or remove avoidBuggyIPs (avoid-buggy-ips) from the pool"
                    .to_owned()
            }
            (PoolError::OtherPool(_), _) => "request both addresses from one pool, or, at the risk of changing the IPs of their Services, merge the pools".to_owned(),
            (_, Some(offer)) => format!("request an address of {offer}, or add this one to a pool"),
            (_, None) => "add it to a pool".to_owned(),
        }
    }

    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            offer: None,
            ..self.clone()
        }))
    }
}

/// The requested IPs are not in the requested pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherPool {
    pub addresses: Vec<IpAddr>,
    pub pool: String,
    pub offer: Option<Offer>,
}

impl Describe for OtherPool {
    fn classification(&self) -> Classification {
        Classification::error(Code::AddressNotAllowed, ALLOCATION_FAILED).remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        format!(
            "requested loadBalancer IP(s) {} is not compatible with requested address pool {}",
            Quoted(&self.addresses),
            self.pool
        )
    }

    fn advice(&self) -> String {
        match &self.offer {
            Some(offer) => format!("request an address of {offer}, or no pool"),
            None => "request no pool, or add addresses to that pool".to_owned(),
        }
    }

    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            offer: None,
            ..self.clone()
        }))
    }
}

/// The requested pool, or that of the requested IPs, is reserved for other Services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolReserved {
    pub pool: String,
    /// Who may use the pool, such as `Services with exposure=internal`.
    pub users: String,
    /// Empty if the Service requests no IP.
    pub addresses: Vec<IpAddr>,
    pub offer: Option<Offer>,
}

/// # Manual: `pool-reserved` (assignment)
/// Cause: `serviceAllocation` reserves the pool for other Services, which the Event describes
///
/// Fix: request another pool, correct the labels of the Service, or widen `serviceAllocation`
impl Describe for PoolReserved {
    fn classification(&self) -> Classification {
        Classification::error(Code::PoolReserved, ALLOCATION_FAILED).remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        let Self { pool, users, .. } = self;
        let has = match &self.addresses[..] {
            [] => String::new(),
            addresses => format!("has {}, and ", list(addresses)),
        };
        format!("pool {pool} not compatible for ip assignment: it {has}is only for {users}")
    }

    fn advice(&self) -> String {
        match (&self.offer, &self.addresses[..]) {
            (Some(offer), []) => format!(
                "request pool {}, or widen its serviceAllocation",
                offer.pool
            ),
            (Some(offer), _) => {
                format!("request an address of {offer}, or widen its serviceAllocation")
            }
            (None, _) => "widen its serviceAllocation, or add a pool".to_owned(),
        }
    }

    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            offer: None,
            ..self.clone()
        }))
    }
}

/// The Service's request for IPs cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidRequest {
    pub why: RequestError,
    pub keeps_address: bool,
}

/// # Manual: `invalid-request` (assignment)
/// Cause: the requested address cannot be parsed, the Service requests addresses in two places, or it is [on
/// hold](migration.md#services-that-would-change) for a step of a migration
///
/// Fix: write IP addresses, separated by commas, in one place. With the Event `LoadBalancerFailed`, the Service still has an IP: request
/// that one to keep it, because any other request changes it
impl Describe for InvalidRequest {
    fn classification(&self) -> Classification {
        let event = if self.keeps_address {
            "LoadBalancerFailed"
        } else {
            ALLOCATION_FAILED
        };
        Classification::error(Code::InvalidRequest, event)
    }

    fn message(&self) -> String {
        self.why.to_string()
    }

    fn advice(&self) -> String {
        let correction = match &self.why {
            RequestError::Both => "remove one of them".to_owned(),
            RequestError::Spec(text) => request_help(text, false),
            RequestError::Annotation(text) => request_help(text, true),
            RequestError::Family(_) => "request one address, or one of each family".to_owned(),
        };
        if self.keeps_address {
            format!(
                "{correction}; request only the current IP to keep it, because any other request can change the IP"
            )
        } else {
            correction
        }
    }

    fn event_message(&self) -> Option<String> {
        self.keeps_address
            .then(|| format!("invalid requested loadbalancer IPs: {}", self.why))
    }
}

/// An invalid request for addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestError {
    Both,
    Spec(String),
    Annotation(String),
    Family(FamilyError),
}

impl Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Both => write!(
                f,
                "service can not have both {ANNOTATION_LOAD_BALANCER_IPS} and svc.Spec.LoadBalancerIP"
            ),
            Self::Spec(text) => write!(f, "invalid spec.loadBalancerIP {}", quote(text)),
            Self::Annotation(text) => {
                write!(f, "invalid {ANNOTATION_LOAD_BALANCER_IPS}: {}", quote(text))
            }
            Self::Family(error) => error.fmt(f),
        }
    }
}

/// The requested IPs are not of the Service's IP family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrongFamily {
    pub addresses: Vec<IpAddr>,
    pub family: IpFamily,
}

/// # Manual: `wrong-family` (assignment)
/// Cause: the requested addresses do not match the IP families of the Service
///
/// Fix: for dual-stack, request one IPv4 and one IPv6 address, or set `ipFamilyPolicy: SingleStack`
impl Describe for WrongFamily {
    fn classification(&self) -> Classification {
        Classification::error(Code::WrongFamily, ALLOCATION_FAILED)
    }

    fn message(&self) -> String {
        format!(
            "requested loadBalancer IP(s) {} does not match the ipFamily of the service, which is {}",
            Quoted(&self.addresses),
            self.family
        )
    }

    fn advice(&self) -> String {
        let Self { addresses, family } = self;
        if *family == IpFamily::Dual {
            "request one IPv4 and one IPv6 address, or set ipFamilyPolicy SingleStack".to_owned()
        } else if addresses.len() > 1 {
            "request one address of that family, or set ipFamilyPolicy: RequireDualStack if the cluster has both".to_owned()
        } else {
            let other = if addresses.iter().all(IpAddr::is_ipv6) {
                "IPv6"
            } else {
                "IPv4"
            };
            format!(
                "request an {family} address, or create the Service with ipFamilies: [{other}] if the cluster has both"
            )
        }
    }
}
