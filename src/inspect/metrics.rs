//! Reads the metrics and problems of a running controller or speaker.

use std::collections::BTreeMap;

use ferrolb_compat::names::metric;
use ferrolb_core::reason::Severity;
use ferrolb_core::view::{ObjectKey, ObjectReference, RESOURCE_KINDS};
use ferrolb_protocols::bgp::{Families, PeerKey, Sessions};
use ferrolb_protocols::memberlist::{Networks, Reach};
use serde_json::Value;

use super::{Finding, object};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Metrics {
    /// Whether the page could be read.
    pub(super) is_known: bool,
    pub(super) announced: Vec<Announced>,
    /// BGP peers, and whether the session is up.
    pub(super) sessions: Vec<(PeerKey, bool)>,
    /// Of the sessions, if the program reports them.
    families: BTreeMap<PeerKey, Families>,
    /// Whether it uses a configuration, perhaps not the newest.
    pub(super) has_config: bool,
    /// Whether the newest configuration is refused or deleted.
    pub(super) is_stale: bool,
    /// Of a controller: by pool, the assigned addresses and all addresses.
    pub(super) pools: BTreeMap<String, (i64, i64)>,
    pub(super) problems: Vec<Finding>,
    /// Addresses, and how many ARP requests and neighbour solicitations were received for them.
    pub(super) requests: Vec<(String, String)>,
    /// In which clients reach its node. Empty if it does not matter.
    pub(super) networks: Networks,
    /// Addresses of other nodes that it has tested, and when they answered last, in seconds since 1970; 0: never.
    pub(super) answers: Vec<(String, u64)>,
    /// The addresses that it announces, and for which its node has no network.
    pub(super) outside_networks: Vec<String>,
    /// Whether its node is drained. `None`: this release cannot do that.
    pub(super) is_drained: Option<bool>,
    /// FerroLB's version.
    pub(super) version: Option<String>,
    /// The members of memberlist, including the process itself.
    pub(super) members: Option<i64>,
    pub(super) vip: Option<VipMetrics>,
}

/// Those of `ferrolb vip`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct VipMetrics {
    pub(super) address: String,
    pub(super) is_owner: bool,
    pub(super) is_ready: bool,
    pub(super) is_readiness_unknown: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Announced {
    pub(super) service: ObjectKey,
    pub(super) ip: String,
    pub(super) protocol: String,
}

impl Metrics {
    pub(super) fn parse(text: &str) -> Self {
        let mut metrics = Self {
            is_known: true,
            ..Self::default()
        };
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((series, value)) = line.rsplit_once(' ') else {
                continue;
            };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let label = |name| label(labels, name).unwrap_or_default();
            let peer = || PeerKey {
                endpoint: label("peer").as_str().into(),
                // MetalLB's FRR mode has the label on every peer.
                vrf: Some(label("vrf"))
                    .filter(|vrf| !["", "default"].contains(&&**vrf))
                    .map(Into::into),
            };
            match name {
                metric::SPEAKER_ANNOUNCED => metrics.announced.push(Announced {
                    service: match label("service").split_once('/') {
                        Some((namespace, name)) => ObjectKey::new(namespace, name),
                        None => continue,
                    },
                    ip: label("ip"),
                    protocol: label("protocol"),
                }),
                metric::BGP_SESSION_UP => metrics.sessions.push((peer(), value == "1")),
                "ferrolb_bgp_session_ipv4" => {
                    metrics.families.entry(peer()).or_default().ipv4 = value == "1";
                }
                "ferrolb_bgp_session_ipv6" => {
                    metrics.families.entry(peer()).or_default().ipv6 = value == "1";
                }
                metric::LAYER2_REQUESTS_RECEIVED => {
                    metrics.requests.push((label("ip"), value.to_owned()));
                }
                metric::LAYER2_LAST_ANSWER => {
                    let time = count(value).try_into().unwrap_or_default();
                    metrics.answers.push((label("ip"), time));
                }
                metric::LAYER2_OUTSIDE_NETWORKS => metrics.outside_networks.push(label("ip")),
                metric::CLIENT_CONFIG_LOADED => metrics.has_config = value == "1",
                metric::CLIENT_CONFIG_STALE => metrics.is_stale = value == "1",
                "metallb_allocator_addresses_in_use_total" => {
                    metrics.pools.entry(label("pool")).or_default().0 = count(value);
                }
                "metallb_allocator_addresses_total" => {
                    metrics.pools.entry(label("pool")).or_default().1 = count(value);
                }
                "ferrolb_problem" => {
                    let about = label("object");
                    let (kind, key) = about.split_once(' ').unwrap_or_default();
                    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
                    let about = reported_object(kind, namespace, name);
                    metrics.problems.extend(about.map(|about| Finding {
                        about,
                        code: label("code"),
                        severity: Severity::Error,
                        text: "see the Events of the object".to_owned(),
                        fix: String::new(),
                    }));
                }
                "ferrolb_layer2_network" => {
                    let reach = match value {
                        "1" => Reach::Yes,
                        _ => Reach::Recently,
                    };
                    let network = label("network").parse();
                    metrics.networks.0.extend(network.map(|it| (it, reach)));
                }
                "ferrolb_vip_owner" => {
                    let vip = metrics.vip.get_or_insert_default();
                    (vip.address, vip.is_owner) = (label("ip"), value == "1");
                }
                "ferrolb_vip_api_server_ready" => {
                    metrics.vip.get_or_insert_default().is_ready = value == "1";
                }
                "ferrolb_vip_api_server_readiness_unknown" => {
                    metrics.vip.get_or_insert_default().is_readiness_unknown = value == "1";
                }
                "ferrolb_memberlist_members" => metrics.members = Some(count(value)),
                "ferrolb_drained" => metrics.is_drained = Some(value == "1"),
                "ferrolb_build_info" => metrics.version = Some(label("version")),
                _ => {}
            }
        }
        metrics
    }

    /// The BGP sessions of a speaker. `None`: MetalLB has other names for some peers.
    pub(super) fn bgp_sessions(&self) -> Option<Sessions> {
        let sessions = self.sessions.iter().map(|(peer, is_up)| {
            let families = match self.families.get(peer) {
                _ if !is_up => Families::default(),
                Some(families) => *families,
                None => Families::ALL,
            };
            (peer.clone(), families)
        });
        self.version.as_ref().map(|_| sessions.collect())
    }
}

