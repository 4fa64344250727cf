//! Predicts what the input's Helm values do to the load balancer's release, with the rules of [`crate::commands::shared::helm`].
//! [`super::configuration`] has already applied the pools and the settings that the values have.
//!
//! Unlike `preflight`, `plan` may have only some of the values, or those of another release. So it makes two [`Reading`]s: what Helm does
//! with exactly these values, and what is certain. Harm that both have is an error, and harm that only one has is not checked.

use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{Prediction, State};
use ferrolb_core::reason::Description;

use self::difference::{Difference, harm};
use self::reading::{Outcome, Reading};
use self::selection::Selection;
use super::predictor::Predictor;
use super::remarks::Remarks;
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{Contents, Origin};
use crate::commands::shared::helm::{FluxRelease, Installed, deletions, placement};

mod difference;
mod pools;
mod reading;
mod selection;
mod speakers;
mod unknown_pools;

/// Reads the installed release only if the input has something that can be meant for it.
///
/// # Errors
/// The load balancer's ConfigMap cannot be read.
pub(super) async fn read_installed(
    contents: &[Contents<'_>],
    cluster: &ClusterReader,
) -> anyhow::Result<Option<Installed>> {
    let has_values = contents.iter().any(|contents| {
        let mut sources = contents.sources.iter();
        sources.any(|source| source.origin() == Origin::Text) || !contents.helm_values().is_empty()
    });
    match has_values {
        true => cluster.installed().await.map(Some),
        false => Ok(None),
    }
}

pub(super) struct Values<'a> {
    installed: &'a Installed,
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
            contents,
            selection: Selection::new(groups, contents, installed),
        }
    }

    /// Whether any of the values may be those of the load balancer's release.
    pub(super) fn are_for_release(&self) -> bool {
        !self.selection.counted.is_empty()
    }

    /// Reports what needs no prediction.
    pub(super) fn report(&self, before: &State, remarks: &mut Remarks) {
        unknown_pools::report_values(self, before, remarks);
        unknown_pools::report_texts(self, remarks);
        self.report_reinstallations(remarks);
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

    /// Reports the HelmReleases for which Flux would uninstall the load balancer.
    fn report_reinstallations(&self, remarks: &mut Remarks) {
        for counted in &self.selection.counted {
            let Some((release, mut flux)) = counted
                .release()
                .and_then(|release| Some((release, FluxRelease::of(release)?)))
                .filter(|(_, flux)| flux.has_installed(self.installed))
            else {
                continue;
            };
            flux.has_all_fields &= !counted.may_be_patched;
            // The label of the workloads does not have the name of a parent chart.
            let renamed_chart = flux
                .renamed_chart(self.installed)
                .filter(|_| self.installed.revision().is_some());
            let (file, object) = release.object();
            for Description {
                code,
                message,
                advice,
                ..
            } in renamed_chart
                .into_iter()
                .chain(flux.moved_release(self.installed))
            {
                let position = object.document.position(object.id);
                let error = Diagnostic::new(code.as_str(), "", position, message).help(advice);
                remarks.errors.push((file.name.clone(), error));
            }
        }
    }
}
