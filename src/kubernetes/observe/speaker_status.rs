//! Reads the custom resources in which the speakers of MetalLB 0.16 show their state.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_core::view::ObjectKey;
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::{DynamicObject, PartialObjectMeta};

use super::Observer;
use crate::kubernetes::api::Api;
use crate::kubernetes::client::{cannot, status_code};
use crate::kubernetes::resource_status::{BGP, CONFIGURATION, Kind, LAYER2, api_resource};

/// What the objects that one pod owns say about it.
#[derive(Default)]
pub(crate) struct SpeakerStatus {
    /// The message of a ConfigurationState that says `Invalid`.
    pub(crate) config_error: Option<String>,
    /// The Services that have a ServiceL2Status.
    pub(crate) layer2: BTreeSet<ObjectKey>,
    /// The Services that have a ServiceBGPStatus. MetalLB writes one whether or not a session is established.
    pub(crate) bgp: BTreeSet<ObjectKey>,
}

/// The key is the UID of the pod. A name or a node would also match what an earlier pod has left behind.
type Statuses = BTreeMap<String, SpeakerStatus>;

impl Observer {
    /// The status of each of these pods that owns a ConfigurationState. The result is empty if one of the CRDs is missing, or if this
    /// account may not list one of the kinds, because a partial result would look like lost announcements.
    ///
    /// # Errors
    /// A request fails for another reason.
    pub(crate) async fn speaker_statuses(&self, uids: &BTreeSet<&str>) -> anyhow::Result<Statuses> {
        match self.list_speaker_statuses(uids).await {
            Err(error) if matches!(status_code(&error), Some(403 | 404)) => Ok(Statuses::new()),
            result => result.map_err(cannot("list the status resources of MetalLB's speakers")),
        }
    }

    async fn list_speaker_statuses(&self, uids: &BTreeSet<&str>) -> kube::Result<Statuses> {
        let states = self
            .status_api(CONFIGURATION)
            .list_in_pages(&ListParams::default(), |state| {
                let owner = state
                    .owner_references()
                    .iter()
                    .find(|owner| uids.contains(&*owner.uid))?;
                let status = SpeakerStatus {
                    config_error: config_error(&state),
                    ..SpeakerStatus::default()
                };
                Some((owner.uid.clone(), status))
            })
            .await?;
        let mut statuses = Statuses::from_iter(states);
        if statuses.is_empty() {
            return Ok(statuses);
        }
        for (owner, service) in self.owned_services(LAYER2, &statuses).await? {
            statuses.entry(owner).or_default().layer2.insert(service);
        }
        for (owner, service) in self.owned_services(BGP, &statuses).await? {
            statuses.entry(owner).or_default().bgp.insert(service);
        }
        Ok(statuses)
    }

    /// The owner's UID and the Service, for each object of this kind that one of the `owners` has.
    async fn owned_services(
        &self,
        kind: Kind,
        owners: &Statuses,
    ) -> kube::Result<Vec<(String, ObjectKey)>> {
        let reduce = |object: PartialObjectMeta<DynamicObject>| {
            let owner = object
                .owner_references()
                .iter()
                .find(|owner| owners.contains_key(&owner.uid))?;
            let namespace = object.labels().get("metallb.io/service-namespace")?;
            let name = object.labels().get("metallb.io/service-name")?;
            Some((owner.uid.clone(), ObjectKey::new(namespace, name)))
        };
        self.status_api(kind)
            .list_metadata_in_pages(&ListParams::default(), reduce)
            .await
    }

    fn status_api(&self, kind: Kind) -> Api<DynamicObject> {
        let client = self.server.client.clone();
        Api::namespaced_with(client, &self.namespace, &api_resource(kind))
    }
}

fn config_error(state: &DynamicObject) -> Option<String> {
    let status = &state.data["status"];
    let summary = status["errorSummary"].as_str().unwrap_or_default();
    // MetalLB puts each error on a line of its own.
    (status["result"] == "Invalid").then(|| summary.replace('\n', "; "))
}
