//! The commands that install FerroLB on this cluster, which `ferrolb preflight` prints before its verdict.
//!
//! They are those of `docs/replace-with-manifests.md` and `docs/replace-with-helm.md`. Wherever they could do harm, such as installing a
//! second load balancer, the output names the page to follow instead.

use ferrolb_compat::Format;
use ferrolb_core::reason::MANUAL;
use serde_json::Value;

use super::owner::{Installed, Owner};
use super::release::Revision;
use super::values::ValuesFile;
use super::{ADMISSION_POLICIES_SINCE, WITHOUT_POD_SECURITY_POLICIES, is_at_least};
use crate::BUILD_VERSION;
use crate::commands::shared::cluster::backends::labels;
use crate::commands::shared::cluster::options::ClusterOptions;
use crate::commands::shared::cluster::{ClusterSnapshot, Components, older_election};
use crate::kubernetes::{DEFAULT_NAMESPACE, Observer, shell_word};

const LATER_GUIDE: &str = "replace-later-metallb.md";
const GUIDE: &str = "replace-metallb.md";
pub(super) const OTHER_NAMESPACE: &str = "replace-metallb.md#in-another-namespace";

/// Helm 4 applies a release server-side if it has installed it, or if the history is deleted. It then stops halfway at a field that was
/// edited by hand. Helm 3 rejects the flag that prevents this.
const CHOOSE_APPLY_METHOD: &str =
    "client_side=$(helm version --short | sed -n 's/^v4.*/--server-side=false/p')";

/// The file in which the guide saves the Helm values.
const VALUES: &str = "values.yaml";

/// The file in which the guide saves the announced IPs.
const BASELINE: &str = "announced.txt";

const INDENT: &str = "    ";

/// The minor version from which MetalLB's controller reads all Services before it assigns an IP.
const METALLB_WITH_SAFE_START: u32 = 14;

/// How a Helm release gets FerroLB's chart.
#[derive(Clone, Copy)]
enum HelmMethod {
    Upgrade,
    /// Deletes the release's history, and installs the chart over the existing objects.
    Reinstall,
}

/// Collects the lines. Commands are indented, and have the flags with which the user has selected the cluster.
struct Script<'a> {
    observer: &'a Observer,
    options: &'a ClusterOptions,
    /// MetalLB's controller, if it has to stop before the switch: see [`controller_to_stop`].
    controller_to_stop: Option<String>,
    lines: Vec<String>,
}

impl<'a> Script<'a> {
    fn new(observer: &'a Observer, options: &'a ClusterOptions) -> Self {
        Self {
            observer,
            options,
            controller_to_stop: None,
            lines: Vec::new(),
        }
    }

    fn say(&mut self, sentence: &str) {
        self.lines.push(sentence.to_owned());
    }

    /// Commands that follow each other are joined with `&&`, so that a pasted block stops at the first failure.
    fn command(&mut self, command: &str) {
        match self.lines.last_mut() {
            Some(previous) if previous.starts_with(INDENT) => {
                previous.push_str(" &&");
                self.lines.push(format!("{INDENT}  {command}"));
            }
            _ => self.lines.push(format!("{INDENT}{command}")),
        }
    }

    fn kubectl(&mut self, arguments: &str) {
        self.command(&format!("kubectl{} {arguments}", self.observer.flags));
    }

    fn helm(&mut self, arguments: &str) {
        self.command(&format!("helm{} {arguments}", self.options.helm_flags()));
    }

    /// The option `-n` for the load balancer's namespace.
    fn namespace(&self) -> String {
        format!("-n {}", shell_word(&self.observer.namespace))
    }

    fn apply(&mut self, manifest: &str) {
        self.kubectl(&format!("apply -f manifests/{manifest}"));
    }

    /// The dry run keeps a missing or invalid file from leaving the cluster without a controller.
    fn replace_with(&mut self, manifest: &str) {
        if self.controller_to_stop.is_some() {
            self.kubectl(&format!(
                "apply --dry-run=client -f manifests/{manifest} >/dev/null"
            ));
        }
        self.stop_controller();
        self.apply(manifest);
    }

