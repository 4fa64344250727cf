//! The events of the comparison. `tests/run compare NAME` runs one of them.

use std::thread;
use std::time::Duration;

use super::rule::{Chance, FALSE_ALARM_HANDSHAKE, FALSE_ALARM_UDP, HOLDER_CRASHES};
use super::server::MESSAGE_INTERVAL;
use super::workload::{OWNER, POD_NODE, SUBSTITUTE, run_servers_on};
use super::{Comparison, Start, nodes};
use crate::acceptance::echo::wait_until_sent_to;
use crate::acceptance::handover::drop_frames;
use crate::{kubectl, lab_command, wait_for_rollout};

mod bgp;

/// How long a crashed node stays off. Its return would reset the connections that still wait for TCP's retransmission after 13 s.
const DOWNTIME: Duration = Duration::from_secs(15);

const FALSE_ALARM: Comparison = Comparison {
    policy: "Cluster",
    start: Start::OnOwner,
    chance: Chance::None,
    exceptions: &[FALSE_ALARM_HANDSHAKE, FALSE_ALARM_UDP],
    forbids_hangs: false,
};

const HOLDER_GOES_DOWN: Comparison = Comparison {
    policy: "Cluster",
    start: Start::OnSubstitute,
    chance: Chance::IpMoves,
    exceptions: &[HOLDER_CRASHES],
    forbids_hangs: true,
};

const SHUTDOWN: Comparison = Comparison {
    start: Start::OnOwner,
    exceptions: &[],
    ..HOLDER_GOES_DOWN
};

fn reboot_node(node: usize, ip: &str) {
    nodes::drain(node);
    nodes::shut_down(node);
    nodes::power_on(node);
    wait_until_sent_to(ip, OWNER);
}

/// Returns the IP from [`SUBSTITUTE`] to [`OWNER`]. Afterwards, MetalLB has reset all clients that are not idle.
fn fail_back(ip: &str) {
    nodes::admit_pods(OWNER);
    wait_until_sent_to(ip, OWNER);
    wait_for_rollout();
    thread::sleep(MESSAGE_INTERVAL);
}

fn crash_node(node: usize, ip: &str) {
    nodes::power_off(node);
    thread::sleep(DOWNTIME);
    nodes::power_on(node);
    wait_until_sent_to(ip, OWNER);
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn speaker_update() {
    Comparison::default().run(|ip| {
        kubectl(&[
            "rollout",
            "restart",
            "-n",
            "metallb-system",
            "daemonset/speaker",
        ]);
        wait_for_rollout();
        wait_until_sent_to(ip, OWNER);
    });
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn cluster_rollout() {
    let comparison = Comparison {
        chance: Chance::PodExits,
        ..Comparison::default()
    };
    comparison.run(|_| run_servers_on(SUBSTITUTE));
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn local_rollout() {
    let comparison = Comparison {
        policy: "Local",
        ..Comparison::default()
    };
    comparison.run(|ip| {
        run_servers_on(SUBSTITUTE);
        wait_until_sent_to(ip, SUBSTITUTE);
    });
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn reboot() {
    SHUTDOWN.run(|ip| reboot_node(OWNER, ip));
}

/// When its turn comes, the substitute announces nothing, but has the connections from the owner's reboot.
#[test]
#[ignore = "needs the lab: tests/run compare"]
fn rolling_reboot() {
    let comparison = Comparison {
        chance: Chance::PodExits,
        ..Comparison::default()
    };
    comparison.run(|ip| {
        reboot_node(OWNER, ip);
        reboot_node(SUBSTITUTE, ip);
        run_servers_on(SUBSTITUTE);
        reboot_node(POD_NODE, ip);
    });
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn crash() {
    let comparison = Comparison {
        chance: Chance::NodeCrashes,
        ..Comparison::default()
    };
    comparison.run(|ip| crash_node(OWNER, ip));
}

/// A node crashes that announces nothing, but has handed-over connections.
#[test]
#[ignore = "needs the lab: tests/run compare"]
fn holder_crash() {
    HOLDER_GOES_DOWN.run(|ip| {
        fail_back(ip);
        crash_node(SUBSTITUTE, ip);
    });
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn holder_reboot() {
    HOLDER_GOES_DOWN.run(|ip| {
        fail_back(ip);
        reboot_node(SUBSTITUTE, ip);
    });
}

/// As on the only control plane node, the speaker cannot read its pod when it is stopped.
#[test]
#[ignore = "needs the lab: tests/run compare"]
fn shutdown_with_api_server() {
    SHUTDOWN.run(|ip| {
        nodes::drain(OWNER);
        lab_command("apiserver", &["kill"]);
        nodes::shut_down(OWNER);
        lab_command("apiserver", &["start"]);
        nodes::power_on(OWNER);
        wait_until_sent_to(ip, OWNER);
    });
}

#[test]
#[ignore = "needs the lab: tests/run compare"]
fn paused_vm() {
    FALSE_ALARM.run(|ip| {
        nodes::pause(OWNER);
        wait_until_sent_to(ip, OWNER);
    });
}

/// The owner's frames are dropped. The ring does not change, because the substitute is a holder already.
#[test]
#[ignore = "needs the lab: tests/run compare"]
fn false_alarm() {
    let comparison = Comparison {
        start: Start::AfterFailback,
        ..FALSE_ALARM
    };
    comparison.run(|ip| {
        drop_frames(OWNER, nodes::FALSE_ALARM);
        wait_until_sent_to(ip, OWNER);
    });
}
