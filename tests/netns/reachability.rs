//! Speakers test the addresses of other nodes.

use std::collections::BTreeMap;
use std::net::TcpListener;

use ferrolb::telemetry::metrics::Exposition;

use crate::lan::Lan;
use crate::world::{TIMEOUT, eventually, now};

const CONFIG: &str =
    "address-pools: [{name: a, protocol: layer2, addresses: [172.31.0.100-172.31.0.110]}]";

const WORKS: &str = "172.31.0.100";
const BREAKS: &str = "172.31.0.101";
/// No node has a port for it.
const BROKEN: &str = "172.31.0.102";

impl Lan {
    /// When each address answered a speaker last.
    fn answers(&self) -> BTreeMap<String, f64> {
        let mut answers = BTreeMap::new();
        for node in &self.nodes {
            let mut out = Exposition::default();
            node.speaker.as_ref().unwrap().metrics.collect(&mut out);
            for line in out.into_text().lines() {
                let series =
                    line.strip_prefix("ferrolb_layer2_last_answer_timestamp_seconds{ip=\"");
                if let Some((ip, time)) = series.and_then(|series| series.split_once("\"} ")) {
                    answers.insert(ip.to_owned(), time.parse().unwrap());
                }
            }
        }
        answers
    }

    /// The nodes that report that an address does not answer, with this code.
    fn reporters(&self, address: &str, code: &str) -> Vec<&str> {
        let reports = |(reason, text): &(&str, String)| {
            *reason == "NoAnswer"
                && text.contains(code)
                && text.split([' ', ',']).any(|word| word == address)
        };
        let nodes = self.nodes.iter();
        nodes
            .filter(|node| node.events.warnings().iter().any(reports))
            .map(|node| &*node.name)
            .collect()
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_addresses_that_no_longer_answer() {
    let mut lan = Lan::with_speakers(3, CONFIG);
    let mut listeners = Vec::new();
    for node in &lan.nodes {
        // The kernel accepts connections to these addresses, as with kube-proxy, but does not answer ARP for them.
        node.namespace.write("net/ipv4/conf/all/arp_ignore", "1");
        for address in [WORKS, BREAKS] {
            node.namespace
                .ip(&format!("address add {address}/32 dev lo"));
        }
        let listener = node.namespace.enter(|| TcpListener::bind("0.0.0.0:80"));
        listeners.push(listener.unwrap());
    }
    for (name, address) in [("works", WORKS), ("breaks", BREAKS), ("broken", BROKEN)] {
        lan.serve(name, address, false);
        lan.set_endpoints(name, &["node-1".to_owned()], &[]);
    }
    eventually("all are tested", || lan.answers().len() == 3);
    let answers = lan.answers();
    assert!(answers[WORKS] > 0.0 && answers[BREAKS] > 0.0, "{answers:?}");
    assert!(answers[BROKEN] < 1.0);

    for node in &lan.nodes {
        node.namespace
            .ip(&format!("address del {BREAKS}/32 dev lo"));
    }
    eventually("the problem is reported", || {
        !lan.reporters(BREAKS, "[no-answer]").is_empty()
    });
    assert_eq!(lan.reporters(BREAKS, "[no-answer]").len(), 1);
    let owner = &lan.owners(&[BREAKS.to_owned()])[BREAKS][0];
    assert_ne!(lan.reporters(BREAKS, "[no-answer]"), [owner]);
    eventually("the warning is reported", || {
        lan.reporters(BROKEN, "[never-answered]").len() == 1
    });
    assert!(lan.reporters(BROKEN, "[no-answer]").is_empty());
    assert!(lan.reporters(WORKS, "").is_empty());
    assert!(lan.answers()[WORKS] > answers[WORKS]);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_that_the_setting_excludes_the_interface_in_the_subnet() {
    let mut lan = Lan::new(1, CONFIG);
    lan.connect_again();
    lan.settings = "layer2.interfaces: [eth1]".to_owned();
    lan.start(0);
    lan.serve("web", WORKS, false);
    lan.set_endpoints("web", &["node-1".to_owned()], &[]);
    let node = &lan.nodes[0];
    let has_problem = || {
        let mut out = Exposition::default();
        node.speaker.as_ref().unwrap().metrics.collect(&mut out);
        out.into_text().contains(r#"code="interface-missing""#)
    };
    eventually("the problem is reported", has_problem);
    assert!(lan.owners(&[WORKS.to_owned()]).is_empty());

    node.namespace.ip("address flush dev eth1");
    eventually("an addressless interface is no error", || !has_problem());
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn requests_that_probes_cause_are_not_counted() {
    let mut lan = Lan::with_speakers(2, CONFIG);
    // Only the announcing node has the address, so that the kernel of the other one sends a request before it resets the probe.
    let announcer = &lan.nodes[0].namespace;
    announcer.write("net/ipv4/conf/all/arp_ignore", "1");
    announcer.ip(&format!("address add {WORKS}/32 dev lo"));
    let _listener = announcer.enter(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    lan.serve("works", WORKS, true);
    lan.set_endpoints("works", &["node-1".to_owned()], &[]);
    eventually("the probing node's kernel has resolved the IP", || {
        let mut ip = lan.nodes[1].namespace.command("ip");
        let output = ip.args(["neigh", "show", WORKS]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains("lladdr")
    });
    assert_eq!(lan.owners_by(&[WORKS.to_owned()], now() + TIMEOUT).len(), 1);
    let layer2 = &lan.nodes[0].speaker.as_ref().unwrap().layer2;
    let [(_, counters)] = layer2.counters()[..] else {
        panic!("one IP is announced");
    };
    assert_eq!(counters.requests_received, 1, "that of the client");
}
