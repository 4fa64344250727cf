use super::*;

const NEW: u8 = 100;
const GATEWAY: u8 = 1;
const OWN: u8 = 10;
/// A node whose speaker gossips its MAC address.
const MEMBER: u8 = 11;
/// A node without a speaker.
const NODE: u8 = 12;
const DEVICE: u8 = 99;

fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn mac(last: u8) -> MacAddr {
    MacAddr(2, 0, 0, 0, 0, last)
}

fn device(last: u8) -> ProbeResult {
    ProbeResult::Reply(Reply::Device(mac(last)))
}

/// The speaker and its subnet.
#[derive(Default)]
struct Lan {
    local: LocalNetwork,
    node_macs: BTreeMap<MacAddr, Arc<str>>,
    assigned: BTreeSet<IpAddr>,
    pool: BTreeSet<IpAddr>,
    awaited: BTreeSet<IpAddr>,
    /// The MAC addresses that reply for an IP.
    hosts: Vec<(IpAddr, MacAddr)>,
    /// Whether the gateway replies for every IP.
    has_proxy: bool,
    has_no_link: bool,
}

impl Surroundings for Lan {
    fn local_network(&self) -> &LocalNetwork {
        &self.local
    }

    fn is_assigned(&self, ip: IpAddr) -> bool {
        self.assigned.contains(&ip)
    }

    fn is_awaited(&self, ip: IpAddr) -> bool {
        self.awaited.contains(&ip)
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        self.pool.contains(&ip)
    }

    fn is_bgp_peer(&self, _: IpAddr) -> bool {
        false
    }

    fn is_node_mac(&self, mac: MacAddr) -> bool {
        self.node_macs.contains_key(&mac)
    }

    fn knows_macs_of(&self, node: &str) -> bool {
        self.node_macs.values().any(|known| **known == *node)
    }
}

struct Fixture {
    prober: Prober,
    lan: Lan,
    now: Instant,
    /// The batches that wait for replies, each with its end.
    batches: Vec<(Instant, Batch)>,
    /// One item for each request.
    sent: Vec<IpAddr>,
    proxies: Vec<MacAddr>,
}

impl Fixture {
    #[expect(clippy::disallowed_methods, reason = "the start of simulated time")]
    fn new(prefix_len: u8) -> Self {
        let lan = Lan {
            local: LocalNetwork {
                addresses: [(IpNet::new(ip(OWN), prefix_len).unwrap(), mac(OWN))].into(),
                gateways: [ip(GATEWAY)].into(),
                ..LocalNetwork::default()
            },
            node_macs: [(mac(MEMBER), "member".into())].into(),
            hosts: [GATEWAY, MEMBER, NODE]
                .map(|last| (ip(last), mac(last)))
                .into(),
            ..Lan::default()
        };
        Self {
            prober: Prober::new(Random::seeded(1)),
            lan,
            now: Instant::now(),
            batches: Vec::new(),
            sent: Vec::new(),
            proxies: Vec::new(),
        }
    }

    fn replies(&self, batch: &Batch) -> BTreeMap<IpAddr, Replies> {
        let replies = |probed: &IpAddr| {
            let owners = self.lan.hosts.iter().filter(|(ip, _)| ip == probed);
            let proxy = self.lan.has_proxy.then_some(mac(GATEWAY));
            let macs = owners.map(|(_, mac)| *mac).chain(proxy).collect();
            (*probed, Replies { macs, vip: None })
        };
        let ips = batch.ips.iter().filter(|_| !self.lan.has_no_link);
        ips.map(replies).collect()
    }

    /// Lets time pass, and returns the results.
    fn run(&mut self, millis: u64) -> Vec<(IpAddr, ProbeResult)> {
        let end = self.now + Duration::from_millis(millis);
        let mut results = Vec::new();
        loop {
            let now = self.now;
            let ended: Vec<_> = self.batches.extract_if(.., |(at, _)| *at <= now).collect();
            for (_, batch) in ended {
                let replies = self.replies(&batch);
                self.prober.finish_batch(batch, replies);
            }
            while let Some(output) = self.prober.poll(now, &self.lan) {
                match output {
                    Output::Send(batch) => {
                        let requests = batch.timing.requests as usize;
                        self.sent.extend(batch.ips.repeat(requests));
                        self.batches.push((now + batch.timing.timeout, batch));
                    }
                    Output::ListNodes(subnet) => {
                        let nodes = [(ip(MEMBER), "member".into()), (ip(NODE), "node".into())];
                        self.prober.set_nodes(subnet, nodes.into());
                    }
                    Output::Probed(new) => results.extend(new),
                    Output::NodeMacs(macs) => self.lan.node_macs.extend(macs),
                    Output::ProxyArp(_, mac) => self.proxies.push(mac),
                }
            }
            let ends = self.batches.iter().map(|(at, _)| *at);
            match ends.chain(self.prober.next_deadline(now)).min() {
                Some(next) if next <= end => self.now = next,
                _ => break,
            }
        }
        self.now = end;
        results
    }

    /// The result of a first probe.
    fn probe(&mut self, last: u8) -> ProbeResult {
        self.prober.start(self.now, ip(last));
        let results = self.run(1500);
        assert_eq!(results.len(), 1, "{results:?}");
        results[0].1
    }

    /// A Service waits for the IP [`NEW`], which a device has.
    fn watching() -> Self {
        let mut fixture = Self::new(24);
        fixture.lan.hosts.push((ip(NEW), mac(DEVICE)));
        fixture.lan.awaited.insert(ip(NEW));
        assert_eq!(fixture.probe(NEW), device(DEVICE));
        assert_eq!(fixture.run(10_000), []);
        fixture
    }
}

