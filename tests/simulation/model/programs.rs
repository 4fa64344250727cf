//! The pods of controllers and speakers, and what Kubernetes does with them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::api::{Api, NAMESPACE};
use super::conditions::Environment;
use super::invariants::SKIPPED_REVISION;
use super::lan::Lan;
use super::manifest::Manifest;
use super::nodes::{Kubelet, set_ready};
use ferrolb::cluster::Kind;
use ferrolb::http::health::Health;
use ferrolb::kubernetes::{Kubernetes, SpeakerParams};
use ferrolb::run::flags;
use ferrolb::run::speaker::driver::{Connections, Membership, drive};
use ferrolb::run::{TaskContext, controller, speaker};
use ferrolb::telemetry::metrics::{self, Registry};

/// As in `kubernetes::secrets`: how often the leader stores the revision of its Deployment with the configuration.
const REVISION_CHECK: Duration = Duration::from_secs(10);

pub(crate) struct Pod {
    /// Of the connection to the API server; it stays the same for each replica or node.
    pub(crate) client: String,
    pub(crate) name: String,
    /// `None`: a controller.
    node: Option<usize>,
    /// The node where it runs.
    pub(crate) host: usize,
    revision: usize,
    process: Option<Process>,
    /// What the API server shows.
    is_ready: bool,
    /// The arguments of the manifest, and [`Programs::flags`].
    args: Vec<String>,
}

struct Process {
    task: AbortOnDropHandle<()>,
    stop: CancellationToken,
    started_at: Instant,
    health: Arc<Health>,
    /// Of a controller.
    metrics: Option<Arc<metrics::Controller>>,
    registry: Arc<Registry>,
}

impl Process {
    fn new(
        task: impl Future<Output = ()> + Send + 'static,
        stop: CancellationToken,
        health: Arc<Health>,
        registry: Registry,
    ) -> Self {
        Self {
            task: AbortOnDropHandle::new(tokio::spawn(task)),
            stop,
            started_at: Instant::now(),
            health,
            metrics: None,
            registry: Arc::new(registry),
        }
    }
}

impl Pod {
    pub(crate) fn is_ready(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.health.waiting_for().is_empty())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    fn start(&mut self, api: &Api, lan: &Lan, manifest: Manifest) {
        let process = start(api, lan, manifest, self);
        api.serve_pages(&self.name, &process.registry);
        self.process = Some(process);
    }
}

pub(crate) struct Programs {
    pub(crate) api: Api,
    pub(crate) lan: Lan,
    pub(crate) manifest: Manifest,
    pub(crate) controllers: Vec<Pod>,
    pub(crate) speakers: Vec<Pod>,
    /// Of each node.
    pub(crate) kubelets: Vec<Kubelet>,
    /// When the last program has started.
    pub(crate) started_at: Instant,
    /// Further flags for the pods that are created from now on.
    pub(crate) flags: &'static [&'static str],
    replicas: usize,
    revision: usize,
    /// When the newest revision was created, if its image is missing.
    broken_at: Option<Instant>,
    /// The last revision that has followed a broken one before the leader had to notice that one.
    hasty_revision: Option<usize>,
    created: usize,
}

/// Without the hash of Kubernetes.
fn replica_set(revision: usize) -> String {
    format!("controller-r{revision}")
}

impl Programs {
    pub(crate) fn new(api: Api, lan: Lan, manifest: Manifest, nodes: usize) -> Self {
        lan.set_manifest_of_metallb(manifest == Manifest::Metallb);
        let mut programs = Self {
            api,
            lan,
            manifest,
            controllers: Vec::new(),
            speakers: Vec::new(),
            kubelets: vec![Kubelet::default(); nodes],
            // Without a Lease, only one may run.
            replicas: if manifest == Manifest::Metallb { 1 } else { 2 },
            started_at: Instant::now(),
            flags: &[],
            revision: 1,
            broken_at: None,
            hasty_revision: None,
            created: 0,
        };
        for replica in 0..programs.replicas {
            let pod = programs.new_pod(format!("controller-{replica}"), None, 1);
            programs.controllers.push(pod);
        }
        for node in 0..nodes {
            let pod = programs.new_pod(format!("speaker-{node}"), Some(node), 1);
            programs.speakers.push(pod);
        }
        programs.update_deployment();
        for pod in programs
            .controllers
            .iter_mut()
            .chain(&mut programs.speakers)
        {
            pod.start(&programs.api, &programs.lan, manifest);
        }
        programs
    }

