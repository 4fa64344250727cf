//! Histories: one cluster, some random events, then quiet.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb::process::system::simulated;
use ferrolb_protocols::random::Random;
use tokio::time::Instant;

use super::api::Api;
use super::checks::{Format, Source};
pub(super) use super::cluster::Cluster;
use super::comparison::{CONTROL, Experience, LONGEST_DETECTION, compare};
use super::event::Event;
use super::objects::{create_service, write};
use super::programs::Manifest;

/// How long a deleted configuration stays in force.
const DELETION: u64 = 45;

/// How long programs may need to read what a user has written, also after the API server was away.
const READING: Duration = Duration::from_secs(10);

/// The longest time for which a single fault may interrupt announcements.
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// How often the control runs at most, each time with other random numbers, to find its worst case.
/// Among 10,000 histories, some have bad luck that the control has in only one run of many.
const CONTROL_RUNS: u32 = 200;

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
        // A history takes time in proportion to its nodes, so most have few.
        let nodes = match random.index(12) {
            0 => 5 + random.index(8),
            1..=4 => 4,
            _ => 3,
        };
        let events = (0..count).map(|_| {
            let event = Event::random(&mut random, manifest, nodes);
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
            // Only the fourth and fifth node have an IP in the pool.
            nodes: if removes_node {
                (nodes + 1).min(5)
            } else {
                nodes
            },
            first,
            events,
        }
    }

    /// Runs it in virtual time, and compares it with its control. Returns what went wrong, and the log.
    pub(super) fn run(&self, has_log: bool) -> (Result<(), String>, Vec<String>) {
        let (result, log) = in_virtual_time(self.seed, async {
            let api = Api::new(has_log);
            let result = self.play(&api).await;
            (result, api.take_log())
        });
        let controls = (0..CONTROL_RUNS).map(|run| self.run_control(run, false).0);
        (result.and_then(|ours| compare(&ours, controls)), log)
    }

    /// What the clients experience with MetalLB's behaviour, and the log. The control need not pass the other checks: it announces IPs that are in use.
    pub(super) fn run_control(
        &self,
        run: u32,
        has_log: bool,
    ) -> (BTreeMap<IpAddr, Experience>, Vec<String>) {
        let seed = self.seed + u64::from(run);
        let control = Self {
            seed,
            ..self.clone()
        };
        in_virtual_time(seed, async {
            let api = Api::new(has_log);
            api.vary_latencies(run);
            let mut cluster = Cluster::start(&control, &api, Some(CONTROL)).await.unwrap();
            cluster.programs.lan.count_all_resets();
            control.play_events(&mut cluster).await;
            cluster.wait(30).await;
            let mut experience = cluster.take_experience();
            let joint_restarts = self
                .events
                .iter()
                .filter(|(event, _)| event.restarts_all_speakers())
                .count();
            for of_ip in experience.values_mut() {
                of_ip.assume_worst_joint_restarts(joint_restarts, self.nodes);
            }
            (experience, api.take_log())
        })
    }

    /// A cluster that works, before anything happens.
    pub(super) async fn start(&self, api: &Api) -> Result<Cluster, String> {
        Cluster::start(self, api, None).await
    }

    async fn play_events(&self, cluster: &mut Cluster) {
        cluster.programs.lan.take_gaps();
        cluster.programs.lan.take_experience();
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
            cluster.programs.api.log(|| format!("EVENT {event:?}"));
            cluster.play(event).await;
            cluster.wait(*pause).await;
        }
    }

    /// Whether two restarts follow each other without a pause. A new speaker knows only the holders that are members, so it resets the
    /// connections of a node whose speaker has not joined again. Such a history is only compared with its control, even if the restarted
    /// processes are controllers.
    fn has_overlapping_restarts(&self) -> bool {
        self.events
            .windows(2)
            .any(|pair| matches!(pair, [(Event::Restart(..), 0), (Event::Restart(..), _)]))
    }

    async fn play(&self, api: &Api) -> Result<BTreeMap<IpAddr, Experience>, String> {
        let mut cluster = self.start(api).await?;
        self.play_events(&mut cluster).await;
        cluster.recover().await?;
        let promises_handover = self.manifest != Manifest::Metallb
            && !self.has_overlapping_restarts()
            && self
                .events
                .iter()
                .all(|(event, _)| event.keeps_connections());
        if let [(event, _)] = &self.events[..]
            && event.is_survived()
        {
            let longest = if event.is_detected_slowly(self.manifest) {
                LONGEST_DETECTION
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
        // Only now has a client that hangs waited for longer than the comparison tolerates.
        let experience = cluster.take_experience();
        let mut losses = experience.values().flat_map(|one| &one.losses);
        if promises_handover && let Some(loss) = losses.next() {
            return Err(loss.clone());
        }
        if let Some(ip) = cluster.programs.lan.hijacked().first() {
            return Err(format!(
                "a node has announced {ip} of the gateway or another node"
            ));
        }
        match api.take_writers() {
            writers if writers.len() > 1 => Err(format!("several controllers write: {writers:?}")),
            _ => Ok(experience),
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
