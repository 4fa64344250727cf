//! The rule: with FerroLB's defaults, no client hangs that recovers in the control, no connection is lost that the control keeps, and no
//! Service is unserved that the control serves.
//!
//! Chance decides which clients of a kind an event hits. If the control harms one of them, its worst case is therefore that it harms all.

use std::time::Duration;

use super::clients::{Experience, Kind, Outcome};

/// By how much an outage may exceed the control's. Memberlist's timeout alone varies by 3 s, and the machine may be busy.
const OUTAGE_MARGIN: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    Hang(Kind),
    Loss(Kind),
    /// The loss of a connection whose handshake the event has hit.
    HandshakeLoss(Kind),
    Unserved,
}

/// Harm that is accepted in certain events. `docs/comparison.md` lists the same names, with the reasons.
///
/// The other ones there apply only to events of the simulation.
pub(super) struct Exception {
    pub(super) name: &'static str,
    pub(super) covers: fn(Harm) -> bool,
}

/// A handed-over connection is lost if its node goes down. A quiet client can hang too, but all clients here have sent a packet by then.
pub(super) const HOLDER_CRASHES: Exception = Exception {
    name: "HOLDER_CRASHES",
    covers: |harm| match harm {
        Harm::Loss(kind) => kind != Kind::Udp,
        Harm::Hang(_) | Harm::HandshakeLoss(_) | Harm::Unserved => false,
    },
};

/// During a false alarm, a handshake can be split over two nodes, and is reset.
pub(super) const FALSE_ALARM_HANDSHAKE: Exception = Exception {
    name: "FALSE_ALARM_HANDSHAKE",
    covers: |harm| matches!(harm, Harm::HandshakeLoss(_)),
};

/// During a false alarm, a UDP flow can reach another pod.
pub(super) const FALSE_ALARM_UDP: Exception = Exception {
    name: "FALSE_ALARM_UDP",
    covers: |harm| harm == Harm::Loss(Kind::Udp),
};

/// Harm that depends on chance in the control, so that one run may not show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Chance {
    None,
    /// A short connection is reset if it is open just then, and a UDP flow may reach another pod.
    IpMoves,
    /// Any connection may still be open, and a writer hangs unless it writes before the pod's interface is removed.
    PodExits,
    /// A short connection hangs if its request is acknowledged, but not answered yet.
    NodeCrashes,
}

impl Chance {
    fn may_lose(self, kind: Kind) -> bool {
        match self {
            Self::None => false,
            Self::IpMoves | Self::NodeCrashes => kind.is_short() || kind == Kind::Udp,
            Self::PodExits => true,
        }
    }

    fn may_hang(self, kind: Kind) -> bool {
        match self {
            Self::None | Self::IpMoves => false,
            Self::PodExits => kind == Kind::Writer,
            Self::NodeCrashes => kind.is_short(),
        }
    }
}

/// The harm that clients suffer with FerroLB's defaults, and not in the control's worst case.
pub(super) fn additional_harm(ours: &Outcome, control: &Outcome, chance: Chance) -> Vec<Harm> {
    let mut harms = Vec::new();
    for (&kind, ours) in &ours.by_kind {
        let control = &control.by_kind[&kind];
        let may_hang = control.hung > 0 || chance.may_hang(kind);
        let may_lose = control.lost + control.hung > 0 || chance.may_lose(kind);
        if ours.hung > 0 && !may_hang {
            harms.push(Harm::Hang(kind));
        }
        if ours.lost > ours.lost_handshakes && !may_lose {
            harms.push(Harm::Loss(kind));
        }
        if ours.lost_handshakes > 0 && !may_lose {
            harms.push(Harm::HandshakeLoss(kind));
        }
    }
    if ours.outage > control.outage + OUTAGE_MARGIN {
        harms.push(Harm::Unserved);
    }
    harms
}

#[test]
fn only_harm_beyond_the_control_counts() {
    let readers = |hung, lost, seconds| Outcome {
        by_kind: [(
            Kind::Reader,
            Experience {
                hung,
                lost,
                ..Experience::default()
            },
        )]
        .into(),
        outage: Duration::from_secs(seconds),
    };
    let (kept, reset, hung) = (readers(0, 0, 0), readers(0, 1, 0), readers(1, 0, 0));
    for (ours, control, expected) in [
        (&hung, &reset, Some(Harm::Hang(Kind::Reader))),
        (&reset, &kept, Some(Harm::Loss(Kind::Reader))),
        (&readers(0, 0, 20), &kept, Some(Harm::Unserved)),
        (&reset, &hung, None),
        (&hung, &hung, None),
        (&kept, &reset, None),
    ] {
        assert_eq!(
            additional_harm(ours, control, Chance::NodeCrashes),
            expected.as_slice()
        );
    }
}

#[test]
fn manual_lists_the_exceptions() {
    let manual = include_str!("../../../../docs/comparison.md");
    for Exception { name, .. } in [HOLDER_CRASHES, FALSE_ALARM_HANDSHAKE, FALSE_ALARM_UDP] {
        assert!(manual.contains(&format!("| `{name}` |")), "{name}");
    }
}
