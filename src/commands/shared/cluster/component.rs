//! Reads the state of a running controller, speaker or `ferrolb vip`.

use ferrolb_core::reason::Code;
use ferrolb_core::view::ObjectKey;
use tokio::time::error::Elapsed;

use super::legacy::{self, ElectionInputs};
use crate::kubernetes::{Observer, Pod};
use crate::telemetry::state::{ComponentState, ProblemReport, ServiceDecision};

pub(crate) struct Component {
    pub(crate) pod: Pod,
    /// Empty if the pod is unreachable.
    pub(crate) state: ComponentState,
    pub(crate) source: StateOrigin,
}

/// Where the state comes from.
pub(crate) enum StateOrigin {
    /// The route `/state`.
    State,
    Metrics(ElectionInputs),
    /// The speaker runs, but requests do not reach it: another node has the same IP, or its node is partitioned from the API server.
    Hidden,
    Unreachable,
}

impl Component {
    pub(crate) async fn read(observer: &Observer, pod: Pod) -> Self {
        let (state, source) = read_state(observer, &pod)
            .await
            .unwrap_or((ComponentState::default(), StateOrigin::Unreachable));
        Self { pod, state, source }
    }

    pub(crate) fn is_reachable(&self) -> bool {
        !matches!(self.source, StateOrigin::Hidden | StateOrigin::Unreachable)
    }

    /// Whether the pod is Ready, and does not reply for an unknown reason.
    pub(super) fn fails_to_reply(&self) -> bool {
        self.pod.is_ready && matches!(self.source, StateOrigin::Unreachable)
    }

    pub(crate) fn is_hidden(&self) -> bool {
        matches!(self.source, StateOrigin::Hidden)
    }

    /// Whether the process is known to work. On a NotReady node, the pod's status does not tell.
    pub(super) fn is_running(&self) -> bool {
        self.state.has_config || self.is_hidden()
    }

    /// The speaker's report that it cannot reach the API server.
    pub(crate) fn api_server_problem(&self) -> Option<&ProblemReport> {
        self.state
            .problems
            .iter()
            .find(|problem| problem.is(Code::NoApiServer))
    }

    /// Whether the component is known to be MetalLB's, which reports no version.
    pub(crate) fn is_metallb(&self) -> bool {
        self.is_reachable() && self.state.version.is_none()
    }

    pub(super) fn serves_state(&self) -> bool {
        matches!(self.source, StateOrigin::State)
    }

    /// Queries this speaker about a Service. `None`: the Service has no IP that the configuration allows.
    pub(crate) async fn decision(
        &self,
        observer: &Observer,
        service: &ObjectKey,
    ) -> anyhow::Result<Option<ServiceDecision>> {
        let page = observer
            .page(&self.pod, &format!("state/services/{service}"))
            .await?;
        Ok(serde_json::from_str(&page)?)
    }
}

async fn read_state(observer: &Observer, pod: &Pod) -> Option<(ComponentState, StateOrigin)> {
    match observer.page(pod, "state").await {
        // Another server may reply to every path.
        Ok(page) => match serde_json::from_str::<ComponentState>(&page) {
            Ok(state) if state.version.is_some() => return Some((state, StateOrigin::State)),
            _ => {}
        },
        // After a timeout, do not try the metrics, which are on the same port.
        Err(error) if error.is::<Elapsed>() => return None,
        Err(_) => {}
    }
    let (state, inputs) = legacy::read(observer, pod).await?;
    Some((state, StateOrigin::Metrics(inputs)))
}
