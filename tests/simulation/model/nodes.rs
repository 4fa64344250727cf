//! The kubelets with the pods of applications, and what Kubernetes decides about their nodes.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::api::{Api, NAMESPACE};
use super::programs::Programs;

/// The seconds until Kubernetes finds a node dead whose kubelet is silent.
const GRACE: u32 = 40;

/// The seconds until a kubelet corrects a wrong status, at most.
const CORRECTION: u32 = 10;

/// The longest time for which a live pod may be out of its Service, while its kubelet reaches the API server.
const LONGEST_ERROR: u32 = 15;

/// Application pods on each node. All Services have all of them.
const PODS: usize = 2;

/// Seconds.
#[derive(Debug, Clone, Default)]
pub(crate) struct Kubelet {
    pub(crate) is_off: bool,
    /// Since it has lost the API server.
    lost: u32,
    /// Since a status is wrong.
    wrong: u32,
}

/// When a pod became ready or not ready.
#[derive(Debug, Clone)]
pub(crate) struct Transition {
    pub(crate) at: Instant,
    pub(crate) pod: String,
    pub(crate) node: String,
    pub(crate) is_ready: bool,
    /// Whether a controller has done it.
    pub(crate) is_marked: bool,
}

fn ready(pod: &Value) -> &Value {
    let conditions = pod["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions
        .find(|condition| condition["type"] == "Ready")
        .unwrap_or(&Value::Null)
}

pub(crate) fn set_ready(pod: &mut Value, is_ready: bool) {
    let status = if is_ready { "True" } else { "False" };
    pod["status"]["conditions"] = json!([{"type": "Ready", "status": status}]);
}

impl Transition {
    pub(crate) fn new(before: &Value, after: &Value) -> Option<Self> {
        let is_ready = ready(after)["status"] == "True";
        (is_ready != (ready(before)["status"] == "True")).then(|| Self {
            at: Instant::now(),
            pod: after["metadata"]["name"].as_str().unwrap().to_owned(),
            node: after["spec"]["nodeName"].as_str().unwrap().to_owned(),
            is_ready,
            is_marked: !is_ready && ready(after)["reason"].is_string(),
        })
    }

    /// Controllers may not take pods of another node out of Services before the first ones are back, or Kubernetes has found the node dead.
    pub(crate) fn check(&self, api: &Api) {
        if !self.is_marked {
            return;
        }
        let others = "were marked while those of another live node are";
        let nodes = api.all("nodes").into_iter();
        let live = nodes.filter(|(_, node)| ready(node)["status"] == "True");
        let live: Vec<String> = live.map(|(name, _)| name).collect();
        for (name, pod) in api.all("pods") {
            let node = pod["spec"]["nodeName"].as_str().unwrap();
            let is_other = node != self.node && live.iter().any(|other| other == node);
            if is_other && ready(&pod)["reason"].is_string() {
                api.fail(format!("pods of {} {others}: {name}", self.node));
            }
        }
    }
}

pub(crate) fn create_pods(api: &Api, nodes: usize) {
    for node in 0..nodes {
        for number in 0..PODS {
            let mut pod = json!({"spec": {"nodeName": super::node_name(node)}});
            set_ready(&mut pod, true);
            api.put("pods", "default", &format!("app-{node}-{number}"), pod);
        }
        // The only one of its Service.
        let name = format!("db-{node}");
        let mut pod = json!({"spec": {"nodeName": super::node_name(node)}});
        set_ready(&mut pod, true);
        api.put("pods", "default", &name, pod);
        create_endpoints(api, ("default", &name), &name);
    }
}

/// Creates the EndpointSlice of a Service with all pods whose names begin like this.
pub(crate) fn create_endpoints(api: &Api, (namespace, service): (&str, &str), pods: &str) {
    let selected = api.all("pods").into_iter();
    let selected = selected.filter(|(name, _)| name.starts_with(pods));
    let endpoints = selected.enumerate().map(|(index, (name, pod))| {
        json!({
            "addresses": [format!("10.200.0.{}", index + 1)],
            "nodeName": pod["spec"]["nodeName"],
            "targetRef": {"kind": "Pod", "namespace": "default", "name": name},
            "conditions": conditions(&pod),
        })
    });
    let labels = json!({
        "kubernetes.io/service-name": service,
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    });
    let endpoints: Vec<Value> = endpoints.collect();
    let slice = json!({"metadata": {"labels": labels}, "addressType": "IPv4", "ports": [{"name": "", "port": 80}], "endpoints": endpoints});
    api.put("endpointslices", namespace, service, slice);
}

/// Those of an endpoint.
fn conditions(pod: &Value) -> Value {
    let is_ready = ready(pod)["status"] == "True";
    json!({"ready": is_ready, "serving": is_ready, "terminating": false})
}

/// An EndpointSlice after a pod has changed, if it has the pod.
pub(crate) fn with_pod(slice: &Value, pod: &Value) -> Option<Value> {
    let mut slice = slice.clone();
    let mut endpoints = slice["endpoints"].as_array_mut()?.iter_mut();
    let endpoint =
        endpoints.find(|endpoint| endpoint["targetRef"]["name"] == pod["metadata"]["name"])?;
    endpoint["conditions"] = conditions(pod);
    Some(slice)
}

impl Programs {
    /// What the kubelets and Kubernetes do every second.
    pub(crate) fn update_nodes(&mut self) {
        for node in 0..self.kubelets.len() {
            let name = super::node_name(node);
            let is_connected = !self.kubelets[node].is_off && !self.lan.is_cut(node);
            let kubelet = &mut self.kubelets[node];
            if !is_connected {
                kubelet.wrong = 0;
                kubelet.lost += 1;
                if kubelet.lost == GRACE {
                    self.set_node(&name, false);
                }
                continue;
            }
            let was_dead = kubelet.lost >= GRACE;
            if !was_dead {
                kubelet.lost = 0;
            }
            if was_dead || !self.wrong_pods(&name).is_empty() {
                self.kubelets[node].wrong += 1;
            } else {
                self.kubelets[node].wrong = 0;
            }
            let wrong = self.kubelets[node].wrong;
            if wrong > LONGEST_ERROR {
                self.api.fail(format!("live pods on {name} are not ready"));
            }
            if wrong % (CORRECTION + 1) == CORRECTION {
                self.set_node(&name, true);
                self.kubelets[node].lost = 0;
            }
        }
    }

    /// The pods on a node that should be ready and are not, by namespace and name.
    fn wrong_pods(&self, node: &str) -> Vec<(&'static str, String)> {
        let is_wrong = |(name, pod): (String, Value)| {
            if pod["metadata"]["namespace"] == "default" {
                return Some(("default", name));
            }
            let should_be_ready = self.is_program_ready(&name);
            should_be_ready.then_some((NAMESPACE, name))
        };
        let is_out =
            |pod: &Value| pod["spec"]["nodeName"] == node && ready(pod)["status"] != "True";
        let pods = self.api.select("pods", is_out).into_iter();
        pods.filter_map(is_wrong).collect()
    }

    fn set_node(&self, node: &str, is_ready: bool) {
        self.api.log(|| format!("{node} is ready: {is_ready}"));
        let pods = if is_ready {
            self.wrong_pods(node)
        } else {
            let all = self.api.all("pods").into_iter();
            let here = all.filter(|(_, pod)| pod["spec"]["nodeName"] == node);
            let namespace = |pod: &Value| match pod["metadata"]["namespace"] == NAMESPACE {
                true => NAMESPACE,
                false => "default",
            };
            here.map(|(name, pod)| (namespace(&pod), name)).collect()
        };
        for (namespace, name) in pods {
            let change = |pod: &mut Value| set_ready(pod, is_ready);
            self.api.change("pods", namespace, &name, change);
        }
        let change = |node: &mut Value| set_ready(node, is_ready);
        self.api.change("nodes", "", node, change);
    }

    /// Cuts a node and all that runs on it off from everything, as if it stood still, or connects it again.
    pub(crate) fn cut_off(&mut self, node: usize, is_cut: bool) {
        self.lan.cut(node, is_cut);
        for index in self.programs_on(node) {
            let client = self.pods().nth(index).unwrap().client.clone();
            self.api
                .change_faults(&client, |faults| faults.is_cut = is_cut);
        }
    }

    /// A node and all that runs on it end without a word.
    pub(crate) async fn power_off(&mut self, node: usize) {
        self.kubelets[node].is_off = true;
        self.lan.power_off(node);
        for index in self.programs_on(node) {
            self.stop(index, false).await;
        }
    }

    /// Takes the node with the highest number out of the cluster, with all its pods. Its controllers start on another node.
    pub(crate) async fn remove_last_node(&mut self) {
        let node = self.kubelets.len() - 1;
        let name = super::node_name(node);
        for index in self.programs_on(node) {
            self.stop(index, true).await;
        }
        self.lan.remove(node);
        self.kubelets.pop();
        self.speakers.pop();
        self.api.delete("nodes", "", &name);
        let is_here = |pod: &Value| pod["spec"]["nodeName"] == *name;
        for (pod, object) in self.api.select("pods", is_here) {
            let namespace = object["metadata"]["namespace"].as_str().unwrap();
            self.api.delete("pods", namespace, &pod);
        }
        self.api.collect_garbage();
        for (slice, _) in self.api.all("endpointslices") {
            self.api
                .change("endpointslices", "default", &slice, |slice| {
                    if let Some(Value::Array(endpoints)) = slice.get_mut("endpoints") {
                        endpoints.retain(|endpoint| endpoint["nodeName"] != *name);
                    }
                });
        }
        for index in self.programs_on(node) {
            self.start(index, true);
        }
    }

    pub(crate) fn power_on(&mut self, node: usize) {
        self.kubelets[node].is_off = false;
        self.lan.cut(node, false);
        for index in self.programs_on(node) {
            self.start(index, false);
        }
    }

    /// Pods that are the only ones of their Services may not leave.
    pub(crate) fn check_marks(&self) -> Result<(), String> {
        let transitions = self.api.transitions().into_iter();
        let mut marked = transitions
            .filter(|transition| transition.is_marked && !transition.pod.starts_with("app-"));
        match marked.next() {
            Some(marked) => Err(format!("{} was marked", marked.pod)),
            None => Ok(()),
        }
    }

    /// How long after `since` the last application pod of a node left its Services, if all have.
    pub(crate) fn left_after(&self, node: usize, since: Instant) -> Option<Duration> {
        let name = super::node_name(node);
        let transitions = self.api.transitions();
        let mut left = transitions
            .iter()
            .filter(|transition| {
                transition.at >= since && transition.node == name && !transition.is_ready
            })
            .filter(|transition| transition.pod.starts_with("app-"));
        let is_out = |(_, pod): &(String, Value)| ready(pod)["status"] != "True";
        let all = self.api.all("pods").into_iter();
        let mut here = all
            .filter(|(pod, state)| pod.starts_with("app-") && state["spec"]["nodeName"] == *name);
        if !here.all(|pod| is_out(&pod)) {
            return None;
        }
        left.next_back().map(|last| last.at - since)
    }
}
