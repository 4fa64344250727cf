//! An operator's routine: rollouts of a Service with the policy `Local`, and reboots.

use std::net::{IpAddr, Ipv4Addr};

use serde_json::json;

use super::history::Cluster;
use super::node_name;
use super::programs::Manifest;

/// Automatic assignment and the simulated devices do not reach this IP.
pub(crate) const LOCAL_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 16));

/// The seconds from SIGTERM to the exit of a pod, or to the power-off of a node.
const GRACE: u64 = 3;

/// The seconds for which the speaker of a node that has booted runs before kube-proxy does.
const BOOT: u64 = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalPod {
    node: usize,
    /// Counts the pods. As with the usual CNI plugins, a new pod does not get the IP of one that has just exited.
    number: u8,
}

impl LocalPod {
    fn ip(self) -> IpAddr {
        IpAddr::from([10, 201, u8::try_from(self.node).unwrap(), self.number])
    }
}

impl Cluster {
    /// Starts the only pod of the Service `local` on a node, and stops the former one. The first call creates the Service.
    pub(crate) async fn roll_out(&mut self, node: usize) {
        let before = self.local_pod;
        if before.is_some_and(|pod| pod.node == node) {
            return;
        }
        let number = before.map_or(1, |pod| pod.number + 1);
        let pod = LocalPod { node, number };
        self.local_pod = Some(pod);
        self.publish_local_pods(pod, before);
        if before.is_none() {
            let spec = json!({
                "type": "LoadBalancer",
                "clusterIP": "10.96.200.1",
                "loadBalancerIP": LOCAL_IP,
                "externalTrafficPolicy": "Local",
                "ports": [{"port": 80, "protocol": "TCP"}],
            });
            let api = &self.programs.api;
            api.put("services", "default", "local", json!({"spec": spec}));
        }
        self.wait(GRACE).await;
        self.publish_local_pods(pod, None);
    }

    /// Makes the Service `local` select a new pod on the same node, as in a blue-green release. The former pod keeps running.
    pub(crate) fn change_selector(&mut self) {
        if let Some(before) = self.local_pod {
            let number = before.number + 1;
            let pod = LocalPod { number, ..before };
            self.local_pod = Some(pod);
            self.programs.lan.keep_unlisted_pod(before.ip());
            self.publish_local_pods(pod, None);
        }
    }

    fn publish_local_pods(&self, ready: LocalPod, terminating: Option<LocalPod>) {
        let pods = [ready]
            .into_iter()
            .chain(terminating)
            .map(|pod| (pod.node, pod.ip()));
        let endpoints = pods.clone().map(|(node, ip)| {
            let is_ready = node == ready.node;
            json!({
                "addresses": [ip],
                "nodeName": node_name(node),
                "conditions": {"ready": is_ready, "serving": is_ready, "terminating": !is_ready},
            })
        });
        let slice = json!({
            "metadata": {"labels": {"kubernetes.io/service-name": "local"}},
            "addressType": "IPv4",
            "endpoints": endpoints.collect::<Vec<_>>(),
        });
        self.programs
            .lan
            .set_local_pods(LOCAL_IP, pods.collect(), ready.node);
        self.programs
            .api
            .put("endpointslices", "default", "local", slice);
    }

    /// Freezes a node for some seconds, until an operator resets it.
    pub(crate) async fn freeze(&mut self, node: usize, seconds: u64) {
        self.programs.lan.freeze(node);
        let speaker = self.programs.controllers.len() + node;
        self.programs.end_process(speaker, false).await;
        self.wait(seconds).await;
        self.reboot(node, false, 10).await;
    }

    /// Turns a node off for some seconds, after an orderly shutdown or without one.
    pub(crate) async fn reboot(&mut self, node: usize, is_orderly: bool, seconds: u64) {
        let lan = self.programs.lan.clone();
        if is_orderly {
            let mut is_api_throttled = false;
            self.programs
                .api
                .change_faults(&format!("speaker-{node}"), |faults| {
                    is_api_throttled = faults.refuse.iter().any(|code| *code < 500);
                });
            let has_speaker = self.programs.speakers[node].is_ready();
            let has_handover =
                self.programs.manifest != Manifest::Metallb && !lan.site().has_source_guard;
            lan.begin_shutdown(node, has_speaker && has_handover && !is_api_throttled);
            // The kubelet sends SIGTERM, but deletes no pod.
            let speaker = self.programs.controllers.len() + node;
            self.programs.end_process(speaker, true).await;
            self.wait(GRACE).await;
        }
        // The controllers stay, as if they ran on other nodes: the other events restart them.
        let speaker = self.programs.controllers.len() + node;
        lan.power_off(node);
        self.programs.end_process(speaker, false).await;
        self.wait(seconds).await;
        lan.set_forwarding_after_boot(node, false);
        lan.cut(node, false);
        let speaker = self.programs.controllers.len() + node;
        self.programs.start(speaker, false);
        self.wait(BOOT).await;
        lan.set_forwarding_after_boot(node, true);
        // By then the node ranks as in the control again.
        self.wait(15).await;
    }
}