/// The page `/problems`.
pub(super) fn read_problems(page: &str) -> Option<Vec<Finding>> {
    let page: Value = serde_json::from_str(page).ok()?;
    let read = |problem: &Value| {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let object = &problem["object"];
        let [kind, namespace, name] = ["kind", "namespace", "name"].map(|key| text(&object[key]));
        Some(Finding {
            about: reported_object(&kind, &namespace, &name)?,
            code: text(&problem["code"]),
            severity: match problem["severity"].as_str() {
                Some("warning") => Severity::Warning,
                _ => Severity::Error,
            },
            text: text(&problem["message"]),
            fix: text(&problem["fix"]),
        })
    };
    let problems = page["problems"].as_array()?.iter();
    Some(problems.filter_map(read).collect())
}

/// `None`: no program of this release reports problems of such an object.
fn reported_object(kind: &str, namespace: &str, name: &str) -> Option<ObjectReference> {
    let mut kinds = ["Service", "Node", "ConfigMap"]
        .into_iter()
        .chain(RESOURCE_KINDS);
    Some(object(kinds.find(|known| *known == kind)?, namespace, name))
}

/// Large numbers have an exponent.
#[expect(
    clippy::cast_possible_truncation,
    reason = "larger ones become `i64::MAX`"
)]
fn count(value: &str) -> i64 {
    value.parse::<f64>().unwrap_or_default() as i64
}

/// The value of a label in `name="value",…}`.
fn label(mut labels: &str, wanted: &str) -> Option<String> {
    loop {
        let (name, rest) = labels.split_once('=')?;
        // The value has the escapes of JSON.
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let value = values.next()?.ok()?;
        if name.trim_start_matches(',') == wanted {
            return Some(value);
        }
        labels = rest.get(values.byte_offset()..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_metallb_and_ferrolb_export() {
        let metrics = Metrics::parse(
            "# HELP metallb_speaker_announced x\n\
             metallb_speaker_announced{ip=\"10.0.0.1\",node=\"a\",protocol=\"layer2\",service=\"default/web\"} 1\n\
             ferrolb_layer2_network{network=\"10.0.0.0/24\"} 0\n\
             metallb_bgp_session_up{peer=\"10.0.0.9:179\"} 0\n\
             ferrolb_problem{code=\"x\",object=\"Service a/\\\"b\\\\\"} 1\n\
             metallb_allocator_addresses_total{pool=\"a\"} 1.048576e+06\n\
             process_cpu_seconds_total 1.5\nbroken{\nbroken{a=\"\\",
        );
        assert_eq!(
            metrics.announced[0].service,
            ObjectKey::new("default", "web")
        );
        assert_eq!(metrics.announced[0].protocol, "layer2");
        assert_eq!(metrics.sessions, [("10.0.0.9:179".into(), false)]);
        assert_eq!(metrics.pools["a"], (0, 1 << 20));
        let reach = metrics.networks.reach([10, 0, 0, 1].into());
        assert_eq!(reach, Reach::Recently);
        let problem = &metrics.problems[0];
        assert_eq!(problem.code, "x");
        assert_eq!(problem.about, object("Service", "a", "\"b\\"));
    }
}
