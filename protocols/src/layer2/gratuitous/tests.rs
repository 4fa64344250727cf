use super::*;

const ETH0: ResponderId = ResponderId {
    interface: 2,
    protocol: Protocol::Arp,
};
const ETH0_V6: ResponderId = ResponderId {
    interface: 2,
    protocol: Protocol::Ndp,
};
const ETH1: ResponderId = ResponderId {
    interface: 3,
    protocol: Protocol::Arp,
};

/// When each packet of an announcement is sent, in milliseconds.
const TIMES: [u64; 5] = [0, 1100, 2200, 3300, 4400];

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

struct Simulation {
    start: Instant,
    gratuitous: GratuitousScheduler,
    /// With milliseconds since the start.
    sent: Vec<(u64, Packet)>,
}

impl Simulation {
    #[expect(clippy::disallowed_methods, reason = "the start of simulated time")]
    fn new(responders: &[ResponderId]) -> Self {
        let start = Instant::now();
        let mut gratuitous = GratuitousScheduler::new(start);
        for responder in responders {
            gratuitous.link_up(start, *responder);
        }
        Self {
            start,
            gratuitous,
            sent: Vec::new(),
        }
    }

    fn poll(&mut self, ms: u64) {
        let now = self.start + Duration::from_millis(ms);
        while let Some(packet) = self.gratuitous.poll(now) {
            self.sent.push((ms, packet));
        }
    }

    fn run_until(&mut self, end: u64) {
        while let Some(deadline) = self.gratuitous.next_deadline() {
            let ms = u64::try_from((deadline - self.start).as_millis()).unwrap();
            if ms > end {
                break;
            }
            self.poll(ms);
        }
    }

    /// Runs until `ms`, changes something, and sends what is due.
    fn at(&mut self, ms: u64, change: impl FnOnce(&mut GratuitousScheduler, Instant)) {
        self.run_until(ms);
        change(&mut self.gratuitous, self.start + Duration::from_millis(ms));
        self.poll(ms);
    }

    fn announce(&mut self, ms: u64, ip: IpAddr) {
        self.at(ms, |gratuitous, now| gratuitous.announce(now, ip));
    }

    /// Announces 10,000 addresses at the start.
    fn announce_many(&mut self) -> Vec<IpAddr> {
        let addresses = (0..10_000).map(|low| std::net::Ipv4Addr::from(0x0a00_0000 + low).into());
        let addresses: Vec<IpAddr> = addresses.collect();
        self.at(0, |gratuitous, now| {
            addresses
                .iter()
                .for_each(|ip| gratuitous.announce(now, *ip));
        });
        addresses
    }

    fn times(&self, ip: IpAddr, responder: ResponderId) -> Vec<u64> {
        let wanted = Packet {
            ip,
            responder,
            kind: PacketKind::Announcement,
        };
        let sent = self.sent.iter().filter(|(_, packet)| *packet == wanted);
        sent.map(|(ms, _)| *ms).collect()
    }
}

#[test]
fn announces_five_times_on_each_interface() {
    let mut simulation = Simulation::new(&[ETH0, ETH0_V6, ETH1]);
    for ms in [0, 0, 500, 1100, 20_000] {
        simulation.announce(ms, ip("192.0.2.1"));
    }
    simulation.announce(20_000, ip("2001:db8::1"));
    simulation.run_until(60_000);
    for responder in [ETH0, ETH1] {
        assert_eq!(simulation.times(ip("192.0.2.1"), responder), TIMES);
        assert_eq!(simulation.times(ip("2001:db8::1"), responder), []);
    }
    assert_eq!(
        simulation.times(ip("2001:db8::1"), ETH0_V6),
        TIMES.map(|ms| ms + 20_000)
    );
    assert_eq!(simulation.gratuitous.next_deadline(), None);
}

