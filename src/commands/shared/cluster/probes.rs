//! Decides what a failed reachability probe means for clients.
//!
//! A speaker cannot read NetworkPolicies, so it only warns about an IP that has never replied. The commands can read them. They turn the
//! warning into an error if no policy can be the cause, and drop the problem if a policy blocks only the probes.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_core::reason::causes::FAILED_PROBES;
use ferrolb_core::reason::{Code, ProbeFailure, Severity};
use ferrolb_core::view::{ObjectKey, Service};
use futures::future::join_all;

use super::backends::Backends;
use super::{Components, Finding};
use crate::kubernetes::Observer;

/// The pods and policies of at most this many Services are read, because each takes several requests.
const MAX_SERVICES: usize = 20;

/// The API groups of network policies that the commands do not evaluate.
const OTHER_POLICIES: [&str; 7] = [
    "cilium.io",
    "crd.antrea.io",
    "crd.projectcalico.org",
    "k8s.ovn.org",
    "kubeovn.io",
    "policy.networking.k8s.io",
    "projectcalico.org",
];

const REPLIES_DROPPED: &str = "that node receives the requests, so its replies are dropped: allow the IP in the port security or IP source guard of the switch or hypervisor, and in the node's firewall";

/// Whether all probes of an IP fail. If some get a reply, the speaker's warning needs no further judgement.
pub(crate) fn is_failed_probe(finding: &Finding) -> bool {
    finding.is_any(&FAILED_PROBES) && !finding.is(Code::IntermittentTimeouts)
}

fn is_failed_connection(finding: &Finding) -> bool {
    is_failed_probe(finding) && !finding.is_probe_failure(ProbeFailure::Unresolved)
}

/// What remains to be checked if connections time out, and no policy can be the cause.
fn advice_without_policies(service: Option<&Service>) -> &'static str {
    if service.is_some_and(|service| service.local_traffic_policy) {
        "with externalTrafficPolicy Local, kube-proxy drops connections if it sees no pod on its node: if the Service's healthCheckNodePort on that node returns `localEndpoints: 0`, set kube-proxy's --hostname-override to the Node's name. Otherwise check the firewall and IP forwarding of that node"
    } else {
        "check the pod network, and kube-proxy, the firewall and IP forwarding of that node"
    }
}

/// Whether the cluster may have policies other than NetworkPolicies.
async fn may_have_other_policies(observer: &Observer) -> bool {
    let Ok(discovery) = observer.get("/apis").await else {
        return true;
    };
    let mut groups = discovery["groups"].as_array().into_iter().flatten();
    groups.any(|group| OTHER_POLICIES.iter().any(|name| group["name"] == *name))
}

/// An IP outside the subnets of its node may still be on the node's link. If the probes from its subnet fail too, it is not, and the
/// warning becomes the error that explains those probes.
pub(super) fn confirm_outside_networks(findings: &mut [Finding]) {
    let unresolved: BTreeSet<ObjectKey> = findings
        .iter()
        .filter(|finding| is_failed_probe(finding) && !is_failed_connection(finding))
        .map(|finding| finding.about.key.clone())
        .collect();
    for finding in findings {
        if finding.is(Code::OutsideNetworks) && unresolved.contains(&finding.about.key) {
            finding.severity = Severity::Error;
        }
    }
}

/// `rp_filter` may drop the packets of a single stray host. If the connections of the probes time out too, the warning becomes the error
/// that explains those probes. Call this after [`judge_connections`], which removes the timeouts that a NetworkPolicy explains.
pub(super) fn confirm_dropped_requests(findings: &mut [Finding]) {
    let timed_out: BTreeSet<String> = findings
        .iter()
        .filter(|finding| finding.is_probe_failure(ProbeFailure::ConnectionTimeout))
        .map(|finding| finding.subject.clone())
        .collect();
    for finding in findings {
        if finding.is(Code::RequestsDropped)
            && finding.about.kind == "Service"
            && timed_out.contains(&finding.subject)
        {
            finding.severity = Severity::Error;
        }
    }
}

/// No NetworkPolicy can block ARP or NDP.
pub(super) fn judge_neighbor_discovery(components: &Components, findings: &mut [Finding]) {
    let requested: BTreeSet<String> = components
        .speakers()
        .flat_map(|speaker| {
            // A speaker also counts the requests for an IP that it does not announce, and never replies to those.
            let state = &speaker.state;
            state
                .requests
                .iter()
                .filter(|(ip, _)| state.announced.iter().any(|announced| announced.ip == **ip))
        })
        .filter(|(_, count)| **count > 0)
        .map(|(ip, _)| ip.clone())
        .collect();
    for finding in findings {
        if !is_failed_probe(finding) || is_failed_connection(finding) {
            continue;
        }
        finding.severity = Severity::Error;
        // If the IP has replied before, the counted requests may be older than the failure.
        if finding.is(Code::NeverAnswered) && requested.contains(&finding.subject) {
            REPLIES_DROPPED.clone_into(&mut finding.fix);
        }
    }
}

pub(super) async fn judge_connections(
    observer: &Observer,
    components: &Components,
    services: &BTreeMap<ObjectKey, Service>,
    findings: &mut Vec<Finding>,
) {
    let failed: BTreeSet<&ObjectKey> = findings
        .iter()
        .filter(|finding| is_failed_connection(finding))
        .map(|finding| &finding.about.key)
        .collect();
    if failed.is_empty() {
        return;
    }
    let reads = failed
        .into_iter()
        .take(MAX_SERVICES)
        .map(async |key| (key.clone(), Backends::read(observer, key).await));
    let (backends, has_other_policies) =
        tokio::join!(join_all(reads), may_have_other_policies(observer));
    let backends: BTreeMap<ObjectKey, Backends> = backends.into_iter().collect();
    let nodes = components.node_ips();
    findings.retain_mut(|finding| {
        let backends = backends.get(&finding.about.key);
        let Some(backends) = backends.filter(|_| is_failed_connection(finding)) else {
            return true;
        };
        if !has_other_policies && backends.admit_everyone() {
            finding.severity = Severity::Error;
            finding
                .text
                .push_str("; no NetworkPolicy restricts its ports");
            if finding.is_probe_failure(ProbeFailure::ConnectionTimeout) {
                finding.fix = advice_without_policies(services.get(&finding.about.key)).to_owned();
            }
        }
        !backends.block_only_probes(&nodes)
    });
}
