//! Migration between MetalLB 0.12's ConfigMap and the custom resources of 0.13 and later.
//!
//! Both are read into [`Config`]: [`convert`] writes it as resources, [`reverse`] as a ConfigMap, and
//! [`compare`] compares two of them. [`switch`] finds the Services and nodes that a change of format affects.

use std::fmt;
use std::str::FromStr;

use ferrolb_compat::Format;

use self::repair::Patch;
use crate::config::{BgpType, Config};

pub mod address_pools;
pub mod compare;
pub mod convert;
pub mod names;
pub mod nodes;
mod old_fields;
mod pending;
pub mod repair;
pub mod reverse;
mod routes;
pub mod services;
pub mod switch;
mod write;

pub use self::write::to_yaml;

#[cfg(test)]
mod tests;

/// The code for a setting that differs between the formats.
pub const NOT_EQUIVALENT: &str = "not-equivalent";

/// A format as a part of a sentence.
pub fn format_name(format: Format) -> &'static str {
    match format {
        Format::ConfigMap => "the ConfigMap",
        Format::Resources => "the custom resources",
    }
}

/// An error or a warning about a conversion. The message never contains a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationProblem {
    /// Errors stop the conversion.
    pub is_error: bool,
    /// Stable, for `--allow` and scripts.
    pub code: &'static str,
    pub message: String,
    /// What to do, unless the message says that.
    pub advice: Option<String>,
    /// The changes of Services that the advice introduces.
    pub patches: Vec<Patch>,
}

impl MigrationProblem {
    fn warning(code: &'static str, message: String) -> Self {
        Self {
            is_error: false,
            code,
            message,
            advice: None,
            patches: Vec::new(),
        }
    }

    pub fn error(code: &'static str, message: String) -> Self {
        Self {
            is_error: true,
            ..Self::warning(code, message)
        }
    }

    fn with_fix(self, advice: impl Into<String>) -> Self {
        Self {
            advice: Some(advice.into()),
            ..self
        }
    }
}

impl fmt::Display for MigrationProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.message, self.code)
    }
}

/// A release of MetalLB from 0.13.4 on, the first that can express every 0.12 configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    minor: u8,
    patch: u8,
}

impl Release {
    /// The last patch release of each minor release.
    const LAST: [Self; 4] = [
        Self::new(13, 12),
        Self::new(14, 9),
        Self::new(15, 3),
        Self::new(16, 1),
    ];

    /// Whether the release reads the annotations with the prefix `metallb.io/`.
    pub fn has_new_annotations(self) -> bool {
        self >= Self::new(14, 9)
    }

    pub const fn new(minor: u8, patch: u8) -> Self {
        Self { minor, patch }
    }
}

impl Default for Release {
    fn default() -> Self {
        Self::new(16, 1)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0.{}.{}", self.minor, self.patch)
    }
}

impl FromStr for Release {
    type Err = &'static str;

    /// Parses `0.14.5`; `0.14` is the last patch release.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.trim_start_matches('v').split('.').map(str::parse);
        let numbers: Vec<u8> = numbers.collect::<Result<_, _>>().unwrap_or_default();
        Self::LAST
            .into_iter()
            .find_map(|last| match numbers[..] {
                [0, minor] if minor == last.minor => Some(last),
                [0, minor, patch] if minor == last.minor && patch <= last.patch => {
                    Some(Self { minor, patch })
                }
                _ => None,
            })
            .filter(|release| *release >= Self::new(13, 4))
            .ok_or("must be between 0.13.4 and 0.16.1, for example 0.14 or 0.14.9")
    }
}

impl BgpType {
    /// The BGP implementation for a configuration: native if native mode supports it.
    pub fn of(config: &Config) -> Self {
        let has_keepalive_time =
            |peer: &crate::config::Peer| peer.keepalive_time != peer.hold_time / 3;
        if config.bfd_profiles.is_empty()
            && !config.peers.iter().any(has_keepalive_time)
            && !config.has_bgp_routes(true)
        {
            Self::Native
        } else {
            Self::Frr
        }
    }
}
