//! A controller with an API server in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use ferrolb_core::controller::{Controller, Effect};
use ferrolb_core::reason::report::Reporter;
use ferrolb_core::view::{
    Change, ConfigSource, Kind, KubernetesEvent, ObjectKey, Service, StatusWrite,
};

/// The number of steps after which [`Model::settle`] panics.
const LIMIT: usize = 10_000;

pub(crate) struct Model {
    pub(crate) controller: Controller,
    pub(crate) services: BTreeMap<String, Service>,
    pub(crate) events: Vec<KubernetesEvent>,
    reporter: Reporter,
    /// Changes that the controller has not received yet.
    pub(crate) changes: VecDeque<Change>,
    /// Status writes that the API server has not processed yet.
    pub(crate) writes: VecDeque<StatusWrite>,
    config_map: Option<ConfigSource>,
    version: u64,
}

impl Model {
    /// An empty cluster.
    pub(crate) fn new() -> Self {
        Self {
            controller: Controller::default(),
            services: BTreeMap::new(),
            events: Vec::new(),
            reporter: Reporter::default(),
            changes: [Change::Synced(Kind::Services)].into(),
            writes: VecDeque::new(),
            config_map: None,
            version: 0,
        }
    }

    /// Replaces the controller; its pending writes are lost.
    pub(crate) fn restart(&mut self) {
        self.controller = Controller::default();
        self.reporter = Reporter::default();
        self.writes.clear();
        let services = self.services.values().cloned();
        self.changes = services
            .map(|service| Change::Service(Box::new(service)))
            .collect();
        self.changes.push_back(Change::Synced(Kind::Services));
        let config_map = match &self.config_map {
            Some(map) => Change::Config(map.clone().into()),
            None => Change::Config(Default::default()),
        };
        // Either watch may be the first.
        if self.version.is_multiple_of(2) {
            self.changes.push_front(config_map);
        } else {
            self.changes.push_back(config_map);
        }
    }

    pub(crate) fn configure(&mut self, text: &str) {
        let map = ConfigSource {
            resources: None,
            key: ObjectKey::new("metallb-system", "config"),
            uid: "config-uid".into(),
            config: Some(text.into()),
            settings: None,
            ..ConfigSource::default()
        };
        self.config_map = Some(map.clone());
        self.changes.push_back(Change::Config(map.into()));
    }

    /// Creates or changes a Service.
    pub(crate) fn put(&mut self, mut service: Service) {
        let name = service.key.to_string();
        service.resource_version = self.next_version();
        service.uid = match self.services.get(&name) {
            Some(old) => old.uid.clone(),
            None => format!("uid-{}", self.version).into(),
        };
        self.services.insert(name, service.clone());
        self.changes.push_back(Change::Service(Box::new(service)));
    }

    pub(crate) fn delete(&mut self, name: &str) {
        if let Some(service) = self.services.remove(name) {
            self.changes.push_back(Change::ServiceDeleted(service.key));
        }
    }

    /// Runs until nothing is left to do.
    pub(crate) fn settle(&mut self) {
        for _ in 0..LIMIT {
            while self.apply_change() || self.do_write() {}
            if !self.settle_once() && self.writes.is_empty() {
                let problems = self.controller.problems();
                let events = self.reporter.update(problems, Instant::now());
                return self.events.extend(events);
            }
        }
        panic!("the controller does not settle");
    }

    /// Sends the next change to the controller. Returns whether there was one.
    pub(crate) fn apply_change(&mut self) -> bool {
        let Some(change) = self.changes.pop_front() else {
            return false;
        };
        self.controller.apply(change);
        self.take_effects();
        true
    }

    pub(crate) fn settle_once(&mut self) -> bool {
        let has_more = self.controller.reconcile();
        self.take_effects();
        has_more
    }

    /// Processes the next status write. Returns whether there was one.
    pub(crate) fn do_write(&mut self) -> bool {
        let Some(write) = self.writes.pop_front() else {
            return false;
        };
        let version = self.next_version();
        if let Some(service) = self.services.get_mut(write.key.as_str())
            && service.resource_version == write.resource_version
        {
            service.resource_version = version;
            service.ingress = write.addresses.iter().map(ToString::to_string).collect();
            self.events.extend(write.events);
            self.changes
                .push_back(Change::Service(Box::new(service.clone())));
        }
        true
    }

    fn take_effects(&mut self) {
        while let Some(effect) = self.controller.poll_effect() {
            match effect {
                Effect::WriteStatus(write) => {
                    self.writes.retain(|earlier| earlier.key != write.key);
                    self.writes.push_back(write);
                }
                Effect::Event(event) => self.events.push(event),
            }
        }
    }

    fn next_version(&mut self) -> Arc<str> {
        self.version += 1;
        self.version.to_string().into()
    }
}
