//! `/metrics`: MetalLB 0.12's metrics, except those of its Go runtime (`go_*`, `promhttp_*`), and FerroLB's own (`ferrolb_*`).
//!
//! Tasks publish snapshots and count in atomics; a scrape reads them and takes no lock that the data path needs.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use ferrolb_compat::names::metric;
use ferrolb_core::reason::Problem;
use ferrolb_core::reason::report::Reporter;
use ferrolb_core::view::ObjectKey;
use ferrolb_core::{controller, speaker};
use ferrolb_protocols::memberlist::{Networks, Reach};
use ipnet::IpNet;
use serde::Serialize;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::cluster::WriteError;
use crate::telemetry::logging;
use crate::telemetry::state::{
    Announced, ComponentState, HandoverState, PoolUsage, ProblemList, ProblemReport,
    ServiceDecision,
};

mod process;
mod protocols;
mod text;

pub use protocols::{bfd, bgp, bgp_state, layer2, layer2_problems, layer2_state, memberlist};
pub use text::{Exposition, Type};

/// Adds a sample to each of some metrics. The documentation of a metric is its help text, and its entry in `docs/metrics.md`.
macro_rules! samples {
    ($out:expr, $labels:expr, $(#[doc = $help:literal] $kind:ident $name:expr => $value:expr;)*) => {$(
        $out.family($name, $crate::telemetry::metrics::Type::$kind, $help.trim_start())
            .sample($labels, $crate::telemetry::metrics::number($value));
    )*};
}
pub(crate) use samples;

type Source = Box<dyn Fn(&mut Exposition) + Send + Sync>;

type StateSource = Box<dyn Fn(&mut ComponentState) + Send + Sync>;

/// The sources of all metrics, and of the JSON routes.
#[derive(Default)]
pub struct Registry {
    sources: Vec<Source>,
    state_sources: Vec<StateSource>,
    queries: Option<mpsc::Sender<Query>>,
}

impl Registry {
    /// The metrics that every component has: process, build, log.
    pub fn of_process(program: &'static str) -> Self {
        let mut registry = Self::of_program(program);
        registry.add(process::collect);
        registry
    }

    /// The metrics that every component has, except for those read from `/proc`.
    pub fn of_program(program: &'static str) -> Self {
        let mut registry = Self::default();
        registry.add(move |out| {
            let labels = [
                ("commit", crate::COMMIT),
                ("program", program),
                ("version", crate::VERSION),
            ];
            samples! { out, &labels,
                /// Version, commit and program; always 1.
                Gauge "ferrolb_build_info" => true;
            }
            samples! { out, &[],
                /// Log lines dropped because stdout was too slow.
                Counter "ferrolb_log_lines_dropped_total" => logging::dropped();
            }
        });
        registry
    }

    /// Adds a function that writes metrics at each scrape.
    pub fn add(&mut self, source: impl Fn(&mut Exposition) + Send + Sync + 'static) {
        self.sources.push(Box::new(source));
    }

    fn collect(&self) -> Exposition {
        let mut out = Exposition::default();
        for source in &self.sources {
            source(&mut out);
        }
        out
    }

    /// All metrics in Prometheus' text format.
    pub fn render(&self) -> String {
        self.collect().into_text()
    }

    /// Adds a function that fills in its part of `/state`.
    pub fn add_state(&mut self, source: impl Fn(&mut ComponentState) + Send + Sync + 'static) {
        self.state_sources.push(Box::new(source));
    }

    fn collect_state(&self) -> ComponentState {
        let mut state = ComponentState {
            version: Some(crate::VERSION.to_owned()),
            ..ComponentState::default()
        };
        for source in &self.state_sources {
            source(&mut state);
        }
        state
    }

    /// The route `/state`.
    pub fn state(&self) -> String {
        to_json(&self.collect_state())
    }

    /// The route `/problems`.
    pub fn problems(&self) -> String {
        let mut problems = self.collect_state().problems;
        problems.retain(|problem| !problem.is_new);
        to_json(&ProblemList { problems })
    }

    /// The route `/state/services/NAMESPACE/NAME`, which is `null` for a Service without a valid IP. `None`: no speaker runs in this process.
    pub async fn decision(&self, service: ObjectKey) -> Option<String> {
        let (reply, decision) = oneshot::channel();
        self.queries
            .as_ref()?
            .send(Query { service, reply })
            .await
            .ok()?;
        Some(to_json(&decision.await.ok()?.map(ServiceDecision::from)))
    }
}

