//! Applies [MetalLB's rules](crate::migrate::rejections) to a configuration that has not been converted yet.

use serde_json::Value;

use crate::config::{BgpType, Config};
use crate::migrate::Release;
use crate::migrate::rejections::Rejections;
use crate::migrate::write::write;

/// A configuration, written as custom resources without any change.
pub(super) struct Draft<'a> {
    config: &'a Config,
    resources: Vec<Value>,
    mode: BgpType,
    target: Release,
}

impl<'a> Draft<'a> {
    pub(super) fn new(config: &'a Config, mode: BgpType, target: Release) -> Self {
        Self {
            config,
            resources: write(config, &config.bgp_advertisements, mode, target),
            mode,
            target,
        }
    }

    /// For each finding with this code, the indices of its peers in [`Config::peers`].
    ///
    /// The rules get no nodes, because the output has to be valid in any cluster.
    pub(super) fn peers_of(&self, code: &str) -> Vec<Vec<usize>> {
        Rejections::new(self.config, &self.resources, &[])
            .with_code(code, self.target, self.mode.into())
            .into_iter()
            .map(|finding| finding.peers.clone())
            .collect()
    }

    pub(super) fn violates(&self, code: &str) -> bool {
        !self.peers_of(code).is_empty()
    }
}
