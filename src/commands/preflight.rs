//! `ferrolb preflight`: what would change if FerroLB replaced the load balancer of a cluster.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context as _;
use ferrolb_core::config::Config;
use ferrolb_core::reason::{Code, Description, MANUAL, REMOVE_EXCLUDE_LABEL, Severity};
use ferrolb_core::text::counted;
use ferrolb_core::view::ObjectKey;
use serde_json::Value;

use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::other_load_balancers::possible_competitors;
use crate::commands::shared::cluster::replay::Replay;
use crate::commands::shared::cluster::{
    Assignments, ClusterSnapshot, Component, Components, Finding, Purpose, applications, handover,
    installation, names, object, permissions,
};
use crate::commands::shared::helm::Installed;
use crate::commands::shared::helm::placement::Placement;
use crate::kubernetes::{DaemonSet, Observer};
use crate::terminal::plain::Plain;

mod architectures;
mod changed_ips;
mod chart_name;
mod classes;
mod first_installation;
mod instances;
mod instructions;
mod kernels;
mod leftovers;
mod lost_speakers;
mod namespace;
mod newer_fields;
mod nodes;
mod owner;
mod pruned_resources;
mod release;
mod script;
mod selectors;
mod values;
mod values_file;

pub use first_installation::FirstInstallation;
use values_file::ValuesFile;

/// Scripts look for these words, so no other line may contain them.
const READY: &str = "Ready to use FerroLB";

/// This minor version of Kubernetes has removed PodSecurityPolicies.
const WITHOUT_POD_SECURITY_POLICIES: u32 = 25;

/// From this minor version of Kubernetes on, admission policies limit the permissions that `dead-nodes.yaml` grants.
const ADMISSION_POLICIES_SINCE: u32 = 30;

/// The minor number of the only MetalLB release that rejects custom resources which remove an IP in use.
const METALLB_THAT_PROTECTS_IPS: u32 = 13;

/// The permissions that the controller needs to take the pods of a dead node out of their Services, and how long that takes without each.
const TO_MARK_PODS: [(&str, &str, &str); 3] = [
    ("patch", "pods/status", "40 s or more"),
    ("watch", "endpointslices.discovery.k8s.io", "40 s or more"),
    (
        "patch",
        "endpointslices.discovery.k8s.io",
        "about 15 s if that node ran the leading kube-controller-manager",
    ),
];

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// The Helm values with which you will upgrade, also inside a HelmRelease, HelmChart, Application or the values of a parent chart. The
    /// command checks configInline, existingConfigMap, settings, loadBalancerClass, watchServicesWithoutClass, and the values that choose the
    /// speakers' nodes or delete objects in use [default: those of the release]
    #[arg(long, value_name = "FILE")]
    values: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterOptions,
}

/// # Errors
/// The values cannot be read, there is no connection, or the output cannot be written.
pub fn run(args: &Args, out: &mut dyn Write) -> anyhow::Result<bool> {
    let options = &args.cluster;
    let values = args.values.as_deref().map(ValuesFile::read).transpose()?;
    if let Some(file) = &values {
        for warning in file.repeated_key.iter().chain(file.ignored_pools()) {
            writeln!(Plain(&mut *out), "warning: {}: {warning}", file.name)?;
        }
    }
    block_on(async {
        let mut observer = options.connect().await?;
        if options.finds_nothing(&mut observer).await? {
            anyhow::ensure!(values.is_none(), values::NO_RELEASE);
            return Ok(FirstInstallation::read(&observer, options)
                .await?
                .write(out)?);
        }
        Ok(Preflight::read(&observer, options, values)
            .await?
            .write(out)?)
    })
    .context("cannot tell whether the cluster is ready")
}

/// Writes the last line, and before it the instructions if nothing blocks the installation. Returns whether that is so.
fn write_verdict(
    out: &mut dyn Write,
    errors: usize,
    changed_services: usize,
    instructions: &[String],
) -> io::Result<bool> {
    let blockers: Vec<String> = [
        (errors > 0).then(|| counted(errors, "error")),
        (changed_services > 0).then(|| {
            format!(
                "{} whose IP would change",
                counted(changed_services, "Service")
            )
        }),
    ]
    .into_iter()
    .flatten()
    .collect();
    writeln!(out)?;
    if !blockers.is_empty() {
        let blockers = blockers.join(" and ");
        writeln!(
            out,
            "Blocked by {blockers}. Correct that, and run preflight again"
        )?;
        return Ok(false);
    }
    for line in instructions {
        writeln!(out, "{line}")?;
    }
    writeln!(out)?;
    writeln!(out, "{READY}")?;
    Ok(true)
}

