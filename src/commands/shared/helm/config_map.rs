//! The ConfigMap that the load balancer reads after an upgrade. This follows `charts/ferrolb/templates/config.yaml`.

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_core::view::SETTINGS_KEY;
use serde_json::Value;

use super::{ChartValues, Installed, key};
use crate::commands::shared::cluster::by_name;
use crate::kubernetes::Observer;

/// The keys of the load balancer's ConfigMap.
#[derive(Default, Clone)]
pub(crate) struct Texts {
    pub(crate) config: Option<String>,
    pub(crate) settings: Option<String>,
}

impl Texts {
    pub(crate) fn of(config_map: &Value) -> Self {
        let [config, settings] = [CONFIG_KEY, SETTINGS_KEY]
            .map(|key| config_map["data"][key].as_str().map(str::to_owned));
        Self { config, settings }
    }

    /// # Errors
    /// The values leave the configuration to a ConfigMap of the cluster, which cannot be read.
    pub(crate) async fn after_upgrade(
        observer: &Observer,
        installed: &Installed,
        values: &ChartValues,
    ) -> anyhow::Result<Self> {
        let [config, settings] =
            [key::CONFIG_INLINE, key::SETTINGS].map(|key| values.rendered(key));
        // For settings alone, the chart renders its ConfigMap without pools. No annotation protects the key `config` from that update.
        let is_rendered = config.is_some()
            || settings.is_some() && values.text(key::EXISTING_CONFIG_MAP).is_none();
        if is_rendered {
            return Ok(Self { config, settings });
        }
        let existing = match installed.names(values) {
            Some(names) => by_name::config_map(observer, &names.config_map()).await?,
            None => installed.config_map.clone(),
        };
        let kept = if installed.would_delete(&existing) {
            Self::default()
        } else {
            Self::of(&existing)
        };
        Ok(Self {
            config: kept.config,
            settings: settings.or(kept.settings),
        })
    }
}
