//! Reads what the [differences](ferrolb_core::migrate::differences) between FerroLB and MetalLB depend on. `ferrolb plan` needs only the
//! subnets of the nodes.

use ferrolb_compat::Format;
use ferrolb_core::connectivity::Reports;
use ferrolb_core::migrate::differences::Speakers;

use super::{ClusterReader, has_status};
use crate::commands::shared::cluster::{Component, Components, formats};

impl ClusterReader {
    /// Queries all speakers. `active` is the format that the controller uses.
    pub(crate) async fn query_speakers(&self, active: Format) -> Speakers {
        let speakers = self.read_speakers().await;
        Speakers {
            connectivity: speakers.connectivity(),
            has_later_metallb: speakers
                .iter()
                .any(|speaker| runs_later_metallb(speaker, active)),
        }
    }

    /// Queries all speakers for the subnets of their nodes.
    pub(crate) async fn query_connectivity(&self) -> Reports {
        self.read_speakers().await.connectivity()
    }

    async fn read_speakers(&self) -> Components {
        let pods = self.speakers().filter(|pod| !pod.cannot_start).cloned();
        Components::read(&self.observer, pods.collect()).await
    }

    /// Whether MetalLB's ConfigMap `bgpextras` has a text for FRR.
    ///
    /// # Errors
    /// The ConfigMap cannot be read.
    pub(crate) async fn has_bgp_extras(&self) -> anyhow::Result<bool> {
        let path = format!(
            "/api/v1/namespaces/{}/configmaps/bgpextras",
            self.namespace()
        );
        match self.get(&path).await {
            Err(error) if has_status(&error, 404) => Ok(false),
            object => Ok(object?["data"]["extras"]
                .as_str()
                .is_some_and(|text| !text.is_empty())),
        }
    }
}

/// Whether a speaker runs, and is of MetalLB 0.13 or later. If its image has no version, the `active` format tells the releases apart.
fn runs_later_metallb(speaker: &Component, active: Format) -> bool {
    let runs_metallb =
        speaker.seems_to_be_metallb() && (speaker.is_reachable() || speaker.pod.is_ready);
    runs_metallb && formats::of_metallb(speaker).unwrap_or(active) == Format::Resources
}
