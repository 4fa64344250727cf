//! Which node keeps an address, seen by a client that keeps its connection.
//!
//! These tests take minutes. `core/tests/decisions/ownership.rs` simulates the same.

#![expect(clippy::print_stdout, reason = "the figures are of interest")]

use std::time::Duration;

use serde_json::json;

use crate::lab::FERROLB;
use crate::{
    ADDRESS, LATER, SOON, apply, config_map, fresh, get, kubectl, lab, lab_command, owner, wait_for,
};

mod advice;
mod plan;

const POOL: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [172.30.0.128/26]}]\n";

/// A page that never ends.
const PAGE: &str = "\
busybox mkdir -p /tmp/www/cgi-bin
busybox hostname >/tmp/www/index.html
busybox printf '#!/bin/busybox sh\\necho; while echo .; do /bin/busybox sleep 0.2; done\\n' >/tmp/www/cgi-bin/page
busybox chmod +x /tmp/www/cgi-bin/page
exec busybox httpd -f -p 80 -h /tmp/www";

/// A client reads the page, and asks for it again when the connection breaks. Returns how often that happened.
fn breaks_during(action: impl FnOnce()) -> usize {
    let script = format!(
        "while :; do curl -s -N -o /dev/null --connect-timeout 1 --speed-limit 1 --speed-time 3 \
         -w '%{{size_download}}\\n' http://{ADDRESS}/cgi-bin/page; done & \
         while [ -e $0 ]; do sleep 0.2; done; kill $! $(pgrep -P $!)"
    );
    let running = tempfile::NamedTempFile::new().unwrap();
    let path = running.path().to_str().unwrap().to_owned();
    std::thread::scope(|scope| {
        let client = scope.spawn(move || lab::client(&["sh", "-c", &script, &path]));
        std::thread::sleep(Duration::from_secs(2));
        action();
        std::thread::sleep(Duration::from_secs(5));
        drop(running);
        let output = client.join().unwrap().unwrap_or_default();
        // Attempts without an answer do not count.
        output.lines().filter(|size| *size != "0").count()
    })
}

/// How often the speaker of a node was started again. `None`: it is not ready.
fn restarts(node: &str) -> Option<u64> {
    let field = format!("spec.nodeName={node}");
    let speakers = ["pods", "-n", "metallb-system", "-l", "component=speaker"];
    let pods = get(&[&speakers[..], &["--field-selector", &field]].concat());
    let speaker = &pods["items"][0]["status"]["containerStatuses"][0];
    speaker["restartCount"]
        .as_u64()
        .filter(|_| speaker["ready"] == true)
}

/// How often a connection broke while its node failed and returned, and whether the address is there again.
fn fail_and_return(layer2: &str) -> (usize, bool) {
    let settings = format!("  ferrolb: 'layer2: {{{layer2}}}'\n");
    apply(&(config_map(POOL) + &settings));
    // The speakers tell each other within a second.
    std::thread::sleep(Duration::from_secs(3));
    let before = wait_for("one node answers", SOON, || owner(ADDRESS));
    let (node, name) = (before.to_string(), format!("node-{before}"));
    // The endpoint must survive.
    kubectl(&["cordon", &name]);
    let command = ["/bin/busybox", "sh", "-c", PAGE];
    let patch = json!({"spec": {"replicas": 1, "template": {
        "metadata": {"annotations": {"away-from": name}},
        "spec": {"containers": [{"name": "nginx", "command": command}]},
    }}});
    kubectl(&["patch", "deployment", "nginx", "-p", &patch.to_string()]);
    kubectl(&["rollout", "status", "deployment/nginx", "--timeout=120s"]);
    kubectl(&["uncordon", &name]);
    wait_for("only the new pod serves", LATER, || {
        let pods = kubectl(&["get", "pods", "-l", "app=nginx", "-o", "name"]);
        let page = format!("http://{ADDRESS}/cgi-bin/");
        let answer = lab::client(&["curl", "-s", "-m", "1", "-w", "%{http_code}", &page]);
        (pods.lines().count() == 1 && answer.is_some()).then_some(())
    });
    let restarts_before = wait_for("all speakers run", SOON, || restarts(&name));
    let breaks = breaks_during(|| {
        lab_command("node", &["off", &node]);
        wait_for("another node answers", SOON, || {
            owner(ADDRESS).filter(|owner| *owner != before)
        });
        lab_command("node", &["start", &node]);
        wait_for("its speaker runs again", 2 * LATER, || {
            (restarts(&name)? > restarts_before).then_some(())
        });
    });
    println!("{layer2}: the connection broke {breaks} times");
    let after = wait_for("one node answers", LATER, || owner(ADDRESS));
    (breaks, after == before)
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn connections_break_once_when_a_node_fails_and_returns() {
    fresh();
    assert_eq!(fail_and_return("ownership: hash"), (1, true));
    assert_eq!(
        fail_and_return("ownership: sticky, handover: false"),
        (1, false)
    );
    assert_eq!(
        fail_and_return("ownership: hash, handover: false"),
        (2, true)
    );
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn rebalance_moves_addresses_after_a_drain() {
    fresh();
    let settings = "  ferrolb: 'layer2: {ownership: sticky}'\n";
    apply(&(config_map(POOL) + settings));
    let names = (0..12).map(|number| crate::service(&format!("r{number}")));
    apply(&names.collect::<String>());
    let addresses = wait_for("all have addresses", SOON, || {
        Some(crate::addresses()).filter(|all| all.iter().all(|ips| ips.len() == 1))
    });
    let counts = || {
        let mut counts = [0; 3];
        for address in addresses.iter().flatten() {
            counts[wait_for("one node answers", SOON, || owner(address)) - 1] += 1;
        }
        counts
    };
    let ferrolb = |args: &[&str]| lab::run(FERROLB, args);
    for node in ["node-1", "node-2"] {
        println!("{}", ferrolb(&["drain", node]));
    }
    assert_eq!(counts(), [0, 0, addresses.len()]);
    for node in ["node-1", "node-2"] {
        ferrolb(&["drain", "--undo", node]);
    }
    println!("{}", ferrolb(&["rebalance", "--dry-run"]));
    assert_eq!(counts(), [0, 0, addresses.len()], "they stay");
    println!("{}", ferrolb(&["rebalance"]));
    let limit = (5 * addresses.len()).div_ceil(12);
    assert!(
        counts().iter().all(|count| *count <= limit),
        "{:?}",
        counts()
    );
    println!("{}", ferrolb(&["rebalance"]));
}
