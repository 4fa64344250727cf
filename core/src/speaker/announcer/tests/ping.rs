//! Ping and `loadBalancerSourceRanges`.

use super::*;

const IP: &str = "10.0.1.1";
const OFFICE: &str = "192.0.2.0/24";
const VPN: &str = "198.51.100.0/24";

fn subnets(ranges: &[&str]) -> Vec<IpNet> {
    ranges.iter().map(|range| range.parse().unwrap()).collect()
}

fn restricted(name: &str, address: &str, ranges: &[&str]) -> Event {
    Event::Change(Change::Service(Box::new(Service {
        has_source_ranges: true,
        source_ranges: subnets(ranges),
        ..service(name, &[address])
    })))
}

fn only(address: &str, ranges: &[&str]) -> Command {
    Command::RestrictPing(ip(address), Some(subnets(ranges).into()))
}

fn everybody(address: &str) -> Command {
    Command::RestrictPing(ip(address), None)
}

fn commands_after(host: &mut Host, event: Event) -> Vec<Command> {
    host.clear();
    host.handle(event);
    host.commands.clone()
}

#[test]
fn restriction_lasts_longer_than_the_announcement() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    assert_eq!(
        commands_after(&mut host, restricted("web", IP, &[OFFICE])),
        [only(IP, &[OFFICE]), Command::Announce(ip(IP))]
    );
    assert_eq!(
        commands_after(&mut host, restricted("web", IP, &[OFFICE])),
        []
    );
    assert_eq!(
        commands_after(&mut host, Event::Change(Change::ServiceDeleted(key("web")))),
        [Command::Withdraw(ip(IP)), everybody(IP)]
    );
}

#[test]
fn restriction_follows_the_ranges_and_the_ip() {
    let mut host = Host::running();
    let bgp_ip = "10.0.9.1";
    for (event, expected) in [
        (cluster("web", &[IP]), vec![]),
        (restricted("web", IP, &[OFFICE]), vec![only(IP, &[OFFICE])]),
        (restricted("web", IP, &[VPN]), vec![only(IP, &[VPN])]),
        // None of the ranges is valid.
        (restricted("web", IP, &[]), vec![only(IP, &[])]),
        (
            restricted("web", bgp_ip, &[VPN]),
            vec![only(bgp_ip, &[VPN]), everybody(IP)],
        ),
        (cluster("web", &[bgp_ip]), vec![everybody(bgp_ip)]),
    ] {
        assert_eq!(commands_after(&mut host, event), expected);
    }
}

#[test]
fn shared_ip_replies_to_the_clients_of_each_service() {
    let mut host = Host::running();
    let deleted = |name| Event::Change(Change::ServiceDeleted(key(name)));
    for (event, expected) in [
        (restricted("web", IP, &[OFFICE]), only(IP, &[OFFICE])),
        (restricted("ssh", IP, &[VPN]), only(IP, &[OFFICE, VPN])),
        (cluster("dns", &[IP]), everybody(IP)),
        (deleted("dns"), only(IP, &[OFFICE, VPN])),
        (deleted("web"), only(IP, &[VPN])),
    ] {
        assert_eq!(commands_after(&mut host, event), [expected]);
    }
}
