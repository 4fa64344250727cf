//! The rules for BGPPeers and BFDProfiles.

use ferrolb_compat::go::duration::GoDuration;

use super::resources::{BGP_PEER, Object, PeerResource, Resources, listed};
use super::{Finding, MAX_PEER_PORT};
use crate::config::parse::DEFAULT_HOLD_TIME;
use crate::migrate::ignored::is_set;

/// In nanoseconds, like [`GoDuration`].
const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1000 * MILLISECOND;

/// One finding for all peers with a property. `cause` follows their names.
fn peers_where(
    all: &Resources<'_>,
    applies: impl Fn(&PeerResource<'_>) -> bool,
    cause: &str,
    advice: &str,
) -> Vec<Finding> {
    let (indices, names): (Vec<usize>, Vec<&str>) = all
        .peers
        .iter()
        .enumerate()
        .filter(|(_, peer)| applies(peer))
        .map(|(index, peer)| (index, peer.object.name))
        .unzip();
    let finding = listed(names.into_iter()).map(|names| Finding {
        peers: indices,
        ..Finding::new(format!("BGPPeer {names} {cause}"), advice)
    });
    Vec::from_iter(finding)
}

pub(super) fn with_field(all: &Resources<'_>, field: &str, advice: &str) -> Vec<Finding> {
    let has_field = |peer: &PeerResource<'_>| is_set(&peer.object.spec[field]);
    peers_where(all, has_field, &format!("has spec.{field}"), advice)
}

pub(super) fn dynamic_asns(all: &Resources<'_>) -> Vec<Finding> {
    let advice = "replace dynamicASN with peerASN, the router's AS number";
    with_field(all, "dynamicASN", advice)
}

pub(super) fn interfaces(all: &Resources<'_>) -> Vec<Finding> {
    let advice = "replace interface with peerAddress, the router's IP";
    with_field(all, "interface", advice)
}

/// A profile counts even if no peer has it.
pub(super) fn bfd_profiles(all: &Resources<'_>) -> Vec<Finding> {
    let Some(profiles) = all.names("BFDProfile", |_| true) else {
        return Vec::new();
    };
    let finding = match all.names(BGP_PEER, |spec| is_set(&spec["bfdProfile"])) {
        Some(peers) => Finding::new(
            format!("BFDProfile {profiles} exists, and BGPPeer {peers} has spec.bfdProfile"),
            "remove bfdProfile from each BGPPeer, and delete all BFDProfiles. A router then notices a dead node only after the hold time",
        ),
        None => Finding::new(
            format!("BFDProfile {profiles} exists"),
            "delete all BFDProfiles, which no BGPPeer names in spec.bfdProfile",
        ),
    };
    vec![finding]
}

/// In nanoseconds. FerroLB's parser drops the fraction of a second, and MetalLB's does not.
fn time(peer: &Object<'_>, field: &str) -> Option<i64> {
    let GoDuration(time) = GoDuration::parse(peer.text(field)).ok()?;
    // In v1beta1, a time of 0 is the default.
    (time != 0 || peer.version != "v1beta1").then_some(time)
}

/// Every time but 0 counts, even one that equals the default.
pub(super) fn keepalive_times(all: &Resources<'_>) -> Vec<Finding> {
    peers_where(
        all,
        |peer| time(&peer.object, "keepaliveTime").is_some_and(|time| time != 0),
        "has spec.keepaliveTime",
        "remove keepaliveTime, whose default is a third of the hold time",
    )
}

/// For the releases in which the hold time has a fixed default, and 0 stands for the default.
pub(super) fn times_with_zero_as_default(all: &Resources<'_>) -> Vec<Finding> {
    let GoDuration(default) = DEFAULT_HOLD_TIME.into();
    invalid_times(all, "90s if it is absent or 0", |hold, keepalive| {
        let hold = hold.filter(|time| *time != 0).unwrap_or(default);
        let keepalive = keepalive.filter(|time| *time != 0).unwrap_or(hold / 3);
        (hold, keepalive)
    })
}

/// For the releases in which each time follows from the other.
pub(super) fn times(all: &Resources<'_>) -> Vec<Finding> {
    let default = "three keepalive times if it is absent";
    invalid_times(all, default, |hold, keepalive| {
        let hold = hold.unwrap_or(keepalive.unwrap_or(0).saturating_mul(3));
        (hold, keepalive.unwrap_or(hold / 3))
    })
}

/// `with_defaults` completes the hold time and the keepalive time, and `default` describes the former's default.
fn invalid_times(
    all: &Resources<'_>,
    default: &str,
    with_defaults: impl Fn(Option<i64>, Option<i64>) -> (i64, i64),
) -> Vec<Finding> {
    let is_invalid = |peer: &PeerResource<'_>| {
        let (hold, keepalive) = with_defaults(
            time(&peer.object, "holdTime"),
            time(&peer.object, "keepaliveTime"),
        );
        // RFC 4271 §4.2: the hold time is 0, or at least 3 seconds.
        let seconds = hold / SECOND;
        keepalive > hold || seconds != 0 && seconds < 3
    };
    peers_where(
        all,
        is_invalid,
        &format!(
            "has a spec.keepaliveTime that does not fit its spec.holdTime, which is {default}"
        ),
        "write a holdTime of at least 3s, and a keepaliveTime that is not longer",
    )
}