    fn stop_controller(&mut self) {
        if let Some(controller) = self.controller_to_stop.clone() {
            self.command(&scale_to_zero(self.observer, &controller));
            self.wait_for_rollout(&controller);
        }
    }

    fn wait_for_rollout(&mut self, workload: &str) {
        let (namespace, workload) = (self.namespace(), shell_word(workload));
        self.kubectl(&format!("rollout status {namespace} {workload}"));
    }

    fn ferrolb(&mut self, arguments: &str) {
        let namespace = match self.options.namespace {
            Some(_) => format!(" {}", self.namespace()),
            None => String::new(),
        };
        self.command(&format!(
            "ferrolb{}{namespace} {arguments}",
            self.observer.flags
        ));
    }

    /// An existing file stays, because it may have corrections, or be the only copy after the release's history was deleted.
    fn save_values(&mut self, release: &str) {
        let (flags, namespace) = (self.options.helm_flags(), self.namespace());
        let get = format!(
            "helm{flags} get values {namespace} {} -o yaml",
            shell_word(release)
        );
        self.command(&format!(
            "(umask 077 && test -s {VALUES} || {get} >{VALUES})"
        ));
    }

    fn save_config_maps(&mut self) {
        let namespace = self.namespace();
        self.kubectl(&format!(
            r#"get configmaps {namespace} -o yaml >"$(mktemp configmaps.XXXXXX)""#
        ));
    }

    fn advise_on_values(&mut self, revision: &Revision, checked: Option<&ValuesFile>) {
        let file = shell_word(checked.map_or(VALUES, |file| &file.name));
        let values = checked.map_or(&revision.values, |file| &file.values);
        if ["controller", "speaker"]
            .iter()
            .any(|component| values[component]["image"].is_object())
        {
            self.say(&format!(
                "Remove controller.image and speaker.image from {file}."
            ));
        }
        self.say(&format!(
            "Helm can overwrite changes that were made with kubectl, such as a toleration, so add those to {file}."
        ));
    }

    fn install_chart(
        &mut self,
        method: HelmMethod,
        release: &str,
        checked: Option<&ValuesFile>,
        waits: bool,
    ) {
        let (namespace, name) = (self.namespace(), shell_word(release));
        let file = shell_word(checked.map_or(VALUES, |file| &file.name));
        let arguments = format!("{namespace} {name} ferrolb-{BUILD_VERSION}.tgz -f {file}");
        match checked {
            Some(_) => self.command(&format!("test -s {file}")),
            // An existing file can have other values than the release.
            None => self.ferrolb(&format!("preflight --values {file}")),
        }
        self.command(CHOOSE_APPLY_METHOD);
        let wait = if waits { " --wait" } else { "" };
        match method {
            HelmMethod::Upgrade => {
                // A missing chart or invalid values must not leave the cluster without a controller.
                if self.controller_to_stop.is_some() {
                    self.helm(&format!("template {arguments} >/dev/null"));
                }
                self.stop_controller();
                self.helm(&format!("upgrade {arguments} $client_side{wait}"));
            }
            HelmMethod::Reinstall => {
                // Without a history, Helm's patches remove nothing, so the old chart's containers would stay beside FerroLB's. `--force`
                // replaces the objects instead. A Helm that cannot install with that flag already fails at `template`.
                self.helm(&format!(
                    "template --force {arguments} $client_side >/dev/null"
                ));
                self.stop_controller();
                let selector = shell_word(&format!("owner=helm,name={release}"));
                self.kubectl(&format!("delete secret {namespace} -l {selector}"));
                self.helm(&format!(
                    "upgrade --install --force {arguments} $client_side{wait}"
                ));
            }
        }
    }

    fn wait_for_rollouts(&mut self, components: &Components) {
        self.wait_for_rollout(&format!("deployment/{}", components.workload("controller")));
        self.wait_for_rollout(&format!("daemonset/{}", components.workload("speaker")));
    }

