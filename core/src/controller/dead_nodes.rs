//! Decides which pods to mark NotReady because other nodes report their node as dead. Kubernetes itself needs 40 to 50 s.
//!
//! A wrong decision interrupts Services, so nothing changes when in doubt.
//!
//! A node counts as dead if more than half of the speakers that monitor it report so. Several dead nodes at once are more likely a network
//! failure, and are left to Kubernetes. kube-controller-manager may have run on the dead node, so the controller also updates the
//! EndpointSlices of the marked pods if they do not follow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::monitors::Monitors;
use crate::view::ObjectKey;

mod services;

pub use services::{Endpoint, ServiceSpecs, Services, Slice};

/// The minimum number of reports: to a single monitor, a dead node looks the same as a broken link.
const MIN_REPORTS: usize = 2;

/// How long to wait for reports of other nodes: if the network fails, speakers find several nodes dead, one after the other.
const OTHER_REPORTS_DELAY: Duration = Duration::from_millis(100);

/// How long a node must have counted as dead before a pod behind a `Local` BGP Service is marked. A node that was only paused would withdraw
/// its route for the marked pod, and the router's rehash would reset connections to all nodes. The delay costs clients of the route nothing,
/// because only the router can remove the route of a dead node.
const LOCAL_BGP_DELAY: Duration = Duration::from_secs(5);

/// How often the pods of a dead node are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often speakers repeat a report, and how long it counts.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);
pub const REPORT_VALIDITY: Duration = Duration::from_secs(30);

/// The initial and the maximum hold-down for a node after a false alarm, in seconds.
const HOLD_DOWN_RANGE: (u64, u64) = (300, 12 * 3600);

/// The hold-down halves with every so many seconds without a false alarm. Otherwise a nightly VM snapshot would raise it to the maximum.
const HOLD_DOWN_HALF_LIFE: u64 = 3600;

/// A hold-down that begins further in the future, in seconds, was stored by a controller with a wrong clock, and could last for years.
const MAX_CLOCK_SKEW: u64 = 300;

/// The maximum duration of a failover. By then, the kubelet has corrected the status of its pods, or Kubernetes has detected the node
/// failure too.
const LONGEST_FAILOVER: Duration = Duration::from_secs(180);

/// A pod on a node that may be dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    pub key: ObjectKey,
    pub uid: Arc<str>,
    pub resource_version: Arc<str>,
    pub is_ready: bool,
    /// Whether the pod is NotReady because a FerroLB controller has marked it.
    pub is_marked: bool,
    /// Whether a label exempts the pod from being marked NotReady.
    pub is_excluded: bool,
    /// Whether a StatefulSet or a DaemonSet owns the pod. A false alarm costs more for such a pod: during a rollout, its controller deletes
    /// pods that are not ready regardless of `maxUnavailable`, and Longhorn disables a node whose manager pod is not ready.
    pub is_sensitive: bool,
}

/// The controller that is the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leader {
    /// Whether this controller is the leader.
    pub is_self: bool,
    /// The leader's node, if known.
    pub node: Option<Arc<str>>,
    /// When the leader last renewed its Lease, by its own clock.
    pub renewed: i64,
}

/// A hold-down: after a node's pods were marked NotReady, the node is left to Kubernetes for a while. The hold-down does not apply if
/// Kubernetes confirms the failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HoldDown {
    /// When the first pod was marked NotReady, as Unix time in seconds.
    since: u64,
    seconds: u64,
    are_pods_back: bool,
}

impl HoldDown {
    /// The hold-down after another false alarm at `time`: twice as long as this one, less what has decayed since this one ended.
    fn next_seconds(&self, time: u64) -> u64 {
        let quiet = time.saturating_sub(self.since.saturating_add(self.seconds));
        let half_lives = u32::try_from(quiet / HOLD_DOWN_HALF_LIFE).unwrap_or(u32::MAX);
        let doubled = self.seconds.saturating_mul(2);
        let decayed = doubled.checked_shr(half_lives).unwrap_or(0);
        decayed.clamp(HOLD_DOWN_RANGE.0, HOLD_DOWN_RANGE.1)
    }
}