/// FerroLB reads an empty text as an absent time. MetalLB cannot decode it, so its list of BGPPeers fails.
pub(super) fn empty_times(all: &Resources<'_>, fields: &[&str]) -> Vec<Finding> {
    fields
        .iter()
        .flat_map(|field| {
            peers_where(
                all,
                |peer| peer.object.spec[field] == "",
                &format!("has an empty spec.{field}"),
                &format!("remove {field}"),
            )
        })
        .collect()
}

pub(super) fn fractional_connect_times(all: &Resources<'_>) -> Vec<Finding> {
    peers_where(
        all,
        |peer| time(&peer.object, "connectTime").is_some_and(|time| time % SECOND >= MILLISECOND),
        "has a spec.connectTime with a fraction of a second",
        "round connectTime down to whole seconds, as FerroLB does",
    )
}

pub(super) fn high_ports(all: &Resources<'_>) -> Vec<Finding> {
    peers_where(
        all,
        |peer| peer.parsed.peer_port > MAX_PEER_PORT,
        &format!("has a spec.peerPort above {MAX_PEER_PORT}"),
        "let the router listen on a lower port, and change peerPort",
    )
}

pub(super) fn zero_ports(all: &Resources<'_>) -> Vec<Finding> {
    peers_where(
        all,
        |peer| peer.object.version == "v1beta2" && peer.object.spec["peerPort"] == 0,
        "has a spec.peerPort of 0",
        "remove peerPort, whose default is 179",
    )
}

/// Which peers have to suit each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All of them, because the release does not know `vrf`.
    Cluster,
    /// Each VRF has its own addresses and its own AS number.
    Vrf,
    /// Besides, peers on different nodes are not compared.
    NodeAndVrf,
}

/// What FRR's one router on each node compares. MetalLB compares the texts, so `default` is a VRF of its own.
struct Session<'a> {
    peer: &'a PeerResource<'a>,
    /// The field that says where the router is, and its value.
    location: (&'static str, &'a str),
    vrf: &'a str,
    router_id: &'a str,
    /// The parsed peer has `localASN` in its place.
    my_asn: Option<u64>,
}

impl<'a> Session<'a> {
    fn new(peer: &'a PeerResource<'a>, scope: Scope) -> Self {
        let object = &peer.object;
        let field = match peer.parsed.interface {
            Some(_) => "interface",
            None => "peerAddress",
        };
        Self {
            peer,
            location: (field, object.text(field)),
            vrf: match scope {
                Scope::Cluster => "",
                Scope::Vrf | Scope::NodeAndVrf => object.text("vrf"),
            },
            router_id: object.text("routerID"),
            my_asn: object.spec["myASN"].as_u64(),
        }
    }

    fn conflict(&self, other: &Self) -> Option<Conflict> {
        let has_same_vrf = self.vrf == other.vrf;
        if has_same_vrf && self.location == other.location {
            Some(Conflict::Same(self.location.0))
        } else if self.router_id != other.router_id {
            Some(Conflict::Different("routerID"))
        } else if has_same_vrf && self.my_asn != other.my_asn {
            Some(Conflict::Different("myASN"))
        } else {
            None
        }
    }
}

/// Each variant has the name of a field.
enum Conflict {
    Same(&'static str),
    Different(&'static str),
}

/// Each peer's first conflict with an earlier peer.
pub(super) fn frr_conflicts(all: &Resources<'_>, scope: Scope) -> Vec<Finding> {
    let sessions: Vec<Session<'_>> = all
        .peers
        .iter()
        .map(|peer| Session::new(peer, scope))
        .collect();
    let first_conflict = |(index, session): (usize, &Session<'_>)| {
        let mut earlier_sessions = sessions.iter().take(index).enumerate();
        earlier_sessions.find_map(|(earlier_index, earlier)| {
            let conflict = earlier.conflict(session)?;
            let (one, other) = (earlier.peer, session.peer);
            let share_frr =
                scope != Scope::NodeAndVrf || all.nodes.are_shared(&one.nodes, &other.nodes);
            share_frr.then(|| Finding {
                peers: vec![earlier_index, index],
                ..conflict.describe(one.object.name, other.object.name, scope)
            })
        })
    };
    sessions
        .iter()
        .enumerate()
        .filter_map(first_conflict)
        .collect()
}

impl Conflict {
    fn describe(&self, one: &str, other: &str, scope: Scope) -> Finding {
        let (property, change) = match self {
            Self::Same(field) => (
                format!("the same spec.{field}"),
                "merge the two BGPPeers into one".to_owned(),
            ),
            Self::Different(field) => (
                format!("different values of spec.{field}"),
                format!("give both BGPPeers the same {field}"),
            ),
        };
        let (condition, alternative) = match scope {
            Scope::Cluster | Scope::Vrf => ("", ""),
            Scope::NodeAndVrf => (
                ", and can select the same node",
                ", or give them nodeSelectors that exclude each other",
            ),
        };
        Finding::new(
            format!("the BGPPeers {one} and {other} have {property}{condition}"),
            change + alternative,
        )
    }
}