#[test]
fn tells_nodes_from_external_devices() {
    let node = |last| ProbeResult::Reply(Reply::Node(mac(last)));
    let cases: [(&[u8], _); 5] = [
        (&[], ProbeResult::NoReply),
        (&[MEMBER], node(MEMBER)),
        (&[NODE], node(NODE)),
        (&[DEVICE], device(DEVICE)),
        (&[MEMBER, NODE, DEVICE], device(DEVICE)),
    ];
    for (repliers, expected) in cases {
        let mut fixture = Fixture::new(24);
        let repliers = repliers.iter().map(|last| (ip(NEW), mac(*last)));
        fixture.lan.hosts.extend(repliers);
        assert_eq!(fixture.probe(NEW), expected);
        assert!(!fixture.sent.contains(&ip(MEMBER)), "gossip has told");
    }
    assert_eq!(Fixture::new(24).probe(OWN), node(OWN));
}

#[test]
fn proxy_is_reported_once_and_hides_neither_devices_nor_its_own_ip() {
    let mut fixture = Fixture::new(24);
    fixture.lan.has_proxy = true;
    fixture.lan.hosts.push((ip(NEW), mac(DEVICE)));
    assert_eq!(fixture.probe(50), ProbeResult::NoReply);
    fixture.run(61_000);
    assert_eq!(fixture.probe(NEW), device(DEVICE));
    let router = ProbeResult::Reply(Reply::Router(mac(GATEWAY)));
    assert_eq!(fixture.probe(GATEWAY), router);
    assert_eq!(fixture.proxies, [mac(GATEWAY)]);
    assert!(!fixture.lan.is_node_mac(mac(GATEWAY)));
}

#[test]
fn full_subnet_tells_a_proxy_from_a_device() {
    for (has_proxy, expected) in [(true, ProbeResult::NoReply), (false, device(DEVICE))] {
        let mut fixture = Fixture::new(29);
        fixture.lan.assigned.extend([9, 11, 12, 13].map(ip));
        fixture.lan.has_proxy = has_proxy;
        if !has_proxy {
            fixture.lan.hosts.push((ip(14), mac(DEVICE)));
        }
        assert_eq!(fixture.probe(14), expected);
    }
}

#[test]
fn device_is_gone_two_seconds_after_its_last_reply() {
    let mut fixture = Fixture::watching();
    let device = fixture.lan.hosts.pop().unwrap();
    assert_eq!(fixture.run(1000), []);
    fixture.lan.hosts.push(device);
    assert_eq!(fixture.run(10_000), [], "a few lost packets change nothing");
    fixture.lan.hosts.pop();
    assert_eq!(fixture.run(2300), [(ip(NEW), ProbeResult::NoReply)]);
}

#[test]
fn reply_expires_while_the_link_is_down() {
    let mut fixture = Fixture::watching();
    fixture.lan.has_no_link = true;
    assert_eq!(fixture.run(8000), []);
    assert_eq!(fixture.run(3000), [(ip(NEW), ProbeResult::NoReply)]);
}

#[test]
fn watch_answers_at_once_and_ends_when_no_service_waits() {
    let mut fixture = Fixture::watching();
    fixture.prober.start(fixture.now, ip(NEW));
    assert_eq!(fixture.run(0), [(ip(NEW), device(DEVICE))]);
    fixture.lan.awaited.clear();
    fixture.sent.clear();
    fixture.run(10_000);
    assert!(fixture.sent.is_empty());
    assert_eq!(fixture.prober.next_deadline(fixture.now), None);
}

#[test]
fn burst_is_paced_and_each_ip_gets_one_result_in_time() {
    let mut fixture = Fixture::new(24);
    for last in 100..200 {
        fixture.prober.start(fixture.now, ip(last));
    }
    let mut results = fixture.run(999);
    assert_eq!(fixture.sent.len(), 8);
    results.extend(fixture.run(501));
    let probed = results
        .iter()
        .filter(|(_, result)| *result == ProbeResult::NoReply);
    assert_eq!((probed.count(), results.len()), (MAX_PENDING_PROBES, 100));
}

#[test]
fn device_with_most_ips_of_the_subnet_is_no_proxy() {
    let range: Vec<u8> = (13..=30).collect();
    let scattered: Vec<u8> = (2..=30).filter(|last| last % 10 > 2).collect();
    for seed in 0..100 {
        for (lasts, is_pool) in [(&range, false), (&scattered, true)] {
            let mut fixture = Fixture::new(27);
            fixture.prober = Prober::new(Random::seeded(seed));
            for last in lasts {
                fixture.lan.hosts.push((ip(*last), mac(DEVICE)));
                fixture.lan.pool.extend(is_pool.then(|| ip(*last)));
            }
            assert_eq!(fixture.probe(15), device(DEVICE), "seed {seed}");
        }
    }
}

#[test]
fn device_that_failed_the_proxy_test_passes_it_only_as_a_real_proxy() {
    let mut fixture = Fixture::watching();
    let sampled = fixture.sent.clone();
    let others = (20..255).map(ip).filter(|ip| !sampled.contains(ip));
    fixture.lan.hosts.extend(others.map(|ip| (ip, mac(DEVICE))));
    assert_eq!(fixture.run(3_600_000), []);
    fixture
        .lan
        .hosts
        .extend((1..255).map(|last| (ip(last), mac(DEVICE))));
    assert_eq!(fixture.run(610_000), [(ip(NEW), ProbeResult::NoReply)]);
}