/// A cluster, plus the information that is only read before an installation.
pub struct Preflight {
    cluster: ClusterSnapshot,
    kubernetes: String,
    /// Lines about the speakers' nodes, connection handover and failover.
    summary: String,
    /// The commands for this cluster.
    instructions: Vec<String>,
}

impl Preflight {
    /// # Errors
    /// The API server does not respond, or rejects a request.
    async fn read(
        observer: &Observer,
        options: &ClusterOptions,
        values: Option<ValuesFile<Value>>,
    ) -> anyhow::Result<Self> {
        let mut pods = observer.pods().await?;
        // The pods of a second release do not count as another application.
        let pod_names: Vec<String> = pods.iter().map(|pod| pod.name.clone()).collect();
        let choice = match &values {
            Some(file) => instances::choose(&mut pods, file)?,
            None => None,
        };
        let mut cluster =
            ClusterSnapshot::with_pods(observer, pods, None, Purpose::Preflight).await?;
        cluster.ensure_resource_access(observer).await?;
        let kubernetes = observer.version().await?;
        let daemon_sets = observer.daemon_sets().await?;
        let (components, assignments) = (&cluster.components, &cluster.assignments);
        let mut problems = excluded_nodes(cluster.replay.as_ref(), assignments);
        let leftovers = cluster
            .replacement
            .as_ref()
            .and_then(|replacement| leftovers::finding(observer, replacement));
        match leftovers {
            // The advice to add the permissions for the leftovers' format would make them the configuration.
            Some(finding) => problems.push(finding),
            None => problems.extend(
                permissions::missing_permissions(observer, components, &assignments.controller)
                    .await?,
            ),
        }
        problems.extend(possible_competitors(&daemon_sets));
        let pod_names = pod_names.iter().map(String::as_str).collect();
        problems.extend(namespace::other_applications(observer, &pod_names).await?);
        problems.extend(newer_fields::findings(observer).await);
        let pods = components.iter().map(|component| component.pod.clone());
        let installed = Installed::read(observer, pods.collect(), components).await?;
        let values = values.map(|file| file.for_chart(&installed)).transpose()?;
        let values = values.as_ref();
        if let Some(release) = &installed.release {
            problems.extend(release::failure(release));
            problems.extend(release::removed_kinds(
                release,
                &kubernetes,
                &options.helm_flags(),
            ));
        }
        problems.extend(chart_name::findings(observer, &installed, values).await);
        let upgrade = values::compare(observer, &cluster, &installed, values, &kubernetes).await?;
        problems.extend(upgrade.findings);
        problems.extend(pruned_resources::finding(observer, &cluster, values).await?);
        if !owner::is_later_metallb(components) {
            problems.extend(classes::no_longer_handled(&cluster));
        }
        let (mut summary, of_nodes) = if assignments.controller.is_controller_only()
            && components.speakers().next().is_none()
        {
            let (mut summary, of_nodes) = nodes::controller_summary(observer).await?;
            writeln!(
                summary,
                "speakers        none, so your CNI plugin or a static route has to deliver the traffic. To keep it that way, install FerroLB with \
                 the Helm value `speaker.enabled: false`, or with the setting `controller-only: true` and without the DaemonSet: {MANUAL}/install.md#without-speakers"
            )?;
            (summary, of_nodes)
        } else {
            let name = choice.as_ref().map(|_| installed.workload("speaker"));
            let daemon_set = daemon_sets.iter().find(|daemon_set| {
                daemon_set.has_speakers_in(&observer.namespace)
                    && name
                        .as_ref()
                        .is_none_or(|name| name == daemon_set.reference.key.name())
            });
            speaker_summary(
                observer,
                &cluster,
                values::placement(&installed, values),
                upgrade.relies_on_speakers,
                daemon_set,
                &kubernetes,
            )
            .await?
        };
        problems.extend(of_nodes);
        if let Some(choice) = &choice {
            summary.extend(
                choice
                    .note()
                    .map(|note| format!("release         {note}\n")),
            );
            instances::add_doubt(choice, &observer.namespace, &mut problems);
        }
        if !upgrade.added_settings.is_empty() {
            let added = upgrade.added_settings.join(", ");
            writeln!(summary, "settings        the values add {added}")?;
        }
        summary.extend(lost_protection(components));
        let needs_dead_nodes = problems
            .iter()
            .any(|finding| finding.is(Code::SlowFailover));
        owner::adapt_advice(&installed, &mut problems);
        cluster.findings.extend(problems);
        installation::tolerate_stopped_metallb(&mut cluster.findings);
        let mut faulty_services = applications::tolerate_faults(&mut cluster.findings);
        // A Service that works now and would lose its IP is affected by the replacement, whatever the cause.
        for change in changed_ips::find(&cluster) {
            faulty_services.remove(&change.service.key);
        }
        if !faulty_services.is_empty() {
            writeln!(
                summary,
                "applications    the warnings below list faults of {}, which the replacement does not change",
                counted(faulty_services.len(), "Service")
            )?;
        }
        if !cluster.parked.is_empty() {
            let parked: Vec<&str> = cluster.parked.keys().map(ObjectKey::as_str).collect();
            writeln!(
                summary,
                "parked          {}: scaled to zero, and not announced until a pod is ready",
                names(&parked)
            )?;
        }
        let instructions = instructions::for_replacement(
            observer,
            options,
            &cluster,
            &installed,
            values,
            &kubernetes,
            needs_dead_nodes,
        );
        Ok(Self {
            cluster,
            kubernetes,
            summary,
            instructions,
        })
    }

