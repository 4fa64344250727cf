//! One configuration that a command has read from files or from a cluster, or the errors instead.

use std::io::Write;

use ferrolb_core::config::Config;
use ferrolb_core::view::ConfigSource;

use super::files::NO_CONFIG;

/// A configuration, and the namespace that it is for.
pub(crate) struct NamespacedConfig {
    pub(crate) config: Config,
    /// The namespace, or empty if it is unknown.
    pub(crate) namespace: String,
    /// The file whose kustomization can replace `namespace`.
    pub(crate) manifest: Option<String>,
    /// The configuration as controller and speaker read it.
    pub(crate) view: ConfigSource,
}

impl NamespacedConfig {
    /// Whether two configurations are copies of each other. Helm values, for example, do not name their namespace.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let namespaces = [&self.namespace, &other.namespace];
        self.config == other.config
            && (self.namespace == other.namespace || namespaces.iter().any(|name| name.is_empty()))
    }

    /// The components tolerate an invalid BGPPeer, but nothing can be said about its settings.
    pub(crate) fn with_valid_peers(self) -> Result<Self, Errors> {
        match &self.config.invalid_peers[..] {
            [] => Ok(self),
            peers => Err(Errors(
                peers.iter().map(|peer| peer.error.to_string()).collect(),
            )),
        }
    }
}

/// Why a command has failed, as far as that has not been written yet.
pub(crate) struct Errors(pub(crate) Vec<String>);

impl Errors {
    pub(crate) fn write(self, stderr: &mut dyn Write) {
        for error in self.0 {
            let _ = writeln!(stderr, "error: {error}");
        }
    }
}

impl From<anyhow::Error> for Errors {
    fn from(error: anyhow::Error) -> Self {
        Self(vec![format!("{error:#}")])
    }
}

pub(crate) fn nothing_to_convert(reason: &str) -> Errors {
    Errors(vec![format!("nothing to convert: {reason} [{NO_CONFIG}]")])
}