    fn new_pod(&mut self, client: String, node: Option<usize>, revision: usize) -> Pod {
        self.created += 1;
        let name = match node {
            Some(_) => format!("{client}-{}", self.created),
            None => format!("{}-{}", replica_set(revision), self.created),
        };
        let component = if node.is_some() {
            "speaker"
        } else {
            "controller"
        };
        let container = self.manifest.container(node);
        let address = node.map(|node| self.lan.conditions().address(node).to_string());
        let host = node.unwrap_or(self.created % self.kubelets.len());
        let mut args = container.args.clone();
        args.extend(self.flags.iter().map(ToString::to_string));
        let variable = |(name, value): &(String, Option<String>)| match value {
            Some(value) => json!({"name": name, "value": value}),
            None => json!({"name": name, "valueFrom": {}}),
        };
        let env: Vec<Value> = container.env.iter().map(variable).collect();
        let pod = json!({
            "metadata": {"labels": {"app": "metallb", "component": component}},
            "spec": {
                "nodeName": super::node_name(host),
                "serviceAccountName": component,
                "containers": [{"name": component, "image": "ferrolb:test", "args": args, "env": env}],
            },
            "status": {"podIP": address, "conditions": [{"type": "Ready", "status": "False"}]},
        });
        self.api.put("pods", NAMESPACE, &name, pod);
        Pod {
            client,
            name,
            node,
            host,
            revision,
            process: None,
            is_ready: false,
            args,
        }
    }

    /// Publishes which revisions of the controller run.
    fn update_deployment(&self) {
        let updated = self
            .controllers
            .iter()
            .filter(|pod| pod.revision == self.revision);
        let deployment = json!({
            "metadata": {
                "generation": self.revision,
                "annotations": {"deployment.kubernetes.io/revision": self.revision.to_string()},
            },
            "spec": {"replicas": self.replicas},
            "status": {
                "observedGeneration": self.revision,
                "replicas": self.controllers.len(),
                "updatedReplicas": updated.count(),
                "conditions": [{
                    "type": "Progressing",
                    "message": format!("ReplicaSet {:?} is progressing.", replica_set(self.revision)),
                }],
            },
        });
        self.api
            .put("deployments", NAMESPACE, "controller", deployment);
    }

    pub(crate) fn pods(&mut self) -> impl Iterator<Item = &mut Pod> {
        self.controllers.iter_mut().chain(&mut self.speakers)
    }

    /// What Kubernetes does all the time.
    pub(crate) async fn run_for(&mut self, mut time: Duration) {
        while !time.is_zero() {
            let step = time.min(Duration::from_secs(1));
            tokio::time::sleep(step).await;
            time -= step;
            for (node, pod) in self.speakers.iter().enumerate() {
                if pod.is_running() && !self.api.follows_changes(&pod.client) {
                    self.lan.note_missing_watch(node);
                }
            }
            if self.lan.conditions().environment == Environment::NoMemberlist {
                self.lan
                    .set_ready_speakers(self.speakers.iter().map(Pod::is_ready));
            }
            self.api.tick();
            self.update_nodes();
            let api = self.api.clone();
            let kubelets = self.kubelets.clone();
            for pod in self.pods() {
                assert!(
                    pod.process
                        .as_ref()
                        .is_none_or(|process| !process.task.is_finished()),
                    "{} has ended by itself",
                    pod.name
                );
                let is_ready = pod.is_ready();
                if kubelets[pod.host].is_off {
                    continue;
                }
                if std::mem::replace(&mut pod.is_ready, is_ready) != is_ready {
                    api.change("pods", NAMESPACE, &pod.name, |pod| set_ready(pod, is_ready));
                }
            }
        }
    }

