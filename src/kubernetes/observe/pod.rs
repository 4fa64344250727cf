//! The pods of the load balancer, and why a pod is not ready.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_compat::names::DEFAULT_CONFIG_MAP;
use ferrolb_core::config::BgpType;
use ferrolb_core::view::Labels;
use jiff::Timestamp;
use serde_json::Value;

/// The number and the protocol of each port that a pod reserves on its node.
pub(crate) type HostPorts = BTreeSet<(u64, String)>;

/// A pod of the controller or of a speaker, of any release.
#[derive(Debug, Clone, Default)]
pub struct Pod {
    pub(crate) namespace: String,
    pub name: String,
    pub(crate) uid: String,
    /// Empty until the pod is scheduled.
    pub node: Arc<str>,
    /// The node for which a DaemonSet has created this pod.
    pub target_node: Option<String>,
    /// The name of the DaemonSet that owns this pod.
    pub daemon_set: Option<String>,
    /// Empty once the pod has ended.
    pub(crate) host_ports: HostPorts,
    pub is_speaker: bool,
    pub is_ready: bool,
    pub why_not_ready: Option<String>,
    /// Whether the pod fails to start, unlike one that is only not ready yet.
    pub cannot_start: bool,
    /// The end of the grace period of a pod that is being deleted. Such a pod can still be Ready.
    pub deletion_timestamp: Option<Timestamp>,
    pub image: String,
    pub labels: Labels,
    pub args: Vec<String>,
    /// The names of the container's environment variables that are not empty.
    pub(super) variables: Vec<String>,
    pub bgp_type: BgpType,
    /// The name of its service account.
    pub account: String,
    pub tolerations: Vec<Value>,
    pub address: String,
    pub(super) port: u16,
    pub(super) container: String,
}

impl Pod {
    pub(super) fn read(pod: &Value) -> Option<Self> {
        let mut programs = ["speaker", "controller"].into_iter();
        programs.find_map(|name| Self::with_container(pod, name))
    }

    pub(super) fn with_container(pod: &Value, name: &str) -> Option<Self> {
        let mut containers = pod["spec"]["containers"].as_array()?.iter();
        let container = containers.find(|container| is_program(container, name))?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let why_not_ready = why_not_ready(pod);
        let mut ports = list(&container["ports"]).into_iter();
        // `metricshttps` is the name in the manifests of MetalLB 0.16, whose own speaker protects that port.
        let port =
            ports.find(|port| port["name"] == "monitoring" || port["name"] == "metricshttps");
        let has_ended = pod["status"]["phase"] == "Failed" || pod["status"]["phase"] == "Succeeded";
        Some(Self {
            namespace: text(&pod["metadata"]["namespace"]),
            name: text(&pod["metadata"]["name"]),
            uid: text(&pod["metadata"]["uid"]),
            node: text(&pod["spec"]["nodeName"]).into(),
            target_node: target_node(&pod["spec"]),
            daemon_set: list(&pod["metadata"]["ownerReferences"])
                .iter()
                .find(|owner| owner["kind"] == "DaemonSet")
                .map(|owner| text(&owner["name"])),
            host_ports: if has_ended {
                HostPorts::new()
            } else {
                host_ports(&pod["spec"])
            },
            is_speaker: name == "speaker",
            is_ready: why_not_ready.is_none(),
            why_not_ready,
            cannot_start: cannot_start(pod),
            deletion_timestamp: text(&pod["metadata"]["deletionTimestamp"]).parse().ok(),
            container: text(&container["name"]),
            labels: serde_json::from_value(pod["metadata"]["labels"].clone()).unwrap_or_default(),
            image: text(&container["image"]),
            args: list(&container["args"]).iter().map(text).collect(),
            variables: list(&container["env"])
                .iter()
                .filter(|variable| {
                    !text(&variable["value"]).is_empty() || variable["valueFrom"].is_object()
                })
                .map(|variable| text(&variable["name"]))
                .collect(),
            bgp_type: list(&container["env"])
                .iter()
                .find(|variable| variable["name"] == "METALLB_BGP_TYPE")
                .and_then(|variable| text(&variable["value"]).parse().ok())
                .unwrap_or_default(),
            account: text(&pod["spec"]["serviceAccountName"]),
            tolerations: list(&pod["spec"]["tolerations"]),
            address: text(&pod["status"]["podIP"]),
            port: port
                .and_then(|port| port["containerPort"].as_u64()?.try_into().ok())
                .unwrap_or(7472),
        })
    }

    /// Whether the kubelet has failed to pull one of the pod's images. It alternates between these two reasons while it retries.
    pub fn cannot_pull_image(&self) -> bool {
        let why = self.why_not_ready.as_deref().unwrap_or_default();
        ["ErrImagePull", "ImagePullBackOff"]
            .iter()
            .any(|reason| why.contains(reason))
    }

