//! BGP peers.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::Format;
use ferrolb_compat::go::duration::GoDuration;
use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::raw;
use ferrolb_compat::yaml::decode::{Field, first_word};

use super::rules::{Result, Rules, defined};
use super::settings::check_interface;
use super::{Scope, selectors};
use crate::config::error::Diagnostic;
use crate::config::{Peer, Selector};

/// RFC 4271 §10 suggests 90 seconds.
pub(crate) const DEFAULT_HOLD_TIME: Duration = Duration::from_secs(90);
const DEFAULT_PORT: u16 = 179;

impl Rules<'_> {
    pub(super) fn peer(&self, place: &Scope<'_>, name: &str, raw: &raw::Peer) -> Result<Peer> {
        let (my_asn, peer_asn) = autonomous_systems(place, raw)?;
        let ip = |code, what: &str, field: &Field<String>| -> Result<IpAddr> {
            parse_ip(&field.value).ok_or_else(|| {
                let message = format!("invalid {what} {:?}", first_word(&field.value));
                let error = place.error(code, field.node, message);
                match field.value.split_once('%') {
                    Some((ip, _)) if parse_ip(ip).is_some() => error.help(format!(
                        "write {ip}, and set its `interface` in the key `ferrolb`, in `bgp.peers`"
                    )),
                    _ => error,
                }
            })
        };
        let optional_ip = |code, what: &str, field: &Field<String>| -> Result<Option<IpAddr>> {
            let is_absent = field.value.is_empty();
            (!is_absent).then(|| ip(code, what, field)).transpose()
        };
        let interface = interface(place, raw)?;
        let peer_address = match interface {
            Some(_) => Ipv6Addr::UNSPECIFIED.into(),
            None => ip("invalid-peer-address", "peer IP", &raw.peer_address)?,
        };
        let (hold_time, keepalive_time) = self.times(place, raw)?;
        let connect_time = seconds(
            place,
            "connect time",
            "invalid-connect-time",
            &raw.connect_time,
            |seconds| {
                let is_valid = (1..=65_535).contains(&seconds);
                is_valid.then_some(seconds).ok_or("must be 1s to 65535s")
            },
        )?;
        let router_id = optional_ip("invalid-router-id", "router-id", &raw.router_id)?;
        let source_address = optional_ip(
            "invalid-source-address",
            "source-address",
            &raw.source_address,
        )?;
        let mut node_selectors = selectors::parse_all(place, &raw.node_selectors)?;
        if node_selectors.is_empty() {
            node_selectors.push(Selector::default());
        }
        if raw.dual_stack_address_family.value && raw.disable_mp.value {
            let message = "cannot have both disableMP and dualStackAddressFamily";
            return Err(place.error("conflict", raw.disable_mp.node, message));
        }
        let password = self.password(place, raw)?;
        let profile = &raw.bfd_profile;
        if !profile.value.is_empty() && !self.bfd_profiles.contains(&*profile.value) {
            let message = format!("unknown bfd profile {:?}", first_word(&profile.value));
            return Err(place
                .error("unknown-bfd-profile", profile.node, message)
                .help(defined(self.bfd_profiles.iter().copied())));
        }
        let has_dynamic_asn = !raw.dynamic_asn.value.is_empty();
        Ok(Peer {
            name: name.to_owned(),
            my_asn,
            peer_asn,
            has_dynamic_asn,
            peer_address,
            peer_port: match raw.peer_port.value {
                0 => DEFAULT_PORT,
                port => port,
            },
            hold_time,
            keepalive_time,
            router_id,
            source_address,
            node_selectors,
            password,
            bfd_profile: profile.value.clone(),
            // MetalLB accepts the field beside `dynamicASN: internal`, and FRR ignores it for iBGP.
            ebgp_multihop: raw.ebgp_multihop.value && !(has_dynamic_asn && my_asn == peer_asn),
            connect_time,
            graceful_restart: raw.enable_graceful_restart.value,
            is_dual_stack: self.config.format == Format::ConfigMap
                || raw.dual_stack_address_family.value
                // An unnumbered peer gets routes of both families, because neither family is that of the session.
                || interface.is_some(),
            interface,
            vrf: vrf(place, &raw.vrf)?,
        })
    }

    /// The hold time and the keepalive time.
    fn times(&self, place: &Scope<'_>, raw: &raw::Peer) -> Result<(Duration, Duration)> {
        let hold_time = seconds(
            place,
            "hold time",
            "invalid-hold-time",
            &raw.hold_time,
            |seconds| {
                // RFC 4271 §4.2
                let is_valid = seconds == 0 || seconds >= 3;
                is_valid.then_some(seconds).ok_or("must be 0 or >=3s")
            },
        )?;
        let is_config_map = self.config.format == Format::ConfigMap;
        let keepalive_time = seconds(
            place,
            "keepalive time",
            "invalid-keepalive-time",
            &raw.keepalive_time,
            |seconds| {
                match hold_time {
                    // Deviation: MetalLB passes a negative time to FRR, which rejects it. FerroLB disables keepalives.
                    _ if seconds < 0 && is_config_map => Ok(0),
                    _ if seconds < 0 => Err("is negative"),
                    None if !is_config_map => Ok(seconds),
                    hold_time
                        if Duration::from_secs(seconds.unsigned_abs())
                            > hold_time.unwrap_or(DEFAULT_HOLD_TIME) =>
                    {
                        Err("must not be longer than the hold time")
                    }
                    _ => Ok(seconds),
                }
            },
        )?;
        let hold_time = hold_time.unwrap_or(match keepalive_time {
            Some(keepalive_time) if !is_config_map => keepalive_time * 3,
            _ => DEFAULT_HOLD_TIME,
        });
        Ok((hold_time, keepalive_time.unwrap_or(hold_time / 3)))
    }

    fn password(&self, place: &Scope<'_>, raw: &raw::Peer) -> Result<String> {
        let secret = raw.password_secret.value.get("name");
        let Some(secret) = secret.filter(|secret| !secret.value.is_empty()) else {
            return Ok(raw.password.value.clone());
        };
        if !raw.password.value.is_empty() {
            let message = "cannot have both password and passwordSecret";
            return Err(place.error("conflict", secret.node, message));
        }
        let name = &secret.value;
        match self.secrets.get(&**name) {
            Some(Ok(password)) => Ok(password.clone()),
            Some(Err(reason)) => {
                let message = format!("Secret {name}: {reason}");
                Err(place.error("invalid-secret", secret.node, message))
            }
            None => {
                let message = format!("unknown Secret {:?}", first_word(name));
                Err(place
                    .error(Diagnostic::UNKNOWN_SECRET, secret.node, message)
                    .help("it must be of type kubernetes.io/basic-auth, in the same namespace"))
            }
        }
    }
}