    /// Ends a process and starts the next one: in the same pod, or in a new one.
    pub(crate) async fn restart(&mut self, index: usize, new_pod: bool, down: Duration) {
        // Another pod of an update whose image cannot be pulled does not run either.
        if self.pods().nth(index).unwrap().is_running() {
            self.stop(index, new_pod).await;
            self.run_for(down).await;
            self.start(index, new_pod);
        }
    }

    /// The deletion of a pod, or a crash of its process. `index` counts controllers first.
    pub(crate) async fn stop(&mut self, index: usize, with_signal: bool) {
        let (api, lan) = (self.api.clone(), self.lan.clone());
        let pod = self.pods().nth(index).unwrap();
        if with_signal && let Some(node) = pod.node {
            if api.seems_down(&pod.client) {
                lan.assume_shutdown(node);
            }
            api.change("pods", NAMESPACE, &pod.name, |pod| {
                pod["metadata"]["deletionTimestamp"] = json!("2026-06-01T00:00:00Z");
            });
        }
        self.end_process(index, with_signal).await;
    }

    /// SIGTERM with the time that the manifests give, or a crash.
    pub(crate) async fn end_process(&mut self, index: usize, with_signal: bool) {
        let api = self.api.clone();
        let pod = self.pods().nth(index).unwrap();
        api.log(|| format!("stop {}, signal: {with_signal}", pod.name));
        if let Some(process) = pod.process.take()
            && with_signal
            && pod.node.is_some()
        {
            process.stop.cancel();
            let _ = timeout(Duration::from_secs(2), process.task).await;
        }
    }

    /// Deletes a pod that has no successor.
    pub(crate) async fn delete(&mut self, index: usize) {
        self.stop(index, false).await;
        let name = self.pods().nth(index).unwrap().name.clone();
        self.api.delete("pods", NAMESPACE, &name);
        self.api.collect_garbage();
    }

    pub(crate) fn start(&mut self, index: usize, new_pod: bool) {
        let (api, lan, manifest) = (self.api.clone(), self.lan.clone(), self.manifest);
        self.started_at = Instant::now();
        if new_pod {
            let pod = self.pods().nth(index).unwrap();
            let (client, node, revision) = (pod.client.clone(), pod.node, pod.revision);
            api.delete("pods", NAMESPACE, &pod.name);
            api.collect_garbage();
            *self.pods().nth(index).unwrap() = self.new_pod(client, node, revision);
        }
        let pod = self.pods().nth(index).unwrap();
        api.log(|| format!("start {}", pod.name));
        if pod.process.is_none() {
            pod.start(&api, &lan, manifest);
        }
    }

    /// A rolling update of the DaemonSet, which waits until each speaker is ready.
    pub(crate) async fn update_speakers(&mut self) {
        for index in self.controllers.len()..self.controllers.len() + self.speakers.len() {
            self.restart(index, true, Duration::from_secs(1)).await;
            for _ in 0..30 {
                if self.pods().nth(index).unwrap().is_ready {
                    break;
                }
                self.run_for(Duration::from_secs(1)).await;
            }
            if !self.pods().nth(index).unwrap().is_ready {
                self.api
                    .log(|| "the update of the speakers has stopped".to_owned());
                return;
            }
        }
    }

    /// A rolling update of the Deployment. The new pod starts first, unless its image is missing.
    pub(crate) async fn update_controllers(&mut self, is_broken: bool) {
        self.revision += 1;
        if self
            .broken_at
            .is_some_and(|at| at.elapsed() <= REVISION_CHECK)
        {
            self.hasty_revision = Some(self.revision);
        }
        self.broken_at = is_broken.then(Instant::now);
        self.controllers.retain(|pod| pod.is_running());
        let olds: Vec<String> = self
            .controllers
            .iter()
            .map(|pod| pod.name.clone())
            .collect();
        for old in olds {
            let new = self.new_pod(format!("controller-{}", self.created), None, self.revision);
            self.controllers.push(new);
            self.update_deployment();
            if is_broken {
                return;
            }
            let index = self.controllers.len() - 1;
            self.start(index, false);
            for _ in 0..30 {
                if self.controllers[index].is_ready {
                    break;
                }
                self.run_for(Duration::from_secs(1)).await;
            }
            if !self.controllers[index].is_ready {
                self.api
                    .log(|| "the update of the controllers has stopped".to_owned());
                return;
            }
            self.controllers.retain(|pod| pod.name != old);
            self.api.delete("pods", NAMESPACE, &old);
            self.api.collect_garbage();
            self.update_deployment();
        }
    }

