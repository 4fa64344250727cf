//! Determines which objects make up the configuration, also while some of them are being deleted.
//!
//! Tools delete objects and create them again: `kubectl replace --force`, Helm, Argo CD. So a deletion takes effect after
//! [`DELETION_DELAY`], and until then everything stays as it is. If there are both the ConfigMap of MetalLB 0.12 and the custom resources
//! of later releases, the format in use applies until all of its objects are deleted.
//!
//! At the first start, the custom resources apply if the flag `--config` is absent or a ConfigurationState exists. Otherwise the format
//! applies whose pools alone contain the IPs of all Services. If that does not decide, the ConfigMap applies, unless a Service's IP is in
//! the IPAddressPool that its annotation names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_compat::Format;
use serde_json::Value;

use super::Config;
use super::parse::{parse, parse_resources};
use crate::view::{ConfigSnapshot, ConfigSource, Evidence, RESOURCE_KINDS};

/// How long deleted objects still count. MetalLB's tests expect that Services lose the addresses of deleted pools within a minute.
pub const DELETION_DELAY: Duration = Duration::from_secs(45);

/// How long the objects must be unchanged before Services lose addresses that are no longer in any pool of the custom resources.
pub const SETTLE_TIME: Duration = Duration::from_secs(10);

impl Evidence {
    /// Whether an address is from the pool that its Service names. The annotation alone proves nothing: users copy it between clusters.
    fn names_pool(&self, resources: &[Value]) -> bool {
        // Only the pools are parsed, because other resources may be invalid.
        let pools = resources.iter().filter(|resource| is_pool(resource));
        let pools = pools.filter_map(|pool| parse_resources(std::slice::from_ref(pool), None).ok());
        let pools: Vec<_> = pools.flat_map(|config| config.pools).collect();
        self.addresses.iter().any(|(ip, name)| {
            let mut pools = pools.iter();
            pools.any(|pool| name.as_ref() == Some(&pool.name) && pool.contains(*ip))
        })
    }
}

#[derive(Debug, Clone, Copy)]
struct Deletion {
    seen_at: Instant,
    takes_effect_at: Instant,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Sources {
    /// The format of the active configuration.
    pub(super) in_use: Option<Format>,
    pub(super) newest: ConfigSnapshot,
    /// The newest objects, plus the recently deleted ones.
    kept: ConfigSource,
    /// When the objects last changed. `None` until the next [`Sources::pass_time`].
    changed_at: Option<Instant>,
    /// The objects that only `kept` has: by kind and name, or `None` for the ConfigMap.
    deletions: BTreeMap<Option<[String; 2]>, Deletion>,
    /// Whether nothing has changed for [`SETTLE_TIME`].
    pub(super) is_settled: bool,
}

impl Sources {
    pub(super) fn update(&mut self, snapshot: &ConfigSnapshot) {
        let before = std::mem::replace(&mut self.newest, snapshot.clone()).source;
        let newest = &snapshot.source;
        if *newest == before {
            return;
        }
        (self.changed_at, self.is_settled) = (None, false);
        // If nothing is left, the last configuration stays active, as in a cluster.
        if snapshot.has_final_deletions && (newest.config.is_some() || newest.has_resources()) {
            self.kept = newest.clone();
            return;
        }
        let had_lost_definitions = self.kept.has_lost_definitions;
        // An object that comes back and is deleted again gets the whole delay again.
        let is_same_config_map =
            (&before.config, &before.settings) == (&newest.config, &newest.settings);
        let existing: BTreeSet<[String; 2]> = newest.resources().iter().map(owned_key).collect();
        self.deletions.retain(|id, _| match id {
            Some(key) => !existing.contains(key),
            None => is_same_config_map,
        });
        let mut kept = with_deleted(newest, &self.kept);
        let is_valid = |source: &ConfigSource| parse_resources(source.resources(), None).is_ok();
        if self.in_use == Some(Format::Resources)
            && (newest.resources.is_none() || had_lost_definitions)
            && self.kept.has_resources()
            && !has_pool(newest)
        {
            kept.has_lost_definitions = true;
            kept.resources = self.kept.resources.take();
        } else if has_pool(newest) && !is_valid(&kept) && is_valid(newest) {
            // A pool that was changed may contain the addresses of a deleted one.
            kept.resources.clone_from(&newest.resources);
        }
        self.kept = kept;
    }

