use std::net::Ipv4Addr;

use super::*;
use crate::layer2::Protocol;

const ETH0: ResponderId = ResponderId {
    interface: 2,
    protocol: Protocol::Arp,
};
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 5));
const OTHER: MacAddr = MacAddr(2, 0, 0, 0, 0, 9);

struct Simulation {
    now: Instant,
    conflicts: Conflicts,
    /// The other host answers probes.
    is_claimed: bool,
    reported: usize,
    resolved: usize,
    announced: usize,
}

impl Simulation {
    #[expect(clippy::disallowed_methods, reason = "the start of simulated time")]
    fn new(is_claimed: bool) -> Self {
        let mut simulation = Self {
            now: Instant::now(),
            conflicts: Conflicts::default(),
            is_claimed,
            reported: 0,
            resolved: 0,
            announced: 0,
        };
        simulation.claim();
        simulation
    }

    fn claim(&mut self) {
        let is_conflict = self.conflicts.claim(self.now, ADDRESS, ETH0, OTHER);
        self.reported += usize::from(is_conflict);
    }

    fn run_for(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while let Some(due) = self.conflicts.next_deadline().filter(|due| *due <= end) {
            assert!(due >= self.now);
            self.now = due;
            for output in self.conflicts.poll(due) {
                match output {
                    Output::Probe(ip, responder) => {
                        assert_eq!((ip, responder), (ADDRESS, ETH0));
                        if self.is_claimed {
                            self.claim();
                        }
                    }
                    Output::Resolved => self.resolved += 1,
                    Output::Announce(ip) => {
                        assert_eq!(ip, ADDRESS);
                        self.announced += 1;
                    }
                }
            }
        }
        self.now = end;
    }
}

#[test]
fn short_overlap_is_not_a_conflict() {
    let mut simulation = Simulation::new(false);
    simulation.run_for(1);
    simulation.claim();
    simulation.run_for(60);
    assert_eq!((simulation.reported, simulation.resolved), (0, 0));
    assert_eq!(simulation.conflicts.next_deadline(), None);
}

#[test]
fn reports_conflict_once_until_resolved() {
    let mut simulation = Simulation::new(true);
    simulation.run_for(4);
    assert_eq!(simulation.reported, 1);
    simulation.run_for(3600);
    assert_eq!((simulation.reported, simulation.resolved), (1, 0));
    let conflicts: Vec<_> = simulation.conflicts.iter().collect();
    assert_eq!(conflicts, [(ADDRESS, ETH0, OTHER)]);
    simulation.is_claimed = false;
    simulation.run_for(14);
    assert_eq!((simulation.reported, simulation.resolved), (1, 1));
    assert_eq!(simulation.conflicts.iter().count(), 0);
}

#[test]
fn reports_a_host_with_changing_mac_addresses_once() {
    let mut simulation = Simulation::new(false);
    for number in 0..250 {
        simulation.run_for(1);
        let mac = MacAddr(2, 0, 0, 0, 1, number);
        let is_conflict = simulation
            .conflicts
            .claim(simulation.now, ADDRESS, ETH0, mac);
        simulation.reported += usize::from(is_conflict);
    }
    assert_eq!((simulation.reported, simulation.resolved), (1, 0));
}

#[test]
fn stops_probing_withdrawn_address() {
    let mut simulation = Simulation::new(true);
    simulation.run_for(4);
    simulation.conflicts.withdraw(ADDRESS);
    assert_eq!(simulation.conflicts.next_deadline(), None);
}

#[test]
fn limits_number_of_claims() {
    let mut simulation = Simulation::new(true);
    for number in 0..10_000_u32 {
        let ip = IpAddr::from(Ipv4Addr::from(0x0b00_0000 + number));
        simulation.conflicts.claim(simulation.now, ip, ETH0, OTHER);
    }
    assert_eq!(simulation.conflicts.claims.len(), MAX_CLAIMS);
}

#[test]
fn announces_again_only_when_a_claim_has_ended() {
    let mut brief = Simulation::new(false);
    brief.run_for(3);
    assert_eq!(brief.announced, 1);

    let mut lasting = Simulation::new(true);
    lasting.run_for(3600);
    assert_eq!(lasting.announced, 0);
    lasting.is_claimed = false;
    lasting.run_for(3600);
    assert_eq!(lasting.announced, 1);
}

#[test]
fn exchange_with_a_device_that_ignores_probes_ends() {
    // The delay of a device that defends its address, and that of another speaker.
    for reaction in [0, 19] {
        let mut simulation = Simulation::new(false);
        for _ in 0..600 {
            let before = simulation.announced;
            simulation.run_for(1);
            if simulation.announced > before {
                simulation.run_for(reaction);
                simulation.claim();
            }
        }
        assert_eq!(simulation.announced, 2);
        // A claim that follows a long pause does not count as a reply to this speaker's announcement.
        simulation.claim();
        simulation.run_for(3);
        assert_eq!(simulation.announced, 3);
    }
}