/// The interface of a peer without an address.
fn interface(place: &Scope<'_>, raw: &raw::Peer) -> Result<Option<Arc<str>>> {
    let interface = &raw.interface;
    if interface.value.is_empty() {
        return Ok(None);
    }
    if !raw.peer_address.value.is_empty() {
        let message = "cannot have both peerAddress and interface";
        return Err(place.error("conflict", interface.node, message));
    }
    check_interface(&interface.value)
        .map_err(|message| place.error("invalid-interface", interface.node, message))?;
    Ok(Some(interface.value.as_str().into()))
}

fn vrf(place: &Scope<'_>, field: &Field<String>) -> Result<Option<Arc<str>>> {
    // FRR, to which MetalLB passes the name, calls the main routing table `default`.
    if ["", "default"].contains(&field.value.as_str()) {
        return Ok(None);
    }
    check_interface(&field.value).map_err(|message| {
        place
            .error("invalid-interface", field.node, message)
            .help("use the name of the VRF device, as `ip vrf` shows it on the nodes")
    })?;
    Ok(Some(field.value.as_str().into()))
}

/// The AS numbers of both ends of the session.
fn autonomous_systems(place: &Scope<'_>, raw: &raw::Peer) -> Result<(u32, u32)> {
    let error = |code, node, message: &str| Err(place.error(code, node, message));
    let dynamic = &raw.dynamic_asn;
    let (my_asn, peer_asn) = match (raw.peer_asn.value, dynamic.value.as_str()) {
        _ if raw.my_asn.value == 0 => {
            return error("missing-my-asn", raw.my_asn.node, "missing local ASN");
        }
        (0, "") => return error("missing-peer-asn", raw.peer_asn.node, "missing peer ASN"),
        (peer_asn, "") => (raw.my_asn.value, peer_asn),
        (0, "internal") => (raw.my_asn.value, raw.my_asn.value),
        (0, "external") => (raw.my_asn.value, 0),
        (0, _) => {
            let message = "invalid dynamicASN: must be internal or external";
            return error("invalid-dynamic-asn", dynamic.node, message);
        }
        _ => {
            let message = "cannot have both peerASN and dynamicASN";
            return error("conflict", dynamic.node, message);
        }
    };
    if my_asn == raw.peer_asn.value && raw.ebgp_multihop.value {
        let message = "invalid ebgp-multihop for an iBGP peer (my-asn equals peer-asn)";
        return error("ibgp-multihop", raw.ebgp_multihop.node, message)
            .map_err(|error| error.help("remove it: iBGP peers may be any number of hops away"));
    }
    // The peer sees only localASN, in the OPEN and in AS_PATH. As in FRR 10, it decides whether the session is internal.
    Ok(match raw.local_asn.value {
        0 => (my_asn, peer_asn),
        local_asn => (local_asn, peer_asn),
    })
}

/// Parses a time, which BGP counts in seconds (RFC 4271 §4.2). `None` if it is absent.
fn seconds(
    place: &Scope<'_>,
    name: &str,
    code: &'static str,
    field: &Field<String>,
    check: impl FnOnce(i64) -> std::result::Result<i64, &'static str>,
) -> Result<Option<Duration>> {
    let text = &field.value;
    if text.is_empty() {
        return Ok(None);
    }
    let seconds = GoDuration::parse(text)
        .and_then(|time| check(time.whole_seconds()).map_err(str::to_owned))
        .map_err(|reason| {
            let message = format!("invalid {name} {:?}: {reason}", first_word(text));
            place.error(code, field.node, message)
        })?;
    Ok(Some(Duration::from_secs(seconds.unsigned_abs())))
}
