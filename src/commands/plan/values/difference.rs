//! Explains the harm that only one of the two readings of the values has.

use std::collections::BTreeSet;

use ferrolb_core::prediction::{Prediction, SubnetLoss};
use ferrolb_core::reason::Code;
use ferrolb_core::text::list;
use ferrolb_core::view::ObjectKey;

use super::Values;
use super::reading::{Outcome, Reading};
use super::selection::Extent;

/// Each of these nodes gets a line.
const MAX_TAINTED_NODES: usize = 5;

/// Something that keeps `plan` from approving an edit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Harm {
    /// With the problem code.
    Configuration(&'static str),
    Service(ObjectKey),
    Subnet(SubnetLoss),
    /// With the message.
    Unchecked(String),
}

pub(super) fn harm(outcome: &Outcome, prediction: &Prediction) -> BTreeSet<Harm> {
    let faults = prediction.config_faults.iter();
    let harmed = prediction
        .changes
        .iter()
        .filter(|change| change.is_harmful());
    let services = harmed.map(|change| &change.key).chain(&outcome.left_out);
    let unchecked = prediction.unchecked.iter();
    faults
        .map(|fault| Harm::Configuration(fault.code().as_str()))
        .chain(services.cloned().map(Harm::Service))
        .chain(prediction.subnet_losses.iter().cloned().map(Harm::Subnet))
        .chain(unchecked.map(|input| Harm::Unchecked(input.message.clone())))
        .collect()
}

pub(super) struct Difference<'a> {
    /// Whether Helm's reading has only a part of the other one's harm, apart from losses of a subnet.
    pub(super) is_better_in_helm: bool,
    /// The harm that only the worse reading has.
    harm: Vec<&'a Harm>,
    /// The values that have an effect only in Helm's reading.
    keys: BTreeSet<&'static str>,
    untolerated: Vec<String>,
}

impl<'a> Difference<'a> {
    /// Both arguments have Helm's reading first. `None` if the readings do the same harm.
    pub(super) fn between(
        [of_helm, certain]: [&Outcome; 2],
        harms: &'a [BTreeSet<Harm>; 2],
    ) -> Option<Self> {
        let only_in_helm: Vec<&Harm> = harms[0].difference(&harms[1]).collect();
        let only_in_certain: Vec<&Harm> = harms[1].difference(&harms[0]).collect();
        // The loss of a subnet is never an error, so it must not make one out of the harm that only the other reading has.
        let has_only_subnets =
            |all: &[&Harm]| all.iter().all(|harm| matches!(harm, Harm::Subnet(_)));
        let is_better_in_helm = only_in_helm.is_empty()
            || has_only_subnets(&only_in_helm) && !has_only_subnets(&only_in_certain);
        let harm = match is_better_in_helm {
            true => only_in_certain,
            false => only_in_helm,
        };
        (!harm.is_empty()).then(|| Self {
            is_better_in_helm,
            harm,
            keys: of_helm
                .effects
                .iter()
                .filter(|effect| !certain.effects.contains(effect))
                .flat_map(|effect| effect.keys.iter().copied())
                .collect(),
            untolerated: of_helm.untolerated.clone(),
        })
    }

    /// The lines `not checked`.
    pub(super) fn messages(&self, input: &Values<'_>, certain: &Reading) -> Vec<String> {
        let (file, consequence) = (input.selection.file_names(), self.consequence(input));
        let mut messages: Vec<String> = self
            .untolerated
            .iter()
            .take(MAX_TAINTED_NODES)
            .map(|cause| format!("{file}: whether {consequence}: {cause}"))
            .collect();
        let names: Vec<String> = self
            .keys
            .iter()
            .filter(|key| certain.absent.contains(*key))
            .map(|key| certain.values.name_of(key))
            .collect();
        if names.is_empty() && !messages.is_empty() {
            return messages;
        }
        let keys = match names.is_empty() {
            true => "a value that chooses the speakers' nodes".to_owned(),
            false => names.join(", "),
        };
        let counted = &input.selection.counted;
        messages.push(if counted.iter().any(|one| one.extent == Extent::Doubtful) {
            format!(
                "{file}: whether these are the values of the load balancer's release. If they are, {consequence}, because of {keys} (correct \
                 misspelt or misplaced keys, and name only that release's values)"
            )
        } else {
            let condition = match self.is_better_in_helm {
                true => "If other values still have that",
                false => "Unless other values have that",
            };
            let advice = match counted.iter().any(|one| one.release().is_some()) {
                true => "give `plan` only the cluster's release with all its values, as `kubectl kustomize` or `flux build kustomization` prints \
                         it, and for a HelmChartConfig also its HelmChart",
                false => "name all values files of the release",
            };
            format!("{file}: the values lack {keys}. {condition}, {consequence} (restore what is missing, or {advice})")
        });
        messages
    }

    fn consequence(&self, input: &Values<'_>) -> String {
        let services: Vec<&ObjectKey> = self
            .harm
            .iter()
            .filter_map(|harm| match harm {
                Harm::Service(key) => Some(key),
                Harm::Configuration(_) | Harm::Subnet(_) | Harm::Unchecked(_) => None,
            })
            .collect();
        let subnet_losses = self.harm.iter().filter_map(|harm| match harm {
            Harm::Subnet(loss) => Some(loss),
            Harm::Configuration(_) | Harm::Service(_) | Harm::Unchecked(_) => None,
        });
        match self.harm.first() {
            Some(Harm::Configuration(code)) if *code == Code::ConfigMissing.as_str() => format!(
                "the load balancer would lose the pools in ConfigMap {}",
                input.installed.config_key
            ),
            Some(Harm::Configuration(_)) => {
                "the configuration would be rejected or ignored".to_owned()
            }
            Some(Harm::Service(_)) => format!("{} would no longer be served", list(&services)),
            Some(Harm::Subnet(_)) => SubnetLoss::summarize(subnet_losses).unwrap_or_default(),
            Some(Harm::Unchecked(_)) | None => {
                "Services with externalTrafficPolicy Local could lose their announcement".to_owned()
            }
        }
    }
}
