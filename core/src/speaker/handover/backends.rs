//! The pods of a Service, and to which of them a former node keeps its connections.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::view::EndpointIps;

/// A pod that has been neither ready nor terminating for this long counts as stuck. After a false alarm in which the controller has marked
/// the pod NotReady, the kubelet corrects that within 10 s.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Which connections a former node keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keep {
    /// The operator has run `ferrolb drain --reset`.
    Nothing,
    /// Those to all pods in the EndpointSlices.
    ListedPods,
    /// The same, except for the pods of `Local` Services that have been unready since this time.
    UnlessUnreadySince(Instant),
}

#[derive(Debug)]
pub(crate) struct Backends {
    working: Arc<[IpAddr]>,
    /// Sorted by IP. With each pod, since when the speaker has known that it is unready.
    unready: Box<[(IpAddr, Instant)]>,
}

impl Backends {
    pub(crate) fn new(now: Instant, ips: EndpointIps, before: Option<&Self>) -> Self {
        let since = |ip: &IpAddr| {
            let unready = &before?.unready;
            let index = unready.binary_search_by_key(ip, |(ip, _)| *ip).ok()?;
            Some(unready[index].1)
        };
        let unready = ips.unready.iter();
        Self {
            unready: unready.map(|ip| (*ip, since(ip).unwrap_or(now))).collect(),
            working: ips.working,
        }
    }

    /// The sorted IPs of the pods whose connections stay. `None`: the Service has no EndpointSlices, so its pods are not known.
    ///
    /// With the policy `Cluster`, an unready pod does not move the IP, and its connections stay with MetalLB too.
    pub(crate) fn kept(
        backends: Option<&Self>,
        keep: Keep,
        is_local: bool,
    ) -> Option<Arc<[IpAddr]>> {
        let stuck_since = match keep {
            Keep::Nothing => return Some(Arc::default()),
            Keep::UnlessUnreadySince(time) if is_local => Some(time),
            Keep::UnlessUnreadySince(_) | Keep::ListedPods => None,
        };
        let backends = backends?;
        let unready: Arc<[IpAddr]> = backends
            .unready
            .iter()
            .filter(|(_, since)| stuck_since.is_none_or(|time| *since > time))
            .map(|(ip, _)| *ip)
            .collect();
        Some(match unready.is_empty() {
            true => backends.working.clone(),
            false => crate::ip::union(&[&backends.working, &unready]),
        })
    }
}