/// The hold-downs by node name.
pub type HoldDowns = BTreeMap<String, HoldDown>;

/// A node that is probably dead, whose pods are marked as not ready.
#[derive(Debug)]
struct Failover {
    node: Arc<str>,
    since: Instant,
    /// Since when all checks have found the node dead.
    dead_since: Option<Instant>,
    /// The value of [`Leader::renewed`] when the node was reported.
    renewed: i64,
    /// The hold-down, set once a pod was marked NotReady, perhaps by another controller.
    hold_down: Option<HoldDown>,
    /// By UID, the pods that are not ready, with the last version of those that were marked.
    not_ready: BTreeMap<Arc<str>, Arc<str>>,
    /// Whether the kubelet has corrected the status of a pod.
    is_false_alarm: bool,
}

impl Failover {
    /// Whether a pod is ready again. A list from a cache can be older than the mark.
    fn has_returned(&self, pod: &Pod) -> bool {
        let marked = self.not_ready.get(&pod.uid);
        pod.is_ready && marked.is_some_and(|version| *version != pod.resource_version)
    }
}

#[derive(Debug, Default)]
pub struct DeadNodes {
    speakers: Monitors,
    /// The nodes that each speaker reports as dead, and when that report expires.
    reports: BTreeMap<Arc<str>, (BTreeSet<Arc<str>>, Instant)>,
    leader: Leader,
    /// The next failover, until its reports have lasted for [`OTHER_REPORTS_DELAY`].
    suspect: Option<Failover>,
    current: Option<Failover>,
    /// Reported nodes whose failure Kubernetes has confirmed. Kubernetes has marked their pods NotReady.
    confirmed: BTreeSet<Arc<str>>,
    hold_downs: HoldDowns,
    /// The dead node that its hold-down leaves to Kubernetes, which is logged once.
    held_down: Option<Arc<str>>,
    /// The current Unix time in seconds.
    time: u64,
}

impl DeadNodes {
    /// Sets the nodes that should have a speaker, also if it does not run.
    pub fn set_speakers(&mut self, nodes: impl IntoIterator<Item = Arc<str>>) {
        self.speakers = nodes.into_iter().collect();
    }

    /// Replaces the nodes that a speaker finds dead.
    pub fn report(&mut self, now: Instant, speaker: Arc<str>, dead: BTreeSet<Arc<str>>) {
        if dead.is_empty() {
            self.reports.remove(&speaker);
        } else {
            self.reports.insert(speaker, (dead, now + REPORT_VALIDITY));
        }
        self.forget_confirmed();
    }

    /// Records the content of the controllers' Lease. `hold_downs` holds the hold-downs, or `None` if there is no Lease.
    pub fn set_lease(&mut self, time: u64, leader: Leader, hold_downs: Option<HoldDowns>) {
        self.time = time;
        self.leader = leader;
        if let Some(hold_downs) = hold_downs {
            self.hold_downs = hold_downs;
        }
        self.hold_downs
            .retain(|_, hold_down| hold_down.since <= time + MAX_CLOCK_SKEW);
        // The last attempt to store a change may have failed.
        if let Some(current) = &self.current
            && let Some(own) = current.hold_down
        {
            let hold_down = self.hold_downs.entry(current.node.to_string());
            let hold_down = hold_down.or_insert(own);
            if hold_down.since < own.since {
                *hold_down = own;
            }
        }
        let (speakers, confirmed) = (self.speakers.nodes(), &self.confirmed);
        self.hold_downs.retain(|node, _| {
            let exists = speakers.iter().any(|speaker| **speaker == **node);
            exists && !confirmed.contains(&**node)
        });
    }

    /// The hold-downs to store in the controllers' Lease.
    pub fn hold_downs(&self) -> &HoldDowns {
        &self.hold_downs
    }

