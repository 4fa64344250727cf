//! The conditions under which a history runs. They decide what is judged, and hold from its start to its end.

use std::net::IpAddr;

use super::invariants::Exception;
use super::lan::{self, DISTANT_ADDRESS};

/// Each cluster with several nodes has this one, and no event removes it or requests its IP.
pub(crate) const DISTANT_NODE: usize = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Kind {
    /// The events follow each other as written, and all invariants apply.
    #[default]
    Scenario,
    /// Each fault or operation ends, and the cluster settles, before the next begins. All invariants apply.
    OneAtATime,
    /// Faults overlap. Only the checks without exceptions apply, and lost connections, hangs and outages are counted.
    AnyAtOnce,
}

/// The manifest and the number of nodes are in the [`History`](super::history::History).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Environment {
    #[default]
    Usual,
    ClosedGossipPort,
    /// The port is closed too, and [`DISTANT_NODE`] is in another subnet than the clients and the other nodes.
    ClosedPortAndTwoSubnets,
    NoMemberlist,
    /// The switch drops the packets that nodes pass on.
    SourceGuard,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Conditions {
    pub(crate) kind: Kind,
    pub(crate) environment: Environment,
    /// Whether the cluster has `defaults: metallb`. Only the totals of such a run are of interest.
    pub(crate) is_control: bool,
    /// An exception that does not apply, to show that a history needs it.
    pub(crate) without: Option<Exception>,
}

impl Conditions {
    pub(crate) fn has_gossip(self) -> bool {
        !self.has_closed_port() && self.environment != Environment::NoMemberlist
    }

    pub(crate) fn has_closed_port(self) -> bool {
        matches!(
            self.environment,
            Environment::ClosedGossipPort | Environment::ClosedPortAndTwoSubnets
        )
    }

    /// Whether a node is outside the clients' subnet, so that it can serve no layer 2 IP.
    pub(crate) fn is_distant(self, node: usize) -> bool {
        self.environment == Environment::ClosedPortAndTwoSubnets && node == DISTANT_NODE
    }

    /// The IP of a node, and of its speaker pod.
    pub(crate) fn address(self, node: usize) -> IpAddr {
        if self.is_distant(node) {
            DISTANT_ADDRESS.addr().into()
        } else {
            lan::address(node)
        }
    }

    /// Whether each reset, hang, move and outage needs a reason or an exception.
    pub(crate) fn judges_singly(self) -> bool {
        self.kind != Kind::AnyAtOnce && !self.is_control
    }

    pub(crate) fn allows(self, exception: Exception) -> bool {
        self.without != Some(exception)
    }
}
