//! The BGP sessions while the configuration changes between the ConfigMap and the custom resources of `migrate convert`.

use ferrolb_compat::Format;

use super::resources::set;
use super::*;
use crate::config::parse::parse;
use crate::migrate::convert::{Options, convert};

/// One peer with default values, and one with every field of the 0.12 format.
const PEERS: &str = "\
bfd-profiles:
- {name: fast, receive-interval: 100, transmit-interval: 100, detect-multiplier: 4, minimum-ttl: 250}
peers:
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, router-id: 10.0.0.1}
- my-asn: 64512
  peer-asn: 64514
  peer-address: 192.0.2.2
  peer-port: 1179
  source-address: 192.0.2.100
  router-id: 10.0.0.1
  hold-time: 30s
  keepalive-time: 5s
  password: secret
  ebgp-multihop: true
  bfd-profile: fast
  node-selectors: [{match-expressions: [{key: spare, operator: DoesNotExist}]}]
";

const IPV4: &str = "10.0.9.0/24";
const DUAL_STACK: &str = "10.0.9.0/24, 'fd00:9::/64'";

const DIRECTIONS: [[Format; 2]; 2] = [
    [Format::ConfigMap, Format::Resources],
    [Format::Resources, Format::ConfigMap],
];

/// Makes [`PEERS`] and a pool with these addresses the active configuration.
fn activate(host: &mut Host, format: Format, addresses: &str) {
    let text =
        format!("{PEERS}address-pools: [{{name: far, protocol: bgp, addresses: [{addresses}]}}]");
    match format {
        Format::ConfigMap => set(host, Some(&text), Vec::new()),
        Format::Resources => {
            let conversion = convert(&parse(&text).unwrap(), &Options::default());
            set(host, None, conversion.resources);
        }
    }
    // The deleted objects of the other format count until then.
    host.pass(45);
    assert_eq!(host.speaker.announcer.config().unwrap().format, format);
}

fn running(format: Format, addresses: &str) -> Host {
    let mut host = Host::new("a");
    activate(&mut host, format, addresses);
    host.handle(speakers(&["a"]));
    host.handle(Event::Start);
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.9.1"]));
    assert_eq!((host.peers.len(), host.routes.len()), (2, 1));
    host.clear();
    host
}

#[test]
fn unchanged_peers_keep_their_sessions_and_routes() {
    for [first, second] in DIRECTIONS {
        for addresses in [IPV4, DUAL_STACK] {
            let mut host = running(first, addresses);
            for format in [second, second, first] {
                activate(&mut host, format, addresses);
            }
            let is_update = |command| matches!(command, &bgp::Command::SetRoute(_, Some(_)));
            assert!(host.bgp.iter().all(is_update), "{first:?}: {:?}", host.bgp);
            let is_update = |command| matches!(command, &bfd::Command::SetSession(..));
            assert!(host.bfd.iter().all(is_update), "{first:?}: {:?}", host.bfd);
        }
    }
}

#[test]
fn kept_session_gets_the_other_family_when_there_are_routes_of_it() {
    let mut host = running(Format::Resources, IPV4);
    activate(&mut host, Format::ConfigMap, IPV4);
    assert!(host.peers.values().all(|params| !params.is_dual_stack));
    activate(&mut host, Format::ConfigMap, DUAL_STACK);
    assert!(host.peers.values().all(|params| params.is_dual_stack));
}
