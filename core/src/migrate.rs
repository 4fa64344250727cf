//! Migration between MetalLB 0.12's ConfigMap and the custom resources of 0.13 and later.
//!
//! Both are read into [`Config`]: [`convert`] writes it as resources, [`reverse`] as a ConfigMap, and
//! [`compare`] compares two of them. [`switch`] finds the Services and nodes that a change of format affects.
//! [`rejections`] knows which custom resources each release of MetalLB rejects, and [`differences`] what it accepts and does not serve.

use std::fmt;

use self::repair::Patch;
use crate::config::{BgpType, Config};

pub mod address_pools;
pub mod compare;
pub mod convert;
pub mod differences;
pub mod exposure;
pub mod ignored;
pub mod names;
pub mod nodes;
pub mod pending;
pub mod rejections;
pub mod repair;
pub mod reverse;
pub mod services;
mod since;
pub mod switch;
mod targets;
mod write;

pub use self::write::to_yaml;
pub use crate::config::notation::format_name;
pub use crate::release::{BgpMode, Release};

#[cfg(test)]
mod tests;

/// The code for a setting that differs between the formats.
pub const NOT_EQUIVALENT: &str = "not-equivalent";

/// An error or a warning about a conversion. The message never contains a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationProblem {
    /// Errors stop the conversion.
    pub is_error: bool,
    /// Whether the error stays although `--allow` takes its code.
    pub is_final: bool,
    /// Stable, for `--allow` and scripts.
    pub code: &'static str,
    pub message: String,
    /// What to do, unless the message says that.
    pub advice: Option<String>,
    /// The changes of Services that the advice introduces.
    pub patches: Vec<Patch>,
    /// The later release that the advice names for one of its features, with the BGP mode if only one has that feature.
    pub offer: Option<(Release, Option<BgpMode>)>,
}

impl MigrationProblem {
    fn warning(code: &'static str, message: String) -> Self {
        Self {
            is_error: false,
            is_final: false,
            code,
            message,
            advice: None,
            patches: Vec::new(),
            offer: None,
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

    fn offering(self, release: Release, mode: Option<BgpMode>) -> Self {
        Self {
            offer: Some((release, mode)),
            ..self
        }
    }
}

impl fmt::Display for MigrationProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.message, self.code)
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
