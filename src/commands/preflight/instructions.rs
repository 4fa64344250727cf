//! The commands that install FerroLB on this cluster, which `ferrolb preflight` prints before its verdict.
//!
//! They are those of `docs/replace-with-manifests.md` and `docs/replace-with-helm.md`. Wherever they could do harm, such as installing a
//! second load balancer, the output names the page to follow instead.

use ferrolb_compat::Format;
use ferrolb_core::reason::MANUAL;
use serde_json::Value;

use super::owner::{self, OTHER_NAMESPACE, OTHER_TOOLS, Owner};
use super::script::Script;
use super::values_file::ValuesFile;
use super::{ADMISSION_POLICIES_SINCE, WITHOUT_POD_SECURITY_POLICIES, is_at_least, release};
use crate::BUILD_VERSION;
use crate::commands::shared::cluster::backends::labels;
use crate::commands::shared::cluster::options::ClusterOptions;
use crate::commands::shared::cluster::{ClusterSnapshot, Component, Components, older_election};
use crate::commands::shared::helm::{ChartValues, Installed, Names, Release};
use crate::kubernetes::{DEFAULT_NAMESPACE, Observer, shell_word};

const LATER_GUIDE: &str = "replace-later-metallb.md";
const GUIDE: &str = "replace-metallb.md";

/// Helm 4 applies a release server-side if it has installed it, or if the history is deleted. It then stops halfway at a field that was
/// edited by hand. Helm 3 rejects the flag that prevents this.
const CHOOSE_APPLY_METHOD: &str =
    "client_side=$(helm version --short | sed -n 's/^v4.*/--server-side=false/p')";

/// The file in which the guide saves the Helm values.
const VALUES: &str = "values.yaml";

/// The file in which the guide saves the announced IPs.
const BASELINE: &str = "announced.txt";

/// The manifest with the CRDs, and without PodSecurityPolicies.
const NATIVE: &str = "metallb-native.yaml";

/// The manifest that has only the speakers, for MetalLB's FRR mode.
const FRR: &str = "metallb-frr.yaml";

/// The file in which the guide saves MetalLB's manifest.
const SAVED_MANIFEST: &str = "metallb-0.12.yaml";

/// The option of `kubectl apply` that leaves out the DaemonSet.
const WITHOUT_SPEAKERS: &str = "-l 'component!=speaker'";

/// The values of the first Helm upgrade, which replaces only the controller. Helm must not wait for that upgrade, because it replaces no
/// speaker.
const ONLY_CONTROLLER: &str = "controller.replicas=1,speaker.updateStrategy.type=OnDelete";

/// The minor version from which MetalLB's controller reads all Services before it assigns an IP.
const METALLB_WITH_SAFE_START: u32 = 14;

/// From this minor version of Kubernetes on, CRDs have the field `x-kubernetes-validations`. Older API servers drop it, but kubectl
/// rejects the manifest before that.
const VALIDATION_RULES_SINCE: u32 = 23;

pub(super) fn for_first_installation(
    observer: &Observer,
    options: &ClusterOptions,
    kubernetes: &str,
) -> Vec<String> {
    let mut script = Script::new(observer, options);
    script.say("To install FerroLB, run these commands in the folder dist/ of your build:");
    if is_at_least(kubernetes, WITHOUT_POD_SECURITY_POLICIES) {
        apply(&mut script, NATIVE);
    } else {
        apply(&mut script, "namespace.yaml");
        apply(&mut script, "metallb.yaml");
    }
    if is_at_least(kubernetes, ADMISSION_POLICIES_SINCE) {
        apply(&mut script, "dead-nodes.yaml");
    }
    wait_for_rollout(&mut script, "daemonset/speaker");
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
    let (speakers, is_later_metallb) = (&installed.speakers, owner::is_later_metallb(components));
    let owner = owner::of(installed);
    let mut switch = Switch {
        script: Script::new(observer, options),
        speakers,
        kubernetes,
        is_controller_first: may_have_unsafe_start(components),
        is_at_once: older_election::is_in_use(components, config),
    };
    let has_usual_names =
        observer.namespace == DEFAULT_NAMESPACE && components.workload("speaker") == "speaker";
    if matches!(owner, Owner::Kubectl) && !has_usual_names {
        switch.refer_to(
            OTHER_NAMESPACE,
            "FerroLB's manifests have another namespace or other names, and would install a second load balancer",
        );
    } else if let Owner::Tool(why) = &owner {
        switch.refer_to_other_tools(why, is_later_metallb);
    } else if let Some(release) = values.and_then(|file| file.release.as_ref()) {
        // The controller of k3s leaves no mark on the speakers, so only the file shows it.
        let why = format!("the values are those of {}", release.title);
        switch.refer_to_other_tools(&why, is_later_metallb);
    } else if let Some(why) = obstacle(speakers, &owner, is_later_metallb) {
        switch.refer_to(if is_later_metallb { LATER_GUIDE } else { GUIDE }, why);
    } else if let Owner::Helm(release, revision) = owner {
        let next = values.map_or(&revision.values, |file| &file.values);
        switch.with_helm(release, next, values);
    } else {
        let needs_crds =
            is_later_metallb || config.is_some_and(|config| config.format == Format::Resources);
        switch.with_manifests(needs_crds, needs_dead_nodes);
    }
    switch.script.lines
}

