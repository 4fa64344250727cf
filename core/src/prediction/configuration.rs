//! Finds what changes in the active configuration, and why an edit would not take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ferrolb_compat::Format;

use super::writes::Outcome;
use super::{Access, Prediction, State, Subject, Unchecked};
use crate::config::notation::format_name;
use crate::config::pool_index::PoolIndex;
use crate::config::{BgpType, Config};
use crate::dry_run::DryRun;
use crate::effects::{PASSWORD, peer_effects, pool_effects, text_of_absent};
use crate::reason::{Code, MANUAL};
use crate::view::ConfigSource;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigFault {
    /// With the controller's error.
    Rejected(String),
    /// Likewise, if a Service can take an IP that the new configuration lacks before the controller sees that configuration.
    RejectedAfterService(String),
    /// With the cause.
    Ignored(String),
    Missing,
}

impl ConfigFault {
    pub fn code(&self) -> Code {
        match self {
            Self::Rejected(_) | Self::RejectedAfterService(_) => Code::ConfigRefused,
            Self::Ignored(_) => Code::ConfigIgnored,
            Self::Missing => Code::ConfigMissing,
        }
    }
}

impl fmt::Display for ConfigFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(error) => write!(f, "the configuration would be rejected: {error}"),
            Self::RejectedAfterService(error) => write!(f, "apply the configuration separately beforehand, because it would be rejected if a Service is written first: {error}"),
            Self::Ignored(cause) => write!(f, "the edit would be ignored: {cause}"),
            Self::Missing => f.write_str("the configuration would be missing: the controller would find neither the ConfigMap's key `config` nor any custom resource"),
        }
    }
}

/// The faults of an edited configuration. Those of an unchanged one exist already, and count only if the user applies it again.
pub(super) fn faults(states: [&State; 2], old: &DryRun, outcome: &Outcome) -> Vec<ConfigFault> {
    let (new, applied) = (&outcome.run, &states[1].applied_objects);
    let none = ConfigSource::default();
    let [before, after] = states.map(|state| state.newest_config().unwrap_or(&none));
    if before == after && applied.is_empty() && !states[1].is_replacement {
        return Vec::new();
    }
    let [existed, exists] = states.map(has_readable_config);
    if existed && !exists {
        return vec![ConfigFault::Missing];
    }
    let mut faults = Vec::new();
    if let Some((_, error)) = new.controller.refused().filter(|_| exists) {
        faults.push(ConfigFault::Rejected(error.to_owned()));
    } else if let Some(error) = outcome.possible_rejection.clone().filter(|_| exists) {
        faults.push(ConfigFault::RejectedAfterService(error));
    }
    let [old_errors, new_errors] = [old, new].map(peer_errors);
    faults.extend(
        new_errors
            .into_iter()
            .filter(|(peer, error)| old_errors.get(peer) != Some(error) || applied.contains(peer))
            .map(|(_, error)| ConfigFault::Rejected(error)),
    );
    let [old_settings, new_settings] = [old, new].map(unknown_settings);
    faults.extend(
        new_settings
            .difference(&old_settings)
            .map(|setting| ConfigFault::Ignored(format!("unknown setting {setting}"))),
    );
    if let Some(read) = states[1].program.access.only().or(new.format())
        && writes_other_format(read, before, after)
    {
        let cause = format!(
            "the controller uses only {} (in a migration, the other format takes effect with a later step, so check it with \
             `ferrolb migrate verify` instead: {MANUAL}/migration.md)",
            format_name(read)
        );
        faults.push(ConfigFault::Ignored(cause));
    }
    faults
}

fn has_readable_config(state: &State) -> bool {
    state.configs.last().is_some_and(|snapshot| {
        let source = state.program.read_config(snapshot).source;
        source.config.is_some() || source.has_resources()
    })
}

/// By the kind and name of the object.
fn peer_errors(run: &DryRun) -> BTreeMap<String, String> {
    run.controller
        .config()
        .iter()
        .flat_map(|config| &config.invalid_peers)
        .map(|peer| (format!("BGPPeer {}", peer.name), peer.error.to_string()))
        .collect()
}

fn unknown_settings(run: &DryRun) -> BTreeSet<String> {
    run.controller
        .config()
        .iter()
        .flat_map(|config| &config.settings.unknown)
        .map(ToString::to_string)
        .collect()
}

/// Deleting objects of the other format does not count, because it is not meant to have an effect.
fn writes_other_format(read: Format, before: &ConfigSource, after: &ConfigSource) -> bool {
    match read {
        Format::Resources => after.config.is_some() && after.config != before.config,
        Format::ConfigMap => {
            let [old, new] = [before, after].map(|source| {
                BTreeSet::from_iter(source.resources().iter().map(ToString::to_string))
            });
            !new.is_subset(&old)
        }
    }
}

/// The controller's permissions matter only if the format changes.
pub(super) fn unknown_access(after: &State, old: &DryRun, new: &DryRun) -> Option<Unchecked> {
    let format = new
        .format()
        .filter(|format| old.format() != Some(*format))?;
    (after.program.access == Access::Unknown).then(|| {
        let message = format!(
            "cannot check that the controller may read {} (use an account that may create subjectaccessreviews)",
            format_name(format)
        );
        Unchecked::new(Subject::Access, message)
    })
}

