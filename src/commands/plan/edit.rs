//! Makes the state after the files are applied. [`super::configuration`] and [`super::services`] handle those kinds of objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::prediction::State;
use ferrolb_core::reason::MANUAL;
use ferrolb_core::text::list;
use ferrolb_core::view::{Change, ConfigSource};

use super::configuration::{ConfigEdit, ConfigMapData};
use super::namespace::DefaultNamespaces;
use super::remarks::{PREVIEWS, Remarks, in_file};
use super::{releases, services};
use crate::commands::shared::cluster::reader::namespace;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Causes, Contents, FLUX_BUILD, NOT_CHECKED, NamedPaths, Services, to_value,
};

pub(super) struct Edit {
    pub(super) state: State,
    /// The configuration objects afterwards.
    pub(super) source: ConfigSource,
    pub(super) deleted_secrets: BTreeSet<String>,
    config_map: ConfigMapData,
    /// The names of the installed controller's Deployment and of the speakers' DaemonSet.
    workloads: [String; 2],
    is_deletion: bool,
    remarks: Remarks,
}

impl Edit {
    pub(super) fn new(
        before: &State,
        config_map: ConfigMapData,
        workloads: [String; 2],
        is_deletion: bool,
        remarks: Remarks,
    ) -> Self {
        Self {
            state: before.clone(),
            source: before.newest_config().cloned().unwrap_or_default(),
            deleted_secrets: BTreeSet::new(),
            config_map,
            workloads,
            is_deletion,
            remarks,
        }
    }

    /// `contents` are those of `groups`.
    ///
    /// # Errors
    /// The files have different versions of one object.
    pub(super) fn read(
        &mut self,
        groups: &[Group],
        contents: &[Contents<'_>],
        named_paths: &NamedPaths,
        namespaces: &DefaultNamespaces,
    ) -> anyhow::Result<()> {
        let services = Services::read(groups, &namespaces.services);
        let mut has_input = !services.found.is_empty();
        services::apply(
            services,
            &mut self.state,
            self.is_deletion,
            &mut self.remarks,
        );

        let mut config = ConfigEdit::new(
            self.source.key.clone(),
            namespaces.configuration.clone(),
            self.config_map.take(),
            self.is_deletion,
        );
        let password_secrets = self.password_secrets(groups);
        for (group, contents) in groups.iter().zip(contents) {
            self.report_problems(group, contents, &password_secrets);
            config.read(group, contents, &mut self.remarks)?;
            for (file, object) in group.input.objects() {
                has_input |= self.read_other_object(&file.name, object, namespaces);
            }
        }
        has_input |= !config.is_empty()
            || self.remarks.has_values
            || !self.remarks.skipped.is_empty()
            || !self.remarks.errors.is_empty()
            || !self.remarks.ignored.is_empty();
        let releases = releases::unchecked(groups, named_paths);
        if has_input {
            self.remarks.caveats.extend(releases);
        } else if !releases.is_empty() {
            // With nothing else to preview, there is no verdict.
            self.remarks.skipped.extend(releases);
        } else {
            // A failed command before the pipe must not look like a safe edit.
            let (name, error) = match groups {
                [only] => (&*only.input.name, only.input.not_found()),
                _ => ("the input", Contents::not_found()),
            };
            self.remarks.errors.push((name.to_owned(), error));
            self.remarks.lacks_input = true;
        }
        let objects = config.object_names();
        self.remarks.has_configuration = !objects.is_empty();
        if !self.is_deletion {
            self.state.applied_objects = objects;
        }
        self.deleted_secrets = config.deleted_secrets();
        self.remarks.changes = config.apply(&mut self.source);
        Ok(())
    }

    pub(super) fn finish(mut self) -> (State, Remarks) {
        if let Some(newest) = self.state.configs.last_mut() {
            newest.source = self.source;
        }
        (self.state, self.remarks)
    }

    /// The names of the Secrets that a BGPPeer of the cluster or of the files takes its password from.
    fn password_secrets(&self, groups: &[Group]) -> BTreeSet<String> {
        let of_files = groups
            .iter()
            .flat_map(|group| group.input.password_secrets());
        self.source
            .resources()
            .iter()
            .filter_map(|resource| resource["spec"]["passwordSecret"]["name"].as_str())
            .map(str::to_owned)
            .chain(of_files)
            .collect()
    }

    fn report_problems(
        &mut self,
        group: &Group,
        contents: &Contents<'_>,
        password_secrets: &BTreeSet<String>,
    ) {
        let render = match self.is_deletion {
            true => format!(
                "use: kubectl kustomize FOLDER | ferrolb plan --delete -; \
                 with Flux, use: {FLUX_BUILD} | ferrolb plan --delete -"
            ),
            false => format!(
                "if you deploy with kubectl apply, use: kubectl apply --dry-run=server -o yaml -k FOLDER | ferrolb plan -; \
                 with Flux, use: {FLUX_BUILD} | ferrolb plan -; \
                 with Argo CD, use: kubectl kustomize FOLDER | ferrolb plan -"
            ),
        };
        for (file, keys) in &group.unevaluated_keys {
            self.remarks.caveats.insert(format!(
                "{file}: only Kustomize can evaluate {} ({render})",
                list(keys)
            ));
        }
        for (file, warning) in group.broken_kustomizations() {
            self.remarks.caveats.insert(in_file(file, &warning));
        }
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
            problems.extend(
                input
                    .config_map_versions()
                    .chain(input.schema_errors(password_secrets)),
            );
        }
        let mut causes = Causes::new(input);
        for (file, problem) in problems {
            match causes.explain(file, problem) {
                Some(cause) if cause.code == NOT_CHECKED => self.remarks.skip(file, cause),
                Some(cause) => self.remarks.errors.push((file.to_owned(), cause)),
                None => {}
            }
        }
    }

    /// Returns whether the object matters to the load balancer.
    fn read_other_object(
        &mut self,
        file: &str,
        object: NodeRef<'_>,
        defaults: &DefaultNamespaces,
    ) -> bool {
        let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
        let (namespace, ours) = (
            object.text(&["metadata", "namespace"]),
            self.source.key.namespace(),
        );
        let mut advice = String::new();
        let matters = match kind {
            "Namespace" => {
                self.edit_namespace(name, object);
                return true;
            }
            "Node" => true,
            // The charts of applications leave the namespace out too, so only the name tells FerroLB's chart from theirs.
            "Deployment" | "DaemonSet" if namespace.is_empty() => {
                advice = format!(
                    " (for FerroLB's own chart, use `ferrolb plan values.yaml`; if a parent chart's templates make the pools, render only those, with `helm template --show-only`: {MANUAL}/{PREVIEWS})"
                );
                defaults.configuration == ours
                    && self.workloads.iter().any(|installed| installed == name)
            }
            "Deployment" | "DaemonSet" => namespace == ours,
            "CustomResourceDefinition" => name.ends_with(".metallb.io"),
            _ => false,
        };
        if matters {
            let message = format!("{file}: the effect of {kind} {name} is not predicted{advice}");
            self.remarks.caveats.insert(message);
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