    /// Writes the result. Returns whether nothing blocks the installation.
    ///
    /// # Errors
    /// The output is closed.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<bool> {
        let cluster = &self.cluster;
        let assigned = cluster.assignments.services.values();
        let assigned = assigned.filter(|service| !service.ingress.is_empty());
        let changed = changed_ips::find(cluster);
        let count = assigned.count();
        writeln!(
            out,
            "{} on Kubernetes {}: {} of {count} Services keep their addresses",
            cluster.components.program(),
            self.kubernetes,
            count - changed.len().min(count),
        )?;
        for change in &changed {
            change.write(out)?;
        }
        out.write_all(self.summary.as_bytes())?;
        let report = cluster.report();
        report.write(out)?;
        let errors = report.count(Severity::Error);
        write_verdict(out, errors, changed.len(), &self.instructions)
    }
}

/// The lines and findings about the speakers: their nodes, connection handover and failover.
async fn speaker_summary(
    observer: &Observer,
    cluster: &ClusterSnapshot,
    placement: Placement<'_>,
    values_rely_on_speakers: bool,
    daemon_set: Option<&DaemonSet>,
    kubernetes: &str,
) -> anyhow::Result<(String, Vec<Finding>)> {
    let (components, config) = (&cluster.components, cluster.assignments.config());
    let mut problems = Vec::new();
    problems.extend(daemon_set.and_then(|speakers| reapplied_manifest(components, speakers)));
    let architecture = daemon_set.and_then(|speakers| speakers.architecture.as_deref());
    let (mut summary, of_nodes) = nodes::summary(
        observer,
        Some(cluster),
        placement,
        values_rely_on_speakers,
        architecture,
    )
    .await?;
    problems.extend(of_nodes);
    let (handover, rejection) = handover::handover_summary(observer, components, config).await?;
    summary.push_str(&handover);
    match slow_failover(observer, components, config).await? {
        Some(_) if !is_at_least(kubernetes, ADMISSION_POLICIES_SINCE) => writeln!(
            summary,
            "dead nodes      their pods get connections for 40 s or more, as with MetalLB. From Kubernetes 1.{ADMISSION_POLICIES_SINCE} on, \
             FerroLB can prevent that; for earlier releases, see {MANUAL}/security.md#permission-to-mark-pods"
        )?,
        finding => problems.extend(finding),
    }
    problems.extend(installation::pod_security(observer).await?);
    problems.extend(rejection);
    Ok((summary, problems))
}

