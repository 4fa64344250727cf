//! Parses the section `bgp` of the settings, and warns of peers that cannot work with it.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::yaml::decode::Field;

use super::fields::{BgpSection, PeerSection};
use super::values::{advice_for_parent, check_interface, duration};
use crate::config::error::Diagnostic;
use crate::config::parse::{MAX_PREPEND, Scope, valid};
use crate::config::settings::{BgpSettings, PeerEntry, PeerSettings};
use crate::config::{Config, Peer};

/// RFC 4724 §3: the Restart Time has 12 bits, in seconds.
const GRACEFUL_RESTART_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(4095);
/// The manifest gives a speaker pod 2 s to shut down (`terminationGracePeriodSeconds`).
const GRACEFUL_SHUTDOWN_RANGE: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(1);
/// RFC 5082: 255 hops would accept every packet.
const MAX_HOPS: u8 = 254;

pub(super) fn parse_bgp(
    place: &Scope<'_>,
    raw: BgpSection,
    peers: Option<&[Peer]>,
    errors: &mut Vec<Diagnostic>,
) -> BgpSettings {
    let general = PeerSection {
        graceful_restart: raw.graceful_restart,
        graceful_shutdown: raw.graceful_shutdown,
        ttl_security: raw.ttl_security,
        as_path_prepend: raw.as_path_prepend,
        ..PeerSection::default()
    };
    let general = peer_settings(place, &general, &PeerSettings::default());
    let mut settings = BgpSettings {
        general: valid(general, errors).unwrap_or_default(),
        peers: Vec::new(),
        weight_by_pods: raw.weight_by_pods.value,
    };
    for raw_peer in &raw.peers.value {
        let entry = parse_peer(place, raw_peer, &settings, peers);
        settings.peers.extend(valid(entry, errors));
    }
    settings
}

/// `settings` holds the general settings and the previous peer entries.
fn parse_peer(
    place: &Scope<'_>,
    raw: &PeerSection,
    settings: &BgpSettings,
    peers: Option<&[Peer]>,
) -> Result<PeerEntry, Diagnostic> {
    let (address, interface) = (&raw.peer_address, &raw.interface);
    let peer_address = parse_ip(&address.value).ok_or_else(|| {
        let message = format!("invalid peer IP {:?}", address.value);
        place.error("invalid-peer-address", address.node, message)
    })?;
    let peer_port = Some(raw.peer_port.value).filter(|port| *port != 0);
    let matches = |peer: &Peer| {
        peer.peer_address == peer_address && peer_port.is_none_or(|port| port == peer.peer_port)
    };
    if peers.is_some_and(|peers| !peers.iter().any(matches)) {
        let message = "no peer with this address and port in `data.config`";
        return Err(place.error("unknown-peer", address.node, message));
    }
    let mut others = settings.peers.iter();
    if others.any(|other| (other.peer_address, other.peer_port) == (peer_address, peer_port)) {
        let message = format!("duplicate entry for {peer_address}");
        return Err(place.error("duplicate-peer", address.node, message));
    }
    if !interface.value.is_empty() {
        let check = match check_interface(&interface.value) {
            Ok(()) if !is_link_local(peer_address) => {
                Err("only link-local peers (fe80::/10) can have an interface".to_owned())
            }
            check => check,
        };
        check.map_err(|message| place.error("invalid-interface", interface.node, message))?;
    }
    Ok(PeerEntry {
        peer_address,
        peer_port,
        settings: peer_settings(place, raw, &settings.general)?,
    })
}

/// Some absent settings are copied from `general`.
fn peer_settings(
    place: &Scope<'_>,
    raw: &PeerSection,
    general: &PeerSettings,
) -> Result<PeerSettings, Diagnostic> {
    let number = |field: &Field<Option<u32>>, code, name: &str, max: u8| {
        let Some(value) = field.value else {
            return Ok(None);
        };
        let valid = u8::try_from(value).ok().filter(|value| *value <= max);
        valid.map(Some).ok_or_else(|| {
            let message = format!("invalid {name}: must be 0 to {max}");
            place.error(code, field.node, message)
        })
    };
    let (hops, prepend) = (&raw.ttl_security, &raw.as_path_prepend);
    let hops = number(hops, "invalid-ttl-security", "number of hops", MAX_HOPS)?;
    let prepend = number(prepend, "invalid-as-path-prepend", "number", MAX_PREPEND)?;
    let restart = duration(place, &raw.graceful_restart, GRACEFUL_RESTART_RANGE)?;
    let restart = restart.unwrap_or(general.graceful_restart);
    let shutdown = duration(place, &raw.graceful_shutdown, GRACEFUL_SHUTDOWN_RANGE)?;
    let interface = &raw.interface.value;
    Ok(PeerSettings {
        is_disabled: raw.enabled.value == Some(false),
        graceful_restart: restart.map(|time| Duration::from_secs(time.as_secs())),
        graceful_shutdown: shutdown.unwrap_or(general.graceful_shutdown),
        ttl_security: match hops {
            None => general.ttl_security,
            hops => hops.filter(|hops| *hops != 0),
        },
        as_path_prepend: prepend.unwrap_or(general.as_path_prepend),
        interface: (!interface.is_empty()).then(|| Arc::from(&**interface)),
        bfd_multihop: raw.bfd_multihop.value,
    })
}

/// Linux' limit for TCP MD5, in bytes.
const MAX_PASSWORD: usize = 80;

/// Warns of peers whose session can never be established, or does not behave as configured.
pub(in crate::config::parse) fn doubtful_peers(
    config: &Config,
) -> impl Iterator<Item = Diagnostic> {
    let warning = |code, message| Diagnostic::new(code, "", Default::default(), message);
    config.peers.iter().filter_map(move |peer| {
        let (ip, length) = (peer.peer_address, peer.password.len());
        let of_settings = &config.settings.bgp.of(peer).interface;
        let interface = peer.interface.as_ref().or(of_settings.as_ref());
        if let Some(name) = interface
            && let Some(advice) = advice_for_parent(name)
        {
            let message = format!("no interface is called {name:?}");
            Some(warning("no-interface", message).help(advice))
        } else if is_link_local(ip) && of_settings.is_none() {
            let message = format!("link-local peer {ip} has no interface");
            let help = "add its `peer-address` and `interface` to `bgp.peers` in the key `ferrolb`";
            Some(warning("no-interface", message).help(help))
        } else if peer.password.ends_with(['\n', '\r']) {
            let message = format!(
                "the password of peer {} ends with a line break",
                peer.place()
            );
            let help = "the router's password probably has none: encode a Secret with `printf %s PASSWORD | base64`, and write `|-` instead of `|` in YAML";
            Some(warning("password-line-break", message).help(help))
        } else if length > MAX_PASSWORD {
            let message = format!("the password of peer {} has {length} bytes", peer.place());
            let help = format!("TCP MD5 allows {MAX_PASSWORD}: use a shorter one");
            Some(warning("long-password", message).help(help))
        } else if 3 * peer.keepalive_time > peer.hold_time {
            let (place, time) = (peer.place(), (peer.hold_time / 3).as_secs());
            let message =
                format!("the keepalive time of peer {place} is more than a third of its hold time");
            Some(
                warning("keepalive-time", message)
                    .help(format!("using {time}s; write that, or a longer hold time")),
            )
        } else {
            None
        }
    })
}

fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}
