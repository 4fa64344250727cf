//! Histories: one cluster, some random events, then quiet.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_protocols::random::Random;
use serde_json::json;
use tokio::time::Instant;

use super::api::{Api, NAMESPACE};
use super::checks::{Format, Model, Source};
use super::event::{Deletion, Event};
use super::lan::{Lan, Site};
use super::objects::{
    TAKEN_ADDRESSES, create_nodes, create_service, create_service_with, delete, set_drained, spoil,
    write,
};
use super::programs::{Manifest, Programs};
use ferrolb::process::system::simulated;

/// How long a deleted configuration stays in force.
const DELETION: u64 = 45;

/// How long programs may need to read what a user has written, also after the API server was away.
const READING: Duration = Duration::from_secs(10);

/// How long everything must be as it should be.
const STABLE: u64 = 10;

/// The longest time for which a single fault may interrupt announcements.
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// The same if the speakers wait for memberlist's timeout.
const LONGEST_SLOW_GAP: Duration = Duration::from_secs(12);

/// How long it may take until everything works again after the last event.
const RECOVERY: u64 = 180;

/// Runs a simulation, which repeats exactly with the same seed.
pub(super) fn in_virtual_time<T>(seed: u64, simulation: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let result = runtime.block_on(async {
        simulated::begin(seed);
        simulation.await
    });
    drop(runtime);
    simulated::end();
    result
}

#[derive(Debug, Clone)]
pub(super) struct History {
    pub(super) seed: u64,
    pub(super) manifest: Manifest,
    pub(super) nodes: usize,
    pub(super) first: Format,
    /// Each with the seconds until the next one.
    pub(super) events: Vec<(Event, u64)>,
}

impl History {
    pub(super) fn random(seed: u64) -> Self {
        let mut random = Random::seeded(seed);
        let manifests = [Manifest::Metallb, Manifest::ConfigMap, Manifest::Resources];
        let manifest = manifests[random.index(4).min(2)];
        let first = match manifest {
            Manifest::Resources if random.index(3) > 0 => Format::Resources,
            _ => Format::ConfigMap,
        };
        let count = match random.index(4) {
            0 => 1,
            _ => 2 + random.index(9),
        };
        let events = (0..count).map(|_| {
            let event = Event::random(&mut random, manifest);
            // Not close to the time when deletions take effect.
            let pause = match event {
                Event::Delete(_) => DELETION + 20,
                _ => random.below(20),
            };
            (event, pause)
        });
        let events: Vec<(Event, u64)> = events.collect();
        let removes_node = events
            .iter()
            .any(|(event, _)| matches!(event, Event::RemoveNode));
        Self {
            seed,
            manifest,
            nodes: 3 + usize::from(removes_node) + random.index(5) / 3,
            first,
            events,
        }
    }

    /// Runs it in virtual time. Returns what went wrong, and the log.
    pub(super) fn run(&self, has_log: bool) -> (Result<(), String>, Vec<String>) {
        in_virtual_time(self.seed, async {
            let api = Api::new(has_log);
            let result = self.play(&api).await;
            (result, api.take_log())
        })
    }

    /// A cluster that works, before anything happens.
    pub(super) async fn start(&self, api: &Api) -> Result<Cluster, String> {
        create_nodes(api, self.nodes);
        if self.manifest != Manifest::Metallb {
            api.put("configmaps", NAMESPACE, TAKEN_ADDRESSES, json!({}));
        }
        api.set_definitions(self.manifest == Manifest::Resources);
        let lan = Lan::new(self.nodes, self.seed);
        let mut model = Model::default();
        write(api, self.first, 1);
        model.set(self.first, Source::Valid(1));
        let services = 3;
        for number in 1..=services {
            create_service(api, number);
        }
        let programs = Programs::new(api.clone(), lan, self.manifest, self.nodes);
        let mut cluster = Cluster {
            programs,
            model,
            services,
            nodes: self.nodes,
            written_at: Instant::now(),
        };
        let started = cluster.recover().await;
        started.map_err(|error| format!("at the start: {error}"))?;
        Ok(cluster)
    }

