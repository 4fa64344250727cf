//! `ferrolb explain SERVICE`: why it has its address, or none, and which node answers.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use ferrolb_core::reason::Code;
use ferrolb_core::view::ObjectKey;

use crate::commands::shared::cluster::backends::Backends;
use crate::commands::shared::cluster::options::{Format, block_on};
use crate::commands::shared::cluster::report::Report;
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, classes};
use crate::terminal::plain::write_json;

mod client;
mod details;
mod options;
mod output;

pub use options::Args;
pub use output::Explanation;

/// Speakers ignore the routes that they receive, and routers do not send them all.
pub(crate) const BGP_CONFLICTS: &str = "whether another cluster or device advertises the same IPs, because conflicts are not detected with BGP: compare the router's next hops for an IP with the nodes that announce it";

/// What the commands cannot check with the setting `controller-only`.
pub(crate) const EXTERNAL_ROUTING: &str = "whether clients reach the IPs: FerroLB only assigns them (controller-only), and your CNI plugin or a static route has to deliver the traffic";

/// # Errors
/// There is no connection or no such Service, or the output is closed.
pub fn run(args: &Args, out: &mut dyn Write) -> anyhow::Result<bool> {
    let (mut snapshot, observer, key) = block_on(async {
        let (observer, key) = args.find_service().await?;
        let snapshot = ClusterSnapshot::read(&observer, Some(&key)).await?;
        Ok((snapshot, observer, key))
    })?;
    let mut policy_rules = None;
    if let Some(client) = args.client {
        let result = client::check(&observer, &snapshot, client)?;
        snapshot.findings.extend(result.finding);
        policy_rules = result.policy_rules;
    }
    let Some(explanation) = explain(&snapshot, policy_rules.as_deref()) else {
        anyhow::bail!(why_not_ours(&snapshot, &key));
    };
    if args.output == Format::Json {
        write_json(out, &explanation.to_json())?;
        return Ok(explanation.is_good());
    }
    Ok(explanation.write(out)?)
}

/// Explains the Service that [`ClusterSnapshot::read`] was given. `None`: there is no such Service of type LoadBalancer, or another load
/// balancer handles it. `policy_rules` are this host's policy routing rules, if `--client` has read them.
pub fn explain<'a>(
    snapshot: &'a ClusterSnapshot,
    policy_rules: Option<&[String]>,
) -> Option<Explanation<'a>> {
    let (components, assignments) = (&snapshot.components, &snapshot.assignments);
    let details = snapshot.service.as_ref()?;
    let key = &details.key;
    let service = assignments.services.get(key)?;
    let on = |protocol| {
        let announcers = components.announcers(protocol).into_iter();
        let announcers = announcers.filter(|(service, ..)| service == key);
        let nodes = announcers.flat_map(|(_, _, nodes)| nodes);
        nodes.collect::<BTreeSet<Arc<str>>>()
    };
    let (layer2, bgp) = (on("layer2"), on("bgp"));
    let decision = details.decision.as_ref();
    let uses_bgp = decision.is_some_and(|decision| decision.uses_bgp) || !bgp.is_empty();
    let uses_layer2 =
        decision.is_some_and(|decision| !decision.candidates.is_empty()) || !layer2.is_empty();
    let peers = decision.map_or(&[][..], |decision| &decision.peers);
    let is_other_peer = |finding: &Finding| {
        !peers.is_empty()
            && !finding.subject.is_empty()
            && !peers.contains(&finding.subject.as_str().into())
    };
    let pool = assignments.controller.pool_of(key);
    let has_problem = snapshot
        .findings
        .iter()
        .any(|finding| finding.about.key == *key);
    let concerns_it = |finding: &&Finding| match (finding.about.kind, finding.code()) {
        ("Service", _) => finding.about.key == *key,
        ("Node", Some(Code::BgpSessionDown | Code::BfdSessionDown)) => {
            uses_bgp && !is_other_peer(finding)
        }
        // The snapshot has these only if they concern the Service.
        ("Node", Some(Code::NoApiServer | Code::NodeNotReady)) => true,
        ("Node", _) => uses_layer2,
        // A pending Service may request a pool of the configuration that is ignored.
        (_, Some(Code::ConfigIgnored)) => service.ingress.is_empty(),
        (_, Some(Code::SelectsNothing)) => uses_bgp || layer2.is_empty() || has_problem,
        (_, Some(Code::PasswordLineBreak)) => uses_bgp,
        (_, Some(Code::HostBits)) => pool.is_some_and(|pool| {
            finding.about.kind == "ConfigMap" || finding.about.key.name() == pool
        }),
        _ => true,
    };
    let mut findings: Vec<&Finding> = snapshot.findings.iter().filter(concerns_it).collect();
    findings.sort_by_key(|finding| (finding.weight(), finding.about.key != *key));
    let announcers = service.ingress.iter().map(|ip| {
        let nodes: BTreeSet<Arc<str>> = components
            .all_announcers()
            .filter(|(service, announced, _)| service == key && announced == ip)
            .flat_map(|(.., nodes)| nodes)
            .collect();
        (ip.as_str(), nodes.into_iter().collect())
    });
    Some(Explanation {
        service,
        report: Report::new(findings.iter().copied(), &assignments.services),
        findings,
        lines: details::lines(snapshot, service, details, &layer2, &bgp, policy_rules),
        moves: &details.moves,
        announcers: announcers.collect(),
        knows_announcers: components.knows_announcers(),
        hidden_speakers: components
            .speakers()
            .filter(|speaker| speaker.is_hidden())
            .map(|speaker| &*speaker.pod.node)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect(),
        is_controller_only: assignments.controller.is_controller_only(),
    })
}

/// Why this load balancer does not handle a Service.
pub fn why_not_ours(snapshot: &ClusterSnapshot, key: &ObjectKey) -> String {
    let assignments = &snapshot.assignments;
    let backends = snapshot.service.as_ref().map(|details| &details.backends);
    let mut all = assignments.services.keys().chain(assignments.others.keys());
    let why = match (
        assignments.others.get(key),
        backends.and_then(Backends::service_type),
    ) {
        (Some(service), _) => {
            let (cause, advice) = classes::mismatch(&assignments.classes, service);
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
    match backends.and_then(Backends::writer) {
        Some(writer) => format!("{why}; {writer} writes the Service"),
        None => why,
    }
}
