//! Derives the state of MetalLB's controller or speaker from its Prometheus metrics, because MetalLB has no route `/state`.

use ferrolb_compat::names::metric;
use ferrolb_core::view::ObjectKey;
use ferrolb_protocols::bgp::PeerKey;

use crate::telemetry::state::{Announced, ComponentState, Session};

/// `None`: the metrics are FerroLB's.
pub(super) fn parse(text: &str) -> Option<ComponentState> {
    let mut metrics = ComponentState::default();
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
            metric::LAYER2_REQUESTS_RECEIVED => {
                metrics
                    .requests
                    .insert(label("ip"), count(value).unsigned_abs());
            }
            metric::CLIENT_CONFIG_LOADED => metrics.has_config = value == "1",
            metric::CLIENT_CONFIG_STALE => metrics.is_config_stale = value == "1",
            "metallb_allocator_addresses_in_use_total" => {
                metrics.pools.entry(label("pool")).or_default().used = count(value);
            }
            "metallb_allocator_addresses_total" => {
                metrics.pools.entry(label("pool")).or_default().total = count(value);
            }
            "ferrolb_build_info" => return None,
            _ => {}
        }
    }
    Some(metrics)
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
    fn reads_what_metallb_exports() {
        let metrics = parse(
            "# HELP metallb_speaker_announced x\n\
             metallb_speaker_announced{ip=\"10.0.0.1\",node=\"a\",protocol=\"layer2\",service=\"default/web\"} 1\n\
             metallb_bgp_session_up{peer=\"10.0.0.9:179\"} 0\n\
             metallb_allocator_addresses_total{pool=\"\\\"b\\\\\"} 1\n\
             metallb_allocator_addresses_total{pool=\"a\"} 1.048576e+06\n\
             process_cpu_seconds_total 1.5\nbroken{\nbroken{a=\"\\",
        )
        .unwrap();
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
        assert_eq!(metrics.pools["\"b\\"].total, 1);
    }
}