    /// Starts one controller of a new revision, and returns its index. The older ones keep running.
    pub(crate) fn begin_controller_update(&mut self) -> usize {
        self.revision += 1;
        let new = self.new_pod(format!("controller-{}", self.created), None, self.revision);
        self.controllers.push(new);
        // Keeps `continue_update` from ending them.
        self.replicas = self.controllers.len();
        self.update_deployment();
        let index = self.controllers.len() - 1;
        self.start(index, false);
        index
    }

    /// Ends the update of [`Programs::begin_controller_update`].
    pub(crate) fn end_older_controllers(&mut self) {
        self.replicas = 1;
        self.continue_update();
    }

    /// An update that has stopped goes on when a new pod is ready: old ones end.
    pub(crate) fn continue_update(&mut self) {
        let (revision, replicas) = (self.revision, self.replicas);
        let new = |pod: &Pod| pod.revision == revision;
        let ready = self
            .controllers
            .iter()
            .filter(|pod| new(pod) && pod.is_ready);
        let mut left = replicas.saturating_sub(ready.count());
        let (api, before) = (&self.api, self.controllers.len());
        self.controllers.retain(|pod| {
            let stays = new(pod) || left > 0;
            left -= usize::from(stays && !new(pod));
            if !stays {
                api.delete("pods", NAMESPACE, &pod.name);
            }
            stays
        });
        if self.controllers.len() < before {
            self.update_deployment();
        }
    }

    /// Whether a controller waits for a valid configuration because of [`SKIPPED_REVISION`].
    pub(crate) fn has_skipped_revision(&self, pod: &Pod) -> bool {
        let metrics = pod
            .process
            .as_ref()
            .and_then(|process| process.metrics.as_ref());
        self.hasty_revision == Some(pod.revision)
            && self.lan.conditions().allows(SKIPPED_REVISION)
            && metrics.is_some_and(|metrics| metrics.stats.load().pools.is_empty())
    }

    pub(crate) fn has_started_controller_since(&self, time: Instant) -> bool {
        let mut processes = self.controllers.iter().flat_map(|pod| &pod.process);
        processes.any(|process| process.started_at >= time)
    }

    /// Whether the kubelet finds the pod of a program ready.
    pub(crate) fn is_program_ready(&self, name: &str) -> bool {
        let mut pods = self.controllers.iter().chain(&self.speakers);
        pods.any(|pod| pod.name == name && pod.is_ready)
    }

    /// The indices of all programs on a node, for [`Programs::stop`].
    pub(crate) fn programs_on(&self, node: usize) -> Vec<usize> {
        let pods = self.controllers.iter().chain(&self.speakers).enumerate();
        let here = pods.filter(|(_, pod)| pod.host == node);
        here.map(|(index, _)| index).collect()
    }

    /// The names of the pools that each running controller has.
    pub(crate) fn pools(&self) -> Vec<(&Pod, BTreeSet<String>)> {
        let pools = |pod: &Pod| {
            let stats = pod.process.as_ref()?.metrics.as_ref()?.stats.load();
            Some(stats.pools.iter().map(|pool| pool.name.clone()).collect())
        };
        self.controllers
            .iter()
            .filter_map(|pod| Some((pod, pools(pod)?)))
            .collect()
    }

    /// The problems that all programs report: code and object.
    pub(crate) fn problems(&self) -> BTreeSet<String> {
        self.series("ferrolb_problem")
    }

    /// Labels and values of a metric of all programs.
    pub(crate) fn series(&self, name: &str) -> BTreeSet<String> {
        let pods = self.controllers.iter().chain(&self.speakers);
        let processes = pods.filter_map(|pod| pod.process.as_ref());
        let pages: Vec<String> = processes.map(|process| process.registry.render()).collect();
        let lines = pages.iter().flat_map(|page| page.lines());
        lines
            .filter_map(|line| line.strip_prefix(name))
            .map(str::to_owned)
            .collect()
    }
}

