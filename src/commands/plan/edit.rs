//! Makes the state after the files are applied. [`super::configuration`] and [`super::services`] handle those kinds of objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{ConfigChange, ConfigFault, State, Subject, Unchecked};
use ferrolb_core::view::{Change, ConfigSource};
use serde_json::Value;

use super::configuration::ConfigEdit;
use super::services;
use crate::commands::shared::cluster::reader::namespace;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Causes, Contents, NOT_CHECKED, PIPE_TO_CHECK, Services, to_value,
};

/// The keys and values of the load balancer's ConfigMap. `None`: it does not exist.
pub(super) type ConfigMapData = Option<BTreeMap<String, Value>>;

/// What the files show without a prediction.
#[derive(Default)]
pub(super) struct Remarks {
    /// The errors for which kubectl would reject a file.
    pub(super) errors: Vec<(String, Diagnostic)>,
    /// The errors that the files' configuration has by itself. They give the controller's error a position.
    pub(super) config_errors: Vec<(String, Diagnostic)>,
    /// The objects that the load balancer would not read.
    pub(super) ignored: Vec<ConfigFault>,
    pub(super) removed_keys: Vec<ConfigChange>,
}

pub(super) struct Edit {
    pub(super) state: State,
    /// The configuration objects afterwards.
    pub(super) source: ConfigSource,
    pub(super) deleted_secrets: BTreeSet<String>,
    config_map: ConfigMapData,
    is_deletion: bool,
    remarks: Remarks,
}

/// The commands in the advice must lead back here.
pub(super) fn not_checked(file: &str, warning: &Diagnostic) -> Unchecked {
    let message = format!("{file}: {warning}").replace(PIPE_TO_CHECK, "| ferrolb plan -");
    Unchecked::new(
        Subject::Configuration,
        message.trim_end_matches(&format!(" [{NOT_CHECKED}]")),
    )
}

impl Edit {
    pub(super) fn new(before: &State, config_map: ConfigMapData, is_deletion: bool) -> Self {
        Self {
            state: before.clone(),
            source: before.newest_config().cloned().unwrap_or_default(),
            deleted_secrets: BTreeSet::new(),
            config_map,
            is_deletion,
            remarks: Remarks::default(),
        }
    }

    /// # Errors
    /// The files have different versions of one object.
    pub(super) fn read(&mut self, groups: &[Group], default_namespace: &str) -> anyhow::Result<()> {
        let services = Services::read(groups, default_namespace);
        let mut has_input = !services.found.is_empty();
        let known_unchecked = self.state.unchecked.len();
        services::apply(services, &mut self.state, self.is_deletion);

        let mut config = ConfigEdit::new(
            self.source.key.clone(),
            self.config_map.take(),
            self.is_deletion,
        );
        for group in groups {
            let contents = group.input.contents();
            self.report_problems(group, &contents);
            config.read(
                group,
                &contents,
                &mut self.remarks,
                &mut self.state.unchecked,
            )?;
            for (file, object) in group.input.objects() {
                has_input |= self.read_other_object(&file.name, object);
            }
        }
        has_input |= !config.is_empty()
            || self.state.unchecked.len() > known_unchecked
            || !self.remarks.errors.is_empty()
            || !self.remarks.ignored.is_empty();
        if !has_input {
            // A failed command before the pipe must not look like a safe edit.
            let name = groups
                .first()
                .map_or("the input", |group| &group.input.name);
            self.remarks
                .errors
                .push((name.to_owned(), Contents::not_found()));
        }
        self.deleted_secrets = config.deleted_secrets();
        self.remarks.removed_keys = config.apply(&mut self.source);
        Ok(())
    }

    pub(super) fn finish(mut self) -> (State, Remarks) {
        if let Some(newest) = self.state.configs.last_mut() {
            newest.source = self.source;
        }
        (self.state, self.remarks)
    }

    fn report_problems(&mut self, group: &Group, contents: &Contents<'_>) {
        let input = &group.input;
        let patches = group
            .doubt
            .iter()
            .filter(|doubt| doubt.code == NOT_CHECKED)
            .map(|doubt| (&*input.name, doubt.clone()));
        let mut problems = [&contents.errors[..], &contents.skipped].concat();
        problems.extend(patches);
        // A deletion needs only the names, and a patch can complete an object.
        if !self.is_deletion && !group.is_patched {
            problems.extend(input.config_map_versions().chain(input.schema_errors()));
        }
        let mut causes = Causes::new(input);
        for (file, problem) in problems {
            match causes.explain(file, problem) {
                Some(cause) if cause.code == NOT_CHECKED => {
                    self.state.unchecked.push(not_checked(file, &cause))
                }
                Some(cause) => self.remarks.errors.push((file.to_owned(), cause)),
                None => {}
            }
        }
    }

    /// Returns whether the object matters to the load balancer.
    fn read_other_object(&mut self, file: &str, object: NodeRef<'_>) -> bool {
        let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
        let is_ours = object.text(&["metadata", "namespace"]) == self.source.key.namespace();
        let matters = match kind {
            "Namespace" => {
                self.edit_namespace(name, object);
                return true;
            }
            "Node" => true,
            "Deployment" | "DaemonSet" => is_ours,
            "CustomResourceDefinition" => name.ends_with(".metallb.io"),
            _ => false,
        };
        if matters {
            let message = format!("{file}: the effect of {kind} {name} is not predicted");
            self.state
                .unchecked
                .push(Unchecked::new(Subject::Configuration, message));
        }
        matters
    }

    fn edit_namespace(&mut self, name: &str, object: NodeRef<'_>) {
        if !self.is_deletion {
            let mut change = namespace(&to_value(object));
            if let Change::Namespace { labels, .. } = &mut change {
                // Kubernetes assigns this label.
                labels.insert("kubernetes.io/metadata.name".to_owned(), name.to_owned());
            }
            self.state.other_objects.push(change);
            return;
        }
        self.state
            .services
            .retain(|service| service.key.namespace() != name);
        if name == self.source.key.namespace() {
            self.source = ConfigSource {
                key: self.source.key.clone(),
                resources: self.source.resources.as_ref().map(|_| Arc::default()),
                ..ConfigSource::default()
            };
        }
    }
}
