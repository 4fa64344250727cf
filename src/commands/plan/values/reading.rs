//! Puts the selected values together, and applies them to a state.

use std::collections::BTreeSet;

use ferrolb_core::prediction::{ConfigChange, State};
use ferrolb_core::text::list;
use ferrolb_core::view::ObjectKey;
use serde_json::{Value, json};

use super::selection::{Counted, Extent};
use super::{Values, pools, speakers};
use crate::commands::plan::remarks::Remarks;
use crate::commands::shared::files::has_variable;
use crate::commands::shared::helm::{ChartValues, key};
use crate::kubernetes::Observer;

/// One way to understand the input.
pub(super) struct Reading {
    pub(super) values: ChartValues,
    /// The keys that have a variable or several versions. They are reported as not checked.
    pub(super) undecided: BTreeSet<&'static str>,
    /// The keys that the input lacks, and that other values may have.
    pub(super) absent: BTreeSet<&'static str>,
    /// Whether this reading has only what is certain.
    pub(super) is_certain: bool,
}

impl Reading {
    /// What Helm does if it gets exactly the selected values, and what is certain whatever other values there are.
    pub(super) fn both(input: &Values<'_>, state: &State, remarks: &mut Remarks) -> [Self; 2] {
        let selection = &input.selection;
        let has_chart = input.installed.release_name().is_some();
        [false, true].map(|is_certain| {
            let counted: Vec<&Counted<'_>> = selection
                .counted
                .iter()
                .filter(|one| !is_certain || one.extent != Extent::Doubtful)
                .collect();
            let keys = counted.iter().map(|one| &one.values.keys).max();
            let mut reading = Self {
                values: ChartValues::below(&Value::Null, keys.map_or(&[], |keys| keys)),
                undecided: BTreeSet::new(),
                absent: BTreeSet::new(),
                is_certain,
            };
            reading.values.are_defaults_of_parent = counted
                .iter()
                .any(|one| one.values.are_defaults_of_parent());
            // Without a chart, there is no release that could lose a value.
            let has_defaults = has_chart && (!is_certain || selection.has_all_values());
            for path in key::ALL {
                reading.read(path, &counted, has_defaults, remarks);
            }
            reading.keep_unknown_flags(state);
            reading
        })
    }