    /// The value of a flag. Empty if it has none.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.args.iter().enumerate().find_map(|(index, argument)| {
            // Controller and speaker have no positional arguments, so a word after a flag is its value.
            let next = self
                .args
                .get(index + 1)
                .filter(|next| !next.starts_with('-'));
            let (flag, value) = argument
                .split_once('=')
                .unwrap_or((argument, next.map_or("", String::as_str)));
            (flag.starts_with('-') && flag.trim_start_matches('-') == name).then_some(value)
        })
    }

    /// Whether a boolean flag is set.
    pub fn is_on(&self, flag: &str) -> bool {
        self.flag(flag)
            .is_some_and(|value| !["0", "f", "false"].contains(&&*value.to_lowercase()))
    }

    /// Whether an option has a value, from its flag or else from its environment variable.
    fn has_option(&self, flag: &str, variable: &str) -> bool {
        match self.flag(flag) {
            Some(value) => !value.is_empty(),
            None => self.variables.iter().any(|name| name == variable),
        }
    }

    /// Whether this speaker lists the pods of the other speakers.
    pub fn lists_speakers(&self) -> bool {
        self.has_option("ml-labels", "METALLB_ML_LABELS")
    }

    pub fn uses_memberlist(&self) -> bool {
        self.lists_speakers() && self.has_option("ml-bindaddr", "METALLB_ML_BIND_ADDR")
    }

    /// The name of the ConfigMap that this pod reads.
    pub fn config_map(&self) -> &str {
        self.flag("config")
            .filter(|name| !name.is_empty())
            .unwrap_or(DEFAULT_CONFIG_MAP)
    }

    /// The name of the ConfigMap of an installation: that of its controller, or without one that of a speaker.
    pub fn config_map_of(pods: &[Self]) -> &str {
        pods.iter()
            .min_by_key(|pod| pod.is_speaker)
            .map_or(DEFAULT_CONFIG_MAP, Self::config_map)
    }

    /// The name of a component's Deployment or DaemonSet. Charts give both the same prefix, which the names of the pods show.
    pub fn workload_of<'a>(mut pods: impl Iterator<Item = &'a Self>, component: &str) -> String {
        let prefix = pods.find_map(|pod| {
            let name = if pod.is_speaker {
                "speaker"
            } else {
                "controller"
            };
            pod.name.rsplit_once(name)
        });
        format!("{}{component}", prefix.map_or("", |(prefix, _)| prefix))
    }
}

/// The DaemonSet controller binds each pod to its node with an affinity for the node's name, which replaces the terms of the template.
fn target_node(pod_spec: &Value) -> Option<String> {
    let required =
        &pod_spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let name = &required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0];
    name.as_str().map(str::to_owned)
}

/// In the host's network, the scheduler reserves each declared port. The result is empty for other pods, which cannot be speakers.
pub(super) fn host_ports(pod_spec: &Value) -> HostPorts {
    if pod_spec["hostNetwork"] != true {
        return HostPorts::new();
    }
    let containers = pod_spec["containers"].as_array().into_iter().flatten();
    containers
        .filter_map(|container| container["ports"].as_array())
        .flatten()
        .filter_map(|port| {
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            Some((port["containerPort"].as_u64()?, protocol.to_owned()))
        })
        .collect()
}

/// Whether a container runs the component `program`. Bitnami's chart adds a prefix to the name, as in `metallb-speaker`.
pub(super) fn is_program(container: &Value, program: &str) -> bool {
    let name = container["name"].as_str().unwrap_or_default();
    name.trim_start_matches("metallb-") == program
        && !(program == "controller" && is_frr_k8s(container))
}

/// Whether a container named `controller` is that of frr-k8s, the BGP backend that MetalLB installs in its own namespace. A mirror can
/// rename the image, but the container still needs the path of FRR's configuration, which no load balancer's controller has.
fn is_frr_k8s(container: &Value) -> bool {
    let image = container["image"].as_str().unwrap_or_default();
    let image_name = image
        .rsplit('/')
        .next()
        .and_then(|name| name.split([':', '@']).next());
    let mut variables = container["env"].as_array().into_iter().flatten();
    image_name == Some("frr-k8s") || variables.any(|variable| variable["name"] == "FRR_CONFIG_FILE")
}

fn cannot_start(pod: &Value) -> bool {
    /// The reasons for which the containers of every new pod wait.
    const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

    let status = &pod["status"];
    let list = |name: &str| status[name].as_array().into_iter().flatten();
    // An evicted pod stays in the phase `Failed`, beside its replacement.
    let has_ended = status["phase"] == "Failed" || pod["metadata"]["deletionTimestamp"].is_string();
    let is_unschedulable =
        list("conditions").any(|condition| condition["reason"] == "Unschedulable");
    let has_failing_container = list("initContainerStatuses")
        .chain(list("containerStatuses"))
        .map(|container| &container["state"])
        .any(|state| {
            let waits_for = state["waiting"]["reason"].as_str();
            let exit_code = state["terminated"]["exitCode"].as_i64();
            waits_for.is_some_and(|reason| !STARTING.contains(&reason))
                || exit_code.is_some_and(|code| code != 0)
        });
    !has_ended && (is_unschedulable || has_failing_container)
}

/// Why a pod is not ready according to its status, or `None` if it is ready.
pub(crate) fn why_not_ready(pod: &Value) -> Option<String> {
    let status = &pod["status"];
    let list = |name: &str| status[name].as_array().into_iter().flatten();
    let condition = |name: &str| list("conditions").find(|condition| condition["type"] == name);
    let ready = condition("Ready");
    if ready.is_some_and(|ready| ready["status"] == "True") {
        return None;
    }
    let describe = |state: &Value| {
        let parts = ["reason", "message"].map(|field| state[field].as_str());
        let parts: Vec<&str> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join(": "))
    };
    let mut containers = list("initContainerStatuses").chain(list("containerStatuses"));
    let container = containers
        .find(|container| container["ready"] != true)
        .and_then(|container| {
            let (name, state) = (container["name"].as_str()?, &container["state"]);
            let state = describe(&state["waiting"]).or_else(|| describe(&state["terminated"]));
            let state = state.unwrap_or_else(|| {
                "the container runs, but has not passed its readiness probe".to_owned()
            });
            Some(format!("container {name}: {state}"))
        });
    let conditions = [condition("PodScheduled"), ready].into_iter().flatten();
    let why = container.or_else(|| { conditions }.find_map(describe));
    Some(why.unwrap_or_default())
}
