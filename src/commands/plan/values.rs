//! Predicts what the input's Helm values do to the load balancer's release, with the rules of [`crate::commands::shared::helm`].
//! [`super::configuration`] has already applied the pools and the settings that the values have.
//!
//! Unlike `preflight`, `plan` may have only some of the values, or those of another release. So it makes two [`Reading`]s: what Helm does
//! with exactly these values, and what is certain. Harm that both have is an error, and harm that only one has is not checked.

use std::collections::HashSet;

use ferrolb_core::prediction::{Prediction, State};

use self::difference::{Difference, harm};
use self::reading::{Outcome, Reading};
pub(super) use self::reinstallations::report_deleted_release;
use self::selection::{Extent, Selection};
use super::remarks::Remarks;
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{Contents, Holder, Origin};
use crate::commands::shared::helm::{Installed, deletions, placement};
use crate::commands::shared::predictor::Predictor;
use crate::kubernetes::Observer;

mod difference;
mod pools;
mod reading;
mod reinstallations;
mod selection;
mod speakers;
mod unknown_pools;

/// Reads the installed release only if the input has something that can be meant for it. The `contents` of `groups` then lose the values
/// that do not reach the installed chart.
///
/// # Errors
/// The load balancer's ConfigMap cannot be read.
pub(super) async fn read_installed<'i>(
    groups: &'i [Group],
    contents: &mut [Contents<'i>],
    cluster: &ClusterReader,
) -> anyhow::Result<Option<Installed>> {
    let has_values = contents.iter().any(|contents| {
        let mut sources = contents.sources.iter();
        sources.any(|source| source.origin() == Origin::Text) || !contents.helm_values().is_empty()
    });
    if !has_values {
        return Ok(None);
    }
    let installed = cluster.installed().await?;
    for (contents, group) in contents.iter_mut().zip(groups) {
        *contents = group.input.contents_for(installed.destination());
    }
    Ok(Some(installed))
}

pub(super) struct Values<'a> {
    installed: &'a Installed,
    groups: &'a [Group],
    contents: &'a [Contents<'a>],
    selection: Selection<'a>,
}

impl<'a> Values<'a> {
    /// `contents` are those of `groups`, for the installed chart.
    pub(super) fn select(
        groups: &'a [Group],
        contents: &'a [Contents<'a>],
        installed: &'a Installed,
    ) -> Self {
        Self {
            installed,
            groups,
            contents,
            selection: Selection::new(groups, contents, installed),
        }
    }

    /// Whether any of the values may be those of the load balancer's release.
    pub(super) fn are_for_release(&self) -> bool {
        !self.selection.counted.is_empty()
    }

    /// The files with the values that may be those of the load balancer's release.
    pub(super) fn file_names(&self) -> String {
        self.selection.file_names()
    }

    /// Reports what needs no prediction.
    pub(super) async fn report(&self, before: &State, observer: &Observer, remarks: &mut Remarks) {
        unknown_pools::report_values(self, before, remarks);
        unknown_pools::report_texts(self, remarks);
        self.report_later_documents(remarks);
        reinstallations::report_edits(self, observer, remarks).await;
    }

    /// Applies the values to `edited`, which has the input's objects, and returns the result with its prediction.
    ///
    /// # Errors
    /// The nodes or a ConfigMap cannot be read.
    pub(super) async fn predict(
        &self,
        edited: State,
        predictor: &Predictor<'_>,
        remarks: &mut Remarks,
    ) -> anyhow::Result<(State, Prediction)> {
        let observer = predictor.observer;
        // If the nodes cannot be listed, the state already says that they were not checked.
        let has_speakers = self.installed.pods.iter().any(|pod| pod.is_speaker);
        let nodes = match has_speakers && !edited.speaker_nodes.is_empty() {
            true => placement::linux_nodes(observer).await?,
            false => Vec::new(),
        };
        let [of_helm, certain] = Reading::both(self, &edited, remarks);
        self.report_deletions(&of_helm, predictor, remarks).await;
        let of_helm = Outcome::of(&of_helm, self, edited.clone(), &nodes, observer).await?;
        let mut chosen = Outcome::of(&certain, self, edited, &nodes, observer).await?;

        let mut prediction = predictor.predict(&chosen.state).await;
        if of_helm.effects != chosen.effects || !of_helm.untolerated.is_empty() {
            let alternative = predictor.predict(&of_helm.state).await;
            let harms = [harm(&of_helm, &alternative), harm(&chosen, &prediction)];
            if let Some(difference) = Difference::between([&of_helm, &chosen], &harms) {
                remarks.caveats.extend(difference.messages(self, &certain));
                if difference.is_better_in_helm {
                    (chosen, prediction) = (of_helm, alternative);
                }
            }
        }
        let has_harm = !harm(&chosen, &prediction).is_empty();
        pools::report_loss(self, &chosen, &prediction, remarks);
        Ok((chosen.report(&certain, has_harm, remarks), prediction))
    }

    async fn report_deletions(
        &self,
        reading: &Reading,
        predictor: &Predictor<'_>,
        remarks: &mut Remarks,
    ) {
        let file = &self.selection.file_names();
        for deletion in deletions::find(predictor.observer, self.installed, &reading.values).await {
            // A value with a variable has a message of its own.
            if reading.undecided.contains(deletion.key) {
                continue;
            }
            let (change, fix) = (&deletion.change, &deletion.fix);
            remarks.caveats.insert(match &deletion.doubt {
                None => format!("{file}: whether the load balancer goes on working. The upgrade would {change} (unless you intend that, {fix})"),
                Some(doubt) => format!(
                    "{file}: whether the upgrade would {change}: {doubt} (unless the installation already has that value, {fix})"
                ),
            });
        }
    }

    /// Reports the values files of which Helm 3 would read less than Helm 4.
    fn report_later_documents(&self, remarks: &mut Remarks) {
        let mut seen = HashSet::new();
        let counted = self.selection.counted.iter();
        for one in counted.filter(|one| one.extent != Extent::Doubtful) {
            let files = match &one.values.holder {
                Holder::Release(release) => release.values_files().collect(),
                Holder::File { .. } => vec![one.values.file],
                Holder::Field { .. } => Vec::new(),
            };
            let dependency = one.values.keys.first().map(String::as_str);
            for file in files {
                if seen.insert((&file.name, dependency)) && file.has_later_values(dependency) {
                    remarks.caveats.insert(format!(
                        "{}: the Helm values after the first YAML document, which Helm 3 ignores (put all values into one document, without an empty one before it)",
                        file.name
                    ));
                }
            }
        }
    }
}