/// Whether a second pod of the installed controller could take an IP from a Service. Before 0.14, MetalLB's controller assigns IPs before
/// it has read all Services. If no pod shows what is installed, the answer is yes, because the precaution harms no release.
fn may_have_unsafe_start(components: &Components) -> bool {
    let has_unsafe_start = |component: &Component| match component.metallb_release() {
        Some(minor) => Some(minor < METALLB_WITH_SAFE_START),
        None => component.is_reachable().then(|| component.is_metallb()),
    };
    components
        .iter()
        .filter_map(has_unsafe_start)
        .reduce(|one, other| one || other)
        .unwrap_or(true)
}

/// Writes two blocks: one saves and checks, and the other one switches and can be repeated after a failure.
///
/// The switch starts only one rollout of the speakers, and only after the controller has shown that the nodes can pull the images. If a
/// DaemonSet changes while one of its pods is down, Kubernetes 1.21 to 1.27 also stops a healthy pod (kubernetes/kubernetes#123232).
struct Switch<'a> {
    script: Script<'a>,
    /// The installed DaemonSet.
    speakers: &'a Value,
    kubernetes: &'a str,
    /// Whether the controller is replaced first, with one replica. Kubernetes applies a changed number of replicas before a changed pod
    /// template, so FerroLB's two replicas would start a second controller of MetalLB.
    is_controller_first: bool,
    /// Whether all speakers are replaced at once.
    is_at_once: bool,
}

