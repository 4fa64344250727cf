//! Why a Service cannot share an IP with the Services that have it, or not as configured.

use std::fmt::{self, Display};
use std::net::IpAddr;

use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::ANNOTATION_ALLOW_SHARED_IP;

use super::{
    ALLOCATION_FAILED, ANNOUNCE_FAILED, APPLY_TIME, Classification, Code, Describe, Reason,
};
use crate::text::list;
use crate::view::{ObjectKey, Port};

/// Other Services have the IP, and the rules for sharing are not met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressInUse {
    pub service: ObjectKey,
    pub address: IpAddr,
    pub holders: Vec<ObjectKey>,
    pub why: SharingConflict,
    /// Whether a common port would prevent sharing anyway.
    pub has_same_port: bool,
}

/// # Manual: `address-in-use` (assignment)
/// Cause: another Service has the requested address, and the two cannot share it
///
/// Fix: give the pending Service the other's `metallb.universe.tf/allow-shared-ip`, or set it on both if neither has one. They must use
/// different ports, and either both have `externalTrafficPolicy: Cluster`, or both have `Local` and the same selector. Editing Services
/// that already share the IP [can change it](services.md#edit-services-that-share-an-ip)
impl Describe for AddressInUse {
    fn classification(&self) -> Classification {
        Classification::error(Code::AddressInUse, ALLOCATION_FAILED)
    }

    fn message(&self) -> String {
        let Self {
            service,
            address,
            why,
            ..
        } = self;
        let holders = list(&self.holders);
        format!(
            "can't change sharing key for \"{service}\", address also in use by {holders}: {why} ({address})"
        )
    }

    fn advice(&self) -> String {
        if self.has_same_port {
            "use another address, because both Services have the same port".to_owned()
        } else if self.why == SharingConflict::Backend {
            let all = if self.holders.len() > 1 {
                "all"
            } else {
                "both"
            };
            format!(
                "give this Service the other's externalTrafficPolicy, and with Local its selector; or request the IP in each Service to keep it, then set externalTrafficPolicy Cluster on {all}"
            )
        } else if self.why != SharingConflict::Existing {
            format!("copy {ANNOTATION_ALLOW_SHARED_IP} from the other Service to this one")
        } else if self.holders.len() > 1 {
            // Only `share: ports` lets several Services without a key have one IP. Each of them would lose the IP with a key.
            format!(
                "remove {ANNOTATION_ALLOW_SHARED_IP} from this Service, because the others share the IP by their ports"
            )
        } else {
            format!("set the same {ANNOTATION_ALLOW_SHARED_IP} on both Services")
        }
    }

    fn holders(&self) -> &[ObjectKey] {
        &self.holders
    }

    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            holders: Vec::new(),
            ..self.clone()
        }))
    }

    fn without_secrets(&self) -> Option<Reason> {
        let SharingConflict::Key { is_similar, .. } = self.why else {
            return None;
        };
        let why = SharingConflict::Key {
            ours: String::new(),
            is_similar,
        };
        Some(Reason::new(Self {
            why,
            ..self.clone()
        }))
    }
}

/// Why two Services cannot share an address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharingConflict {
    Existing,
    New,
    /// The sharing keys differ. That of the other Service stays secret: each Service with it can share the address.
    Key {
        /// Empty where others can read it.
        ours: String,
        is_similar: bool,
    },
    Backend,
}

impl Display for SharingConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Existing => f.write_str("existing service does not allow sharing"),
            Self::New => f.write_str("new service does not allow sharing"),
            Self::Key { ours, is_similar } => {
                f.write_str("the sharing keys differ")?;
                if *is_similar {
                    f.write_str(" only in blanks or capitals")?;
                }
                if !ours.is_empty() {
                    write!(f, ", this one is {}", quote(ours))?;
                }
                Ok(())
            }
            Self::Backend => f.write_str("externalTrafficPolicy or selector differ"),
        }
    }
}

/// Another Service uses the same port on the shared IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortInUse {
    pub port: Port,
    pub address: IpAddr,
    pub by: ObjectKey,
}

/// # Manual: `port-in-use` (assignment)
/// Cause: another Service uses the same port of the shared address
///
/// Fix: use another port or address for the pending Service
impl Describe for PortInUse {
    fn classification(&self) -> Classification {
        Classification::error(Code::PortInUse, ALLOCATION_FAILED)
    }

    fn message(&self) -> String {
        let Self { port, address, by } = self;
        format!(
            "port {}/{} is already in use on \"{address}\", by {by}",
            port.protocol, port.port
        )
    }

    fn advice(&self) -> String {
        "use another port or address for this Service".to_owned()
    }

    fn holders(&self) -> &[ObjectKey] {
        std::slice::from_ref(&self.by)
    }

    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            by: ObjectKey::default(),
            ..self.clone()
        }))
    }
}

/// A Service that is being deleted, and keeps its IP until its finalizers are removed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DeletedHolder {
    pub(super) service: ObjectKey,
    /// The first of them.
    pub(super) finalizer: String,
}

impl DeletedHolder {
    pub(super) fn advice(&self) -> String {
        format!(
            "wait until Service {} is gone, or remove its finalizer if no controller handles that any more",
            self.service
        )
    }
}

impl Display for DeletedHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, finalizer } = self;
        write!(
            f,
            "{service} is being deleted, and waits for the finalizer {}",
            quote(finalizer)
        )
    }
}

/// The Services that share an IP match L2Advertisements that select or prefer different nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvertisementsDiffer {
    pub address: IpAddr,
    pub advertisements: Vec<String>,
}

/// # Manual: `advertisements-differ` (settings)
/// Cause: Services that share an IP match L2Advertisements that select or prefer different nodes. One node announces the IP for all
/// of them, although not every advertisement may select that node
///
/// Fix: edit the `serviceSelectors` so that the same L2Advertisements select the Services. Editing their labels instead changes an IP whose
/// pool no longer selects the Service
impl Describe for AdvertisementsDiffer {
    fn classification(&self) -> Classification {
        Classification::warning(Code::AdvertisementsDiffer, ANNOUNCE_FAILED).event_after(APPLY_TIME)
    }

    fn message(&self) -> String {
        format!(
            "the Services that share {} match the L2Advertisements {}, which select different nodes: one node announces the IP for all of them",
            self.address,
            list(&self.advertisements)
        )
    }

    fn advice(&self) -> String {
        "let the same L2Advertisements select these Services: edit the serviceSelectors, or the labels of the Services, which can change an IP of a reserved pool".to_owned()
    }
}