    async fn play(&self, api: &Api) -> Result<(), String> {
        let mut cluster = self.start(api).await?;
        cluster.programs.lan.take_gaps();
        let mut has_deleted = false;
        for (event, pause) in &self.events {
            if event.takes_away() {
                // For a program that starts, a deletion has only just happened.
                let restarted = cluster.programs.started_at + Duration::from_secs(DELETION);
                let restarted = Some(restarted).filter(|_| has_deleted);
                let since = cluster
                    .written_at
                    .max(restarted.unwrap_or(cluster.written_at));
                cluster
                    .wait((since + READING - Instant::now()).as_secs())
                    .await;
            }
            has_deleted |= matches!(event, Event::Delete(_));
            api.log(|| format!("EVENT {event:?}"));
            cluster.play(event).await;
            cluster.wait(*pause).await;
        }
        cluster.recover().await?;
        let lost = cluster.programs.lan.take_lost_connections();
        if self.manifest != Manifest::Metallb && !lost.is_empty() {
            return Err(lost.join(", "));
        }
        if let [(event, _)] = &self.events[..]
            && event.is_survived()
        {
            let longest = if event.is_detected_slowly(self.manifest) {
                LONGEST_SLOW_GAP
            } else {
                LONGEST_GAP
            };
            let gaps = cluster.programs.lan.take_gaps().into_iter();
            let long: Vec<_> = gaps.filter(|(_, gap)| *gap > longest).collect();
            if !long.is_empty() {
                return Err(format!("not announced: {long:?}"));
            }
        }
        // The cluster still does what users want, not only what it did before.
        api.take_writers();
        api.log(|| "USE".to_owned());
        for _ in 0..2 {
            cluster.services += 1;
            create_service(api, cluster.services);
        }
        let format = cluster.model.format();
        write(api, format, 255);
        cluster.model.set(format, Source::Valid(255));
        cluster
            .recover()
            .await
            .map_err(|error| format!("after a change: {error}"))?;
        if let Some(failure) = api.failures().pop() {
            return Err(failure);
        }
        api.check_request_rate()?;
        cluster.programs.lan.check_probe_rate()?;
        match api.take_writers() {
            writers if writers.len() > 1 => Err(format!("several controllers write: {writers:?}")),
            _ => Ok(()),
        }
    }

    /// The shortest history that still fails: drops events one by one.
    pub(super) fn shrink(mut self) -> Self {
        let mut index = 0;
        while index < self.events.len() {
            let mut shorter = self.clone();
            shorter.events.remove(index);
            match shorter.run(false).0 {
                Err(_) => self = shorter,
                Ok(()) => index += 1,
            }
        }
        for index in 0..self.events.len() {
            let mut simpler = self.clone();
            if let (Event::Replace(.., meanwhile @ Some(_)), _) = &mut simpler.events[index] {
                *meanwhile = None;
                if simpler.run(false).0.is_err() {
                    self = simpler;
                }
            }
        }
        self
    }
}

pub(super) struct Cluster {
    pub(super) programs: Programs,
    model: Model,
    services: usize,
    nodes: usize,
    written_at: Instant,
}

impl Cluster {
    pub(super) async fn wait(&mut self, seconds: u64) {
        self.programs.run_for(Duration::from_secs(seconds)).await;
        self.programs.continue_update();
        let services = self.programs.api.all("services");
        let ips = services
            .iter()
            .filter_map(|(_, service)| super::checks::address(service));
        self.programs.lan.keep_clients_of(&ips.collect());
    }

    /// Waits until everything is as it should be, and stays like that.
    pub(super) async fn recover(&mut self) -> Result<(), String> {
        self.programs.api.log(|| "QUIET".to_owned());
        let mut good = 0;
        for _ in 0..RECOVERY {
            self.wait(1).await;
            good = match self.model.check(&self.programs) {
                Ok(()) => good + 1,
                Err(_) => 0,
            };
            if good == STABLE {
                self.programs.check_marks()?;
                return self.model.check_addresses(&self.programs.api);
            }
        }
        self.model.check(&self.programs)?;
        Err("it does not stay as it should be".to_owned())
    }

    fn add_layer2_service(&mut self, requested: Option<IpAddr>) {
        self.services += 1 + self.services % 2;
        create_service_with(&self.programs.api, self.services, requested);
    }

