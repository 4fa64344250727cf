//! `ferrolb explain SERVICE`: why it has its address, or none, and which node answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_compat::names::{ANNOTATION_LOAD_BALANCER_IPS, ANNOTATION_REACHABILITY_PROBE};
use ferrolb_core::reason::MANUAL;
use ferrolb_core::text::{MAX_NAMES, counted};
use ferrolb_core::view::{ObjectKey, Service};
use ferrolb_protocols::bgp::PeerKey;

use crate::commands::shared::cluster::options::{Format, block_on};
use crate::commands::shared::cluster::probes::is_failed_probe;
use crate::commands::shared::cluster::report::Report;
use crate::commands::shared::cluster::{Cluster, Component, Finding, MAX_NODES, names};
use crate::terminal::plain::write_json;
use std::io::Write;

mod client;
mod options;
mod output;

pub use options::Args;
pub use output::Explanation;

/// Speakers ignore the routes that they receive, and routers do not send them all.
pub(crate) const BGP_CONFLICTS: &str = "whether another cluster or device advertises the same IPs, because conflicts are not detected with BGP: compare the router's next hops for an IP with the nodes that announce it";

/// BGP does not confirm routes, and speakers do not test routed addresses.
const BGP_UNKNOWNS: [&str; 3] = [
    BGP_CONFLICTS,
    "whether routers accept the route: see their inbound filter (FRR without one shows `(Policy)`) and maximum-paths",
    "whether replies pass the router: those to clients in a network of the nodes do not, so a stateful firewall there drops the connections",
];

/// # Errors
/// There is no connection or no such Service, or the output is closed.
pub fn run(args: &Args, out: &mut dyn Write) -> anyhow::Result<bool> {
    let (mut cluster, key) = block_on(async {
        let (observer, key) = args.find_service().await?;
        Ok((Cluster::read(&observer, Some(&key)).await?, key))
    })?;
    if let Some(client) = args.client {
        cluster.add_client(&key, client)?;
    }
    let Some(explanation) = cluster.explain(&key) else {
        anyhow::bail!(cluster.why_not_ours(&key));
    };
    if args.output == Format::Json {
        write_json(out, &explanation.to_json())?;
        return Ok(explanation.is_good());
    }
    Ok(explanation.write(out)?)
}