    /// The delay until the next check, if there is something to do.
    pub fn next_check(&self, now: Instant) -> Option<Duration> {
        if let (None, Some(suspect)) = (&self.current, &self.suspect) {
            return Some((suspect.since + OTHER_REPORTS_DELAY).saturating_duration_since(now));
        }
        let is_active = self.current.is_some() || !self.reports.is_empty();
        is_active.then_some(CHECK_INTERVAL)
    }

    /// The node whose pods must be checked now: see [`DeadNodes::check`].
    pub fn current(&mut self, now: Instant) -> Option<Arc<str>> {
        self.reports.retain(|_, (_, until)| now < *until);
        self.forget_confirmed();
        if self.current.is_none() {
            let found = self.apply_hold_down(self.find());
            let failover = |node, hold_down| Failover {
                node,
                since: now,
                dead_since: None,
                renewed: self.leader.renewed,
                hold_down,
                not_ready: BTreeMap::new(),
                is_false_alarm: false,
            };
            let mut hold_downs = self.hold_downs.iter();
            let unfinished = hold_downs.find(|(_, hold_down)| self.is_unfinished(hold_down));
            if let (Some(_), Some((node, hold_down))) = (&found, unfinished) {
                // Another controller has marked pods NotReady. The pods of that node must be ready again before those of another node are
                // marked.
                self.current = Some(failover(node.as_str().into(), Some(*hold_down)));
            } else if self.suspect.as_ref().map(|suspect| &suspect.node) != found.as_ref() {
                self.suspect = found.map(|node| failover(node, None));
            }
            let has_settled = |suspect: &mut Failover| now >= suspect.since + OTHER_REPORTS_DELAY;
            self.current = self
                .current
                .take()
                .or_else(|| self.suspect.take_if(has_settled));
        }
        let current = self.current.as_ref();
        current.map(|current| current.node.clone())
    }

    /// The only reported node, if enough monitors report it. Several reported nodes at once more likely indicate a network failure.
    fn find(&self) -> Option<Arc<str>> {
        let mut open = self.reported().into_iter().filter(|node| {
            let is_confirmed = self.confirmed.contains(node);
            !is_confirmed && self.reports_of(node) > 0
        });
        let (Some(node), None) = (open.next(), open.next()) else {
            return None;
        };
        let decides = self.decides(&node, self.leader.renewed);
        (decides && self.is_dead(&node)).then_some(node)
    }

    /// Returns the dead node, unless its hold-down leaves it to Kubernetes.
    fn apply_hold_down(&mut self, dead: Option<Arc<str>>) -> Option<Arc<str>> {
        let logged = self.held_down.take();
        let node = dead?;
        let remaining = self
            .hold_downs
            .get(&*node)
            .filter(|hold_down| !self.is_unfinished(hold_down))
            .map_or(0, |hold_down| {
                (hold_down.since + hold_down.seconds).saturating_sub(self.time)
            });
        if remaining == 0 {
            return Some(node);
        }
        if logged.as_ref() != Some(&node) {
            tracing::warn!(
                event = "nodeHeldDown",
                %node,
                remaining = format!("{remaining}s"),
                "the node is reported dead during the hold-down after a false alarm, leaving its pods to Kubernetes"
            );
        }
        self.held_down = Some(node);
        None
    }

    /// All nodes that any speaker finds dead.
    fn reported(&self) -> BTreeSet<Arc<str>> {
        let reports = self.reports.values();
        reports.flat_map(|(dead, _)| dead).cloned().collect()
    }

    /// A node that is no longer reported is back, and can fail again.
    fn forget_confirmed(&mut self) {
        let reported = self.reported();
        self.confirmed.retain(|node| reported.contains(node));
        self.held_down.take_if(|node| !reported.contains(&**node));
    }

    fn is_unfinished(&self, hold_down: &HoldDown) -> bool {
        !hold_down.are_pods_back && self.time < hold_down.since + LONGEST_FAILOVER.as_secs()
    }