fn start(api: &Api, lan: &Lan, manifest: Manifest, pod: &Pod) -> Process {
    let container = manifest.container(pod.node);
    let node = super::node_name(pod.node.unwrap_or(0));
    let address = lan.conditions().address(pod.node.unwrap_or(0)).to_string();
    let env = |name: &str| {
        let (_, value) = container.env.iter().find(|(known, _)| known == name)?;
        value.clone().or_else(|| {
            Some(match name {
                "METALLB_NODE_NAME" => node.clone(),
                "METALLB_POD_NAME" => pod.name.clone(),
                "METALLB_HOST" | "METALLB_ML_BIND_ADDR" => address.clone(),
                _ => String::new(),
            })
        })
    };
    let namespace = || Some(NAMESPACE.to_owned());
    let stop = CancellationToken::new();
    let api = api.connection(&pod.client, container.account.clone());
    let Some(node) = pod.node else {
        let flags = flags::controller_flags("controller", &env);
        let flags = flags.parse(pod.args.clone()).unwrap();
        let options = flags::controller_options(&flags, &namespace).unwrap();
        let context = TaskContext {
            metrics: Arc::new(metrics::Controller::default()),
            health: Arc::new(Health::new(&[Kind::Config, Kind::Services])),
            stop: stop.clone(),
        };
        let (metrics, health) = (context.metrics.clone(), context.health.clone());
        let mut registry = Registry::of_program("controller");
        metrics.register(&mut registry);
        let task = async move {
            let start = Kubernetes::start_simulated(
                crate::answer::http(api),
                &options.common,
                "metallb-controller",
                None,
            );
            let (cluster, changes) = start.await;
            controller::run(&options, cluster, changes, context).await;
        };
        return Process {
            metrics: Some(metrics),
            ..Process::new(task, stop, health, registry)
        };
    };
    let flags = flags::speaker_flags("speaker", &env);
    let flags = flags.parse(pod.args.clone()).unwrap();
    let options = flags::speaker_options(&flags, &env, &namespace).unwrap();
    let context = TaskContext {
        metrics: Arc::new(metrics::Speaker::new(options.node_name.as_str().into())),
        health: Arc::new(Health::new(&speaker::driver::REQUIRED)),
        stop: stop.clone(),
    };
    let (metrics, health) = (context.metrics.clone(), context.health.clone());
    let mut registry = Registry::of_program("speaker");
    metrics.register(&mut registry);
    let sessions = lan.clone();
    registry.add_state(move |state| metrics::bgp_state(&sessions.sessions(node), state));
    let sessions = lan.clone();
    registry.add(move |out| metrics::bgp(&sessions.sessions(node), out));
    let members = lan.clone();
    registry.add_state(move |state| state.members = members.member_count(node));
    let (connection, has_just_booted) = (lan.connect(node), lan.has_just_booted(node));
    let allows_memberlist = lan.conditions().environment != Environment::NoMemberlist;
    let task = async move {
        let has_memberlist = allows_memberlist && options.memberlist.is_some();
        let members = has_memberlist.then(|| connection.members());
        let selection = SpeakerParams {
            options: &options,
            gossip: members.as_ref().map(Membership::status),
        };
        let start = Kubernetes::start_simulated(
            crate::answer::http(api),
            &options.common,
            "metallb-speaker",
            Some(selection),
        );
        let (cluster, changes) = start.await;
        let speaker = speaker::prepare(&options, &cluster, has_just_booted).await;
        let connections = Connections {
            cluster,
            layer2: connection.layer2(),
            netfilter: Some(connection.netfilter(manifest != Manifest::Metallb)),
            probe_node: connection.probe_node(),
            probe: connection.probe(),
            check_forwarding: connection.check_forwarding(),
            has_kubelet_stopped: connection.has_kubelet_stopped(),
            local_network: connection.local_network(),
            layer2_problems: watch::channel(Vec::new()).1,
            networks: connection.networks(),
            is_requested: connection.is_requested(),
            tests: connection.tests,
            bgp: connection.bgp,
            bfd: connection.bfd,
            members,
        };
        drive(speaker, changes, connections, context).await;
    };
    Process::new(task, stop, health, registry)
}