/// A difference between two active configurations. It never contains a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigChange {
    /// Such as `pool lan` or `peer 192.0.2.1`.
    pub object: String,
    /// A phrase whose subject is the object.
    pub change: String,
}

impl ConfigChange {
    pub fn new(object: impl Into<String>, change: impl Into<String>) -> Self {
        Self {
            object: object.into(),
            change: change.into(),
        }
    }
}

type Fields = BTreeMap<String, String>;

impl Prediction {
    /// The interfaces in all changed lists that limit layer 2 announcements. No object of a cluster says which interfaces the nodes have.
    pub fn changed_interfaces(&self) -> BTreeSet<&str> {
        let [old, new] = [&self.before, &self.after].map(|run| run.controller.config());
        let [old_lists, new_lists] =
            [old, new].map(|config| config.map(interface_lists).unwrap_or_default());
        let added = old
            .zip(new)
            .map(|(old, new)| added_pools_with_known_lists(old, new))
            .unwrap_or_default();
        new_lists
            .into_iter()
            .filter(|(pool, interfaces)| old_lists.get(pool) != Some(interfaces))
            .filter(|(pool, _)| pool.is_none_or(|pool| !added.contains(pool)))
            .flat_map(|(_, interfaces)| interfaces)
            .collect()
    }

    pub fn config_changes(&self, mode: BgpType) -> Vec<ConfigChange> {
        let none = Config::default();
        let configs = [&self.before, &self.after].map(|run| run.controller.config());
        let [old, new] = configs.map(|config| config.unwrap_or(&none));
        let [old_objects, new_objects] = [old, new].map(|config| objects(config, mode));
        let mut changes = Vec::new();
        if configs[0].is_some() && configs[1].is_some() && old.format != new.format {
            changes.push(ConfigChange::new(
                "the format",
                format!("changes to {}", format_name(new.format)),
            ));
        }
        for object in BTreeSet::from_iter(old_objects.keys().chain(new_objects.keys())) {
            let phrases = match (old_objects.get(object), new_objects.get(object)) {
                (Some(old), Some(new)) => field_changes(old, new),
                (Some(_), None) => vec!["is removed".to_owned()],
                (None, _) => vec!["is new".to_owned()],
            };
            changes.extend(
                phrases
                    .into_iter()
                    .map(|phrase| ConfigChange::new(object, phrase)),
            );
        }
        if old.settings != new.settings {
            changes.push(ConfigChange::new("the settings", "change"));
        }
        let [old_order, new_order] =
            [old, new].map(|config| config.pools.iter().map(|pool| &pool.name));
        if changes.is_empty() && !old_order.eq(new_order) {
            changes.push(ConfigChange::new("the order of the pools", "changes"));
        }
        changes
    }
}

/// The interfaces of each pool that is not announced on all of them. The key `None` has those of the setting `layer2.interfaces`.
fn interface_lists(config: &Config) -> BTreeMap<Option<&str>, BTreeSet<&str>> {
    let of_setting = config.settings.layer2.interfaces.iter().map(String::as_str);
    let mut lists = BTreeMap::from([(None, of_setting.collect())]);
    for pool in config.pools.iter() {
        let of_pool = || {
            config
                .l2_advertisements_of(pool)
                .map(|advertisement| &advertisement.interfaces)
        };
        if !of_pool().any(Vec::is_empty) {
            lists.insert(
                Some(&*pool.name),
                of_pool().flatten().map(String::as_str).collect(),
            );
        }
    }
    lists
}

/// The pools with only new addresses, whose advertisements have lists of interfaces that `old` has too. A renamed pool is not among them,
/// because its IPs could move to the interfaces of another advertisement.
fn added_pools_with_known_lists<'a>(old: &Config, new: &'a Config) -> BTreeSet<&'a str> {
    let old_pools = PoolIndex::new(&old.pools);
    let known_lists: BTreeSet<&Vec<String>> = old
        .l2_advertisements
        .iter()
        .map(|advertisement| &advertisement.interfaces)
        .collect();
    new.pools
        .iter()
        .filter(|pool| {
            pool.addresses
                .iter()
                .all(|cidr| old_pools.overlapping(*cidr).next().is_none())
        })
        .filter(|pool| {
            new.l2_advertisements_of(pool)
                .all(|advertisement| known_lists.contains(&advertisement.interfaces))
        })
        .map(|pool| &*pool.name)
        .collect()
}

fn objects(config: &Config, mode: BgpType) -> BTreeMap<String, Fields> {
    let mut objects: BTreeMap<String, Fields> = BTreeMap::new();
    let of_pools = config
        .pools
        .iter()
        .flat_map(|pool| pool_effects(config, pool, &pool.name, mode));
    for ((object, field), value) in of_pools.chain(peer_effects(config)) {
        objects.entry(object).or_default().insert(field, value);
    }
    objects
}

fn field_changes(old: &Fields, new: &Fields) -> Vec<String> {
    BTreeSet::from_iter(old.keys().chain(new.keys()))
        .into_iter()
        .filter(|field| old.get(*field) != new.get(*field))
        .map(|field| {
            let [old, new] = [old, new].map(|all| {
                all.get(field)
                    .map_or_else(|| text_of_absent(field, all), String::as_str)
            });
            match field.as_str() {
                PASSWORD => "changes its password".to_owned(),
                _ => format!("changes {field}: {old} -> {new}"),
            }
        })
        .collect()
}
