//! Thousands of Services: what an event does not concern stays untouched, and what is remembered stays small.

use super::*;

const SERVICES: u32 = 4_000;
const NODES: u32 = 20;

const WIDE: &str = "address-pools:\n- {name: wide, protocol: layer2, addresses: [10.1.0.0/16]}\n";

fn address(number: u32) -> IpAddr {
    IpAddr::from((0x0a01_0000 + number).to_be_bytes())
}

/// A speaker on `n0` of twenty nodes that knows all Services with three endpoints each.
fn crowd() -> Host {
    let mut host = Host::new("n0");
    host.handle(config(WIDE));
    host.handle(Event::Change(Change::Speakers(Some(
        SpeakerPods::ready_on(live(NODES)),
    ))));
    for number in 0..SERVICES {
        let name = format!("s{number}");
        cluster(&name, &[&address(number).to_string()]).apply(&mut host.speaker, host.now);
        let nodes = [0, 1, 2].map(|step| format!("n{}", (number + step) % NODES));
        let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
        endpoints(&name, &nodes).apply(&mut host.speaker, host.now);
    }
    host.handle(Event::Start);
    host.clear();
    host
}

fn live(nodes: u32) -> BTreeSet<Arc<str>> {
    (0..nodes).map(|node| format!("n{node}").into()).collect()
}

#[test]
fn failed_node_moves_only_its_services() {
    let mut host = crowd();
    let before = host.addresses.clone();
    let share = before.len();
    assert!(
        (150..=250).contains(&share),
        "{share} of {SERVICES} on one of 20"
    );
    let mut left = live(NODES);
    left.remove("n7");
    host.handle(Event::Change(Change::Speakers(Some(
        SpeakerPods::ready_on(left),
    ))));
    let gained: Vec<IpAddr> = host.addresses.difference(&before).copied().collect();
    assert!(host.addresses.is_superset(&before));
    assert!((1..60).contains(&gained.len()), "{}", gained.len());
    assert_eq!(host.commands.len(), gained.len());
    assert_eq!(host.events.len(), gained.len());
    for ip in gained {
        let ip = ip.to_string();
        let first = live(NODES)
            .into_iter()
            .min_by_key(|node| plain_hash(node, &ip));
        assert_eq!(first.as_deref(), Some("n7"));
    }
    host.handle(Event::Change(Change::Speakers(Some(
        SpeakerPods::ready_on(live(NODES)),
    ))));
    assert_eq!(host.addresses, before);
}

#[test]
fn event_affects_only_its_service() {
    let mut host = crowd();
    let ours = host.speaker.announcements().next().unwrap();
    let name = ours.service.name().to_owned();
    host.handle(endpoints(&name, &["n1"]));
    host.assert_no_effects();
    host.handle(endpoints(&name, &[]));
    assert_eq!(host.commands, [Command::Withdraw(ours.ip)]);
    host.clear();
    host.handle(config(
        &WIDE.replace("10.1.0.0/16", "10.1.0.0/17, 10.1.128.0/17"),
    ));
    assert_eq!(host.commands, []);
    assert_eq!(host.events, []);
}