    /// Returns whether deleted objects no longer count.
    pub(super) fn pass_time(&mut self, now: Instant) -> bool {
        let changed_at = *self.changed_at.get_or_insert(now);
        self.is_settled = now.duration_since(changed_at) >= SETTLE_TIME;
        if self.kept == self.newest.source || self.kept.has_lost_definitions {
            self.deletions.clear();
            return false;
        }
        self.update_deletions(now);
        let (kept, newest) = (&self.kept, &self.newest.source);
        let is_over = |id: Option<[String; 2]>| {
            let deletion = self.deletions.get(&id);
            deletion.is_some_and(|deletion| deletion.takes_effect_at <= now)
        };
        let mut next = if is_over(None) { newest } else { kept }.clone();
        let mut resources = kept.resources().to_vec();
        resources.retain(|resource| !is_over(Some(owned_key(resource))));
        next.resources = if resources.len() == newest.resources().len() {
            newest.resources.clone()
        } else if resources.iter().any(is_pool) {
            Some(Arc::new(resources))
        } else {
            // While all resources are being deleted, the last pool must not go before the rest: Services would lose their IPs, although
            // the ConfigMap may take over a moment later.
            kept.resources.clone()
        };
        std::mem::replace(&mut self.kept, next) != self.kept
    }

    /// Whether deleted objects still count.
    pub(super) fn has_pending_deletion(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// Starts the delay of each new deletion. A tool deletes its objects one after the other, so the deletions of the last [`SETTLE_TIME`]
    /// take effect together with the new one. Older ones are not postponed.
    fn update_deletions(&mut self, now: Instant) {
        let (kept, newest) = (&self.kept, &self.newest.source);
        let existing: BTreeSet<_> = newest.resources().iter().map(key).collect();
        let lacks_config_map = (&kept.config, &kept.settings) != (&newest.config, &newest.settings);
        let deleted: BTreeSet<Option<[String; 2]>> = kept
            .resources()
            .iter()
            .filter(|resource| !existing.contains(&key(resource)))
            .map(|resource| Some(owned_key(resource)))
            .chain(lacks_config_map.then_some(None))
            .collect();
        self.deletions.retain(|id, _| deleted.contains(id));
        if deleted.len() == self.deletions.len() {
            return;
        }
        let takes_effect_at = now + DELETION_DELAY;
        for id in deleted {
            let deletion = self.deletions.entry(id).or_insert(Deletion {
                seen_at: now,
                takes_effect_at,
            });
            if now < deletion.seen_at + SETTLE_TIME {
                deletion.takes_effect_at = takes_effect_at;
            }
        }
    }

    /// The configuration that follows from the objects, in one format.
    pub(super) fn current(&self) -> Option<ConfigSource> {
        let (kept, has_pool) = (&self.kept, has_pool(&self.kept));
        let has_config = kept.config.is_some();
        let has_resources = kept.has_resources();
        let uses_resources = match self.in_use {
            // Without a pool, all Services would lose their addresses.
            Some(Format::ConfigMap) if !has_pool => false,
            Some(format) if has_config == has_resources => format == Format::Resources,
            None if has_config && has_resources => self.used_resources(),
            None if !has_config && self.newest.evidence.uses_empty_resources => true,
            _ => has_resources,
        };
        if uses_resources {
            return Some(ConfigSource {
                config: None,
                resources: Some(Arc::new(self.resources())),
                ..kept.clone()
            });
        }
        // If nothing can replace the ConfigMap in use, users see at once that it was deleted.
        let map = if has_pool || self.in_use == Some(Format::Resources) {
            kept
        } else {
            &self.newest.source
        };
        map.has_config_map().then(|| ConfigSource {
            resources: None,
            ..map.clone()
        })
    }

    /// Services keep the addresses of a deleted pool, but get no new ones.
    fn resources(&self) -> Vec<Value> {
        let mut resources = self.kept.resources().to_vec();
        let existing: BTreeSet<_> = self
            .newest
            .source
            .resources()
            .iter()
            .map(owned_key)
            .collect();
        for pool in resources.iter_mut().filter(|resource| is_pool(resource)) {
            if !self.kept.has_lost_definitions && !existing.contains(&owned_key(pool)) {
                pool["metadata"][DELETED] = true.into();
            }
        }
        resources
    }

    /// Whether the previous controller, MetalLB's or FerroLB's, has used the custom resources although there is a ConfigMap.
    fn used_resources(&self) -> bool {
        let evidence = &self.newest.evidence;
        if evidence.uses_resources.is_some() || !has_pool(&self.kept) {
            return evidence.uses_resources == Some(true);
        }
        if evidence.prefers_resources || evidence.has_state {
            return true;
        }
        let has_all = |config: Config| {
            let has = |ip: IpAddr| config.pools.iter().any(|pool| pool.contains(ip));
            evidence.addresses.iter().all(|(ip, _)| has(*ip))
        };
        let text = self.kept.config.as_deref().unwrap_or_default();
        let resources = self.kept.resources();
        let config_map = parse(text).map(has_all);
        match (config_map, parse_resources(resources, None).map(has_all)) {
            // Services would lose their addresses.
            (Ok(true), Ok(false)) => false,
            // Then MetalLB 0.13 or later has assigned the addresses, and the ConfigMap was forgotten.
            (Ok(false), Ok(true)) => true,
            _ => evidence.names_pool(resources),
        }
    }
}

/// Adds to `newest` the objects that have been deleted since `earlier`, so that they still count during [`DELETION_DELAY`].
///
/// A deleted custom resource is left out if a new one has the same [`role`]. That may be a rename, in which the two would conflict.
fn with_deleted(newest: &ConfigSource, earlier: &ConfigSource) -> ConfigSource {
    let mut all = newest.clone();
    if newest.config.is_none() {
        all.config.clone_from(&earlier.config);
    }
    if !newest.has_config_map() {
        (all.uid, all.settings) = (earlier.uid.clone(), earlier.settings.clone());
    }
    let objects = [newest, earlier].map(|source| {
        source
            .resources()
            .iter()
            .map(|resource| (key(resource), resource))
    });
    let [found, mut deleted] = objects.map(BTreeMap::from_iter);
    let new = found.iter().filter(|(key, _)| !deleted.contains_key(*key));
    let replaced: BTreeSet<&str> = new.filter_map(|(_, resource)| role(resource)).collect();
    deleted.retain(|key, resource| {
        !found.contains_key(key) && role(resource).is_none_or(|role| !replaced.contains(&role))
    });
    if !deleted.is_empty() {
        let resources = found.into_values().chain(deleted.into_values());
        all.resources = Some(Arc::new(resources.cloned().collect()));
    }
    all
}

/// The metadata field that marks a recently deleted pool.
pub(super) const DELETED: &str = "deletionTimestamp";

const POOL: &str = RESOURCE_KINDS[0];

/// The kind of a resource, or the kind that supersedes it. `None` for a Secret.
fn role(resource: &Value) -> Option<&'static str> {
    let kind = resource.get("kind")?;
    let kind = RESOURCE_KINDS.into_iter().find(|name| kind == name)?;
    Some(if kind == "AddressPool" { POOL } else { kind })
}

/// Whether a resource has the deprecated kind of MetalLB 0.13 and its operator.
pub fn is_address_pool(resource: &Value) -> bool {
    resource["kind"] == "AddressPool"
}

fn is_pool(resource: &Value) -> bool {
    role(resource) == Some(POOL)
}

fn has_pool(source: &ConfigSource) -> bool {
    source.resources().iter().any(is_pool)
}

fn owned_key(resource: &Value) -> [String; 2] {
    key(resource).map(|part| part.unwrap_or_default().to_owned())
}

/// The kind and name of a resource.
fn key(resource: &Value) -> [Option<&str>; 2] {
    ["/kind", "/metadata/name"].map(|path| resource.pointer(path)?.as_str())
}