fn to_json(page: &impl Serialize) -> String {
    serde_json::to_string(page).expect("the keys of all maps are strings")
}

/// A query to the speaker's event loop about one Service. A snapshot for all Services would cost one election per Service and change.
#[derive(Debug)]
pub struct Query {
    pub service: ObjectKey,
    pub reply: oneshot::Sender<Option<speaker::Explanation>>,
}

/// The current problems.
#[derive(Debug, Default)]
pub struct Problems {
    reported: ArcSwap<Vec<Problem>>,
    pending: ArcSwap<Vec<Problem>>,
}

impl Problems {
    pub fn publish(&self, reporter: &Reporter) {
        self.reported.store(Arc::new(reporter.reported().collect()));
        self.pending.store(Arc::new(reporter.pending().collect()));
    }

    fn collect(&self, out: &mut Exposition) {
        let help = "1 for each problem that users need to correct: see docs/problems.md.";
        let family = out.family("ferrolb_problem", Type::Gauge, help);
        for Problem { about, reason } in self.reported.load_full().iter() {
            let labels = [
                ("code", reason.code().as_str()),
                ("object", &about.to_string()),
            ];
            family.sample(&labels, 1.0);
        }
    }

    fn fill(&self, state: &mut ComponentState) {
        for (problems, is_new) in [(&self.reported, false), (&self.pending, true)] {
            let problems = problems.load_full();
            state.problems.extend(
                problems
                    .iter()
                    .map(|problem| ProblemReport::new(problem, is_new)),
            );
        }
    }
}

/// A counter's value as a sample: exact up to 2^53.
#[expect(
    clippy::cast_precision_loss,
    reason = "samples are floating-point numbers"
)]
pub(crate) fn float(count: u64) -> f64 {
    count as f64
}

pub(crate) fn number(count: impl TryInto<u64>) -> f64 {
    float(count.try_into().unwrap_or(u64::MAX))
}

/// Metrics of the Kubernetes client, which controller and speaker export.
fn client(out: &mut Exposition, loaded: bool, stale: bool, updates: u64, update_errors: u64) {
    samples! { out, &[],
        /// Number of Kubernetes objects that were processed.
        Counter metric::CLIENT_UPDATES_TOTAL => updates;
        /// Number of Kubernetes objects whose processing failed.
        Counter metric::CLIENT_UPDATE_ERRORS_TOTAL => update_errors;
        /// 1 if a configuration was successfully loaded at least once.
        Gauge metric::CLIENT_CONFIG_LOADED => loaded;
        /// 1 if the newest configuration was rejected and an older one is active.
        Gauge metric::CLIENT_CONFIG_STALE => stale;
    }
}

/// The controller's metrics.
#[derive(Debug, Default)]
pub struct Controller {
    pub problems: Problems,
    pub stats: ArcSwap<controller::Stats>,
    /// The number of status writes by outcome: conflict, rejected, API server unavailable, and success.
    writes: [AtomicU64; 4],
    is_leader: AtomicBool,
}

impl Controller {
    pub fn register(self: &Arc<Self>, registry: &mut Registry) {
        let (for_metrics, for_state) = (self.clone(), self.clone());
        registry.add(move |out| for_metrics.collect(out));
        registry.add_state(move |state| for_state.fill(state));
    }

    fn fill(&self, state: &mut ComponentState) {
        let stats = self.stats.load();
        (state.has_config, state.is_config_stale) = (stats.config_loaded, stats.config_stale);
        self.problems.fill(state);
        state.is_leader = Some(self.is_leader.load(Ordering::Relaxed));
        for pool in &stats.pools {
            let usage = pool.total();
            let (used, total) = (usage.in_use, usage.capacity);
            state
                .pools
                .insert(pool.name.clone(), PoolUsage { used, total });
        }
    }

    pub fn publish(&self, stats: controller::Stats) {
        self.stats.store(Arc::new(stats));
    }

    pub fn set_leader(&self, is_leader: bool) {
        self.is_leader.store(is_leader, Ordering::Relaxed);
    }

    /// Counts the write of a status.
    pub fn count_write(&self, result: &Result<(), WriteError>) {
        let outcome = match result {
            Err(WriteError::Conflict | WriteError::Gone) => 0,
            Err(WriteError::Refused(_)) => 1,
            Err(WriteError::Unavailable(_)) => 2,
            Ok(()) => 3,
        };
        self.writes[outcome].fetch_add(1, Ordering::Relaxed);
    }

