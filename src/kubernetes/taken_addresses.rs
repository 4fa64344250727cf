//! Reads and writes the ConfigMap `ferrolb-taken-addresses`, through which controller and speakers detect IP conflicts.
//!
//! Its data has one entry per IP of an external device. Its annotations carry the probe requests and reports, so that builds
//! without probes ignore them. [`ferrolb_core::ip_conflicts`] explains both. MetalLB's manifests have neither the ConfigMap nor the RBAC to write it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_core::ip_conflicts::{ProbeRequest, Records, Registration, Reply, Update};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch as value;
use tokio::time::{sleep, timeout};

use super::api::Api;
use super::client::Server;
use super::retry::{Backoff, Limits};
use super::watch::Watch;
use super::{Kubernetes, Tasks, watch};
use crate::cluster::Change;

const NAME: &str = "ferrolb-taken-addresses";

// The names of the annotations, after their prefix.
const REQUEST: &str = "request";
const SUBNET: &str = "subnet-";
const IPVS_NODE: &str = "ipvs-node";

/// With an IP appended, this annotation marks an entry as that of a router or of `ferrolb vip`. Like the entries, it is shared by all classes.
const PROTECTED: &str = "probes.ferrolb.io/protected-";

/// The backoff after a write that failed. It starts short, because the controller waits only two seconds for a report.
const BACKOFF: Limits = Limits::new(Duration::from_millis(250), Duration::from_secs(8));

/// The delay after a write that was rejected, or that the watch does not show.
const REPEAT: Duration = Duration::from_secs(60);

/// How often the controller checks that the ConfigMap exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct StoredRequest {
    id: u32,
    ips: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    watch: BTreeSet<IpAddr>,
}

#[derive(Serialize, Deserialize)]
struct StoredProber {
    node: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    gateways: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<u32>,
    /// What replied to the probe for each IP, such as `device 02:00:00:00:00:01`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    replies: BTreeMap<IpAddr, String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    skipped: BTreeSet<IpAddr>,
}

/// The format of the ConfigMap. Load balancers with different classes share its data, but each has annotations of its own.
#[derive(Debug, Clone)]
pub(super) struct Codec {
    prefix: String,
}

impl Codec {
    pub(super) fn new(load_balancer_class: Option<&str>) -> Self {
        // A class can be longer than the prefix of an annotation.
        let class = load_balancer_class.map(|class| {
            let hash = digest(&SHA256, class.as_bytes());
            let hex = hash.as_ref()[..4].iter().map(|byte| format!("{byte:02x}"));
            hex.collect::<String>() + "."
        });
        let prefix = format!("{}probes.ferrolb.io/", class.unwrap_or_default());
        Self { prefix }
    }

    /// Skips what it does not understand: users edit the ConfigMap, and later releases may add to it.
    fn decode(&self, map: &ConfigMap) -> Records {
        let taken = map.data.iter().flatten().filter_map(|(key, mac)| {
            let ip: IpAddr = key.replace('-', ":").parse().ok()?;
            let kind = map.annotations().get(&format!("{PROTECTED}{}", as_key(ip)));
            let protected = kind
                .and_then(|kind| decode_reply(kind, mac))
                .filter(|reply| reply.is_protected());
            Some((ip, protected.or_else(|| decode_reply("device", mac))?))
        });
        let mut records = Records {
            taken: taken.collect(),
            ..Records::default()
        };
        for (key, value) in map.annotations() {
            match key.strip_prefix(&self.prefix) {
                Some(REQUEST) => {
                    if let Ok(StoredRequest { id, ips, watch }) = serde_json::from_str(value) {
                        records.request = ProbeRequest { id, ips, watch };
                    }
                }
                Some(IPVS_NODE) => records.ipvs_node = Some(value.as_str().into()),
                Some(name) => records.probers.extend(decode_prober(name, value)),
                None => {}
            }
        }
        records
    }

    /// Returns a JSON merge patch, in which null removes a key.
    fn encode(&self, update: Update) -> Value {
        let data: BTreeMap<String, Option<String>> = update
            .taken
            .iter()
            .map(|(ip, reply)| (as_key(ip), reply.map(|reply| reply.mac().to_string())))
            .collect();
        let protected = update.taken.iter().map(|(ip, reply)| {
            let protected = reply.filter(|reply| reply.is_protected());
            let kind = protected.map(|reply| kind_of(reply).to_owned());
            (format!("{PROTECTED}{}", as_key(ip)), kind)
        });
        let request = update.request.map(|ProbeRequest { id, ips, watch }| {
            let value = json!(StoredRequest { id, ips, watch }).to_string();
            (REQUEST.to_owned(), Some(value))
        });
        let ipvs_node = update
            .ipvs_node
            .map(|node| (IPVS_NODE.to_owned(), node.map(|node| node.to_string())));
        let annotations: BTreeMap<String, Option<String>> = update
            .probers
            .into_iter()
            .map(|(subnet, prober)| {
                (
                    SUBNET.to_owned() + &as_key(subnet),
                    prober.map(encode_prober),
                )
            })
            .chain(request)
            .chain(ipvs_node)
            .map(|(name, value)| (format!("{}{name}", self.prefix), value))
            .chain(protected)
            .collect();
        json!({"metadata": {"annotations": annotations}, "data": data})
    }
}