    pub(super) async fn play(&mut self, event: &Event) {
        let api = self.programs.api.clone();
        let count = self.programs.controllers.len() + self.programs.speakers.len();
        let client = |index: usize| {
            let mut pods = self
                .programs
                .controllers
                .iter()
                .chain(&self.programs.speakers);
            pods.nth(index % count).unwrap().client.clone()
        };
        match event {
            Event::Write(format, number) => {
                self.written_at = Instant::now();
                write(&api, *format, *number);
                self.model.set(*format, Source::Valid(*number));
            }
            Event::Break(format) => {
                spoil(&api, *format);
                self.model.set(*format, Source::Invalid);
            }
            // Beside custom resources, it has no effect.
            Event::Renumber if self.model.format() == Format::Resources => {}
            Event::Renumber => {
                write(&api, Format::ConfigMap, 254);
                api.change("configmaps", NAMESPACE, "config", |map| {
                    let text = map["data"]["config"].as_str().unwrap();
                    map["data"]["config"] = json!(text.replace("10.1.0.", "10.4.0."));
                });
                self.model.set(Format::ConfigMap, Source::Invalid);
            }
            Event::Delete(what) => {
                delete(&api, *what);
                self.model.delete(*what);
            }
            Event::Replace(what, seconds, meanwhile) => {
                let deleted = delete(&api, *what);
                if let Some(meanwhile) = meanwhile {
                    Box::pin(self.play(meanwhile)).await;
                }
                self.wait(*seconds).await;
                if *what == Deletion::Definitions {
                    api.set_definitions(true);
                }
                for (plural, name, object) in deleted {
                    api.put(&plural, NAMESPACE, &name, object);
                }
            }
            Event::AddService => {
                self.services += 1;
                create_service(&api, self.services);
            }
            Event::DeleteService(index) => {
                // Not the first two, so that there is always one for each protocol.
                let name = format!("service-{}", 3 + index % (self.services - 2));
                api.delete("services", "default", &name);
                api.delete("endpointslices", "default", &name);
            }
            Event::Conflict(index, seconds) => {
                let services = api.all("services");
                let (_, service) = &services[index % services.len()];
                let Some(ip) = super::checks::address(service) else {
                    return;
                };
                let set = |is_on: bool, lan: &Lan| {
                    lan.set_host(ip, is_on);
                    let entries = [(ip.to_string(), "02:00:00:00:00:01")].into_iter();
                    let entries: BTreeMap<_, _> = entries.filter(|_| is_on).collect();
                    if api
                        .all("configmaps")
                        .iter()
                        .any(|(name, _)| name == TAKEN_ADDRESSES)
                    {
                        api.change("configmaps", NAMESPACE, TAKEN_ADDRESSES, |map| {
                            map["data"] = json!(entries)
                        });
                    }
                };
                set(true, &self.programs.lan);
                self.wait(*seconds).await;
                set(false, &self.programs.lan);
            }
            Event::Device {
                ip,
                is_requested,
                seconds,
            } => {
                self.programs.lan.set_host(*ip, true);
                self.add_layer2_service(is_requested.then_some(*ip));
                if let Some(seconds) = seconds {
                    self.wait(*seconds).await;
                    self.programs.lan.set_host(*ip, false);
                }
            }
            Event::ProxyArp => {
                self.programs.lan.set_site(Site {
                    has_proxy_arp: true,
                    ..Site::default()
                });
            }
            // With fewer nodes, the other events would be more than a single fault.
            Event::RemoveNode if self.nodes <= 3 => {}
            Event::RemoveNode => {
                self.programs.remove_last_node().await;
                self.nodes -= 1;
                self.add_layer2_service(Some(super::lan::address(self.nodes)));
            }
            Event::FailRequests(kind, seconds) => {
                api.fail_requests(Some(*kind));
                // A running watch is not a new request, and would not notice.
                api.end_watches(None);
                self.add_layer2_service(None);
                self.wait(*seconds).await;
                api.fail_requests(None);
            }
            Event::Restart(index, new_pod, seconds) => {
                let down = Duration::from_secs(*seconds);
                self.programs.restart(index % count, *new_pod, down).await;
            }
            Event::RestartSpeakers(seconds) => {
                let speakers = self.programs.controllers.len()..count;
                for index in speakers.clone() {
                    self.programs.stop(index, false).await;
                }
                self.wait(*seconds).await;
                self.programs.lan.excuse_losses_of_a_joint_start();
                for index in speakers {
                    self.programs.start(index, false);
                }
            }
            Event::UpdateSpeakers => self.programs.update_speakers().await,
            Event::UpdateControllers => self.programs.update_controllers(false).await,
            Event::BreakControllerUpdate => self.programs.update_controllers(true).await,
            Event::CutNode(node, seconds) => {
                let node = node % self.nodes;
                let client = format!("speaker-{node}");
                self.programs.lan.cut(node, true);
                api.change_faults(&client, |faults| faults.is_cut = true);
                self.wait(*seconds).await;
                self.programs.lan.cut(node, false);
                api.change_faults(&client, |faults| faults.is_cut = false);
            }
            Event::Unplug(node) => self.programs.lan.unplug(node % self.nodes),
            Event::Drain(node, seconds) => {
                set_drained(&api, node % self.nodes, true);
                self.programs.run_for(Duration::from_millis(100)).await;
                self.wait(*seconds).await;
                set_drained(&api, node % self.nodes, false);
            }
            Event::CutProgram(index, seconds) => {
                let client = client(*index);
                api.change_faults(&client, |faults| faults.is_cut = true);
                self.wait(*seconds).await;
                api.change_faults(&client, |faults| faults.is_cut = false);
            }
            Event::RestartApi(seconds) => {
                let clients: Vec<String> = (0..count).map(client).collect();
                let set = |is_cut, is_forbidden| {
                    for client in &clients {
                        api.change_faults(client, |faults| {
                            (faults.is_cut, faults.is_forbidden) = (is_cut, is_forbidden);
                        });
                    }
                };
                set(true, false);
                self.wait(*seconds).await;
                api.compact();
                set(false, true);
                self.wait(2).await;
                set(false, false);
            }
            Event::Refuse(index, codes) => {
                api.change_faults(&client(*index), |faults| faults.refuse.clone_from(codes));
            }
            Event::Delay(index, millis) => {
                let delay = Duration::from_millis(*millis);
                api.change_faults(&client(*index), |faults| faults.delay = delay);
            }
            Event::LosePackets => self.programs.lan.set_loss(50),
            Event::Interrupt(index) => {
                let client = client(*index);
                api.change_faults(&client, |faults| faults.interrupt_list = true);
                api.compact();
                api.end_watches(Some(&client));
            }
        }
    }
}