    fn delete_pods(&mut self, daemon_set: &Value) {
        let terms: Vec<String> = labels(&daemon_set["spec"]["selector"]["matchLabels"])
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let (namespace, selector) = (self.namespace(), shell_word(&terms.join(",")));
        self.kubectl(&format!("delete pods {namespace} -l {selector}"));
    }
}

pub(super) fn for_first_installation(
    observer: &Observer,
    options: &ClusterOptions,
    kubernetes: &str,
) -> Vec<String> {
    let mut script = Script::new(observer, options);
    script.say("To install FerroLB, run these commands in the folder dist/ of your build:");
    if is_at_least(kubernetes, WITHOUT_POD_SECURITY_POLICIES) {
        script.apply("metallb-native.yaml");
    } else {
        script.apply("namespace.yaml");
        script.apply("metallb.yaml");
    }
    if is_at_least(kubernetes, ADMISSION_POLICIES_SINCE) {
        script.apply("dead-nodes.yaml");
    }
    script.wait_for_rollout("daemonset/speaker");
    script.say(&format!(
        "Then add a pool: {MANUAL}/getting-started.md#2-give-it-a-pool"
    ));
    script.lines
}

/// `needs_dead_nodes`: whether `preflight` advises applying `dead-nodes.yaml`.
pub(super) fn for_replacement(
    observer: &Observer,
    options: &ClusterOptions,
    cluster: &ClusterSnapshot,
    installed: &Installed,
    values: Option<&ValuesFile>,
    kubernetes: &str,
    needs_dead_nodes: bool,
) -> Vec<String> {
    let (components, config) = (&cluster.components, cluster.assignments.config());
    let (speakers, is_later_metallb) = (&installed.speakers, installed.is_later_metallb);
    let owner = installed.owner();
    let controller_to_stop = controller_to_stop(cluster);
    let follow = |page: &str, why: &str| {
        let stop = controller_to_stop.as_ref().map(|controller| {
            let command = scale_to_zero(observer, controller);
            warn_of_second_controller(&format!(
                "Right before you install FerroLB's manifest or chart, run `{command}`"
            ))
        });
        stop.into_iter()
            .chain([format!(
                "No commands are shown, because {why}. Follow {MANUAL}/{page}"
            )])
            .collect()
    };
    let has_usual_names =
        observer.namespace == DEFAULT_NAMESPACE && components.workload("speaker") == "speaker";
    if matches!(owner, Owner::Kubectl) && !has_usual_names {
        return follow(
            OTHER_NAMESPACE,
            "FerroLB's manifests have another namespace or other names, and would install a second load balancer",
        );
    }
    if let Some(why) = obstacle(speakers, &owner, is_later_metallb) {
        return follow(if is_later_metallb { LATER_GUIDE } else { GUIDE }, why);
    }

    let is_at_once = older_election::is_in_use(components, config);
    let mut script = Script::new(observer, options);
    if controller_to_stop.is_some() {
        script.say(&warn_of_second_controller("The commands below therefore stop MetalLB's controller first, while the speakers keep announcing all IPs"));
    }
    script.controller_to_stop = controller_to_stop;
    script.say(
        "To switch to this build of FerroLB, go to its folder dist/, and save the current state:",
    );
    script.ferrolb(&format!(
        "status --ignore-applications --save-baseline {BASELINE}"
    ));
    let finish = |script: &mut Script<'_>| {
        if is_at_once {
            script.delete_pods(speakers);
        }
        if is_at_once || matches!(owner, Owner::Kubectl) {
            script.wait_for_rollouts(components);
        }
        script.ferrolb(&format!(
            "status --wait --ignore-applications --baseline {BASELINE}"
        ));
    };
    if let Owner::Helm(release, revision) = owner {
        script.save_config_maps();
        if values.is_none() {
            script.save_values(release);
        }
        script.advise_on_values(revision, values);
        script.say("Then install the chart that `release/build files` makes:");
        script.install_chart(HelmMethod::Upgrade, release, values, !is_at_once);
        finish(&mut script);
        if revision.has_removed_kinds(kubernetes) {
            script.say("Only if Helm fails and names PodSecurityPolicy, go on with these commands. They delete the release's history, and discard all changes made with kubectl:");
            script.install_chart(HelmMethod::Reinstall, release, values, !is_at_once);
            finish(&mut script);
        }
    } else {
        script.say("If you have changed the installed manifest, make the same changes in manifests/. Then run:");
        let needs_crds =
            is_later_metallb || config.is_some_and(|config| config.format == Format::Resources);
        if needs_crds || is_at_least(kubernetes, WITHOUT_POD_SECURITY_POLICIES) {
            script.replace_with("metallb-native.yaml");
        } else {
            script.replace_with("metallb.yaml");
        }
        if uses_frr(speakers) {
            script.apply("metallb-frr.yaml");
        }
        if needs_dead_nodes {
            script.apply("dead-nodes.yaml");
        }
        finish(&mut script);
    }
    script.lines
}

