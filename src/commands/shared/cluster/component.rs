//! Reads the state of a running controller, speaker or `ferrolb vip`.

use ferrolb_core::connectivity::Connectivity;
use ferrolb_core::reason::Code;
use ferrolb_core::view::ObjectKey;
use tokio::time::error::Elapsed;

use super::{is_forbidden, metallb_metrics};
use crate::kubernetes::{Observer, Pod};
use crate::telemetry::state::{ComponentState, ProblemReport, ServiceDecision};

/// The minor number of the oldest release of MetalLB that the commands know. Lower versions are FerroLB's.
const FIRST_METALLB_RELEASE: u32 = 3;

/// The product that the name and the tag of an image suggest.
#[derive(PartialEq, Eq)]
enum Image {
    FerroLb,
    MetalLb,
    /// A mirror can rename either product's image.
    Unknown,
}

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
    /// The metrics of MetalLB.
    Metrics,
    /// The status resources of a speaker of MetalLB that cannot be reached. They show only its announcements.
    StatusResources,
    /// The speaker runs, but requests do not reach it: another node has the same IP, or its node is partitioned from the API server.
    Hidden,
    /// RBAC does not let this account send requests to pods.
    Forbidden,
    Unreachable,
}

impl Component {
    /// What a speaker reports about the subnets of its node.
    pub(crate) fn connectivity(&self) -> Option<Connectivity> {
        // If two nodes have the same IP, the reply can come from the other one.
        (self.state.node.as_deref() == Some(&self.pod.node)).then(|| Connectivity {
            ranges: self
                .state
                .connected_ranges
                .iter()
                .filter_map(|(range, is_connected)| Some((range.parse().ok()?, *is_connected)))
                .collect(),
            peers: self.state.connected_peers.clone(),
        })
    }

    pub(crate) async fn read(observer: &Observer, pod: Pod) -> Self {
        let (state, source) = read_state(observer, &pod)
            .await
            .unwrap_or((ComponentState::default(), StateOrigin::Unreachable));
        Self { pod, state, source }
    }

    pub(crate) fn is_reachable(&self) -> bool {
        matches!(self.source, StateOrigin::State | StateOrigin::Metrics)
    }

    /// Whether the pod is Ready, and does not reply although no fault of its node is known.
    pub(crate) fn fails_to_reply(&self) -> bool {
        self.pod.is_ready && !self.is_reachable() && !self.is_hidden()
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self.source, StateOrigin::Forbidden)
    }

    pub(crate) fn is_hidden(&self) -> bool {
        matches!(self.source, StateOrigin::Hidden)
    }

    pub(crate) fn is_read_from_status_resources(&self) -> bool {
        matches!(self.source, StateOrigin::StatusResources)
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

    /// Whether the component is known to be MetalLB's.
    pub(crate) fn is_metallb(&self) -> bool {
        matches!(self.source, StateOrigin::Metrics)
    }

    /// Whether the component is MetalLB's. For a pod that cannot be read, such as MetalLB 0.16's with its protected metrics, the image decides.
    pub(crate) fn seems_to_be_metallb(&self) -> bool {
        self.is_metallb() || !self.is_reachable() && self.product_of_image() == Image::MetalLb
    }

    /// The minor number of MetalLB's release, such as 12 for 0.12.1, if the image's tag shows it.
    pub(crate) fn metallb_release(&self) -> Option<u32> {
        self.minor_version()
            .filter(|_| self.seems_to_be_metallb() && !self.has_ferrolb_tag())
    }

    /// The second number of a tag such as `v0.12.1`.
    fn minor_version(&self) -> Option<u32> {
        let numbers = self.image_version()?.strip_prefix("0.")?;
        let minor = numbers.split(|c: char| !c.is_ascii_digit()).next()?;
        minor.parse().ok()
    }

    /// The tag of the image, without a leading `v`.
    pub(crate) fn image_version(&self) -> Option<&str> {
        let name = self.pod.image.split('@').next()?.rsplit('/').next()?;
        let (_, tag) = name.split_once(':')?;
        Some(tag.trim_start_matches('v'))
    }

    /// Whether the image is tagged as a release of FerroLB. A private registry can have FerroLB's images under MetalLB's names.
    pub(crate) fn has_ferrolb_tag(&self) -> bool {
        let release = self
            .image_version()
            .and_then(|version| version.split('-').next());
        release == Some(env!("CARGO_PKG_VERSION"))
            || self
                .minor_version()
                .is_some_and(|minor| minor < FIRST_METALLB_RELEASE)
    }

    pub(crate) fn has_ferrolb_image(&self) -> bool {
        self.product_of_image() == Image::FerroLb
    }

    /// The only rule by which an image names a product. Signs of FerroLB come first, because its images often keep MetalLB's name too.
    fn product_of_image(&self) -> Image {
        if self.pod.image.contains("ferrolb") || self.has_ferrolb_tag() {
            Image::FerroLb
        } else if self.pod.image.contains("metallb") {
            Image::MetalLb
        } else {
            Image::Unknown
        }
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
        Ok(page) => {
            if let Some(state) = parse_state(&page) {
                return Some((state, StateOrigin::State));
            }
        }
        // After a timeout, do not try the metrics, which are on the same port.
        Err(error) if error.is::<Elapsed>() => return None,
        // MetalLB 0.16 protects its metrics, so a 403 can also come from the pod.
        Err(error) if is_forbidden(&error) && error.to_string().contains("pods/proxy") => {
            return Some((ComponentState::default(), StateOrigin::Forbidden));
        }
        Err(_) => {}
    }
    let metrics = observer.page(pod, "metrics").await.ok()?;
    if let Some(state) = metallb_metrics::parse(&metrics) {
        return Some((state, StateOrigin::Metrics));
    }
    // The component is FerroLB's, so the first request has failed by chance.
    let page = observer.page(pod, "state").await.ok()?;
    Some((parse_state(&page)?, StateOrigin::State))
}

/// Requires a version, because another server may reply to every path.
fn parse_state(page: &str) -> Option<ComponentState> {
    let state: ComponentState = serde_json::from_str(page).ok()?;
    state.version.is_some().then_some(state)
}