impl Switch<'_> {
    fn refer_to(&mut self, page: &str, why: &str) {
        if self.is_controller_first {
            self.script.say(&format!(
                "Install FerroLB with one replica of the controller at first. With two, Kubernetes starts a second controller of MetalLB, \
                 which can give an IP in use to another Service: {MANUAL}/{GUIDE}#if-a-service-is-pending"
            ));
        }
        self.script.say(&format!(
            "No commands are shown, because {why}. Follow {MANUAL}/{page}"
        ));
    }

    fn refer_to_other_tools(&mut self, why: &str, is_later_metallb: bool) {
        if is_later_metallb {
            self.script.say(&format!(
                "MetalLB 0.13 and later needs further steps with every tool: {MANUAL}/{LATER_GUIDE}"
            ));
        }
        self.refer_to(OTHER_TOOLS, why);
    }

    fn with_manifests(&mut self, needs_crds: bool, needs_dead_nodes: bool) {
        self.save_baseline();
        let (manifest, option) = self.choose_manifest(needs_crds);
        let uses_frr = uses_frr(self.speakers);
        let changes_of_speakers = if uses_frr {
            format!(", those of the speakers in {FRR}")
        } else {
            String::new()
        };
        // Only MetalLB 0.12 and older, which have no custom resources, are restored from that file.
        let for_way_back = if needs_crds {
            String::new()
        } else {
            format!(
                " For the way back, your tolerations and selectors also belong in {SAVED_MANIFEST}, your copy of MetalLB's manifest."
            )
        };
        self.script.say(&format!(
            "If you have changed the installed manifest or its objects, make the same changes in manifests/{changes_of_speakers}.{for_way_back} \
             Then switch with this block, which you can repeat after a failure:"
        ));
        self.require_installed_controller(manifest, option);
        if self.is_controller_first {
            let apply_input = self
                .script
                .kubectl_command(&format!("apply{option} -f - {WITHOUT_SPEAKERS}"));
            self.script.command(&format!(
                "sed 's/replicas: .*/replicas: 1/' manifests/{manifest} | {apply_input}"
            ));
            self.wait_for_first_controller("controller");
        }
        let apply_manifest = format!("apply{option} -f manifests/{manifest}");
        if uses_frr {
            self.script
                .kubectl(&format!("{apply_manifest} {WITHOUT_SPEAKERS}"));
            apply(&mut self.script, FRR);
        } else {
            self.script.kubectl(&apply_manifest);
        }
        if needs_dead_nodes {
            apply(&mut self.script, "dead-nodes.yaml");
        }
        self.delete_older_speakers();
        wait_for_rollout(&mut self.script, "deployment/controller");
        wait_for_rollout(&mut self.script, "daemonset/speaker");
        self.compare_with_baseline();
    }

    /// Stops the block unless the manifest's Deployment exists. A manifest with another namespace or other names would add speakers, which
    /// evict the running ones. `kubectl create` validates the whole manifest, so it needs the same `option` as `kubectl apply`.
    /// `kubectl get` succeeds with an empty input, so `grep` has to notice that `kubectl create` has failed.
    fn require_installed_controller(&mut self, manifest: &str, option: &str) {
        let get = self.script.kubectl_command("get -f - -o name");
        self.script.kubectl(&format!(
            "create{option} --dry-run=client -f manifests/{manifest} -l component=controller -o yaml | {get} | grep deployment"
        ));
    }

    /// Returns the manifest, and the option of `kubectl apply` for it after a space.
    fn choose_manifest(&mut self, needs_crds: bool) -> (&'static str, &'static str) {
        if is_at_least(self.kubernetes, WITHOUT_POD_SECURITY_POLICIES) {
            return (NATIVE, "");
        }
        if !needs_crds {
            return ("metallb.yaml", "");
        }
        self.script.say(&format!(
            "Custom resources need {NATIVE}, which has no PodSecurityPolicies. Do not go on if this cluster enforces those: \
             {MANUAL}/requirements.md#custom-resources-before-kubernetes-125"
        ));
        if is_at_least(self.kubernetes, VALIDATION_RULES_SINCE) {
            (NATIVE, "")
        } else {
            (NATIVE, " --validate=false")
        }
    }

    /// `checked` is the file of `--values`.
    fn with_helm(&mut self, stored: &Release, values: &ChartValues, checked: Option<&ValuesFile>) {
        let release = &stored.name;
        let file = shell_word(checked.map_or(VALUES, |file| &file.name));
        let (namespace, name) = (self.script.namespace(), shell_word(release));

        self.save_baseline();
        self.script.kubectl(&format!(
            r#"get configmaps {namespace} -o yaml >"$(mktemp configmaps.XXXXXX)""#
        ));
        if checked.is_none() {
            // An existing file stays, because it may have corrections, or be the only copy after the release's history was deleted.
            let get = self
                .script
                .helm_command(&format!("get values {namespace} {name} -o yaml"));
            self.script.command(&format!(
                "(umask 077 && test -s {VALUES} || {get} >{VALUES})"
            ));
        }
        self.script.ferrolb(&format!("preflight --values {file}"));
        self.advise_on_values(values, &file);

        let chart = format!("{namespace} {name} ferrolb-{BUILD_VERSION}.tgz -f {file}");
        let controller = Names::new(release, values).workload("controller");
        self.script.say("Then switch to the chart that `release/build files` makes. You can repeat this block after a failure:");
        self.script.command(&format!("test -s {file}"));
        self.script.command(CHOOSE_APPLY_METHOD);
        self.install_chart("upgrade", &chart, &controller);
        if !release::has_removed_kinds(stored, self.kubernetes) {
            return;
        }

        self.script.say("Only if Helm fails and names PodSecurityPolicy, go on with these commands. They delete the release's history, and discard all changes made with kubectl. They need Helm 3.11 or a later Helm 3, or Helm 4.0.5 or later:");
        self.script.command(&format!("test -s {file}"));
        self.script.command(CHOOSE_APPLY_METHOD);
        // Without a history, Helm's patches remove nothing, so the old chart's containers would stay beside FerroLB's. `--force` replaces
        // the objects instead. A Helm 3 that cannot install with that flag already fails at `template`.
        self.script
            .helm(&format!("template --force {chart} $client_side >/dev/null"));
        let selector = shell_word(&format!("owner=helm,name={release}"));
        self.script
            .kubectl(&format!("delete secret {namespace} -l {selector}"));
        self.install_chart("upgrade --install --force", &chart, &controller);
    }

    fn advise_on_values(&mut self, values: &ChartValues, file: &str) {
        if ["controller.image", "speaker.image"]
            .iter()
            .any(|image| values.given(image).is_some_and(Value::is_object))
        {
            self.script.say(&format!(
                "Remove controller.image and speaker.image from {file}."
            ));
        }
        self.script.say(&format!(
            "Helm can overwrite changes that were made with kubectl, such as a toleration, so add those to {file}. After each edit, run the block above again."
        ));
    }

    /// `first_command` is the Helm command that installs the chart, and `chart` has the arguments for the release, chart and values.
    fn install_chart(&mut self, first_command: &str, chart: &str, controller: &str) {
        // With empty values, Helm would otherwise reuse those of the last revision, and so keep `ONLY_CONTROLLER`.
        let arguments = format!("{chart} --reset-values $client_side");
        if self.is_controller_first {
            self.script.helm(&format!(
                "{first_command} {arguments} --set {ONLY_CONTROLLER}"
            ));
            self.wait_for_first_controller(controller);
            self.delete_older_speakers();
            self.script.helm(&format!("upgrade {arguments} --wait"));
        } else {
            self.script
                .helm(&format!("{first_command} {arguments} --wait"));
        }
        self.compare_with_baseline();
    }

    fn save_baseline(&mut self) {
        self.script.say(
            "To switch to this build of FerroLB, go to its folder dist/, and save the current state:",
        );
        self.script.ferrolb(&format!(
            "status --ignore-applications --save-baseline {BASELINE}"
        ));
    }

    fn compare_with_baseline(&mut self) {
        self.script.ferrolb(&format!(
            "status --wait --ignore-applications --baseline {BASELINE}"
        ));
    }

    /// The timeout ends the block if the image cannot be pulled.
    fn wait_for_first_controller(&mut self, name: &str) {
        let namespace = self.script.namespace();
        let deployment = shell_word(&format!("deployment/{name}"));
        self.script.kubectl(&format!(
            "rollout status {namespace} {deployment} --timeout=5m"
        ));
    }

    fn delete_older_speakers(&mut self) {
        if !self.is_at_once {
            return;
        }
        let terms: Vec<String> = labels(&self.speakers["spec"]["selector"]["matchLabels"])
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let (namespace, selector) = (self.script.namespace(), shell_word(&terms.join(",")));
        self.script
            .kubectl(&format!("delete pods {namespace} -l {selector}"));
    }
}

fn apply(script: &mut Script<'_>, manifest: &str) {
    script.kubectl(&format!("apply -f manifests/{manifest}"));
}

fn wait_for_rollout(script: &mut Script<'_>, workload: &str) {
    let namespace = script.namespace();
    script.kubectl(&format!("rollout status {namespace} {workload}"));
}

/// Why the replacement needs more than the usual commands.
fn obstacle<'a>(speakers: &Value, owner: &'a Owner<'_>, is_later_metallb: bool) -> Option<&'a str> {
    let has_container =
        |name: &str| containers(speakers).any(|container| container["name"] == name);
    let is_applied_on_server = speakers["metadata"]["managedFields"]
        .as_array()
        .is_some_and(|entries| entries.iter().any(|entry| entry["operation"] == "Apply"));
    match owner {
        Owner::Tool(why) | Owner::Other(why) => Some(why),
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
