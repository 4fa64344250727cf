//! Names of pools and BFD profiles, which Kubernetes restricts and 0.12 does not.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::config::Config;
use crate::config::parse::is_subdomain;

/// RFC 1123: the longest name of an object.
const MAX_LENGTH: usize = 253;

/// Changes the names that Kubernetes does not accept, and returns the new names of pools by the old ones.
pub fn rename(config: &Config) -> (Config, BTreeMap<String, String>) {
    let mut config = config.clone();
    let pools = new_names(config.pools.iter().map(|pool| &pool.name));
    let profiles = new_names(config.bfd_profiles.iter().map(|profile| &profile.name));
    for pool in &mut config.pools {
        replace(&mut pool.name, &pools);
    }
    let rename_pools = |names: &mut Arc<[String]>| {
        for name in Arc::make_mut(names) {
            replace(name, &pools);
        }
    };
    config.l2_advertisements.edit(|all| {
        for advertisement in all {
            rename_pools(&mut advertisement.pools);
        }
    });
    config.bgp_advertisements.edit(|all| {
        for advertisement in all {
            rename_pools(&mut advertisement.pools);
        }
    });
    for profile in &mut config.bfd_profiles {
        replace(&mut profile.name, &profiles);
    }
    for peer in &mut config.peers {
        replace(&mut peer.bfd_profile, &profiles);
    }
    (config, pools)
}

fn replace(name: &mut String, new_names: &BTreeMap<String, String>) {
    if let Some(new) = new_names.get(name) {
        name.clone_from(new);
    }
}

/// New names for the invalid names.
fn new_names<'a>(names: impl Iterator<Item = &'a String>) -> BTreeMap<String, String> {
    let (valid, invalid): (Vec<&String>, Vec<&String>) = names.partition(|name| is_subdomain(name));
    let mut used: HashSet<String> = valid.into_iter().cloned().collect();
    let mut renamed = BTreeMap::new();
    for old in invalid {
        let base = valid_name(old);
        let mut new = base.clone();
        let mut number = 2;
        while !used.insert(new.clone()) {
            new = format!("{base}-{number}");
            number += 1;
        }
        renamed.insert(old.clone(), new);
    }
    renamed
}

/// The name in lower case, with hyphens for characters that are not allowed.
fn valid_name(name: &str) -> String {
    let mut valid = String::new();
    for c in name.chars().map(|c| c.to_ascii_lowercase()) {
        if c.is_ascii_alphanumeric() {
            valid.push(c);
        } else if !valid.ends_with('-') {
            valid.push('-');
        }
    }
    // Leaves room for a number.
    valid.truncate(MAX_LENGTH - 10);
    match valid.trim_matches('-') {
        "" => "unnamed".to_owned(),
        valid => valid.to_owned(),
    }
}
