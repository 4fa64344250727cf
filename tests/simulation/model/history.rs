//! Histories: one cluster, some events, then quiet.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use ferrolb::process::system::simulated;
use tokio::time::Instant;

use super::api::Api;
use super::checks::Format;
pub(crate) use super::cluster::Cluster;
use super::conditions::{Conditions, Environment, Kind};
use super::event::Event;
use super::invariants::{FAST_FAILOVER, SLOW_FAILOVER};
use super::manifest::Manifest;
use super::tally::Tally;

/// How long a deleted configuration stays in force.
pub(super) const DELETION: u64 = 45;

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
    /// Runs it as a scenario, in virtual time. Returns what went wrong, and the log.
    pub(crate) fn run(&self, has_log: bool) -> (Result<(), String>, Vec<String>) {
        self.run_under(Conditions::default(), has_log, &mut Tally::default())
    }

    /// The same under any conditions. Adds what it has judged to `tally`.
    pub(crate) fn run_under(
        &self,
        conditions: Conditions,
        has_log: bool,
        tally: &mut Tally,
    ) -> (Result<(), String>, Vec<String>) {
        tally.histories += 1;
        let simulation = async {
            let api = Api::new(has_log);
            let result = async {
                let mut cluster = Cluster::start(self, conditions, &api).await?;
                let result = self.play(&mut cluster).await;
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
        Cluster::start(self, Conditions::default(), api).await
    }

    /// Whether the cluster needs the setting with which a cordon counts as a drain.
    pub(crate) fn has_cordon(&self) -> bool {
        let mut events = self.events.iter();
        events.any(|(event, _)| matches!(event, Event::SetCordoned(..)))
    }

    async fn play(&self, cluster: &mut Cluster) -> Result<(), String> {
        let (lan, kind) = (cluster.programs.lan.clone(), cluster.conditions.kind);
        lan.take_gaps();
        lan.take_experience();
        let mut has_deleted = false;
        for (index, (event, pause)) in self.events.iter().enumerate() {
            if event.takes_away() {
                wait_until_read(cluster, has_deleted).await;
            }
            has_deleted |= matches!(event, Event::Delete(_));
            cluster.programs.api.log(|| format!("EVENT {event:?}"));
            let announced = lan.announced_to_clients();
            cluster.play(event).await;
            cluster.wait(*pause).await;
            if kind == Kind::OneAtATime {
                cluster.settle(event).await?;
                let limit = self.longest_gap(cluster.conditions, event, index == 0);
                let mut gaps = lan.take_gaps();
                gaps.retain(|ip, gap| {
                    announced.contains(ip) && limit.is_some_and(|limit| *gap > limit)
                });
                if !gaps.is_empty() {
                    return Err(format!("not announced in {event:?}: {gaps:?}"));
                }
            }
        }
        if kind != Kind::Scenario {
            cluster.recover_from_all_faults().await?;
        }
        cluster.recover().await?;
        if let ([(event, _)], Kind::Scenario) = (&self.events[..], kind)
            && let Some(limit) = self.longest_gap(cluster.conditions, event, true)
        {
            let mut gaps = lan.take_gaps();
            gaps.retain(|_, gap| *gap > limit);
            if !gaps.is_empty() {
                return Err(format!("not announced: {gaps:?}"));
            }
        }
        cluster.check_end().await
    }

    /// For how long an event may leave an IP without an announcer or a route. Unlike the invariants, this covers BGP.
    ///
    /// After the first event, there can be IPs that only one node can announce, and nodes that are detected slowly.
    fn longest_gap(
        &self,
        conditions: Conditions,
        event: &Event,
        is_first: bool,
    ) -> Option<Duration> {
        if conditions.is_control {
            None
        } else if event.is_routine() {
            Some(FAST_FAILOVER.time)
        } else if !is_first || !event.is_survived() || conditions.environment != Environment::Usual
        {
            None
        } else if event.is_detected_slowly(self.manifest) {
            Some(SLOW_FAILOVER.time)
        } else {
            Some(FAST_FAILOVER.time)
        }
    }

    pub(crate) fn fails_under(&self, conditions: Conditions) -> bool {
        let (result, _) = self.run_under(conditions, false, &mut Tally::default());
        result.is_err()
    }

    /// The shortest history that still fails: drops events one by one.
    pub(crate) fn shrink(mut self, conditions: Conditions) -> Self {
        let mut index = 0;
        while index < self.events.len() {
            let mut shorter = self.clone();
            shorter.events.remove(index);
            if shorter.fails_under(conditions) {
                self = shorter;
            } else {
                index += 1;
            }
        }
        for index in 0..self.events.len() {
            let mut simpler = self.clone();
            if let (Event::Replace(.., meanwhile @ Some(_)), _) = &mut simpler.events[index] {
                *meanwhile = None;
                if simpler.fails_under(conditions) {
                    self = simpler;
                }
            }
        }
        self
    }
}

/// Waits until all components have read the last valid configuration.
async fn wait_until_read(cluster: &mut Cluster, has_deleted: bool) {
    // For a component that starts, a deletion has only just happened.
    let restarted = cluster.programs.started_at + Duration::from_secs(DELETION);
    let restarted = Some(restarted).filter(|_| has_deleted);
    let since = cluster
        .readable_at
        .max(restarted.unwrap_or(cluster.readable_at));
    cluster
        .wait((since + READING - Instant::now()).as_secs())
        .await;
}
