//! What is wrong with the status of a Service.

use std::net::IpAddr;

use ferrolb_compat::go::quote::quote;

use super::{
    ALLOCATION_FAILED, ANNOUNCE_FAILED, Classification, Code, Describe, ROLLOUT_TIME, Remedy,
};
use crate::config::pool_index::PoolError;
use crate::ip::{FamilyError, Quoted};
use crate::text::list;

const FOREIGN_STATUS: &str = "if it stays, another program writes the status, or the speaker does not receive the configuration";

/// The status has several IPs of one family, some of them from our pools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnclearStatus(pub FamilyError);

/// # Manual: `unclear-status` (status)
/// Cause: the status has several addresses of one family, and some are from a pool
///
/// Fix: remove the unwanted addresses from the status
impl Describe for UnclearStatus {
    fn classification(&self) -> Classification {
        Classification::error(Code::UnclearStatus, "nolbIPsIPFamily")
    }

    fn message(&self) -> String {
        format!("Failed to retrieve lbIPs family: {}", self.0)
    }

    fn advice(&self) -> String {
        "use one address, or one IPv4 and one IPv6 address".to_owned()
    }
}

/// The API server rejects the status with this error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusRefused(pub String);

/// # Manual: `status-refused` (status)
/// Cause: the API server rejects the status update; the Event contains its response. The controller retries within a minute
///
/// Fix: correct the controller's RBAC or the admission policy
impl Describe for StatusRefused {
    fn classification(&self) -> Classification {
        Classification::error(Code::StatusRefused, "InternalError")
    }

    fn message(&self) -> String {
        format!("Failed to write the status: {}", self.0)
    }

    fn advice(&self) -> String {
        "correct the role or the admission policy".to_owned()
    }
}

/// Another load balancer keeps replacing our IPs in the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherWriter {
    pub ours: Vec<IpAddr>,
    pub theirs: Vec<String>,
}

/// # Manual: `other-writer` (status)
/// Cause: another controller has overwritten the IP in the status more than three times. After ten overwrites in quick succession,
/// FerroLB waits up to a minute between writes. The problem ends when the status has been stable for 30 s
///
/// Fix: on k3s, [disable ServiceLB](install.md#k3s). Elsewhere, disable the other load balancer, or create the Service with its
/// `loadBalancerClass`. The Service then has only the IP from the remaining load balancer
impl Describe for OtherWriter {
    fn classification(&self) -> Classification {
        Classification::error(Code::OtherWriter, ALLOCATION_FAILED)
    }

    fn message(&self) -> String {
        let theirs = list(&self.theirs);
        match &self.ours[..] {
            [] => format!("another program keeps writing [{theirs}] into the status"),
            ours => format!(
                "another program replaces {} in the status by [{theirs}]",
                Quoted(ours)
            ),
        }
    }

    fn advice(&self) -> String {
        "on k3s, set `disable: [servicelb]` on every server; elsewhere, disable the other load balancer or create the Service with its loadBalancerClass. The Service then has only the IP from the remaining load balancer".to_owned()
    }
}

/// The speaker has another configuration than the controller, or another load balancer has written the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsidePools {
    pub addresses: Vec<IpAddr>,
    pub why: PoolError,
}

/// # Manual: `address-outside-pools` (announcement)
/// Cause: the address in the Service's status is in none of the pools that the speaker knows
///
/// Fix: if there is also `config-refused`, restore the IP's range in the ConfigMap. Otherwise, if the problem persists, either another
/// controller writes the status, or the speaker does not receive the configuration: see the speaker's log
impl Describe for OutsidePools {
    fn classification(&self) -> Classification {
        Classification::error(Code::AddressOutsidePools, ANNOUNCE_FAILED)
            .event_after(ROLLOUT_TIME)
            .remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        format!(
            "{} is not announced: assigned IP not allowed by config: {}",
            Quoted(&self.addresses),
            self.why
        )
    }

    fn advice(&self) -> String {
        FOREIGN_STATUS.to_owned()
    }
}

/// The status has this text instead of an IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidStatus(pub String);

impl Describe for InvalidStatus {
    fn classification(&self) -> Classification {
        Classification::error(Code::AddressOutsidePools, ANNOUNCE_FAILED).event_after(ROLLOUT_TIME)
    }

    fn message(&self) -> String {
        format!("invalid load balancer IP {} in the status", quote(&self.0))
    }

    fn advice(&self) -> String {
        FOREIGN_STATUS.to_owned()
    }
}