/// Neither keys of a ConfigMap nor names of annotations may have colons or slashes.
fn as_key(ip_or_subnet: impl ToString) -> String {
    ip_or_subnet.to_string().replace(':', "-").replace('/', "_")
}

const fn kind_of(reply: Reply) -> &'static str {
    match reply {
        Reply::Device(_) => "device",
        Reply::Router(_) => "router",
        Reply::Node(_) => "node",
        Reply::Vip(_) => "vip",
    }
}

/// An unknown kind counts as a device, because the ConfigMap keeps what a later release has written.
fn decode_reply(kind: &str, mac: &str) -> Option<Reply> {
    let mac = mac.trim().parse().ok()?;
    Some(match kind {
        "router" => Reply::Router(mac),
        "node" => Reply::Node(mac),
        "vip" => Reply::Vip(mac),
        _ => Reply::Device(mac),
    })
}

fn encode_prober(prober: Registration) -> String {
    let text = |reply: Reply| format!("{} {}", kind_of(reply), reply.mac());
    let replies = prober.replies.into_iter();
    let stored = StoredProber {
        node: prober.node.to_string(),
        gateways: prober.gateways,
        request: prober.request,
        replies: replies.map(|(ip, reply)| (ip, text(reply))).collect(),
        skipped: prober.skipped,
    };
    json!(stored).to_string()
}

fn decode_prober(name: &str, value: &str) -> Option<(IpNet, Registration)> {
    let subnet = name.strip_prefix(SUBNET)?;
    let subnet = subnet.replace('-', ":").replace('_', "/").parse().ok()?;
    let stored: StoredProber = serde_json::from_str(value).ok()?;
    let replies = stored.replies.into_iter().filter_map(|(ip, text)| {
        let (kind, mac) = text.split_once(' ')?;
        Some((ip, decode_reply(kind, mac)?))
    });
    let prober = Registration {
        node: stored.node.into(),
        gateways: stored.gateways,
        request: stored.request,
        replies: replies.collect(),
        skipped: stored.skipped,
    };
    Some((subnet, prober))
}

/// Reads the ConfigMap once.
pub(super) async fn read(server: &Server, namespace: &str, codec: &Codec) -> Change {
    let config_maps: Api<ConfigMap> = Api::namespaced(server.client.clone(), namespace);
    let found = config_maps.get(NAME).await.ok();
    Change::IpConflicts(found.map(|map| Box::new(codec.decode(&map))))
}

pub(super) fn watch(tasks: &Tasks, codec: Codec) -> watch::FirstList {
    let only = watch::config().fields(&format!("metadata.name={NAME}"));
    let config_maps = Api::default_namespaced(tasks.server.client.clone());
    let watch = Watch::new(&tasks.server, config_maps, only);
    let changed = move |map| Change::IpConflicts(Some(Box::new(codec.decode(&map))));
    tasks.watch(watch, None, |_| Change::IpConflicts(None), changed)
}

/// Writes each update, and repeats it until the watch shows it and the update is therefore replaced.
pub(super) async fn write(tasks: Tasks, codec: Codec, mut updates: value::Receiver<Update>) {
    let server = &tasks.server;
    let config_maps: Api<ConfigMap> = Api::default_namespaced(server.client.clone());
    let params = PatchParams::default();
    let mut backoff = Backoff::new(BACKOFF);
    while updates.has_changed().is_ok()
        && updates.wait_for(|update| !update.is_empty()).await.is_ok()
    {
        let update = updates.borrow_and_update().clone();
        let has_request = update.request.is_some();
        let patch = Patch::Merge(codec.encode(update));
        if let Err(error) = config_maps.patch(NAME, &params, &patch).await {
            server.log_rejection(&format!("write ConfigMap {NAME}"), &error);
            if !server.is_permanent(&error) {
                backoff.wait(&error, updates.changed()).await;
                continue;
            }
            if has_request {
                let _ = tasks.sender.send(Change::ProbesForbidden).await;
            }
        }
        backoff.reset();
        let _ = timeout(REPEAT, updates.changed()).await;
    }
}