#[test]
fn sends_arp_reply_each_round_and_one_probe() {
    let mut simulation = Simulation::new(&[ETH0, ETH0_V6]);
    simulation.announce(0, ip("192.0.2.1"));
    simulation.announce(0, ip("2001:db8::1"));
    simulation.run_until(60_000);
    for responder in [ETH0, ETH0_V6] {
        let sent = simulation
            .sent
            .iter()
            .filter(|(_, packet)| packet.responder == responder);
        let sent: Vec<(u64, PacketKind)> = sent.map(|(ms, packet)| (*ms, packet.kind)).collect();
        let mut want = Vec::new();
        for ms in TIMES {
            want.extend((ms == 2200).then_some((ms, PacketKind::Probe)));
            want.push((ms, PacketKind::Announcement));
            want.extend((responder == ETH0).then_some((ms, PacketKind::Reply)));
        }
        assert_eq!(sent, want);
    }
}

#[test]
fn stops_when_address_is_withdrawn() {
    let mut simulation = Simulation::new(&[ETH0]);
    let address = ip("192.0.2.1");
    simulation.announce(0, address);
    simulation.at(1500, |gratuitous, _| gratuitous.withdraw(address));
    simulation.run_until(10_000);
    assert_eq!(simulation.times(address, ETH0), [0, 1100]);
    simulation.announce(10_000, address);
    simulation.at(10_100, |gratuitous, _| gratuitous.withdraw(address));
    simulation.announce(10_200, address);
    simulation.run_until(60_000);
    let again = [10_000, 10_200, 11_300, 12_400, 13_500, 14_600];
    assert_eq!(simulation.times(address, ETH0)[2..], again);
}

#[test]
fn announces_all_addresses_when_link_comes_up() {
    let mut simulation = Simulation::new(&[ETH0]);
    let address = ip("192.0.2.1");
    simulation.announce(0, address);
    simulation.at(1500, |gratuitous, now| gratuitous.link_up(now, ETH1));
    simulation.at(1500, |gratuitous, now| gratuitous.link_up(now, ETH0));
    simulation.run_until(60_000);
    assert_eq!(simulation.times(address, ETH1), TIMES.map(|ms| ms + 1500));
    let restarted = [0, 1100, 1500, 2600, 3700, 4800, 5900];
    assert_eq!(simulation.times(address, ETH0), restarted);
}

#[test]
fn stops_when_link_goes_down() {
    let mut simulation = Simulation::new(&[ETH0, ETH1]);
    simulation.announce(0, ip("192.0.2.1"));
    simulation.at(100, |gratuitous, _| gratuitous.link_down(ETH0));
    simulation.run_until(60_000);
    assert_eq!(simulation.times(ip("192.0.2.1"), ETH0), [0]);
    assert_eq!(simulation.times(ip("192.0.2.1"), ETH1), TIMES);
}

#[test]
fn announces_10000_addresses_before_any_repetition() {
    let mut simulation = Simulation::new(&[ETH0]);
    let addresses = simulation.announce_many();
    assert_eq!(
        simulation.sent.len(),
        usize::try_from(BURST).unwrap(),
        "paced"
    );
    simulation.run_until(60_000);
    let (first, rest) = simulation.sent.split_at(10_000);
    let mut announced: Vec<IpAddr> = first.iter().map(|(_, packet)| packet.ip).collect();
    announced.sort_unstable();
    assert_eq!(announced, addresses);
    assert!(
        first
            .iter()
            .all(|(ms, packet)| *ms <= 100 && packet.kind == PacketKind::Announcement)
    );
    let (replies, rest) = rest.split_at(10_000);
    assert!(
        replies
            .iter()
            .all(|(ms, packet)| *ms <= 200 && packet.kind == PacketKind::Reply)
    );
    assert_eq!(rest.len(), 90_000, "four rounds and one of probes");
}

#[test]
fn announces_new_address_before_replies_and_repetitions() {
    for ms in [150, 1150] {
        let mut simulation = Simulation::new(&[ETH0]);
        simulation.announce_many();
        simulation.announce(ms, ip("192.0.2.1"));
        simulation.run_until(60_000);
        let times = simulation.times(ip("192.0.2.1"), ETH0);
        assert_eq!(times.len(), 5);
        assert!(times[0] <= ms + 1, "announced at {} ms", times[0]);
    }
}

