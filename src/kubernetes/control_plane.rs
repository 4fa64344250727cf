//! Finds the IPs of the control plane, so that the controller does not assign them to Services by accident.
//!
//! MetalLB's RBAC permits neither of these reads, and only kubeadm publishes a control plane endpoint. Both are therefore optional.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::Uri;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::config::Kubeconfig;
use kube::runtime::watcher::Event;
use tokio::time::{sleep, timeout};

use super::api::Api;
use super::watch::{self, FirstList, Watch};
use super::{Tasks, dns};
use crate::cluster::Change;

/// The controller assigns nothing until the first lookup is over.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a DNS name is looked up again. In a new cluster, the controller can run before CoreDNS does.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn watch_api_servers(tasks: &Tasks) -> FirstList {
    let slices = Api::namespaced(tasks.server.client.clone(), "default");
    let only = watch::config().fields("metadata.name=kubernetes");
    let mut watch = Watch::new(&tasks.server, slices, only);
    watch.is_optional = true;
    let changed = |slice: EndpointSlice| {
        let ips = slice
            .endpoints
            .iter()
            .flat_map(|endpoint| &endpoint.addresses)
            .filter_map(|ip| ip.parse().ok());
        Change::ApiServers(ips.collect())
    };
    tasks.watch(
        watch,
        None,
        |_| Change::ApiServers(BTreeSet::new()),
        changed,
    )
}

/// Reads kubeadm's ConfigMap `cluster-info`, whose kubeconfig names the endpoint.
pub(super) fn watch_endpoint(tasks: &Tasks) -> FirstList {
    let config_maps: Api<ConfigMap> = Api::namespaced(tasks.server.client.clone(), "kube-public");
    let only = watch::config().fields("metadata.name=cluster-info");
    let mut watch = Watch::new(&tasks.server, config_maps, only);
    watch.is_optional = true;
    let (known, sender) = (watch.known.clone(), tasks.sender.clone());
    let server = tasks.server.clone();
    tasks.spawn(async move {
        let mut host = None;
        loop {
            tokio::select! {
                biased;
                event = watch.next() => match event {
                    Ok(Event::InitApply(map) | Event::Apply(map)) => host = endpoint_host(&map),
                    Ok(Event::InitDone) => {
                        let _ = watch.known.set(());
                        continue;
                    }
                    _ => continue,
                },
                () = sleep(LOOKUP_INTERVAL), if host.is_some() => {}
            }
            // During an outage, the lookups for the API server may need the thread that this lookup would block.
            if let Some(host) = &host
                && server.is_reachable()
                && let Some(ips) = resolve(host).await
            {
                let _ = sender.send(Change::ControlPlaneEndpoint(ips)).await;
            }
        }
    });
    known
}

fn endpoint_host(cluster_info: &ConfigMap) -> Option<String> {
    let kubeconfig = Kubeconfig::from_yaml(cluster_info.data.as_ref()?.get("kubeconfig")?).ok()?;
    let cluster = kubeconfig.clusters.into_iter().next()?.cluster?;
    let url: Uri = cluster.server?.parse().ok()?;
    Some(url.host()?.trim_matches(['[', ']']).to_owned())
}

/// `host` is an IP or a DNS name.
async fn resolve(host: &str) -> Option<BTreeSet<IpAddr>> {
    let found = timeout(LOOKUP_TIMEOUT, dns::lookup(host))
        .await
        .ok()?
        .ok()?;
    Some(found.iter().map(SocketAddr::ip).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_endpoint_that_kubeadm_publishes() {
        for (server, host) in [
            ("https://192.0.2.10:6443", Some("192.0.2.10")),
            ("https://[2001:db8::10]:6443", Some("2001:db8::10")),
            ("https://api.example.org", Some("api.example.org")),
            ("not a URL", None),
        ] {
            let kubeconfig = format!(
                "apiVersion: v1\nclusters:\n- cluster:\n    server: {server}\n  name: \"\"\ncontexts: null\ncurrent-context: \"\"\nkind: Config\nusers: null\n"
            );
            let map = ConfigMap {
                data: Some([("kubeconfig".to_owned(), kubeconfig)].into()),
                ..ConfigMap::default()
            };
            assert_eq!(endpoint_host(&map).as_deref(), host);
        }
    }
}