impl Kubernetes {
    /// Creates the ConfigMap again whenever it was deleted, and logs once if RBAC does not allow probing IPs before they are assigned.
    pub async fn keep_conflict_records(self) {
        let server = &self.0.server;
        let may_patch = json!({
            "verb": "patch",
            "resource": "configmaps",
            "name": NAME,
            "namespace": server.client.default_namespace(),
        });
        let report_missing = || {
            tracing::warn!(
                event = "conflictDetectionInactive",
                configmap = NAME,
                "RBAC does not let the controller patch the ConfigMap, assigning IPs without probing them first; FerroLB's manifests and chart permit it"
            );
        };
        self.wait_for_permission(&may_patch, report_missing).await;
        loop {
            if let Err(error) = create_if_missing(server).await {
                server.log_rejection(&format!("create ConfigMap {NAME}"), &error);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

async fn create_if_missing(server: &Server) -> kube::Result<()> {
    let config_maps: Api<ConfigMap> = Api::default_namespaced(server.client.clone());
    if config_maps.get_opt(NAME).await?.is_none() {
        // With server-side apply, RBAC can restrict the verb `create` to this name.
        let empty = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}});
        let params = PatchParams::apply("ferrolb");
        config_maps
            .patch(NAME, &params, &Patch::Apply(empty))
            .await?;
        tracing::info!(
            event = "configMapCreated",
            configmap = NAME,
            "the ConfigMap for conflict detection was missing, created it"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ferrolb_protocols::layer2::MacAddr;

    use super::*;

    const MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn each_class_reads_its_own_probes_and_all_entries() {
        let prober = Registration {
            node: "node-1".into(),
            gateways: [ip("2001:db8::4")].into(),
            request: Some(7),
            replies: [
                (ip("2001:db8::1"), Reply::Device(MAC)),
                (ip("2001:db8::2"), Reply::Node(MAC)),
                (ip("2001:db8::3"), Reply::Vip(MAC)),
                (ip("2001:db8::4"), Reply::Router(MAC)),
            ]
            .into(),
            skipped: [ip("2001:db8::5")].into(),
        };
        let subnet: IpNet = "2001:db8::/64".parse().unwrap();
        let records = Records {
            taken: [
                (ip("2001:db8::1"), Reply::Vip(MAC)),
                (ip("192.0.2.1"), Reply::Device(MAC)),
            ]
            .into(),
            request: ProbeRequest {
                id: 7,
                ips: prober.replies.keys().copied().collect(),
                watch: [ip("2001:db8::1")].into(),
            },
            probers: [(subnet, prober.clone())].into(),
            ipvs_node: Some("node-2".into()),
        };
        let update = Update {
            taken: records
                .taken
                .iter()
                .map(|(ip, reply)| (*ip, Some(*reply)))
                .collect(),
            request: Some(records.request.clone()),
            probers: [(subnet, Some(prober))].into(),
            ipvs_node: Some(records.ipvs_node.clone()),
        };
        let codec = Codec::new(Some("example.org/lb"));
        let mut patch = codec.encode(update);
        let annotations = patch["metadata"]["annotations"].as_object_mut().unwrap();
        annotations.retain(|_, value| !value.is_null());
        let map: ConfigMap = serde_json::from_value(patch).unwrap();
        assert_eq!(codec.decode(&map), records);
        let only_entries = Records {
            taken: records.taken,
            ..Records::default()
        };
        assert_eq!(Codec::new(None).decode(&map), only_entries);
        assert_eq!(
            json!(map.data),
            json!({"192.0.2.1": "02:00:00:00:00:01", "2001-db8--1": "02:00:00:00:00:01"})
        );
    }

    #[test]
    fn reads_annotations_without_the_optional_fields() {
        let map = json!({"metadata": {"annotations": {
            "probes.ferrolb.io/request": r#"{"id":7,"ips":["192.0.2.1"]}"#,
            "probes.ferrolb.io/subnet-192.0.2.0_24":
                r#"{"node":"a","request":7,"replies":{"192.0.2.1":"device 02:00:00:00:00:01"}}"#,
        }}});
        let records = Codec::new(None).decode(&serde_json::from_value(map).unwrap());
        assert_eq!(records.request.ips, [ip("192.0.2.1")].into());
        let report = records.probers.values().next().unwrap();
        assert_eq!(report.replies[&ip("192.0.2.1")], Reply::Device(MAC));
    }

    #[test]
    fn skips_malformed_entries_and_annotations() {
        let map = json!({
            "metadata": {"annotations": {
                "probes.ferrolb.io/request": "{",
                "probes.ferrolb.io/subnet-192.0.2.0_33": r#"{"node":"a"}"#,
                "probes.ferrolb.io/subnet-192.0.2.0_24": "[]",
                "probes.ferrolb.io/other": "",
            }},
            "data": {"note": "text", "192.0.2.1": "no MAC address"},
        });
        let map = serde_json::from_value(map).unwrap();
        assert_eq!(Codec::new(None).decode(&map), Records::default());
    }
}
