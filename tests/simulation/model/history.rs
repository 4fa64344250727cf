//! Histories: one cluster, some random events, then quiet.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use ferrolb::process::system::simulated;
use ferrolb_protocols::random::Random;
use tokio::time::Instant;

use super::api::Api;
use super::checks::{Format, Source};
pub(crate) use super::cluster::Cluster;
use super::event::Event;
use super::invariants::{FAST_FAILOVER, RESET_WITHOUT_SPEAKER, SLOW_FAILOVER};
use super::objects::{create_service, write};
use super::programs::Manifest;
use super::tally::Tally;

/// How long a deleted configuration stays in force.
const DELETION: u64 = 45;

/// How long programs may need to read what a user has written, also after the API server was away.
const READING: Duration = Duration::from_secs(10);

/// Runs a simulation, which repeats exactly with the same seed.
pub(crate) fn in_virtual_time<T>(seed: u64, simulation: impl Future<Output = T>) -> T {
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
pub(crate) struct History {
    pub(crate) seed: u64,
    pub(crate) manifest: Manifest,
    pub(crate) nodes: usize,
    pub(crate) first: Format,
    /// Each with the seconds until the next one.
    pub(crate) events: Vec<(Event, u64)>,
}

impl History {
    pub(crate) fn random(seed: u64) -> Self {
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
            let pause = match event {
                // Not close to the time when deletions take effect.
                Event::Delete(_) => DELETION + 20,
                // Objects that are deleted again at once have never been back, so two replacements would add up to a deletion.
                Event::Replace(..) => random.below(20).max(1),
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

    /// Runs it in virtual time. Returns what went wrong, and the log.
    pub(crate) fn run(&self, has_log: bool) -> (Result<(), String>, Vec<String>) {
        self.run_counting(has_log, &mut Tally::default())
    }

    /// The same, and adds what it has judged to `tally`.
    pub(crate) fn run_counting(
        &self,
        has_log: bool,
        tally: &mut Tally,
    ) -> (Result<(), String>, Vec<String>) {
        tally.histories += 1;
        let simulation = async {
            let api = Api::new(has_log);
            let result = async {
                let mut cluster = self.start(&api).await?;
                let result = self.play(&mut cluster, &api).await;
                tally.add(cluster.programs.lan.tally());
                result
            };
            (result.await, api.take_log())
        };
        // A panic fails only this history, so that a long run names its seed and continues.
        catch_unwind(AssertUnwindSafe(|| in_virtual_time(self.seed, simulation)))
            .unwrap_or_else(|_| (Err("the simulation has panicked".to_owned()), Vec::new()))
    }

    /// A cluster that works, before anything happens.
    pub(crate) async fn start(&self, api: &Api) -> Result<Cluster, String> {
        Cluster::start(self, api).await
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
                    .readable_at
                    .max(restarted.unwrap_or(cluster.readable_at));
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

    async fn play(&self, cluster: &mut Cluster, api: &Api) -> Result<(), String> {
        self.play_events(cluster).await;
        cluster.recover().await?;
        if let [(event, _)] = &self.events[..]
            && event.is_survived()
        {
            let longest = if event.is_detected_slowly(self.manifest) {
                SLOW_FAILOVER.time
            } else {
                FAST_FAILOVER.time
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
        let lan = cluster.programs.lan.clone();
        for _ in 0..=RESET_WITHOUT_SPEAKER.time.as_secs() {
            if lan.has_stalled_connection() {
                cluster.wait(1).await;
            }
        }
        let experience = lan.take_experience();
        lan.check_invariants()?;
        let mut losses = experience.values().flat_map(|one| &one.losses);
        if let Some(loss) = losses.next() {
            return Err(loss.clone());
        }
        if let Some(ip) = cluster.programs.lan.hijacked().first() {
            return Err(format!(
                "a node has announced {ip} of the gateway or another node"
            ));
        }
        match api.take_writers() {
            writers if writers.len() > 1 => Err(format!("several controllers write: {writers:?}")),
            _ => Ok(()),
        }
    }

    /// The shortest history that still fails: drops events one by one.
    pub(crate) fn shrink(mut self) -> Self {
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