    /// Whether this controller decides about a node. The leader decides, except about its own node, which counts as alive if the leader has
    /// renewed its Lease since the report.
    fn decides(&self, node: &str, renewed: i64) -> bool {
        if self.leader.node.as_deref() == Some(node) {
            !self.leader.is_self && self.leader.renewed == renewed
        } else {
            self.leader.is_self
        }
    }

    /// How many of a node's monitors report it as dead.
    fn reports_of(&self, node: &str) -> usize {
        let monitors = self.speakers.monitors_of(node);
        let reports = monitors.filter_map(|monitor| self.reports.get(monitor));
        reports.filter(|(dead, _)| dead.contains(node)).count()
    }

    fn is_dead(&self, node: &str) -> bool {
        let reports = self.reports_of(node);
        reports >= MIN_REPORTS && 2 * reports > self.speakers.monitors_of(node).count()
    }

    /// Returns which pods of the current node to mark as not ready. `is_node_ready` is the node's readiness according to Kubernetes.
    pub fn check(
        &mut self,
        now: Instant,
        is_node_ready: bool,
        pods: &[Pod],
        services: &Services,
        specs: &ServiceSpecs,
    ) -> Vec<Pod> {
        let Some(mut current) = self.current.take() else {
            return Vec::new();
        };
        let node = current.node.clone();
        if !is_node_ready {
            self.hold_downs.remove(&*node);
            self.confirmed.insert(node);
            return Vec::new();
        }
        let is_recovering = pods.iter().any(|pod| pod.is_marked);
        // Another controller has marked pods NotReady, and none of them is still marked.
        let are_all_back =
            current.hold_down.is_some() && current.not_ready.is_empty() && !is_recovering;
        if (are_all_back || pods.iter().any(|pod| current.has_returned(pod)))
            && !std::mem::replace(&mut current.is_false_alarm, true)
        {
            let hold_down = self
                .hold_downs
                .get(&*node)
                .map(|hold_down| hold_down.seconds);
            tracing::warn!(
                event = "nodeAlive",
                %node,
                pause = format!("{}s", hold_down.unwrap_or_default()),
                "pods of a node that was found dead are ready again"
            );
        }
        let is_dead = !current.is_false_alarm && self.is_dead(&node);
        current.dead_since = is_dead.then(|| current.dead_since.unwrap_or(now));
        let replaceable = if let Some(since) = current.dead_since
            && self.decides(&node, current.renewed)
        {
            services.replaceable(specs, &node, now - since, pods, &self.reported())
        } else {
            BTreeSet::new()
        };
        let mut to_mark = Vec::new();
        for pod in pods {
            if !pod.is_ready {
                current.not_ready.entry(pod.uid.clone()).or_default();
            } else if replaceable.contains(&pod.key)
                && !pod.is_excluded
                && !current.not_ready.contains_key(&pod.uid)
            {
                to_mark.push(pod.clone());
            }
        }
        if is_dead || is_recovering && now < current.since + LONGEST_FAILOVER {
            self.current = Some(current);
        } else if let Some(hold_down) = self.hold_downs.get_mut(&*node) {
            hold_down.are_pods_back = true;
        }
        to_mark
    }

    /// The API server has accepted the new status of a pod.
    pub fn marked(&mut self, pod: &Pod) {
        let Some(current) = &mut self.current else {
            return;
        };
        let version = pod.resource_version.clone();
        current.not_ready.insert(pod.uid.clone(), version);
        if current.hold_down.is_none() {
            let node = current.node.to_string();
            let last = self.hold_downs.get(&node);
            let hold_down = HoldDown {
                since: self.time,
                seconds: last.map_or(HOLD_DOWN_RANGE.0, |last| last.next_seconds(self.time)),
                are_pods_back: false,
            };
            current.hold_down = Some(hold_down);
            self.hold_downs.insert(node, hold_down);
        }
    }
}

#[cfg(test)]
mod tests;