impl Cluster {
    /// Explains the Service that [`Cluster::read`] was given. `None`: there is no such Service of type LoadBalancer, or another load balancer handles it.
    pub fn explain(&self, key: &ObjectKey) -> Option<Explanation<'_>> {
        let service = self.services.get(key)?;
        let on = |protocol| {
            let announcers = self.announcers(protocol).into_iter();
            let announcers = announcers.filter(|(service, ..)| service == key);
            let nodes = announcers.flat_map(|(_, _, nodes)| nodes);
            nodes.collect::<BTreeSet<Arc<str>>>()
        };
        let (layer2, bgp) = (on("layer2"), on("bgp"));
        let decision = self.decision.as_ref();
        let uses_bgp = decision.is_some_and(|decision| decision.uses_bgp) || !bgp.is_empty();
        let uses_layer2 =
            decision.is_some_and(|decision| !decision.candidates.is_empty()) || !layer2.is_empty();
        let peers = decision.map_or(&[][..], |decision| &decision.peers);
        let is_other_peer = |finding: &Finding| {
            !peers.is_empty()
                && !finding.subject.is_empty()
                && !peers.contains(&finding.subject.as_str().into())
        };
        let pool = self.controller.pool_of(key);
        let has_problem = self
            .findings
            .iter()
            .any(|finding| finding.about.key == *key);
        let concerns_it = |finding: &&Finding| match (finding.about.kind, &*finding.code) {
            ("Service", _) => finding.about.key == *key,
            ("Node", "bgp-session-down" | "bfd-session-down") => {
                uses_bgp && !is_other_peer(finding)
            }
            ("Node", _) => uses_layer2,
            // It may request a pool of the other configuration.
            (_, "config-ignored") => service.ingress.is_empty(),
            (_, "selects-nothing") => uses_bgp || layer2.is_empty() || has_problem,
            (_, "host-bits") => pool.is_some_and(|pool| {
                finding.about.kind == "ConfigMap" || finding.about.key.name() == pool
            }),
            _ => true,
        };
        let mut findings: Vec<&Finding> = self.findings.iter().filter(concerns_it).collect();
        findings.sort_by_key(|finding| (finding.weight(), finding.about.key != *key));
        let announcers = service.ingress.iter().map(|ip| {
            let nodes: BTreeSet<Arc<str>> = self
                .all_announcers()
                .filter(|(service, announced, _)| service == key && announced == ip)
                .flat_map(|(.., nodes)| nodes)
                .collect();
            (ip.as_str(), nodes.into_iter().collect())
        });
        let mut explanation = Explanation {
            service,
            report: Report::new(findings.iter().copied(), &self.services),
            findings,
            lines: Vec::new(),
            moves: &self.moves,
            announcers: announcers.collect(),
            knows_announcers: self.knows_announcers(),
        };
        self.add_lines(&mut explanation, &layer2, &bgp);
        Some(explanation)
    }

    /// Why this load balancer does not handle a Service.
    pub fn why_not_ours(&self, key: &ObjectKey) -> String {
        let mut all = self.services.keys().chain(self.others.keys());
        let why = match (self.others.get(key), self.backends.service_type()) {
            (Some(service), _) => {
                let (cause, advice) = self.class_mismatch(service);
                format!("Service {key} {cause}: {advice}")
            }
            (None, Some(other)) => {
                format!(
                    "Service {key} is of type {other}, so it gets no address: set `type: LoadBalancer`"
                )
            }
            (None, None) => match all.find(|other| other.name() == key.name()) {
                Some(other) => {
                    format!("there is no Service {key} of type LoadBalancer, but {other}")
                }
                None => format!("there is no Service {key} of type LoadBalancer"),
            },
        };
        match self.backends.writer() {
            Some(writer) => format!("{why}; {writer} writes the Service"),
            None => why,
        }
    }

    /// Those of the pods and policies behind the Service that is asked about.
    pub(super) fn problems_of_backends(&self) -> Vec<Finding> {
        let Some(service) = self.only.as_ref().and_then(|key| self.services.get(key)) else {
            return Vec::new();
        };
        let mut reasons = self.backends.problems(&self.node_ips());
        // Containers need not declare their ports.
        if self.has_only_open_port(service) {
            reasons.retain(|description| description.code != "undeclared-port");
        }
        reasons
            .into_iter()
            .map(|description| Finding::new(service.reference(), description))
            .collect()
    }

    /// `announcers` are the nodes that announce the Service by layer 2, and `advertisers` those that advertise it by BGP.
    fn add_lines(
        &self,
        explanation: &mut Explanation<'_>,
        announcers: &BTreeSet<Arc<str>>,
        advertisers: &BTreeSet<Arc<str>>,
    ) {
        let service = explanation.service;
        let mut add = |what: &str, text: String| explanation.lines.push((what.to_owned(), text));
        if !service.ingress.is_empty() {
            add("client", self.client_line(service));
        }
        let pool = self.controller.pool_of(&service.key);
        let is_ours =
            !self.changes.iter().any(|write| write.key == service.key) && !self.has_earlier_config;
        if let Some(pool) = pool.filter(|_| !service.ingress.is_empty() && is_ours) {
            let service = self.controller.interpret(service);
            let why = if !service.load_balancer_ip.is_empty() {
                "requested by spec.loadBalancerIP"
            } else if service
                .annotation_ips
                .as_ref()
                .is_some_and(|ips| !ips.is_empty())
            {
                "requested by annotation"
            } else if service.annotation_pool.is_some() {
                "the pool is requested by annotation"
            } else {
                "the first one with a free address: the Service requests no pool and no address"
            };
            add("address", format!("from pool {pool}, {why}"));
            let config = self.controller.config();
            let found = config
                .and_then(|config| config.pools.iter().find(|candidate| candidate.name == pool));
            if let Some(allocation) = found.and_then(|pool| pool.allocation.as_ref()) {
                let text = format!(
                    "reserved for {allocation}, priority {}: the lowest comes first, except for 0",
                    allocation.priority
                );
                add("", text);
            }
            if service.load_balancer_ip.is_empty() && service.annotation_ips.is_none() {
                let addresses = service.ingress.join(",");
                let writer = self.backends.writer();
                let place = writer.map_or_else(String::new, |writer| format!(" through {writer}"));
                let text = format!(
                    "to keep this one or to request another, set {ANNOTATION_LOAD_BALANCER_IPS}: {addresses}{place}"
                );
                add("", text);
                for other in self.same_sharing_key(&service).take(MAX_NAMES) {
                    let (key, addresses) = (&other.key, other.ingress.join(","));
                    let is_local = [&*service, other].map(|service| service.local_traffic_policy);
                    let fix = if other.ports.iter().any(|port| service.ports.contains(port)) {
                        "they cannot share it, because both have the same port"
                    } else if is_local == [false; 2]
                        || is_local == [true; 2] && service.selector == other.selector
                    {
                        "request that to share it"
                    } else {
                        "to share it, set externalTrafficPolicy Cluster on both, or Local with the same selector, and request it"
                    };
                    let text = format!("{key} has the same sharing key and {addresses}: {fix}");
                    add("sharing", text);
                }
            }
        }
        if service.cluster_ips.len() > service.ingress.len() && !service.ingress.is_empty() {
            let text = "only one: with PreferDualStack, that is enough if no pool has free addresses of both";
            add("families", text.to_owned());
        }
        let decision = self.decision.clone();
        if let Some(decision) = &decision {
            let policy = if decision.is_local
                && !decision.uses_bgp
                && decision.endpoint_nodes.len() > 1
            {
                "Local: only pods on the announcing node get requests (to use all: Cluster, or BGP)"
            } else if decision.is_local {
                "Local: only pods on the announcing nodes get requests"
            } else {
                "Cluster: pods see addresses of nodes instead of clients"
            };
            let ready = match names(&decision.endpoint_nodes) {
                none if none.is_empty() && decision.has_endpoint => {
                    "ready, without a node".to_owned()
                }
                none if none.is_empty() => "none is ready".to_owned(),
                nodes => format!("ready on {nodes}"),
            };
            let text = format!("{ready}, externalTrafficPolicy {policy}");
            add("endpoints", text);
        }
        for (what, text) in self.backends.lines() {
            add(what, text);
        }
        for node in announcers.iter().take(MAX_NODES) {
            let requests = self.requests(node, &service.ingress);
            add(
                node,
                format!("announces it by ARP or NDP, so all requests arrive there; {requests}"),
            );
            if let Some(text) = self.since_line(node) {
                add("since", text);
            }
            for ip in self.outside_networks(node, &service.ingress) {
                let text = format!(
                    "no interface of {node} has a network with {ip}: only hosts with a route to it on this link can ask (otherwise use an address of such a network, or BGP)"
                );
                add("network", text);
            }
        }
        for text in self.move_lines() {
            add("moved", text);
        }
        for text in self
            .handover_lines(&service.ingress)
            .into_iter()
            .take(MAX_NODES)
        {
            add("handover", text);
        }
        // A failed probe that remains has another cause than the policy.
        let has_failed_probe = self.findings.iter().any(is_failed_probe);
        if self.backends.block_only_probes(&self.node_ips()) && !has_failed_probe {
            add(
                "answer",
                format!(
                    "the NetworkPolicy admits clients, but not the reachability probes of the nodes; to stop their Events, set the annotation {ANNOTATION_REACHABILITY_PROBE}: \"false\""
                ),
            );
        } else if !announcers.is_empty() && self.tests_addresses() {
            for ip in &service.ingress {
                add("answer", self.last_answer(service, ip));
            }
        }
        if !announcers.is_empty() && self.speakers().any(Component::is_metallb) {
            let text = "whether a second node replies, too, because MetalLB's metrics also list former announcements: arping shows every reply";
            add("not known", text.to_owned());
        }
        if !announcers.is_empty() && self.policy_rules.is_none() {
            let text = "whether replies to clients behind a router leave where their requests arrive: --client ADDRESS checks that";
            add("not known", text.to_owned());
        }
        if let Some(decision) = decision {
            for (peer, nodes) in decision.routers.iter().take(MAX_NODES) {
                // One speaker has derived this list from the sessions of the others. Only each node knows whether it has withdrawn the route.
                let nodes: Vec<&String> = nodes
                    .iter()
                    .filter(|node| advertisers.contains(node.as_str()))
                    .collect();
                if !nodes.is_empty() {
                    add(
                        peer,
                        format!("gets its route by BGP, from {}", names(&nodes)),
                    );
                }
            }
            if !decision.routers.is_empty() {
                for text in BGP_UNKNOWNS {
                    add("not known", text.to_owned());
                }
                if decision.peers.iter().any(PeerKey::is_local) {
                    add(
                        "not known",
                        format!(
                            "whether the BGP daemon on the nodes passes the route on to its routers: {MANUAL}/bgp.md#calico"
                        ),
                    );
                }
                let vrfs: BTreeSet<&str> = decision
                    .peers
                    .iter()
                    .filter_map(|peer| peer.vrf.as_deref())
                    .collect();
                for vrf in vrfs {
                    add(
                        "not known",
                        format!(
                            "whether the nodes have routes from VRF {vrf} to the pods and back: {MANUAL}/bgp.md#vrfs"
                        ),
                    );
                }
            }
            let mut next = decision.candidates;
            next.retain(|node| !announcers.contains(node.as_str()));
            if announcers.is_empty() && !next.is_empty() {
                let elected = "is elected to announce it by ARP or NDP".to_owned();
                add(&next.remove(0), elected);
            }
            if !next.is_empty() {
                add("next", format!("{}, in this order", names(&next)));
            }
            for (node, why) in decision.passed_over.iter().take(MAX_NODES) {
                add(node, why.clone());
            }
        }
        for rule in self.policy_rules.iter().flatten() {
            add("ip rule", format!("{rule}, can send answers another way"));
        }
    }

    /// What clients can expect. Many complaints are about another port, ping or an excluded client, so this is the first detail.
    fn client_line(&self, service: &Service) -> String {
        let ports = service.ports.iter();
        let ports = ports.map(|port| format!("{} {}", port.protocol, port.port));
        let ports: Vec<String> = ports.collect();
        let ping = if self.answers_ping() {
            ", and ping unless kube-proxy uses IPVS"
        } else {
            "; ping may get no reply"
        };
        let ranges = if service.has_source_ranges {
            let ranges = names(&self.backends.source_ranges());
            format!(", only from loadBalancerSourceRanges {ranges}")
        } else {
            String::new()
        };
        format!("can use {}{ping}{ranges}", ports.join(", "))
    }

    /// Some Services that want to share their addresses with this one, but have others.
    fn same_sharing_key<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Service> {
        let is_shared = |ip| service.ingress.contains(ip);
        self.services.values().filter(move |other| {
            !service.sharing_key.is_empty()
                && !other.ingress.is_empty()
                && !other.ingress.iter().any(is_shared)
                && self.controller.interpret(other).sharing_key == service.sharing_key
        })
    }

    /// Whether clients ask a node for the address at all.
    fn requests(&self, node: &Arc<str>, addresses: &[String]) -> String {
        let on_node = self.speakers().filter(|speaker| speaker.pod.node == *node);
        let mut requests = on_node.flat_map(|speaker| &speaker.state.requests);
        match requests.find(|(ip, _)| addresses.contains(ip)) {
            Some((_, count)) => format!("has received {} for it", counted(count, "request")),
            None => "has received no request for it yet".to_owned(),
        }
    }
}
