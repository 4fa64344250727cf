//! A cluster at one moment: its objects, and the program that reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::Program;
use crate::config::sources::SETTLE_TIME;
use crate::controller::Controller;
use crate::dry_run::DryRun;
use crate::speaker::Replay;
use crate::view::{Change, ConfigSnapshot, ConfigSource, Endpoints, Node, ObjectKey, Service};

#[derive(Debug, Clone, Default)]
pub struct State {
    pub program: Program,
    /// Whether the program starts in this state. Otherwise the processes of the previous state keep running, and see the edits.
    pub is_replacement: bool,
    /// The stored configuration if there is one, and then the objects that the API server has. Empty if they are not known.
    pub configs: Vec<ConfigSnapshot>,
    /// Whether the controller has rejected the newest configuration, and uses one that is not in `configs`.
    pub has_earlier_config: bool,
    /// The configuration's objects that the user applies to reach this state, such as `BGPPeer router`. They may be unchanged.
    pub applied_objects: BTreeSet<String>,
    pub services: Vec<Service>,
    /// The nodes with a Ready speaker. Empty if they are not known.
    pub speaker_nodes: Vec<Node>,
    /// Whether `speaker_nodes` is empty because no node has a speaker.
    pub has_no_speakers: bool,
    /// What else the controller watches, such as all nodes and the namespaces.
    pub other_objects: Vec<Change>,
    /// What the readers of these objects have skipped.
    pub unchecked: Vec<Unchecked>,
}

/// Input that could not be read, or that a tool changes before the cluster gets it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unchecked {
    pub subject: Subject,
    /// Names the input and the cause.
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Configuration,
    /// The permissions of the controller.
    Access,
    /// The cluster's Services cannot be listed.
    AllServices,
    SomeServices,
    Nodes,
}

impl Unchecked {
    pub fn new(subject: Subject, message: impl Into<String>) -> Self {
        Self {
            subject,
            message: message.into(),
        }
    }
}

impl State {
    pub fn with_config(self, source: &ConfigSource) -> Self {
        Self {
            configs: vec![source.clone().into()],
            ..self
        }
    }

    /// The configuration objects that the API server has, whether or not the program reads them.
    pub fn newest_config(&self) -> Option<&ConfigSource> {
        self.configs.last().map(|snapshot| &snapshot.source)
    }

    /// Also those without a speaker.
    pub fn all_nodes(&self) -> Vec<Node> {
        self.other_objects
            .iter()
            .filter_map(|object| match object {
                Change::Node(node) => Some(node.clone()),
                _ => None,
            })
            .collect()
    }

    /// Why a controller rejects the newest configuration, if all that is known of its active one is the Services' IPs.
    pub fn rejection(&self, now: Instant) -> Option<String> {
        let controller = self.start(now, &[]).controller;
        match controller.refused() {
            Some((_, error)) => Some(error.to_owned()),
            None => controller
                .check_statuses(&self.services)
                .err()
                .map(|error| error.to_string()),
        }
    }

    /// Whether the configuration has the setting `controller-only`.
    pub fn is_controller_only(&self, now: Instant) -> bool {
        self.start(now, &[]).controller.is_controller_only()
    }

    /// Whether a Service that matters to the load balancer differs in the next state.
    pub fn has_other_services_than(&self, next: &Self) -> bool {
        self.load_balancers() != next.load_balancers()
    }

    /// For each Service, the nodes that would announce it if they had one of its pods.
    pub fn eligible_nodes(&self, now: Instant) -> BTreeMap<ObjectKey, BTreeSet<Arc<str>>> {
        let run = self.start(now, &self.services);
        let speakers = self.speakers(&run, None);
        self.load_balancers()
            .into_iter()
            .map(|(key, service)| {
                (
                    key.clone(),
                    self.nodes_for(&speakers, key, &run.ips(service)),
                )
            })
            .collect()
    }

    /// The speakers of this state, if each Service has a ready endpoint on each node.
    pub(crate) fn replay(&self, now: Instant) -> Replay {
        self.speakers(&self.start(now, &self.services), None)
    }

    /// Like [`State::eligible_nodes`], for one Service with these IPs. `speakers` assumes a ready endpoint on each node.
    pub(super) fn nodes_for(
        &self,
        speakers: &Replay,
        key: &ObjectKey,
        ips: &[IpAddr],
    ) -> BTreeSet<Arc<str>> {
        let Some(explanation) = speakers.explain(key).filter(|_| !ips.is_empty()) else {
            return BTreeSet::new();
        };
        let has_routes = |node: &Arc<str>| {
            !explanation.peers.is_empty() && ips.iter().all(|ip| speakers.has_route(node, key, *ip))
        };
        self.speaker_nodes
            .iter()
            .map(|node| node.name.clone())
            .filter(has_routes)
            .chain(explanation.candidates.iter().cloned())
            .collect()
    }

    fn load_balancers(&self) -> BTreeMap<&ObjectKey, &Service> {
        self.services
            .iter()
            .filter(|service| service.is_load_balancer)
            .map(|service| (&service.key, service))
            .collect()
    }

    pub(super) fn has_known_config(&self) -> bool {
        !self.configs.is_empty() && !self.has_earlier_config
    }

    /// A controller that has started in this state with these Services. Deleted objects of the stored configuration still count.
    pub(super) fn start(&self, now: Instant, services: &[Service]) -> DryRun {
        let program = &self.program;
        let configs = self
            .configs
            .iter()
            .map(|config| program.read_config(config));
        let services = services.iter().map(|service| program.read_service(service));
        let mut run = DryRun::new(now, Controller::new(program.effective_params().classes));
        run.apply(
            configs
                .map(Change::Config)
                .chain(self.other_objects.iter().cloned())
                .chain(services.map(Box::new).map(Change::Service)),
        );
        run.wait(SETTLE_TIME);
        run
    }

    /// Without `endpoints`, each Service has a ready endpoint on each node.
    pub(super) fn speakers(&self, run: &DryRun, endpoints: Option<&[Endpoints]>) -> Replay {
        let services = self
            .services
            .iter()
            .filter(|_| !self.has_no_speakers)
            .map(|service| self.program.read_service(service));
        run.speakers(
            &self.program.effective_params(),
            &self.speaker_nodes,
            services,
            endpoints,
        )
    }
}

/// The nodes that can be elected to announce a Service by layer 2.
pub(crate) fn candidates(speakers: &Replay, service: &ObjectKey) -> BTreeSet<Arc<str>> {
    speakers
        .explain(service)
        .into_iter()
        .flat_map(|explanation| explanation.candidates)
        .collect()
}
