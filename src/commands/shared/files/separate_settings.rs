//! Finds the Helm value `settings` in other values than those that are checked.
//!
//! Helm merges all values files of a release. `ferrolb check` and `ferrolb plan` merge only those that the load balancer's own release
//! refers to, and report the settings of other files instead.

use ferrolb_compat::yaml::Position;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::config::parse::validate;

use super::source::{Settings, Source};
use super::tree::Tree;
use super::{Contents, NOT_CHECKED, Problem};

/// The code of the note about such settings in a folder.
const SEPARATE_SETTINGS: &str = "separate-settings";

impl<'i> Contents<'i> {
    /// The settings that differ from `used`, or without that, from those of the configurations.
    ///
    /// For files that the user has named, these are warnings with the code [`NOT_CHECKED`]. The files of a folder can be for different
    /// clusters, so they get only a note.
    pub fn separate_settings(&self, used: Option<String>) -> Vec<Problem<'i>> {
        let mut known = used.map_or_else(|| self.settings_of_sources(), |text| vec![text]);
        let has_settings = !known.is_empty();
        // Values with a key that the chart does not have are not recognised as FerroLB's, but Helm applies their settings.
        let top_level = self
            .top_level_settings()
            .filter(|settings| has_known_field(settings) || has_settings && settings.is_null());
        let recognised = self.settings.iter().map(|settings| settings.value.clone());
        let mut problems = Vec::new();
        for settings in recognised.chain(top_level) {
            let origin = settings.origin;
            let text = Settings::Helm(settings).text();
            if !known.contains(&text) {
                known.push(text);
                problems.push(origin.problem(remark(self.input.is_folder)));
            }
        }
        problems
    }

    /// A ConfigMap with pools has its own settings, so those that accompany custom resources do not apply to it.
    fn settings_of_sources(&self) -> Vec<String> {
        let has_only_resources = self.sources.iter().all(Source::is_resources);
        self.sources
            .iter()
            .filter(|source| has_only_resources || !source.is_resources())
            .filter_map(|source| source.texts().1)
            .collect()
    }

    fn top_level_settings(&self) -> impl Iterator<Item = Tree<'i>> {
        self.input
            .objects()
            .filter(|(_, root)| root.get(&["kind"]).is_none())
            .filter(|(file, root)| !self.input.referenced.is_merged(file, *root))
            // A file with an error has not been read at all.
            .filter(|(file, _)| self.errors.iter().all(|(name, _)| *name != file.name))
            .filter_map(|(file, root)| Some(Tree::read(file, root.get(&["settings"])?)))
    }
}

/// Other charts also have a value `settings`, but with other fields.
fn has_known_field(settings: &Tree<'_>) -> bool {
    let text = Settings::Helm(settings.clone()).text();
    let validation = validate("", Some(&text), None);
    let unknown_fields = validation
        .errors
        .iter()
        .chain(&validation.warnings)
        .filter(|remark| remark.code == Diagnostic::UNKNOWN_FIELD);
    unknown_fields.count() < settings.pairs().len()
}

fn remark(is_folder: bool) -> Diagnostic {
    let message = "these settings are not read, because the values of several files are not merged";
    let step = "put `configInline` and all `settings` into one values file";
    let (code, help) = if is_folder {
        let help = format!("if the files are for one cluster, {step}");
        (SEPARATE_SETTINGS, help)
    } else {
        (NOT_CHECKED, step.to_owned())
    };
    Diagnostic::new(code, "", Position::default(), message).help(help)
}
