//! Reads a cluster's [`State`]. What RBAC denies is recorded in the state as unchecked.

use std::collections::HashSet;

use ferrolb_core::prediction::{Program, State, Subject, Unchecked};
use ferrolb_core::speaker::Params;
use ferrolb_core::view::{Change, Node};
use serde_json::Value;

use super::ClusterReader;
use crate::commands::shared::cluster::{Components, classes};
use crate::kubernetes::{Pod, decode, objects};

/// The lists that a command needs in addition to the nodes.
#[derive(Clone, Copy)]
pub(crate) struct Wanted {
    pub(crate) services: bool,
    pub(crate) namespaces: bool,
}

impl ClusterReader {
    /// The state without the configuration, and with the Services of all types.
    pub(crate) async fn state(&self, wanted: Wanted) -> State {
        let mut unchecked = Vec::new();
        let mut skip = |subject, error: anyhow::Error| {
            unchecked.push(Unchecked::new(subject, format!("{error:#}")));
        };
        let nodes = self
            .nodes()
            .await
            .map_err(|error| skip(Subject::Nodes, error));
        let pods: Vec<&Pod> = self.pods.iter().flatten().collect();
        let mut state = installation(&pods, &self.controllers, nodes.unwrap_or_default());
        if wanted.namespaces {
            match self.namespaces().await {
                Ok(all) => state.other_objects.extend(all),
                Err(error) => skip(Subject::Configuration, error),
            }
        }
        if wanted.services {
            let listed = self.list("/api/v1/services").await;
            for object in listed
                .map_err(|error| skip(Subject::AllServices, error))
                .unwrap_or_default()
            {
                let (service, omitted) = decode::new_service(object);
                if let Some(field) = omitted {
                    skip(
                        Subject::SomeServices,
                        anyhow::anyhow!("Service {}: cannot decode {field}", service.key),
                    );
                }
                state.services.push(service);
            }
        }
        State { unchecked, ..state }
    }

    pub(crate) async fn namespaces(&self) -> anyhow::Result<Vec<Change>> {
        Ok(self
            .list("/api/v1/namespaces")
            .await?
            .iter()
            .map(namespace)
            .collect())
    }

    pub(crate) async fn node_objects(&self) -> anyhow::Result<Vec<serde_json::Value>> {
        self.list("/api/v1/nodes").await
    }

    /// # Errors
    /// The nodes cannot be read, or the pods, without which the nodes with a speaker are unknown.
    async fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        if let Err(error) = &self.pods {
            anyhow::bail!("{error:#}");
        }
        self.node_objects()
            .await?
            .into_iter()
            .map(|node| Ok(objects::node(decode::from_value(node)?)))
            .collect()
    }
}

/// What the pods and the nodes contribute to a state.
pub(crate) fn installation(pods: &[&Pod], components: &Components, nodes: Vec<Node>) -> State {
    let ready = || pods.iter().filter(|pod| pod.is_speaker && pod.is_ready);
    let with_speaker: HashSet<&str> = ready().map(|pod| &*pod.node).collect();
    // A class counts only once the speakers have its flag, too.
    let any_pod = ready().chain(pods).next().copied();
    let params = Params {
        classes: classes::handled_by(any_pod),
        bgp_type: any_pod.map(|pod| pod.bgp_type).unwrap_or_default(),
        ignore_exclude_label: ready().all(|pod| pod.is_on("ignore-exclude-lb")),
        ..Params::default()
    };
    State {
        program: Program {
            params,
            ..Program::default()
        },
        speaker_nodes: nodes
            .iter()
            .filter(|node| with_speaker.contains(&*node.name))
            .cloned()
            .collect(),
        other_objects: nodes.into_iter().map(Change::Node).collect(),
        has_earlier_config: components
            .controllers()
            .any(|controller| controller.state.has_config && controller.state.is_config_stale),
        ..State::default()
    }
}

pub(crate) fn namespace(object: &Value) -> Change {
    let metadata = &object["metadata"];
    Change::Namespace {
        name: metadata["name"].as_str().unwrap_or_default().into(),
        labels: serde_json::from_value(metadata["labels"].clone()).unwrap_or_default(),
    }
}