/// The line for users whose MetalLB rejects an edit that FerroLB applies.
fn lost_protection(components: &Components) -> Option<String> {
    components
        .iter()
        .filter_map(Component::metallb_release)
        .any(|minor| minor == METALLB_THAT_PROTECTS_IPS)
        .then(|| {
            format!(
                "pool edits      MetalLB before 0.14 rejects custom resources that remove an IP in use. FerroLB applies them, and the \
                 Service loses that IP, so preview each edit with `ferrolb plan`: {MANUAL}/configuration.md#change-or-remove-a-pool\n"
            )
        })
}

/// `version` is that of Kubernetes, such as `1.29.15+k3s1`. One that cannot be parsed counts as current.
fn is_at_least(version: &str, wanted_minor: u32) -> bool {
    let minor = version
        .split('.')
        .nth(1)
        .and_then(|minor| minor.parse::<u32>().ok());
    minor.is_none_or(|minor| minor >= wanted_minor)
}

/// The first permission that the controller lacks to take the pods of a dead node out of their Services.
///
/// # Manual: `slow-failover` (installation)
/// Cause: `ferrolb preflight` found that the controller has no permission to mark the pods of a dead node NotReady or to update their
/// EndpointSlices, as is the case with MetalLB's RBAC. Before Kubernetes 1.30, this is a note instead of a warning
///
/// Fix: apply `manifests/dead-nodes.yaml` ([dead nodes](dead-nodes.md)). FerroLB's chart includes it
async fn slow_failover(
    observer: &Observer,
    components: &Components,
    config: Option<&Config>,
) -> anyhow::Result<Option<Finding>> {
    // Only memberlist tells that a node is dead.
    let is_wanted =
        config.is_none_or(|config| config.settings.dead_nodes) && !components.lacks_memberlist();
    if !is_wanted {
        return Ok(None);
    }
    // The controller can be scaled to 0. The manifests and charts name its ServiceAccount like its Deployment.
    let account = match components.controllers().next() {
        Some(controller) => controller.pod.account.clone(),
        None => components.workload("controller"),
    };
    for (verb, resource, outage) in TO_MARK_PODS {
        if !observer
            .is_permitted(&account, verb, resource, None)
            .await?
        {
            let description = Description::warning(
                Code::SlowFailover,
                format!(
                    "cannot {verb} {resource}, so connections to the pods of a dead node fail for {outage}"
                ),
                "apply manifests/dead-nodes.yaml",
            );
            let about = object("ServiceAccount", &observer.namespace, &account);
            return Ok(Some(Finding::new(about, description)));
        }
    }
    Ok(None)
}

/// k3s applies the files of its manifests folder at each start, which would undo a replacement with kubectl.
///
/// # Manual: `reapplied-manifest` (installation)
/// Cause: `ferrolb preflight` found that MetalLB comes from the manifests folder of k3s, which k3s applies at each start
///
/// Fix: replace the file in `/var/lib/rancher/k3s/server/manifests` on every server
fn reapplied_manifest(components: &Components, speakers: &DaemonSet) -> Option<Finding> {
    let addon = speakers.addon.as_ref()?;
    let description = Description::warning(
        Code::ReappliedManifest,
        format!(
            "k3s applies {addon}.yaml from its manifests folder at each start, which would restore MetalLB"
        ),
        "replace that file in /var/lib/rancher/k3s/server/manifests on every server, instead of using kubectl",
    );
    let runs_metallb = components.speakers().any(Component::is_metallb);
    runs_metallb.then(|| Finding::new(speakers.reference.clone(), description))
}

/// The nodes that announce no Service because of their label.
///
/// # Manual: `excluded-node` (installation)
/// Cause: `ferrolb preflight` found a node that announces nothing, because it has the label
/// `node.kubernetes.io/exclude-from-external-load-balancers`
///
/// Fix: remove the label, or set `--ignore-exclude-lb`
fn excluded_nodes(replay: Option<&Replay>, assignments: &Assignments) -> Vec<Finding> {
    let description = Description::warning(
        Code::ExcludedNode,
        "its label excludes it from load balancers, so it announces nothing",
        REMOVE_EXCLUDE_LABEL,
    );
    replay
        .into_iter()
        .flat_map(|replay| replay.excluded_nodes(assignments.services.keys()))
        .map(|node| Finding::new(object("Node", "", &node), description.clone()))
        .collect()
}
