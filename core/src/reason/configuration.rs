//! Why the configuration, or a part of it, is not active.

use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::STORED_CONFIGURATION;

use super::{ALLOCATION_FAILED, APPLY_TIME, Classification, Code, Describe, Remedy};
use crate::text::list;
use crate::view::ObjectReference;

/// No configuration has been valid since the start, because of this object. `None`: there is no configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoConfiguration(pub Option<ObjectReference>);

/// # Manual: `no-configuration` (assignment)
/// Cause: there is no configuration, or the controller has not seen a valid one since it started
///
/// Fix: correct the object that the Event names. The ConfigMap is called `config`, or with Helm like the release, and needs the key
/// `config`; a ConfigMap with another name gets an Event. `ferrolb status` finds configurations in other namespaces. A Service
/// that already shows an IP keeps it only if a pool contains it
impl Describe for NoConfiguration {
    fn classification(&self) -> Classification {
        let remedy = match self.0 {
            Some(_) => Remedy::Elsewhere,
            None => Remedy::AddToConfig,
        };
        Classification::error(Code::NoConfiguration, ALLOCATION_FAILED)
            .event_after(APPLY_TIME)
            .remedy(remedy)
    }

    fn message(&self) -> String {
        match &self.0 {
            Some(object) => format!("no valid configuration: see the Events of {object}"),
            None => "no valid configuration: found neither the ConfigMap with the key \"config\" nor an IPAddressPool".to_owned(),
        }
    }

    fn advice(&self) -> String {
        match &self.0 {
            Some(object) => format!("correct the error in {object}"),
            None => "create one of them".to_owned(),
        }
    }
}

/// The newest configuration has an error, or would take IPs from Services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigRefused {
    pub error: String,
    /// What the controller does instead.
    pub result: &'static str,
}

/// # Manual: `config-refused` (installation)
/// Cause: the newest configuration is invalid, or lacks an assigned address. The last valid configuration stays active. With a
/// baseline, `ferrolb status` also reports a speaker of MetalLB 0.16 whose ConfigurationState says `Invalid`
///
/// Fix: correct the error that the Event or the message reports
impl Describe for ConfigRefused {
    fn classification(&self) -> Classification {
        Classification::error(Code::ConfigRefused, "ConfigRefused")
    }

    fn message(&self) -> String {
        format!("Configuration refused, {}: {}", self.result, self.error)
    }

    fn advice(&self) -> String {
        // The error has its own advice.
        String::new()
    }

    fn subject(&self) -> String {
        self.error.clone()
    }
}

/// The configuration was deleted. The text says what the controller does without it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigMissing(pub &'static str);

/// # Manual: `config-missing` (installation)
/// Cause: the configuration was deleted. The last valid configuration stays active. The Event `ConfigMissing` is on the deleted
/// ConfigMap or IPAddressPool
///
/// Fix: recreate the ConfigMap or the custom resources with the same pools, so that all Services keep their IPs. With FerroLB's manifest or
/// chart, this prints the active configuration: `kubectl get secret -n metallb-system ferrolb-configuration -o
/// 'go-template={{base64decode (index .data "configuration.json")}}'`
impl Describe for ConfigMissing {
    fn classification(&self) -> Classification {
        Classification::error(Code::ConfigMissing, "ConfigMissing").event_after(APPLY_TIME)
    }

    fn message(&self) -> String {
        format!("the configuration was deleted, {}", self.0)
    }

    fn advice(&self) -> String {
        format!(
            "create it again with the same pools, so that all Services keep their IPs. With FerroLB's manifest or chart, the Secret {STORED_CONFIGURATION} has a copy"
        )
    }
}

/// There is no configuration but a ConfigMap that lacks this required name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigMisnamed(pub String);

impl Describe for ConfigMisnamed {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoConfiguration, "ConfigRefused")
    }

    fn message(&self) -> String {
        format!(
            "has no effect, because the name of the ConfigMap must be {}",
            quote(&self.0)
        )
    }

    fn advice(&self) -> String {
        "create it with that name".to_owned()
    }
}

/// The object has no effect, because the configuration is in the other format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigIgnored {
    pub by_config_map: bool,
}

/// # Manual: `config-ignored` (settings)
/// Cause: there are both custom resources and a ConfigMap with the key `config`, and the object with the Event is in the format that
/// is not in use
///
/// Fix: compare them with `ferrolb migrate verify`, and save both. Then remove the key, or delete the custom resources
impl Describe for ConfigIgnored {
    fn classification(&self) -> Classification {
        let event = if self.by_config_map {
            "ResourcesIgnored"
        } else {
            "ConfigMapIgnored"
        };
        Classification::warning(Code::ConfigIgnored, event)
    }

    fn message(&self) -> String {
        let other = if self.by_config_map {
            "the ConfigMap is"
        } else {
            "the custom resources are"
        };
        format!("has no effect, because {other} the configuration")
    }

    fn advice(&self) -> String {
        let step = if self.by_config_map {
            "to use the custom resources, remove the key `config` of the ConfigMap; otherwise delete them"
        } else {
            "to use the ConfigMap, delete the custom resources; otherwise remove its key `config`"
        };
        format!(
            "run `ferrolb migrate verify`, which names the differences and the IPs that would change, and save both formats. Then, {step}. A deletion takes effect after 45 s"
        )
    }
}

/// Fields of `data.ferrolb` that this release does not know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingIgnored(pub Vec<String>);

/// # Manual: `setting-ignored` (settings)
/// Cause: the key `ferrolb` has fields that this release does not know, for example after a downgrade. The other settings apply
///
/// Fix: update FerroLB, or remove the unknown fields
impl Describe for SettingIgnored {
    fn classification(&self) -> Classification {
        Classification::warning(Code::SettingIgnored, "SettingIgnored")
    }

    fn message(&self) -> String {
        format!(
            "unknown fields in the key `ferrolb` have no effect: {}",
            list(&self.0)
        )
    }

    fn advice(&self) -> String {
        "update FerroLB, or remove them".to_owned()
    }
}
