//! What one client can know about the cluster, as the API server sees it.

use std::net::IpAddr;
use std::time::Duration;

use super::Api;
use crate::model::objects::TAKEN_ADDRESSES;

impl Api {
    /// Whether a speaker gets the changes of Services and Nodes, and has got those of the endpoints for the last second.
    pub(crate) fn follows_changes(&self, client: &str) -> bool {
        let state = self.lock();
        let has_watch = |plural: &str, age: Duration| {
            state.watches.iter().any(|watch| {
                watch.client == client
                    && watch.query.plural == plural
                    && watch.since <= state.version
                    && watch.began.elapsed() >= age
                    && !watch.lines.is_closed()
            })
        };
        has_watch("services", Duration::ZERO)
            && has_watch("nodes", Duration::ZERO)
            && has_watch("endpointslices", Duration::from_secs(1))
    }

    /// Whether the ConfigMap of IP conflicts has an entry for an IP.
    pub(crate) fn has_recorded_conflict(&self, ip: IpAddr) -> bool {
        self.all("configmaps")
            .iter()
            .any(|(name, map)| name == TAKEN_ADDRESSES && map["data"][ip.to_string()].is_string())
    }

    /// Whether a client's next requests fail in a way that makes a speaker believe that the API server is down.
    pub(crate) fn seems_down(&self, client: &str) -> bool {
        let are_errors = |codes: &[u16]| codes.iter().all(|code| *code >= 500);
        let state = self.lock();
        let faults = state.clients.get(client);
        faults.is_some_and(|faults| faults.is_cut || faults.refuse.windows(3).any(are_errors))
    }
}
