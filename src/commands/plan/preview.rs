//! Applies the input to the cluster's state, and judges the result. The state is read once, also if the input is judged twice.

use anyhow::{Context as _, anyhow, bail};
use ferrolb_core::prediction::State;

use super::configuration::ConfigMapData;
use super::edit::Edit;
use super::remarks::{Remarks, in_file};
use super::values::{self, Values};
use super::verdict::Plan;
use super::{Args, DefaultNamespaces, instances, pods};
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{Contents, NamedPaths, Unlisted, Usages};
use crate::commands::shared::helm::instances::Choice;
use crate::commands::shared::predictor::{Predictor, Subnets};
use crate::commands::shared::pruning::{self, Inventory};

pub(super) struct Preview<'a> {
    pub(super) args: &'a Args,
    pub(super) defaults: &'a DefaultNamespaces,
    pub(super) cluster: &'a ClusterReader,
    /// Which release is judged, if the namespace has several.
    pub(super) choice: Option<&'a Choice>,
    pub(super) before: State,
    pub(super) subnets: Subnets<'a>,
    pub(super) config_map: ConfigMapData,
    /// Why the state lacks the Namespaces.
    pub(super) namespaces_error: Option<anyhow::Error>,
}

impl Preview<'_> {
    /// Judges all files. Those that their kustomization does not list are not checked if the result is worse without them.
    ///
    /// # Errors
    /// The files have different versions of one object, or the cluster cannot be read.
    pub(super) async fn of_input(&self, groups: &[Group]) -> anyhow::Result<Plan> {
        if self.args.delete {
            return self.of_files(groups, &Inventory::default()).await;
        }
        let usages = Usages::new(groups, &self.args.files);
        let inventory = Inventory::of(groups, &usages);
        let mut plan = self.of_files(groups, &inventory).await?;
        let Some(unlisted) = Unlisted::find(groups, &usages) else {
            return Ok(plan);
        };
        let rest = unlisted
            .rest_with_references(&self.args.files)
            .map_err(|error| anyhow!("cannot read {error}"))?;
        let of_rest = self.of_files(&rest, &inventory.without_unlisted()).await?;
        if of_rest.is_worse_than(&plan) {
            let warnings = unlisted.warnings();
            plan.unchecked
                .extend(warnings.map(|(_, (file, warning))| in_file(file, &warning)));
        }
        Ok(plan)
    }

    async fn of_files(&self, groups: &[Group], inventory: &Inventory) -> anyhow::Result<Plan> {
        let (cluster, before) = (self.cluster, &self.before);
        let mut contents: Vec<Contents<'_>> =
            groups.iter().map(|group| group.input.contents()).collect();
        let mut remarks = Remarks::default();
        let installed = match self.args.delete {
            true => values::report_deleted_release(groups, cluster, &mut remarks)
                .await
                .map(|()| None),
            false => values::read_installed(groups, &mut contents, cluster).await,
        };
        let mut installed = installed.context("cannot read the configuration")?;
        if let Some(choice) = self.choice {
            installed.take_if(|installed| {
                instances::report(choice, groups, &mut contents, installed, &mut remarks)
            });
        }
        let values = installed
            .as_ref()
            .map(|installed| Values::select(groups, &contents, installed));
        if let Some(values) = &values {
            values
                .report(before, cluster.observer(), &mut remarks)
                .await;
        }
        let mut edit = Edit::new(
            before,
            self.config_map.clone(),
            cluster.workloads(),
            self.args.delete,
            remarks,
        );
        let named_paths = NamedPaths::new(&self.args.files);
        edit.read(groups, &contents, &named_paths, self.defaults)?;
        cluster
            .add_secrets(
                &mut edit.source,
                &edit.deleted_secrets,
                &mut edit.state.unchecked,
            )
            .await?;
        let (edited, mut remarks) = edit.finish();
        let mut applied = edited.applied_objects.iter();
        let applies_pool = applied.any(|object| object.starts_with("IPAddressPool "));
        remarks.has_skipped_pools =
            inventory.has_pool() && !applies_pool && !remarks.skipped.is_empty();

        let predictor = Predictor {
            before,
            observer: cluster.observer(),
            workloads: match self.args.delete {
                true => Vec::new(),
                false => pods::workloads(groups, &self.defaults.services),
            },
            subnets: Some(&self.subnets),
        };
        let (after, prediction) = match values.filter(Values::are_for_release) {
            Some(values) => values.predict(edited, &predictor, &mut remarks).await?,
            None => {
                let prediction = predictor.predict(&edited).await;
                (edited, prediction)
            }
        };
        if prediction
            .after
            .controller
            .config()
            .is_some_and(|config| config.needs_namespaces())
            && let Some(error) = &self.namespaces_error
        {
            bail!("a pool selects namespaces by their labels: {error:#}");
        }
        if let Some(pruning) = pruning::predict(inventory, &predictor, &after, &prediction).await? {
            remarks.add_pruning(&pruning);
        }
        Ok(Plan::new(prediction, [before, &after], &remarks, cluster))
    }
}