/// The Deployment of MetalLB's controller, if the switch could take an IP from a Service while that controller runs.
///
/// Kubernetes applies FerroLB's two replicas before it replaces the pods, and so starts a second controller of MetalLB. Before 0.14,
/// that controller assigns IPs before it has read all Services.
fn controller_to_stop(cluster: &ClusterSnapshot) -> Option<String> {
    let has_unsafe_start =
        cluster
            .components
            .controllers()
            .any(|controller| match controller.metallb_release() {
                Some(minor) => minor < METALLB_WITH_SAFE_START,
                None => controller.is_metallb(),
            });
    let services = &cluster.assignments.services;
    let pending = services
        .values()
        .filter(|service| service.ingress.is_empty())
        .count();
    (has_unsafe_start && 0 < pending && pending < services.len())
        .then(|| format!("deployment/{}", cluster.components.workload("controller")))
}

fn scale_to_zero(observer: &Observer, workload: &str) -> String {
    format!(
        "kubectl{} scale -n {} {} --replicas=0",
        observer.flags,
        shell_word(&observer.namespace),
        shell_word(workload)
    )
}

fn warn_of_second_controller(remedy: &str) -> String {
    format!(
        "The switch would start a second controller of MetalLB, which can give an IP in use to a pending Service. \
         {remedy}: {MANUAL}/{GUIDE}#if-a-service-is-pending"
    )
}

/// Why the replacement needs more than the usual commands.
fn obstacle<'a>(speakers: &Value, owner: &'a Owner<'_>, is_later_metallb: bool) -> Option<&'a str> {
    let has_container =
        |name: &str| containers(speakers).any(|container| container["name"] == name);
    let is_applied_on_server = speakers["metadata"]["managedFields"]
        .as_array()
        .is_some_and(|entries| entries.iter().any(|entry| entry["operation"] == "Apply"));
    match owner {
        Owner::Other(why) => Some(why),
        Owner::Helm(..) if has_container("metallb-speaker") => {
            Some("Bitnami's chart has other values than FerroLB's")
        }
        Owner::Helm(..) if is_later_metallb => {
            Some("the charts of MetalLB 0.13 and later need further steps")
        }
        Owner::Helm(_, revision) if revision.is_pending() => {
            Some("another Helm command has not ended")
        }
        Owner::Kubectl if is_later_metallb && (uses_frr(speakers) || is_applied_on_server) => {
            Some("FRR, frr-k8s and server-side apply need further steps")
        }
        Owner::Helm(..) | Owner::Kubectl => None,
    }
}

fn containers(daemon_set: &Value) -> impl Iterator<Item = &Value> {
    let containers = &daemon_set["spec"]["template"]["spec"]["containers"];
    containers.as_array().into_iter().flatten()
}

/// Whether the speakers send the route attributes of FRR or frr-k8s.
fn uses_frr(speakers: &Value) -> bool {
    containers(speakers)
        .filter_map(|container| container["env"].as_array())
        .flatten()
        .filter(|variable| variable["name"] == "METALLB_BGP_TYPE")
        .filter_map(|variable| variable["value"].as_str())
        .any(|value| value.starts_with("frr"))
}
