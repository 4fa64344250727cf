//! The speaker's view of memberlist, which tests and the simulation replace.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_protocols::memberlist::{Metadata, Status};
use tokio::sync::watch;

use crate::net::memberlist::{self, Hosts};

/// The part of memberlist that [`drive`](super::drive) uses.
pub trait Membership: Send + Sync + 'static {
    fn status(&self) -> watch::Receiver<Status>;

    /// See [`memberlist::Handle::hosts`].
    fn hosts(&self) -> watch::Receiver<Hosts>;

    /// See [`memberlist::Handle::revivals`].
    fn revivals(&self) -> watch::Receiver<()>;

    /// See [`memberlist::Handle::set_peers`].
    fn set_peers(&self, addresses: Option<&BTreeSet<IpAddr>>);

    /// Sets what this speaker gossips about itself, such as its subnets and whether it is drained.
    fn set_metadata(&self, metadata: Metadata);

    /// See [`memberlist::Handle::leave`].
    fn leave(&self) -> impl Future<Output = ()> + Send;
}

impl Membership for Arc<memberlist::Handle> {
    fn status(&self) -> watch::Receiver<Status> {
        memberlist::Handle::status(self)
    }

    fn hosts(&self) -> watch::Receiver<Hosts> {
        memberlist::Handle::hosts(self)
    }

    fn revivals(&self) -> watch::Receiver<()> {
        memberlist::Handle::revivals(self)
    }

    fn set_peers(&self, addresses: Option<&BTreeSet<IpAddr>>) {
        // As in MetalLB, all speakers have the same port.
        let port = self.address().port();
        let peer = |ip: &IpAddr| SocketAddr::new(*ip, port);
        memberlist::Handle::set_peers(self, addresses.map(|all| all.iter().map(peer).collect()));
    }

    fn set_metadata(&self, metadata: Metadata) {
        memberlist::Handle::set_metadata(self, metadata);
    }

    fn leave(&self) -> impl Future<Output = ()> + Send {
        memberlist::Handle::leave(self)
    }
}
