//! Makes a history and its conditions from a seed.

use ferrolb_protocols::random::Random;

use super::checks::Format;
use super::conditions::{Conditions, Environment, Kind};
use super::event::{Deletion, Event};
use super::history::{DELETION, History};
use super::manifest::Manifest;

/// The environments differ in how often they are drawn.
const ENVIRONMENTS: [Environment; 8] = [
    Environment::Usual,
    Environment::Usual,
    Environment::Usual,
    Environment::Usual,
    Environment::Usual,
    Environment::ClosedGossipPort,
    Environment::NoMemberlist,
    Environment::SourceGuard,
];

impl History {
    pub(crate) fn random(seed: u64, kind: Kind) -> (Self, Conditions) {
        let mut random = Random::seeded(seed);
        let environment = ENVIRONMENTS[random.index(ENVIRONMENTS.len())];
        let manifests = [Manifest::Metallb, Manifest::ConfigMap, Manifest::Resources];
        let manifest = manifests[random.index(4).min(2)];
        let first = match manifest {
            Manifest::Resources if random.index(3) > 0 => Format::Resources,
            _ => Format::ConfigMap,
        };
        // A history takes time in proportion to its nodes, so most have few.
        let nodes = match random.index(16) {
            0 => 5 + random.index(8),
            1..=4 => 4,
            5..=7 => 2,
            _ => 3,
        };
        let events = random_events(&mut random, kind, manifest, nodes);
        let removes_node = events
            .iter()
            .any(|(event, _)| matches!(event, Event::RemoveNode));
        let mut history = Self {
            seed,
            manifest,
            // Only the fourth and fifth node have an IP in the pool.
            nodes: if removes_node {
                (nodes + 1).min(5)
            } else {
                nodes
            },
            first,
            events,
        };
        if history.has_cordon() {
            history.keep_settings();
        }
        let conditions = Conditions {
            kind,
            environment,
            ..Conditions::default()
        };
        (history, conditions)
    }

    /// Leaves out the deletions of the ConfigMap, which also holds the settings.
    pub(crate) fn keep_settings(&mut self) {
        self.events
            .retain(|(event, _)| !matches!(event, Event::Delete(Deletion::ConfigMap)));
    }
}

fn random_events(
    random: &mut Random,
    kind: Kind,
    manifest: Manifest,
    nodes: usize,
) -> Vec<(Event, u64)> {
    let count = match kind {
        Kind::OneAtATime => 1 + random.index(7),
        _ => 2 + random.index(8),
    };
    let mut events = Vec::new();
    while events.len() < count {
        let event = Event::random(random, manifest, nodes);
        let event = match kind {
            Kind::OneAtATime => event.alone(),
            _ => Some(event),
        };
        let pause = match &event {
            // Not close to the time when deletions take effect.
            Some(Event::Delete(_)) => DELETION + 20,
            // These faults last for the pause.
            Some(Event::Unplug(_) | Event::Delay(..) | Event::Refuse(..)) => random.below(20),
            _ if kind == Kind::OneAtATime => 0,
            // Objects that are deleted again at once have never been back, so two replacements would add up to a deletion.
            Some(Event::Replace(..)) => random.below(20).max(1),
            _ => random.below(20),
        };
        events.extend(event.map(|event| (event, pause)));
    }
    // After a `SKIPPED_REVISION`, a new controller accepts that ConfigMap, as it does with MetalLB's RBAC.
    if kind == Kind::AnyAtOnce && events.iter().any(|(event, _)| is_broken_update(event)) {
        events.retain(|(event, _)| !matches!(event, Event::Renumber));
    }
    events
}

fn is_broken_update(event: &Event) -> bool {
    match event {
        Event::Replace(.., Some(meanwhile)) => is_broken_update(meanwhile),
        event => matches!(event, Event::BreakControllerUpdate),
    }
}
