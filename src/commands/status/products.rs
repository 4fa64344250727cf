//! Finds an installation in which both FerroLB and MetalLB run, as after a switch that has stopped halfway.

use std::collections::BTreeSet;

use ferrolb_core::reason::{Code, Description};

use crate::commands::shared::cluster::{Component, Components, Finding, object};

const FERROLB: &str = "FerroLB";
const METALLB: &str = "MetalLB";

/// What runs in such an installation, for example `MetalLB 0.12.1` or `FerroLB 0.1.0 and MetalLB 0.12.1`.
pub(super) struct Mixture {
    pub(super) controllers: String,
    pub(super) speakers: String,
}

impl Mixture {
    /// `None` if only one product is known to run.
    pub(super) fn find(components: &Components) -> Option<Self> {
        let products: BTreeSet<&str> = components.iter().filter_map(product).collect();
        (products.len() > 1).then(|| Self {
            controllers: releases(components.controllers()),
            speakers: releases(components.speakers()),
        })
    }
}

/// Whether the speaker is known to be MetalLB's. Its status resources show that even if its image has another name.
pub(super) fn is_metallb_speaker(speaker: &Component) -> bool {
    speaker.is_read_from_status_resources() || product(speaker) == Some(METALLB)
}

/// The image decides only for a Ready pod that cannot be read, such as MetalLB 0.16's with its protected metrics.
fn product(component: &Component) -> Option<&'static str> {
    // Speakers listen on their node's IP, so during a rollout MetalLB's process can reply in place of the pod that replaces it.
    if !component.pod.is_ready && component.is_metallb() && component.has_ferrolb_tag() {
        return None;
    }
    if component.is_reachable() {
        return Some(if component.is_metallb() {
            METALLB
        } else {
            FERROLB
        });
    }
    if !component.pod.is_ready {
        return None;
    }
    if component.has_ferrolb_image() {
        return Some(FERROLB);
    }
    component.metallb_release().map(|_| METALLB)
}

fn version(component: &Component) -> Option<&str> {
    let reported = component.state.version.as_deref();
    reported.or_else(|| component.image_version())
}

fn releases<'a>(components: impl Iterator<Item = &'a Component>) -> String {
    let releases: BTreeSet<String> = components
        .filter_map(|component| {
            let product = product(component)?;
            Some(match version(component) {
                Some(version) => format!("{product} {version}"),
                None => product.to_owned(),
            })
        })
        .collect();
    if releases.is_empty() {
        return "unknown".to_owned();
    }
    Vec::from_iter(releases).join(" and ")
}

/// # Manual: `mixed-products` (installation)
/// Cause: some pods of controller and speakers run FerroLB, and others run MetalLB. That is expected only during the rollout of a switch
///
/// Fix: wait for the rollout. If it has [stalled](replace-metallb.md#if-the-switch-stalls), correct the cause, and repeat the commands of
/// the switch
pub(super) fn finding(components: &Components, namespace: &str) -> Option<Finding> {
    let Mixture {
        controllers,
        speakers,
    } = Mixture::find(components)?;
    let description = Description::warning(
        Code::MixedProducts,
        format!(
            "the switch is incomplete: the controller is {controllers}, and the speakers are {speakers}"
        ),
        "wait for the rollout; if it has stopped, correct the cause that this report, kubectl or Helm names, and repeat the commands of the switch",
    );
    Some(Finding::new(
        object("Namespace", "", namespace),
        description,
    ))
}