#[test]
fn refreshes_10000_addresses_evenly() {
    let mut simulation = Simulation::new(&[ETH0, ETH0_V6, ETH1]);
    let addresses = simulation.announce_many();
    simulation.run_until(60_000);
    simulation.sent.clear();
    let every = |seconds| Some(Duration::from_secs(seconds));
    simulation.at(60_000, |gratuitous, now| {
        gratuitous.refresh_every(now, every(60));
    });
    simulation.run_until(119_999);
    // Every 6 ms one address, on both interfaces.
    let mut sent = BTreeMap::<u64, Vec<Packet>>::new();
    for (ms, packet) in simulation.sent.drain(..) {
        assert_eq!(packet.kind, PacketKind::Announcement);
        sent.entry(ms).or_default().push(packet);
    }
    assert!(sent.keys().copied().eq((60_000..120_000).step_by(6)));
    for (packets, ip) in sent.values().zip(&addresses) {
        let mut interfaces: Vec<_> = packets
            .iter()
            .map(|packet| (packet.ip, packet.responder))
            .collect();
        interfaces.sort_unstable();
        assert_eq!(interfaces, [(*ip, ETH0), (*ip, ETH1)]);
    }
    simulation.at(120_000, |gratuitous, now| {
        gratuitous.refresh_every(now, None)
    });
    assert_eq!(simulation.gratuitous.next_deadline(), None);
}

#[test]
fn refreshes_only_announced_addresses() {
    let mut simulation = Simulation::new(&[ETH0]);
    simulation.at(0, |gratuitous, now| {
        gratuitous.refresh_every(now, Some(Duration::from_secs(10)));
    });
    assert_eq!(simulation.gratuitous.next_deadline(), None);
    let [first, second] = ["192.0.2.1", "192.0.2.2"].map(ip);
    simulation.announce(20_000, first);
    simulation.announce(20_000, second);
    simulation.at(60_000, |gratuitous, _| gratuitous.withdraw(first));
    simulation.sent.clear();
    simulation.run_until(89_999);
    assert_eq!(simulation.times(first, ETH0).len(), 0);
    assert_eq!(simulation.times(second, ETH0).len(), 3);
}

#[test]
fn sends_nothing_between_the_claim_of_the_next_owner_and_the_withdrawal() {
    let address = ip("192.0.2.1");
    let mut simulation = Simulation::new(&[ETH0]);
    simulation.announce(0, address);
    simulation.at(1000, |gratuitous, now| gratuitous.claim(now, address));
    simulation.at(1500, |gratuitous, _| gratuitous.withdraw(address));
    simulation.run_until(20_000);
    assert_eq!(simulation.times(address, ETH0), [0]);
}

#[test]
fn constant_claims_only_delay_the_rounds() {
    let address = ip("192.0.2.1");
    let mut simulation = Simulation::new(&[ETH0]);
    simulation.announce(0, address);
    for ms in (100..20_000).step_by(100) {
        simulation.at(ms, |gratuitous, now| gratuitous.claim(now, address));
    }
    assert_eq!(simulation.times(address, ETH0).len(), TIMES.len());
}

#[test]
fn announcing_again_replaces_the_remaining_rounds() {
    let address = ip("192.0.2.1");
    let mut simulation = Simulation::new(&[ETH0]);
    simulation.announce(0, address);
    simulation.at(500, GratuitousScheduler::announce_again);
    simulation.run_until(20_000);
    let times = simulation.times(address, ETH0);
    assert_eq!(times[1..], TIMES.map(|ms| 500 + ms));
}

#[test]
fn repeats_an_address_only_after_its_last_round() {
    let mut simulation = Simulation::new(&[ETH0_V6]);
    let (start, address) = (simulation.start, ip("fd00::1"));
    simulation.gratuitous.announce(start, address);
    for ms in [2300, 10_000] {
        simulation.run_until(ms);
        let now = start + Duration::from_millis(ms);
        simulation.gratuitous.repeat(now, address);
        simulation.gratuitous.repeat(now, ip("fd00::2"));
    }
    simulation.run_until(60_000);
    let times: Vec<u64> = simulation
        .sent
        .iter()
        .filter(|(_, packet)| packet.kind == PacketKind::Announcement)
        .map(|(ms, _)| *ms)
        .collect();
    assert_eq!(times, [TIMES, TIMES.map(|ms| ms + 10_000)].concat());
}