    /// `has_defaults`: whether an absent value gets the chart's default.
    fn read(
        &mut self,
        path: &'static str,
        counted: &[&Counted<'_>],
        has_defaults: bool,
        remarks: &mut Remarks,
    ) {
        if path == key::DEPENDENCY && !self.values.are_nested() {
            return;
        }
        match only_version(path, counted) {
            Ok(Some(value)) => self.values.set(path, value),
            Ok(None) if has_defaults => {}
            Ok(None) => _ = self.absent.insert(path),
            Err(why) => {
                let name = self.values.name_of(path);
                remarks
                    .caveats
                    .insert(format!("the Helm value {name}, because {why}"));
                self.undecided.insert(path);
            }
        }
    }

    /// Such a value keeps the effect that it has in the cluster.
    pub(super) fn is_unknown(&self, path: &str) -> bool {
        self.undecided.contains(path) || self.absent.contains(path)
    }

    fn keep_unknown_flags(&mut self, state: &State) {
        let params = &state.program.params;
        for (path, installed) in [
            (key::CLASS, json!(params.classes.class)),
            (
                key::WITHOUT_CLASS,
                json!(params.classes.includes_services_without_class),
            ),
            (
                key::IGNORE_EXCLUDE_LABEL,
                json!(params.ignore_exclude_label),
            ),
        ] {
            if self.is_unknown(path) {
                self.values.set(path, installed);
            }
        }
    }
}

/// The value that the input has for a key, or why that cannot be told.
fn only_version(path: &str, counted: &[&Counted<'_>]) -> Result<Option<Value>, &'static str> {
    // The configuration's own checks report its variables, and its different versions.
    let is_configuration = [key::CONFIG_INLINE, key::SETTINGS].contains(&path);
    let is_elsewhere = counted
        .iter()
        .filter_map(|one| one.release())
        .flat_map(|release| release.unread_references())
        .filter(|unread| !unread.may_decide())
        .filter_map(|unread| unread.single_value.as_deref())
        .any(|single| key::overlapping(single).any(|judged| judged == path));
    if is_elsewhere {
        return Err(
            "the release takes it from another object or file (put all values into one file, and name that file instead of the release)",
        );
    }
    let null_section =
        key::sections(path).find(|section| counted.iter().any(|one| removes(one, section)));
    let mut versions: Vec<Option<Value>> = counted
        .iter()
        .filter_map(|one| {
            if key::sections(path).any(|section| removes(one, section)) {
                return Some(Some(Value::Null));
            }
            // Helm merges mappings, so an empty one overrides nothing.
            let value = one.values.get(path).filter(|value| *value != json!({}));
            // In a later file, a mapping replaces the null section, and the defaults apply again.
            let may_restore_section =
                null_section.is_some_and(|section| one.values.is_null(section) == Some(false));
            (value.is_some() || one.extent == Extent::All || may_restore_section).then_some(value)
        })
        .collect();
    versions.dedup_by(|one, other| {
        one == other || is_configuration && one.is_some() && other.is_some()
    });
    match versions.pop() {
        _ if !versions.is_empty() => Err(
            "the files have different versions of it (name only the file whose version this cluster gets)",
        ),
        Some(Some(value)) if !is_configuration && has_variable(&value.to_string()) => {
            Err("it has a variable or a template (render the values, and use the result)")
        }
        version => Ok(version.flatten()),
    }
}

/// Whether these values remove a section with its defaults, as [`ChartValues::get`] assumes.
fn removes(counted: &Counted<'_>, section: &str) -> bool {
    counted.values.is_null(section) == Some(true) && !counted.values.are_defaults_of_parent()
}

/// Something that the values change in the installation.
#[derive(PartialEq, Eq)]
pub(super) struct Effect {
    /// The values that cause the change.
    pub(super) keys: Vec<&'static str>,
    pub(super) change: ConfigChange,
}

/// The state that a [`Reading`] results in.
pub(super) struct Outcome {
    pub(super) state: State,
    pub(super) effects: Vec<Effect>,
    /// The Services with an IP whose class the load balancer would no longer handle.
    pub(super) left_out: Vec<ObjectKey>,
    /// The speakers that a taint removes as soon as their pods are replaced, each as a clause.
    pub(super) untolerated: Vec<String>,
    pub(super) caveats: Vec<String>,
}

impl Outcome {
    /// `nodes` are the Node objects, and empty if there are no speakers.
    ///
    /// # Errors
    /// A ConfigMap cannot be read.
    pub(super) async fn of(
        reading: &Reading,
        input: &Values<'_>,
        state: State,
        nodes: &[Value],
        observer: &Observer,
    ) -> anyhow::Result<Self> {
        let mut outcome = Self {
            state,
            effects: Vec::new(),
            left_out: Vec::new(),
            untolerated: Vec::new(),
            caveats: Vec::new(),
        };
        pools::apply(reading, input, observer, &mut outcome).await?;
        outcome.set_classes(&reading.values);
        speakers::apply(reading, input, nodes, &mut outcome);
        Ok(outcome)
    }

    pub(super) fn add_effect(
        &mut self,
        keys: Vec<&'static str>,
        object: impl Into<String>,
        change: impl Into<String>,
    ) {
        let change = ConfigChange::new(object.into(), change.into());
        self.effects.push(Effect { keys, change });
    }

    fn set_classes(&mut self, values: &ChartValues) {
        let (present, next) = (self.state.program.params.classes.clone(), values.classes());
        if next == present {
            return;
        }
        // A Service needs the controller even if no speaker announces it now, or if the speakers go on announcing it.
        self.left_out = self
            .state
            .services
            .iter()
            .filter(|service| service.is_load_balancer && !service.ingress.is_empty())
            .filter(|service| present.contains(service) && !next.contains(service))
            .map(|service| service.key.clone())
            .collect();
        let mut keys = Vec::from_iter((next.class != present.class).then_some(key::CLASS));
        if values.is_on(key::WITHOUT_CLASS) != present.includes_services_without_class {
            keys.push(key::WITHOUT_CLASS);
        }
        self.add_effect(
            keys,
            "the handled Services",
            format!("change from {present} to {next}"),
        );
        self.state.program.params.classes = next;
        // New flags restart the pods.
        self.state.is_replacement = true;
    }

    /// Adds the lines for the output, and returns the state. The effect of an absent key is shown only if the edit does harm, or if a key
    /// of the ConfigMap goes.
    pub(super) fn report(self, reading: &Reading, has_harm: bool, remarks: &mut Remarks) -> State {
        let is_shown = |key: &&str| {
            has_harm || reading.values.given(key).is_some() || pools::KEYS.contains(key)
        };
        let shown = self
            .effects
            .into_iter()
            .filter(|effect| effect.keys.iter().any(is_shown));
        remarks.changes.extend(shown.map(|effect| effect.change));
        remarks.caveats.extend(self.caveats);
        remarks.other_class = (!self.left_out.is_empty()).then(|| {
            let [class, without_class] = [key::CLASS, key::WITHOUT_CLASS].map(|key| reading.values.name_of(key));
            format!(
                "the load balancer would no longer handle {} (correct the Helm value {class}; Services without a class also need {without_class}: true)",
                list(&self.left_out)
            )
        });
        self.state
    }
}
