//! Chooses one load balancer if several releases of the chart have pods in the namespace.
//!
//! `ferrolb plan` and `preflight --values` find the [`Target`] of their input, and then read only the pods that [`choose`] leaves.

use std::collections::{BTreeMap, BTreeSet};

use super::key;
use super::ownership::INSTANCE;
use crate::commands::shared::cluster::classes::handled_by;
use crate::commands::shared::cluster::names;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{HelmValues, Holder, Release};
use crate::kubernetes::Pod;

/// What the input says about the release that it is meant for.
#[derive(Clone)]
pub(crate) struct Target {
    /// The [possible names](Release::possible_names) of each release object.
    names: Vec<[String; 3]>,
    /// The `loadBalancerClass` of each release whose values the input may have.
    classes: BTreeSet<Option<String>>,
}

impl Target {
    pub(crate) fn of(groups: &[Group]) -> Self {
        let all_values: Vec<HelmValues<'_>> = groups
            .iter()
            .flat_map(|group| group.input.contents().helm_values())
            .filter(|values| values.are_for_own_chart() || is_named_file(values))
            .collect();
        // The first list lacks parent charts, and the second one releases with malformed values.
        let of_own_chart = groups
            .iter()
            .flat_map(|group| group.input.releases())
            .filter(Release::has_own_name);
        let with_own_values = all_values.iter().filter_map(|values| match &values.holder {
            Holder::Release(release) => Some(release.clone()),
            Holder::File { .. } | Holder::Field { .. } => None,
        });
        let mut classes: BTreeSet<Option<String>> = all_values.iter().map(class_of).collect();
        // Helm merges the values files of one release, so only one of them needs the class.
        let are_of_one_release = all_values.iter().all(is_named_file)
            && all_values
                .iter()
                .filter(|values| values.has_pools())
                .count()
                <= 1;
        if are_of_one_release && classes.len() > 1 {
            classes.remove(&None);
        }
        Self {
            names: of_own_chart
                .chain(with_own_values)
                .map(|release| release.possible_names())
                .collect(),
            classes,
        }
    }
}

fn is_named_file(values: &HelmValues<'_>) -> bool {
    matches!(values.holder, Holder::File { is_named: true })
}

fn class_of(values: &HelmValues<'_>) -> Option<String> {
    let class = values.get(key::CLASS)?;
    Some(class.as_str()?.to_owned()).filter(|class| !class.is_empty())
}

/// The class of each release in the namespace, by the release's name.
struct Running(BTreeMap<String, Option<String>>);

impl Running {
    fn of(pods: &[Pod]) -> Self {
        let mut classes = BTreeMap::new();
        for pod in pods
            .iter()
            .filter(|pod| pod.deletion_timestamp.is_none() && is_of_chart(pod))
        {
            // The controller's class counts, because the speakers can lag behind in a rollout.
            if let Some(release) = pod.labels.get(INSTANCE)
                && (!pod.is_speaker || !classes.contains_key(release))
            {
                classes.insert(release.clone(), handled_by(Some(pod)).class);
            }
        }
        Self(classes)
    }

    fn select(&self, target: &Target) -> Option<(String, Reason)> {
        // If the edit changes `releaseName`, the object's own name can still tell.
        let named: BTreeSet<&String> = target
            .names
            .iter()
            .filter_map(|names| names.iter().find(|name| self.0.contains_key(*name)))
            .collect();
        if !named.is_empty() {
            return Some((only(named)?.clone(), Reason::Named));
        }
        let class = only(&target.classes)?;
        let (name, _) = only(self.0.iter().filter(|(_, running)| *running == class))?;
        let reason = match class {
            Some(_) => Reason::Class,
            None if target.names.is_empty() => Reason::LackOfClass,
            None => return None,
        };
        Some((name.clone(), reason))
    }
}

fn only<Item>(items: impl IntoIterator<Item = Item>) -> Option<Item> {
    let mut items = items.into_iter();
    items.next().filter(|_| items.next().is_none())
}

/// Other applications, such as ingress-nginx, also have a container `controller`. The charts give theirs the flag `--config`.
fn is_of_chart(pod: &Pod) -> bool {
    pod.is_speaker || pod.flag("config").is_some()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// A release object has the release's name.
    Named,
    /// The values have the release's class.
    Class,
    /// Neither the plain values nor the release have a class.
    LackOfClass,
}

/// The result for a namespace with several releases.
pub(crate) struct Choice {
    running: Running,
    chosen: Option<(String, Reason)>,
}

impl Choice {
    /// Whether the input does not show which release it is meant for.
    pub(crate) fn is_open(&self) -> bool {
        self.chosen.is_none()
    }

    /// Such as `internal (class "example.com/internal"), metallb (no class)`.
    pub(crate) fn releases(&self) -> String {
        let with_class = |(name, class): (&String, &Option<String>)| match class {
            Some(class) => format!("{name} (class {class:?})"),
            None => format!("{name} (no class)"),
        };
        names(&Vec::from_iter(self.running.0.iter().map(with_class)))
    }

    /// The sentence that says which release the command judges.
    pub(crate) fn note(&self) -> Option<String> {
        let (name, reason) = self.chosen.as_ref()?;
        let why = match reason {
            Reason::Named => "the input names it",
            Reason::Class => "the values have its loadBalancerClass",
            Reason::LackOfClass => "the values have no loadBalancerClass",
        };
        Some(format!(
            "this result is for the release {name}, because {why}. The namespace has the releases {}",
            self.releases()
        ))
    }

    /// The chosen release, if the values may as well be those of another one and have lost their class.
    pub(crate) fn assumed_release(&self) -> Option<&str> {
        let (name, reason) = self.chosen.as_ref()?;
        (*reason == Reason::LackOfClass).then_some(name)
    }
}

/// The advice for values whose release is only [assumed](Choice::assumed_release).
pub(crate) const RESTORE_CLASS: &str =
    "if the values are those of another release, restore their loadBalancerClass";

/// Keeps only the pods of the release that the input is meant for, or all pods if that is open. `None` without a second release, in which
/// case the input need not be searched for its `target`.
pub(crate) fn choose(pods: &mut Vec<Pod>, target: impl FnOnce() -> Target) -> Option<Choice> {
    let running = Running::of(pods);
    if running.0.len() < 2 {
        return None;
    }
    let chosen = running.select(&target());
    if let Some((name, _)) = &chosen {
        pods.retain(|pod| pod.labels.get(INSTANCE) == Some(name));
    }
    Some(Choice { running, chosen })
}
