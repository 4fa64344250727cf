use ferrolb_core::view::{KubernetesEvent, StatusWrite};

use super::*;
use crate::cluster::WriteError;

const NEW: u8 = 100;
const GATEWAY: u8 = 1;
const OWN: u8 = 10;
const MEMBER: u8 = 11;
/// Its speaker is not a member.
const NODE: u8 = 12;
/// The MAC address of a node's second interface, which only gossip tells.
const GOSSIPED: u8 = 13;

fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn mac(last: u8) -> MacAddr {
    MacAddr(2, 0, 0, 0, 0, last)
}

#[derive(Clone)]
struct Nodes;

impl Cluster for Nodes {
    async fn write_status(&self, _: StatusWrite) -> Result<(), WriteError> {
        Ok(())
    }

    fn record(&self, _: KubernetesEvent) {}

    async fn node_addresses(&self) -> Vec<IpAddr> {
        vec![ip(NODE)]
    }
}

/// A subnet in which `repliers` reply for the IP [`NEW`], and perhaps the gateway for everything.
fn subnet(repliers: &'static [u8], has_proxy: bool) -> Probes {
    Probes::new(Arc::new(move |ips, _| {
        let replies = |probed: IpAddr| {
            let owners = [GATEWAY, MEMBER, NODE].into_iter();
            let macs = owners
                .filter(|owner| ip(*owner) == probed)
                .chain(repliers.iter().copied().filter(|_| probed == ip(NEW)))
                .chain(has_proxy.then_some(GATEWAY));
            let macs = macs.map(mac).collect();
            (probed, Replies { macs, vip: None })
        };
        Box::pin(std::future::ready(ips.into_iter().map(replies).collect()))
    }))
}

async fn probe(probes: &mut Probes, last: u8) -> Vec<Event> {
    probes.waiting.insert(ip(last));
    let surroundings = Surroundings {
        local: LocalNetwork {
            addresses: [(IpNet::new(ip(OWN), 24).unwrap(), mac(OWN))].into(),
            gateways: [ip(GATEWAY)].into(),
            ..LocalNetwork::default()
        },
        node_macs: [mac(GOSSIPED)].into(),
        members: vec![ip(MEMBER)],
        is_assigned: &|_| false,
    };
    probes.start(Nodes, surroundings);
    probes.next().await
}

fn probed(last: u8, reply: Option<Reply>) -> Event {
    let result = reply.map_or(ProbeResult::NoReply, ProbeResult::Reply);
    Event::Probed(vec![(ip(last), result)])
}

#[tokio::test]
async fn tells_nodes_from_external_devices() {
    let cases: [(&[u8], _); 6] = [
        (&[], None),
        (&[MEMBER], Some(Reply::Node(mac(MEMBER)))),
        (&[NODE], Some(Reply::Node(mac(NODE)))),
        (&[GOSSIPED], Some(Reply::Node(mac(GOSSIPED)))),
        (&[99], Some(Reply::Device(mac(99)))),
        (&[MEMBER, NODE, 99], Some(Reply::Device(mac(99)))),
    ];
    for (repliers, expected) in cases {
        let events = probe(&mut subnet(repliers, false), NEW).await;
        assert_eq!(events, [probed(NEW, expected)]);
    }
    let events = probe(&mut subnet(&[], false), OWN).await;
    assert_eq!(events, [probed(OWN, Some(Reply::Node(mac(OWN))))]);
}

#[tokio::test]
async fn proxy_is_reported_once_and_hides_neither_devices_nor_its_own_ip() {
    let mut probes = subnet(&[99], true);
    let warning = Event::ProxyArp("192.0.2.0/24".parse().unwrap(), mac(GATEWAY));
    assert_eq!(probe(&mut probes, 50).await, [probed(50, None), warning]);
    for (last, device) in [(NEW, 99), (GATEWAY, GATEWAY)] {
        let expected = probed(last, Some(Reply::Device(mac(device))));
        assert_eq!(probe(&mut probes, last).await, [expected]);
    }
}

#[test]
fn samples_are_distinct_unused_host_addresses() {
    let subnet = "192.0.2.0/29".parse().unwrap();
    let mut samples = random_ips(subnet, |sample| sample > ip(3));
    samples.sort();
    assert_eq!(samples, [ip(4), ip(5), ip(6)]);
    assert_eq!(random_ips(subnet, |sample| sample > ip(5)), [ip(6)]);
}
