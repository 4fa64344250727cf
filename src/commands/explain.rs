//! `ferrolb explain SERVICE`: why it has its address, or none, and which node answers.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;

use ferrolb_core::reason::Code;
use ferrolb_core::view::ObjectKey;

use crate::commands::shared::cluster::backends::Backends;
use crate::commands::shared::cluster::options::{Format, block_on};
use crate::commands::shared::cluster::report::Report;
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, classes, is_forbidden, names};
use crate::kubernetes::Observer;
use crate::terminal::plain::write_json;

mod by_ip;
mod client;
mod details;
mod options;
mod output;
mod restricted;

pub use options::Args;
pub use output::Explanation;
use restricted::RestrictedView;

/// Speakers ignore the routes that they receive, and routers do not send them all.
pub(crate) const BGP_CONFLICTS: &str = "whether another cluster or device advertises the same IPs, because conflicts are not detected with BGP: compare the router's next hops for an IP with the nodes that announce it";

/// What the commands cannot check with the setting `controller-only`.
pub(crate) const EXTERNAL_ROUTING: &str = "whether clients reach the IPs: FerroLB only assigns them (controller-only), and your CNI plugin or a static route has to deliver the traffic";

/// At most this many Services that share an IP are explained, because each takes a reading of the cluster.
const MAX_SERVICES: usize = 10;

/// # Errors
/// There is no connection or no such Service, or the output is closed.
pub fn run(args: &Args, out: &mut dyn Write, stderr: &mut dyn Write) -> anyhow::Result<bool> {
    block_on(async {
        let mut observer = args.cluster.connect().await?;
        let given_namespace = observer.namespace.clone();
        let services = args.services(&observer).await?;
        let mut is_good = true;
        for (index, service) in services.iter().take(MAX_SERVICES).enumerate() {
            if index > 0 && args.output != Format::Json {
                writeln!(out)?;
            }
            observer.namespace.clone_from(&given_namespace);
            is_good &= explain_service(args, &mut observer, service, out).await?;
        }
        if let Some(others) = services.get(MAX_SERVICES..).filter(|rest| !rest.is_empty()) {
            let others: Vec<&str> = others.iter().map(ObjectKey::as_str).collect();
            writeln!(
                stderr,
                "note: these Services with the same IP are not explained: {}",
                names(&others)
            )?;
        }
        Ok(is_good)
    })
}

/// Returns whether there is no error.
async fn explain_service(
    args: &Args,
    observer: &mut Observer,
    service: &ObjectKey,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let (key, denial) = args.locate(observer, service).await?;
    let reading = match denial {
        Some(denial) => Err(denial),
        None => read(observer, &key).await,
    };
    let mut snapshot = match reading {
        // The check of a client needs the announcing node.
        Err(denial) if is_forbidden(&denial) && args.client.is_none() => {
            let view = RestrictedView::read(observer, &key, &denial).await?;
            return Ok(write(&view.explanation(), args.output, out)?);
        }
        reading => reading?,
    };
    let mut policy_rules = None;
    if let Some(client) = args.client {
        let result = client::check(observer, &snapshot, client)?;
        snapshot.findings.extend(result.finding);
        policy_rules = result.policy_rules;
    }
    let Some(explanation) = explain(&snapshot, policy_rules.as_deref()) else {
        anyhow::bail!(why_not_ours(&snapshot, &key));
    };
    Ok(write(&explanation, args.output, out)?)
}

async fn read(observer: &Observer, service: &ObjectKey) -> anyhow::Result<ClusterSnapshot> {
    let snapshot = ClusterSnapshot::read(observer, Some(service)).await?;
    snapshot.ensure_resource_access(observer).await?;
    Ok(snapshot)
}

fn write(explanation: &Explanation<'_>, format: Format, out: &mut dyn Write) -> io::Result<bool> {
    if format == Format::Json {
        write_json(out, &explanation.to_json())?;
        return Ok(explanation.is_good());
    }
    explanation.write(out)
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
        is_parked: snapshot.parked.contains_key(key),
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
