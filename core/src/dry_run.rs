//! Gives a cluster's objects to the real controller and the speaker's announcer, and writes nothing.
//!
//! `ferrolb preflight`, `status`, `check` and `migrate` predict with a [`DryRun`], so that they need no rules of their own about IPs or
//! routes. Call [`DryRun::apply`] with the objects, then [`DryRun::wait`], and read the result.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_protocols::memberlist::{Metadata, PodNetwork};

use crate::config::sources::{DELETION_DELAY, SETTLE_TIME};
use crate::controller::{Controller, Effect};
use crate::speaker::{Params, Replay};
use crate::view::{Change, ConfigSource, Kind, Node, ObjectKey, Service, StatusWrite};

/// Announces if no node is known. This node has no Node object, so every BGP peer counts as selecting it.
const ANY_NODE: &str = "any";

#[derive(Debug)]
pub struct DryRun {
    pub controller: Controller,
    now: Instant,
    /// The last status write for each Service.
    writes: BTreeMap<ObjectKey, StatusWrite>,
}

impl DryRun {
    /// `controller` has the flags of the installation, and no objects yet.
    pub fn new(now: Instant, controller: Controller) -> Self {
        Self {
            controller,
            now,
            writes: BTreeMap::new(),
        }
    }

    pub fn apply(&mut self, objects: impl IntoIterator<Item = Change>) {
        for change in objects {
            self.controller.apply(change);
        }
        self.controller.apply(Change::Synced(Kind::Services));
        self.controller.pass_time(self.now);
    }

    /// Lets the controller do all that it does when the objects have been unchanged for this long.
    pub fn wait(&mut self, delay: Duration) {
        self.now += delay;
        self.controller.pass_time(self.now);
        while self.controller.reconcile() {}
        while let Some(effect) = self.controller.poll_effect() {
            if let Effect::WriteStatus(write) = effect {
                self.writes.insert(write.key.clone(), write);
            }
        }
    }

    /// Deletes the running controller's configuration in favour of another one, and waits until that has taken effect.
    pub fn switch_to(&mut self, source: &ConfigSource) {
        let mut source = source.clone();
        // The CRDs stay installed. Without them, the controller would keep the custom resources.
        source.resources.get_or_insert_default();
        self.apply([Change::Config(source.into())]);
        self.wait(SETTLE_TIME);
        self.wait(DELETION_DELAY);
    }

    /// The statuses that the controller has written so far.
    pub fn writes(&self) -> Vec<StatusWrite> {
        self.writes.values().cloned().collect()
    }

    /// The IPs that a Service has now.
    pub fn ips(&self, service: &Service) -> Vec<IpAddr> {
        match self.writes.get(&service.key) {
            Some(write) => write.addresses.clone(),
            None => ips_in_status(service),
        }
    }

    /// What speakers on these nodes do with the controller's configuration and IPs, if each Service has a ready endpoint on each node,
    /// and all BGP sessions are established.
    pub fn speakers(&self, params: &Params, nodes: &[Node], services: &[Service]) -> Replay {
        let names: Vec<Arc<str>> = match nodes {
            [] => vec![ANY_NODE.into()],
            _ => nodes.iter().map(|node| node.name.clone()).collect(),
        };
        let config = self
            .controller
            .active_source()
            .map(|source| Change::Config(ConfigSource::clone(source).into()));
        let services = services.iter().map(|service| {
            Change::Service(Box::new(Service {
                needs_no_endpoint: true,
                ..with_status(service, &self.ips(service))
            }))
        });
        let changes = std::iter::once(Change::Speakers(Some(names.iter().cloned().collect())))
            .chain(nodes.iter().cloned().map(Change::Node))
            .chain(config)
            .chain(services);
        let healthy = Metadata {
            pod_network: Some(PodNetwork::Up),
            ..Metadata::default()
        };
        let gossip = names.into_iter().map(|name| (name, healthy.clone()));
        Replay::new(self.now, params.clone(), changes, gossip.collect())
    }
}

pub(crate) fn ips_in_status(service: &Service) -> Vec<IpAddr> {
    service
        .ingress
        .iter()
        .filter_map(|ip| parse_ip(ip))
        .collect()
}

pub(crate) fn with_status(service: &Service, ips: &[IpAddr]) -> Service {
    Service {
        ingress: ips.iter().map(ToString::to_string).collect(),
        ..service.clone()
    }
}