    pub fn collect(&self, out: &mut Exposition) {
        let stats = self.stats.load();
        let writes = self
            .writes
            .each_ref()
            .map(|counter| counter.load(Ordering::Relaxed));
        let [_, rejected, unavailable, _] = writes;
        client(
            out,
            stats.config_loaded,
            stats.config_stale,
            stats.updates,
            stats.update_errors + rejected + unavailable,
        );
        self.problems.collect(out);
        samples! { out, &[],
            /// 1 if this controller can assign IPs: it is the leader, and reaches the API server.
            Gauge "ferrolb_controller_leader" => self.is_leader.load(Ordering::Relaxed);
            /// 1 if the setting `controller-only` is on, so that no speakers are expected.
            Gauge "ferrolb_controller_only" => stats.is_controller_only;
        }
        // Rules for MetalLB expect one series for each pool: `on (pool)` fails with two, and `sum` counts the pool twice.
        let exported_pools = stats.pools.iter().filter(|_| !stats.is_follower);
        for pool in exported_pools {
            let labels = [("pool", &*pool.name)];
            samples! { out, &labels,
                /// Number of addresses in the pool.
                Gauge "metallb_allocator_addresses_total" => pool.total().capacity.unsigned_abs();
                /// Number of addresses of the pool that are assigned to Services.
                Gauge "metallb_allocator_addresses_in_use_total" => pool.total().in_use.unsigned_abs();
                /// Number of IPv4 addresses in the pool.
                Gauge "metallb_allocator_ipv4_addresses_total" => pool.v4.capacity.unsigned_abs();
                /// Number of IPv4 addresses of the pool that are assigned to Services.
                Gauge "metallb_allocator_ipv4_addresses_in_use_total" => pool.v4.in_use.unsigned_abs();
                /// Number of IPv6 addresses in the pool.
                Gauge "metallb_allocator_ipv6_addresses_total" => pool.v6.capacity.unsigned_abs();
                /// Number of IPv6 addresses of the pool that are assigned to Services.
                Gauge "metallb_allocator_ipv6_addresses_in_use_total" => pool.v6.in_use.unsigned_abs();
                /// Number of Services with addresses of the pool.
                Gauge "metallb_allocator_services_allocated_total" => pool.services.unsigned_abs();
            }
        }
        let outcomes = ["conflict", "rejected", "unavailable", "written"];
        for (outcome, count) in outcomes.into_iter().zip(writes) {
            samples! { out, &[("outcome", outcome)],
                /// Writes of a Service's status, by outcome: written, conflict, rejected or unavailable.
                Counter "ferrolb_status_writes_total" => count;
            }
        }
    }
}

/// The speaker's metrics.
#[derive(Debug)]
pub struct Speaker {
    pub problems: Problems,
    node: Arc<str>,
    state: ArcSwap<(speaker::Stats, Vec<speaker::Announcement>, Networks)>,
    /// The probed IPs of other nodes, and when each last replied.
    answers: ArcSwap<Vec<(IpAddr, Option<speaker::ProbeReply>)>>,
    handover: ArcSwapOption<HandoverState>,
    connected_ranges: ArcSwap<Vec<(IpNet, bool)>>,
    was_state_read: AtomicBool,
    query_sender: mpsc::Sender<Query>,
    queries: Mutex<mpsc::Receiver<Query>>,
}

impl Speaker {
    pub fn new(node: Arc<str>) -> Self {
        let (query_sender, queries) = mpsc::channel(1);
        Self {
            problems: Problems::default(),
            node,
            state: ArcSwap::default(),
            answers: ArcSwap::default(),
            handover: ArcSwapOption::default(),
            connected_ranges: ArcSwap::default(),
            was_state_read: AtomicBool::new(false),
            query_sender,
            queries: Mutex::new(queries),
        }
    }

    pub fn register(self: &Arc<Self>, registry: &mut Registry) {
        let (for_metrics, for_state) = (self.clone(), self.clone());
        registry.add(move |out| for_metrics.collect(out));
        registry.add_state(move |state| for_state.fill(state));
        registry.queries = Some(self.query_sender.clone());
    }

    /// Waits for a query from the HTTP server. The event loop calls this.
    pub async fn next_query(&self) -> Option<Query> {
        self.queries.lock().await.recv().await
    }

