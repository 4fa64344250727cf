//! The setting `layer2.interfaces`, compared with the subnets of the node's interfaces.

use ferrolb_protocols::layer2::interfaces::{LanInterface, Link, LocalNetwork};

use super::*;

const EXCLUDED: &str = "interface-missing";
const OUTSIDE: &str = "outside-networks";

/// The node's interfaces with their IPs. The Service's IP is in the subnet of `lan`.
const INTERFACES: [(&str, Option<&str>); 4] = [
    ("lan", Some("10.0.1.200/24")),
    ("storage", Some("192.0.2.1/24")),
    ("slaac", Some("2001:db8::1/64")),
    ("bare", None),
];

/// The problems of a node that has the interfaces `present`, with these values of `layer2.interfaces` and `layer2.on-link-subnets`.
fn problems(present: &[&str], named: &[&str], on_link: &[&str]) -> Vec<&'static str> {
    let mut local = LocalNetwork::default();
    let mut announced_in = BTreeSet::new();
    for (index, (name, address)) in (1..).zip(INTERFACES) {
        if !present.contains(&name) {
            continue;
        }
        local.lan_interfaces.push(LanInterface {
            index,
            name: name.to_owned(),
            has_subnet: address.is_some(),
        });
        if let Some(address) = address {
            let address: IpNet = address.parse().unwrap();
            let has_carrier = true;
            local.links.insert(address, Link { index, has_carrier });
            announced_in.extend(named.contains(&name).then(|| address.trunc()));
        }
    }
    let mut host = Host::running();
    let mut source = config_map(Some(POOLS));
    let settings = format!("layer2: {{interfaces: {named:?}, on-link-subnets: {on_link:?}}}");
    source.settings = Some(settings.into());
    host.handle(Event::Change(Change::Config(source.into())));
    host.handle(Event::LocalNetwork(local));
    host.speaker.set_networks(start_of_time(), &announced_in);
    host.handle(endpoints("web", &["a"]));
    host.handle(super::local("web", &["10.0.1.1"]));
    host.problems()
        .map(|problem| problem.reason.code().as_str())
        .collect()
}

#[test]
fn excluding_the_interface_in_the_subnet_is_an_error_if_the_named_ones_have_other_subnets() {
    let all = INTERFACES.map(|(name, _)| name);
    for (named, expected) in [
        (&["storage"][..], &[EXCLUDED][..]),
        (&["storage", "slaac"], &[EXCLUDED]),
        (&["storage", "lan"], &[]),
        // This warning clears with the first request.
        (&["bare"], &[OUTSIDE]),
        (&["storage", "bare"], &[OUTSIDE]),
        (&["slaac"], &[OUTSIDE]),
    ] {
        assert_eq!(problems(&all, named, &[]), expected, "{named:?}");
    }
}

#[test]
fn subnet_that_is_declared_on_link_needs_no_interface() {
    let found = problems(&["lan", "storage"], &["storage"], &["10.0.1.0/24"]);
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn setting_is_not_blamed_if_no_interface_is_in_the_subnet() {
    assert_eq!(problems(&["storage"], &["storage"], &[]), [OUTSIDE]);
}
