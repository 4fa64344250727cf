//! Finds the custom resources that Flux or Argo CD would prune, and whether their deletion harms a Service.
//!
//! `ferrolb plan` and `preflight --values` make an [`Inventory`] of their input, and call [`predict`] after their own prediction. The input
//! counts as all that an [owner](owners) has if it is a folder with one of the owner's resources, Flux's build for that owner, or the owning
//! Application with only the load balancer's chart. None of that is certain, so the result never replaces the command's own prediction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Context as _;
use ferrolb_core::prediction::{ConfigFault, Prediction, State, SubnetLoss};
use ferrolb_core::text::list;
use ferrolb_core::view::ObjectKey;
use serde_json::Value;

pub(crate) use self::inventory::Inventory;
use self::owners::Owner;
use super::cluster::backends::text;
use super::cluster::names;
use super::helm::ownership::{FULL_PROTECTION, SYNC_OPTIONS};
use super::predictor::Predictor;
use crate::kubernetes::{Observer, RESOURCES};

mod inventory;
mod owners;

/// The kind and the name of a custom resource.
type Id = (&'static str, String);

/// A deletion that harms a Service.
pub(crate) struct Pruning {
    /// Such as `the Application pools prunes IPAddressPool lan`.
    pub(crate) deletion: String,
    /// A clause that names the harm.
    pub(crate) consequence: String,
    /// The advice if an Application has only the load balancer's chart, and so keeps none of the resources.
    pub(crate) for_plain_chart: Option<String>,
}

/// `after` is the state with the input, and `baseline` its prediction. `None` if pruning adds no harm to that.
///
/// # Errors
/// The custom resources cannot be listed.
pub(crate) async fn predict(
    inventory: &Inventory,
    predictor: &Predictor<'_>,
    after: &State,
    baseline: &Prediction,
) -> anyhow::Result<Option<Pruning>> {
    if !inventory.may_be_whole() {
        return Ok(None);
    }
    let live = read_resources(predictor.observer, predictor.before).await?;
    let absent = absent_by_owner(inventory, &live);
    if absent.is_empty() {
        return Ok(None);
    }
    let pruned = without(after, absent.values().flatten().copied());
    let Some(consequence) = added_harm(baseline, &predictor.predict(&pruned).await, after) else {
        return Ok(None);
    };
    let deletions: Vec<String> = absent
        .iter()
        .map(|(owner, resources)| {
            let titles = resources
                .iter()
                .map(|(kind, name)| format!("{kind} {name}"));
            format!("{owner} prunes {}", names(&Vec::from_iter(titles)))
        })
        .collect();
    let has_plain_chart = absent
        .keys()
        .any(|owner| inventory.plain_charts.contains(owner));
    Ok(Some(Pruning {
        deletion: deletions.join(", and "),
        consequence,
        for_plain_chart: has_plain_chart.then(|| {
            format!(
                "give those resources the annotation `{SYNC_OPTIONS}: {FULL_PROTECTION}`, and sync that before you change the chart; if the \
                 chart is a parent chart that keeps them, check the plain values instead"
            )
        }),
    }))
}

/// The pools come first. The configuration in a state lacks the annotations, so the kinds that it has are listed again.
async fn read_resources(observer: &Observer, state: &State) -> anyhow::Result<Vec<(Id, Value)>> {
    let known = state
        .newest_config()
        .map_or(&[][..], |source| source.resources());
    let mut resources = Vec::new();
    for (version, kind, plural) in RESOURCES {
        if !known.iter().any(|resource| resource["kind"] == kind) {
            continue;
        }
        let path = format!(
            "/apis/metallb.io/{version}/namespaces/{}/{plural}",
            observer.namespace
        );
        let listed = observer.list(&path).await;
        for object in listed.with_context(|| format!("cannot read {path}"))? {
            resources.push(((kind, text(&object["metadata"]["name"]).to_owned()), object));
        }
    }
    Ok(resources)
}

/// The resources that each owner would prune. Owners without any are left out.
fn absent_by_owner<'a>(
    inventory: &Inventory,
    live: &'a [(Id, Value)],
) -> BTreeMap<Owner, Vec<&'a Id>> {
    let mut owned: BTreeMap<Owner, Vec<&Id>> = BTreeMap::new();
    let mut protected = BTreeSet::new();
    for (id, object) in live {
        for owner in Owner::of(object) {
            if owner.spares(object) {
                protected.insert((owner.clone(), id));
            }
            owned.entry(owner).or_default().push(id);
        }
    }
    owned
        .into_iter()
        .filter_map(|(owner, resources)| {
            let mut absent = inventory.lacks(&owner, &resources);
            absent.retain(|id| !protected.contains(&(owner.clone(), *id)));
            (!absent.is_empty()).then_some((owner, absent))
        })
        .collect()
}

fn without<'a>(state: &State, deleted: impl Iterator<Item = &'a Id>) -> State {
    let deleted: BTreeSet<(&str, &str)> =
        deleted.map(|(kind, name)| (*kind, name.as_str())).collect();
    let mut state = state.clone();
    let newest = state.configs.last_mut();
    if let Some(resources) = newest.and_then(|newest| newest.source.resources.as_mut()) {
        Arc::make_mut(resources).retain(|object| {
            !deleted.contains(&(text(&object["kind"]), text(&object["metadata"]["name"])))
        });
    }
    state
}

/// The harm that only the prediction `pruned` has, as a clause.
fn added_harm(baseline: &Prediction, pruned: &Prediction, after: &State) -> Option<String> {
    let services: Vec<&ObjectKey> = pruned
        .changes
        .iter()
        .filter(|change| change.adds_harm_to(baseline.change_of(&change.key)))
        .map(|change| &change.key)
        .collect();
    if !services.is_empty() {
        return Some(format!(
            "{} would lose an IP or its announcement",
            list(&services)
        ));
    }
    let mut services = after.services.iter();
    if !services.any(|service| service.is_load_balancer && !service.ingress.is_empty()) {
        return None;
    }
    // The controller keeps its active configuration after such a fault, which hides the harm of the deletions that it sees before.
    let is_new = |fault: &&ConfigFault| {
        let mut known = baseline.config_faults.iter();
        known.all(|known| known.code() != fault.code())
    };
    if let Some(fault) = pruned.config_faults.iter().find(is_new) {
        return Some(fault.to_string());
    }
    let known: BTreeSet<_> = baseline.subnet_losses.iter().collect();
    let subnet_losses = pruned
        .subnet_losses
        .iter()
        .filter(|loss| !known.contains(loss));
    if let Some(clause) = SubnetLoss::summarize(subnet_losses) {
        return Some(clause);
    }
    let known: BTreeSet<_> = baseline.unchecked.iter().collect();
    let unknown = pruned
        .unchecked
        .iter()
        .find(|input| !known.contains(input))?;
    Some(format!("this could not be checked: {}", unknown.message))
}
