//! Derives the state of a component from its Prometheus metrics.

use std::collections::BTreeMap;

use ferrolb_compat::names::metric;
use ferrolb_core::view::ObjectKey;
use ferrolb_protocols::bgp::{Families, PeerKey};
use ferrolb_protocols::memberlist::{Networks, Reach};

use crate::telemetry::state::{Announced, ComponentState, ProblemReport, ReportedObject, Session};

/// What the replay needs besides the [`ComponentState`].
#[derive(Debug, Clone, Default)]
pub(crate) struct ElectionInputs {
    /// The IP families of the sessions, if the speaker reports them.
    pub(crate) families: BTreeMap<PeerKey, Families>,
    /// The subnets in which clients reach the node.
    pub(super) networks: Networks,
}

pub(crate) fn parse(text: &str) -> (ComponentState, ElectionInputs) {
    let (mut metrics, mut inputs) = (ComponentState::default(), ElectionInputs::default());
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
        if name == metric::SPEAKER_ANNOUNCED {
            metrics.node = Some(label("node"));
        }
        match name {
            metric::SPEAKER_ANNOUNCED => metrics.announced.push(Announced {
                service: match label("service").split_once('/') {
                    Some((namespace, name)) => ObjectKey::new(namespace, name),
                    None => continue,
                },
                ip: label("ip"),
                protocol: label("protocol"),
                is_effective: true,
            }),
            metric::BGP_SESSION_UP => metrics.sessions.push(Session {
                peer: peer(),
                is_up: value == "1",
            }),
            "ferrolb_bgp_session_ipv4" => {
                inputs.families.entry(peer()).or_default().ipv4 = value == "1";
            }
            "ferrolb_bgp_session_ipv6" => {
                inputs.families.entry(peer()).or_default().ipv6 = value == "1";
            }
            metric::LAYER2_REQUESTS_RECEIVED => {
                metrics
                    .requests
                    .insert(label("ip"), count(value).unsigned_abs());
            }
            metric::LAYER2_LAST_ANSWER => {
                let time = count(value).try_into().unwrap_or_default();
                metrics.probe_replies.insert(label("ip"), time);
            }
            metric::LAYER2_OUTSIDE_NETWORKS => metrics.outside_subnets.push(label("ip")),
            metric::CLIENT_CONFIG_LOADED => metrics.has_config = value == "1",
            metric::CLIENT_CONFIG_STALE => metrics.is_config_stale = value == "1",
            "metallb_allocator_addresses_in_use_total" => {
                metrics.pools.entry(label("pool")).or_default().used = count(value);
            }
            "metallb_allocator_addresses_total" => {
                metrics.pools.entry(label("pool")).or_default().total = count(value);
            }
            "ferrolb_problem" => {
                let about = label("object");
                let (kind, key) = about.split_once(' ').unwrap_or_default();
                let (namespace, name) = key.split_once('/').unwrap_or(("", key));
                metrics.problems.push(ProblemReport {
                    object: ReportedObject {
                        kind: kind.to_owned(),
                        namespace: namespace.to_owned(),
                        name: name.to_owned(),
                        uid: String::new(),
                    },
                    code: label("code"),
                    message: "see the Events of the object".to_owned(),
                    ..ProblemReport::default()
                });
            }
            "ferrolb_layer2_network" => {
                let reach = match value {
                    "1" => Reach::Yes,
                    _ => Reach::Recently,
                };
                let network = label("network").parse();
                inputs
                    .networks
                    .0
                    .extend(network.map(|subnet| (subnet, reach)));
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
            "ferrolb_memberlist_members" => metrics.members = Some(count(value).unsigned_abs()),
            "ferrolb_drained" => metrics.is_drained = Some(value == "1"),
            "ferrolb_build_info" => metrics.version = Some(label("version")),
            _ => {}
        }
    }
    (metrics, inputs)
}

/// Parses a sample value as a float, because large numbers are written with an exponent.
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
        let (metrics, inputs) = parse(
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
        assert_eq!(
            metrics.sessions,
            [Session {
                peer: "10.0.0.9:179".into(),
                is_up: false
            }]
        );
        assert_eq!(metrics.pools["a"].total, 1 << 20);
        let reach = inputs.networks.reach([10, 0, 0, 1].into());
        assert_eq!(reach, Reach::Recently);
        let problem = &metrics.problems[0];
        assert_eq!(problem.code, "x");
        assert_eq!(problem.object.name, "\"b\\");
    }
}
