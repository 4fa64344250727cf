//! Waits for a state of the VIP's members, which their metrics show.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use super::VIP;
use crate::lan::Lan;
use crate::world::{TIMEOUT, eventually};

/// How long a process serves the same page of metrics.
const PAGE_AGE: Duration = Duration::from_secs(1);

/// Like [`eventually`], but never accepts metrics from before the call.
fn eventually_in_new_metrics(what: &str, condition: impl FnMut() -> bool) {
    thread::sleep(PAGE_AGE);
    eventually(what, condition);
}

/// The value of a metric on a node, or `None` while its process does not run.
fn metric(lan: &Lan, vip: &str, node: usize, name: &str) -> Option<usize> {
    let ip = if vip == VIP {
        lan.nodes[node].ip
    } else {
        format!("fd00::1{node}").parse().unwrap()
    };
    let namespace = &lan.nodes[node].namespace;
    let mut stream = namespace.enter(|| TcpStream::connect((ip, 7474))).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    let mut page = String::new();
    stream.read_to_string(&mut page).ok()?;
    let line = page
        .lines()
        .find(|line| line.split(['{', ' ']).next() == Some(name))?;
    line.rsplit(' ').next()?.parse().ok()
}

/// Waits until all members are ready and rely on each other's heartbeats, and exactly one serves the VIP. Returns that node.
pub(super) fn settled_owner(lan: &Lan, vip: &str) -> u8 {
    let nodes = 0..lan.nodes.len();
    let mut owners = Vec::new();
    eventually_in_new_metrics("the members agree on an owner", || {
        let has = |node, name, value| metric(lan, vip, node, name) == Some(value);
        let are_connected = nodes.clone().all(|node| {
            has(node, "ferrolb_heartbeat_peers_reliable", nodes.len() - 1)
                && has(node, "ferrolb_vip_api_server_ready", 1)
        });
        owners = nodes
            .clone()
            .filter(|node| has(*node, "ferrolb_vip_owner", 1))
            .collect();
        are_connected && owners.len() == 1
    });
    owners[0].try_into().unwrap()
}

/// Waits until all other members know at least `count` connections of the owner.
pub(super) fn wait_until_replicated(lan: &Lan, vip: &str, owner: u8, count: usize) {
    let others = (0..lan.nodes.len()).filter(|node| *node != usize::from(owner));
    let known = |node| metric(lan, vip, node, "ferrolb_vip_replicated_connections");
    eventually_in_new_metrics(&format!("the others know {count} connections"), || {
        others.clone().all(|node| known(node) >= Some(count))
    });
}
