//! Finds a configuration in the format that the running controller does not read, if FerroLB would choose it. After a rollback to
//! MetalLB 0.12, the custom resources of the first attempt can still exist.

use ferrolb_compat::Format;
use ferrolb_compat::names::STORED_CONFIGURATION;
use ferrolb_core::migrate::{compare, format_name, names, nodes};
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::text::MAX_NAMES;
use ferrolb_core::view::ConfigSource;

use crate::commands::shared::cluster::Finding;
use crate::commands::shared::cluster::replacement::Replacement;
use crate::kubernetes::{Observer, RESOURCES, shell_word};

/// # Manual: `leftover-config` (installation)
/// Cause: `ferrolb preflight` found that FerroLB would use another format of the configuration than the running controller, with a
/// different result. A rollback can leave such custom resources behind
///
/// Fix: save and remove the unused format with the printed commands
pub(super) fn finding(observer: &Observer, replacement: &Replacement) -> Option<Finding> {
    let prediction = &replacement.prediction;
    let (used, chosen) = (prediction.before.format()?, prediction.after.format()?);
    if used == chosen {
        return None;
    }
    let mut differences = differences(replacement, used);
    if differences.is_empty() {
        return None;
    }
    differences.truncate(MAX_NAMES);
    let source = replacement.after.newest_config()?;
    let (used_name, chosen_name) = (format_name(used), format_name(chosen));
    let description = Description::error(
        Code::LeftoverConfig,
        format!(
            "the running controller uses {used_name}, but FerroLB would use {chosen_name}: {}",
            differences.join("; ")
        ),
        format!(
            "keep {used_name}. Save and remove the leftovers, which the running controller does not read:"
        ),
    );
    let mut finding = Finding::new(source.config_map(), description);
    finding.command = Some(removal(observer, source, chosen).join(" && "));
    Some(finding)
}

fn differences(Replacement { after, prediction }: &Replacement, used: Format) -> Vec<String> {
    let mut configs = [&prediction.before, &prediction.after].map(|run| run.controller.config());
    if used == Format::Resources {
        configs.reverse();
    }
    let [Some(config_map), Some(resources)] = configs else {
        return vec!["one of the two is invalid".to_owned()];
    };
    let of_services = prediction
        .changes
        .iter()
        .filter(|change| {
            change.is_harmful()
                || change
                    .announcements
                    .iter()
                    .any(|of_ip| of_ip.what_is_lost().is_some())
        })
        .map(|change| {
            format!(
                "Service {} would lose an IP or its announcement",
                change.key
            )
        });
    let of_nodes = nodes::check_speakers(after, prediction)
        .into_iter()
        .filter(|problem| problem.is_error)
        .map(|problem| problem.message);
    compare::differences(
        &names::rename(config_map).0,
        resources,
        after.program.params.bgp_type,
    )
    .into_iter()
    .chain(of_services)
    .chain(of_nodes)
    .collect()
}

/// Each run saves to a new file that only its owner can read, because a configuration can have passwords.
fn removal(observer: &Observer, source: &ConfigSource, leftover: Format) -> [String; 3] {
    let kubectl = format!(
        "kubectl{} -n {}",
        observer.flags,
        shell_word(&observer.namespace)
    );
    let (objects, remove) = match leftover {
        Format::Resources => {
            let plurals: Vec<String> = RESOURCES
                .iter()
                .filter(|(_, kind, _)| {
                    source
                        .resources()
                        .iter()
                        .any(|object| object["kind"] == *kind)
                })
                .map(|(_, _, plural)| format!("{plural}.metallb.io"))
                .collect();
            let objects = plurals.join(",");
            (objects.clone(), format!("delete {objects} --all"))
        }
        Format::ConfigMap => {
            let object = format!("configmap {}", shell_word(source.key.name()));
            (
                object.clone(),
                format!(r#"patch {object} -p '{{"data":{{"config":null}}}}'"#),
            )
        }
    };
    [
        format!(r#"{kubectl} get {objects} -o yaml >"$(mktemp leftovers.XXXXXX)""#),
        format!("{kubectl} {remove}"),
        format!("{kubectl} delete secret {STORED_CONFIGURATION} --ignore-not-found"),
    ]
}
