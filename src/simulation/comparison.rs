//! "Never worse than MetalLB": the rule by which a history is compared with its control, the same history with `defaults: metallb`.
//!
//! No client hangs that recovers in the control, no client is reset more often than in the control, and no Service is unserved for longer.
//! The exceptions are the constants here. `docs/comparison.md` lists the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// An IP that a device, a gateway or another node uses is withheld. Services then get other IPs than in the control.
pub(super) const IP_IN_USE: &str = "IP_IN_USE";

/// A connection is lost if its node goes down or is unreachable for over 5 s, also if that node has only handed the IP over. A reader then
/// hangs, unless the node shuts down in order while its speaker runs, packets flow and the API server replies.
pub(super) const HOLDER_CRASHES: &str = "HOLDER_CRASHES";

/// An IP leaves or avoids a node without a link to the clients, where MetalLB leaves the Service unserved. It avoids the node for another 35 s
/// after the link has returned. From then on, the faults of another node than in the control affect the IP.
pub(super) const NO_LINK: &str = "NO_LINK";

/// While a node is mistaken for dead, two nodes can announce an IP, and a connection that is just being opened can be reset.
pub(super) const FALSE_ALARM_HANDSHAKE: &str = "FALSE_ALARM_HANDSHAKE";

/// The settings of the control.
pub(super) const CONTROL: &str = "{defaults: metallb, assignment: {conflict-detection: false}}";

/// Pauses that differ by less are alike.
const JITTER: Duration = Duration::from_millis(1200);

/// Memberlist's timeout, whose length depends on chance. A control that has waited for it counts with the worst case.
const SHORTEST_DETECTION: Duration = Duration::from_secs(4);
pub(super) const LONGEST_DETECTION: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    /// Opens a connection for each request. Its pauses are the times in which the Service is unserved.
    Short,
    /// Sends requests on a connection whose port a short one has just used.
    ReusesPort,
    Asks,
    Reads,
    Writes,
    Idle,
}

impl Client {
    pub(super) const LONG_LIVED: [Self; 5] = [
        Self::ReusesPort,
        Self::Asks,
        Self::Reads,
        Self::Writes,
        Self::Idle,
    ];
}

/// What the unluckiest clients of one IP have experienced.
#[derive(Debug, Default)]
pub(super) struct Experience {
    /// The longest time without progress, by [`Client`].
    pauses: [Duration; 6],
    resets: [u32; 6],
    /// The connections that were reset although their node and their pod were alive.
    pub(super) losses: Vec<String>,
    /// The Services that have had the IP.
    pub(super) services: BTreeSet<String>,
    pub(super) exception: Option<&'static str>,
}

impl Experience {
    pub(super) fn pause(&self, client: Client) -> Duration {
        self.pauses[client as usize]
    }

    pub(super) fn record_pause(&mut self, client: Client, pause: Duration) {
        self.pauses[client as usize] = self.pause(client).max(pause);
    }

    pub(super) fn record_resets(&mut self, client: Client, resets: u32) {
        self.resets[client as usize] = self.resets[client as usize].max(resets);
    }

    /// If all speakers restart, the order of their starts decides how often an IP moves. At worst, each takes it from the one before.
    /// There are too many orders to find that case by repeating the control.
    pub(super) fn assume_worst_joint_restarts(&mut self, restarts: usize, nodes: usize) {
        let moves = u32::try_from(restarts * nodes).unwrap();
        for client in Client::LONG_LIVED {
            self.resets[client as usize] += moves;
        }
    }

    /// How the clients fare worse than in the worst of these controls.
    fn disadvantage(&self, controls: &[&Self]) -> Option<String> {
        let has = |exception| {
            let mut all = controls.iter().copied().chain([self]);
            all.any(|one| one.exception == Some(exception))
        };
        if has(IP_IN_USE) || controls.iter().any(|one| one.services != self.services) {
            return None;
        }
        let worst_pause = |client| {
            let pauses = controls.iter().map(|control| control.pause(client));
            match pauses.max().unwrap_or_default() {
                pause if pause >= SHORTEST_DETECTION => pause.max(LONGEST_DETECTION),
                pause => pause,
            }
        };
        let mut clients = [Client::Short].into_iter().chain(Client::LONG_LIVED);
        clients.find_map(|client| {
            // An open connection waits for the verdict on a holder that is unreachable. That does not count as a hang.
            let tolerance = match client {
                Client::Short if !has(NO_LINK) => JITTER,
                _ => LONGEST_DETECTION,
            };
            // A client that the control resets waits until the Service is served again.
            let control = worst_pause(client).max(worst_pause(Client::Short));
            let pause = self.pause(client);
            if pause > control + tolerance {
                return Some(format!(
                    "{client:?} pauses for {pause:?}, in the control for {control:?}"
                ));
            }
            let control = controls.iter().map(|one| one.resets[client as usize]).max();
            let (resets, control) = (self.resets[client as usize], control.unwrap_or_default());
            (resets > control && !has(NO_LINK)).then(|| {
                format!("{client:?} is reset {resets} times, in the control {control} times")
            })
        })
    }
}

/// Compares a run with as many runs of its control as it takes to find one that is as bad. Most runs need none.
pub(super) fn compare(
    ours: &BTreeMap<IpAddr, Experience>,
    mut run_control: impl Iterator<Item = BTreeMap<IpAddr, Experience>>,
) -> Result<(), String> {
    let mut controls: Vec<BTreeMap<IpAddr, Experience>> = Vec::new();
    // The control has given this IP to no Service.
    let unused = Experience::default();
    loop {
        let disadvantage = ours.iter().find_map(|(ip, experience)| {
            let of_ip = controls.iter().map(|all| all.get(ip).unwrap_or(&unused));
            let disadvantage = experience.disadvantage(&of_ip.collect::<Vec<_>>())?;
            Some(format!("worse than MetalLB for {ip}: {disadvantage}"))
        });
        let Some(disadvantage) = disadvantage else {
            return Ok(());
        };
        controls.push(run_control.next().ok_or(disadvantage)?);
    }
}

#[test]
fn manual_lists_the_exceptions() {
    let page = include_str!("../../docs/comparison.md");
    for name in [IP_IN_USE, HOLDER_CRASHES, NO_LINK, FALSE_ALARM_HANDSHAKE] {
        assert!(page.contains(&format!("| `{name}` |")), "{name}");
    }
}