    fn fill(&self, state: &mut ComponentState) {
        let published = self.state.load_full();
        let (stats, announcements, _) = &*published;
        (state.has_config, state.is_config_stale) = (stats.config_loaded, stats.config_stale);
        state.node = Some(self.node.to_string());
        state.is_drained = Some(stats.is_drained);
        state.is_drained_by_cordon = stats.is_drained_by_cordon;
        self.was_state_read.store(true, Ordering::Relaxed);
        state.handover = self.handover.load().as_deref().cloned();
        state.connected_ranges = self
            .connected_ranges
            .load()
            .iter()
            .map(|(range, is_connected)| (range.to_string(), *is_connected))
            .collect();
        self.problems.fill(state);
        state
            .announced
            .extend(announcements.iter().map(|announcement| Announced {
                service: announcement.service.clone(),
                ip: announcement.ip.to_string(),
                protocol: announcement.protocol.as_str().to_owned(),
                is_effective: announcement.is_effective,
            }));
        for (ip, reply) in self.answers.load_full().iter() {
            let time = reply.map_or(0, |reply| reply.unix_time);
            state.probe_replies.insert(ip.to_string(), time);
            if let Some(reply) = reply {
                let age = tokio::time::Instant::from_std(reply.at).elapsed();
                state.probe_reply_ages.insert(ip.to_string(), age.as_secs());
            }
        }
    }

    /// Whether `/state` was requested since the last call.
    pub fn take_state_read(&self) -> bool {
        self.was_state_read.swap(false, Ordering::Relaxed)
    }

    pub fn publish_handover(&self, state: HandoverState) {
        self.handover.store(Some(Arc::new(state)));
    }

    pub fn publish_connected_ranges(&self, ranges: Vec<(IpNet, bool)>) {
        self.connected_ranges.store(Arc::new(ranges));
    }

    pub fn publish_answers(&self, answers: Vec<(IpAddr, Option<speaker::ProbeReply>)>) {
        self.answers.store(Arc::new(answers));
    }

    pub fn publish(
        &self,
        stats: speaker::Stats,
        announcements: Vec<speaker::Announcement>,
        networks: Option<&Networks>,
    ) {
        let networks = networks.cloned().unwrap_or_default();
        self.state.store(Arc::new((stats, announcements, networks)));
    }

    /// The announcements that were published last.
    pub fn announcements(&self) -> Vec<speaker::Announcement> {
        self.state.load().1.clone()
    }

    pub fn collect(&self, out: &mut Exposition) {
        let state = self.state.load();
        let (stats, announcements, networks) = &**state;
        client(
            out,
            stats.config_loaded,
            stats.config_stale,
            stats.updates,
            stats.update_errors,
        );
        self.problems.collect(out);
        samples! { out, &[],
            /// 1 if the addresses of this node have moved to others, before maintenance.
            Gauge "ferrolb_drained" => stats.is_drained;
        }
        for (cause, count) in speaker::MoveCause::ALL.into_iter().zip(stats.moves) {
            samples! { out, &[("cause", cause.code())],
                /// Layer 2 IPs that this node has taken over from another node, by cause.
                Counter "ferrolb_layer2_moves_total" => count;
            }
        }
        if let Some(state) = &*self.handover.load() {
            protocols::handover(state, out);
        }
        for (network, reach) in &networks.0 {
            if matches!(reach, Reach::Yes | Reach::Recently) {
                samples! { out, &[("network", &*network.to_string())],
                    /// 1 for each subnet in which clients can reach this node, or 0 if its link has only just come back up.
                    Gauge "ferrolb_layer2_network" => *reach == Reach::Yes;
                }
            }
        }
        for announcement in announcements {
            let labels = [
                ("ip", &*announcement.ip.to_string()),
                ("node", &self.node),
                ("protocol", announcement.protocol.as_str()),
                ("service", announcement.service.as_str()),
            ];
            samples! { out, &labels,
                /// 1 for each address of a Service that this node announces.
                Gauge metric::SPEAKER_ANNOUNCED => true;
            }
        }
        for (ip, reply) in self.answers.load().iter() {
            samples! { out, &[("ip", &*ip.to_string())],
                /// When an IP that another node announces last replied to this node's reachability probe, as a Unix timestamp; 0 if never.
                Gauge metric::LAYER2_LAST_ANSWER => reply.map_or(0, |reply| reply.unix_time);
            }
        }
    }
}

#[cfg(test)]
mod tests;
