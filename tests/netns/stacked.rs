//! Ping and NDP on interfaces that are stacked on others. The responder's socket can receive a frame on each layer.

use std::time::Duration;

use ferrolb_protocols::layer2::Command;

use crate::frames::{Advertisement, Solicitation, echo_request, is_echo_reply};
use crate::world::{CLIENT, HOST, Lan, Mac, Running, Tap, eventually, mac, now};

const VIP: &str = "192.0.2.10";
const VIP6: &str = "2001:db8::10";

/// The MAC address of the interface `upper`, unless it has that of `eth0`.
const UPPER: Mac = [2, 0, 0, 0, 0, 0xb0];

/// A tag with the priority 5 and the VLAN ID 0.
const PRIORITY: u16 = 0xa000;

struct Host {
    tap: Tap,
    running: Running,
    answers_ping: bool,
    sequence: u8,
    _lan: Lan,
}

impl Host {
    /// A host with ping and one without, because NDP has another kind of socket on each.
    fn each(commands: &[&str], responders: &[&str]) -> [Self; 2] {
        [false, true].map(|answers_ping| Self::new(commands, responders, answers_ping))
    }

    /// Runs `ip link` with each of the commands, and waits for the responders of these interfaces.
    fn new(commands: &[&str], responders: &[&str], answers_ping: bool) -> Self {
        let lan = Lan::new();
        lan.host.unfilter_bridges();
        for command in commands {
            lan.host.ip(&format!("link {command}"));
        }
        let running = lan.host.layer2(&[]);
        running.layer2.send(Command::AnswerPing(answers_ping));
        for interface in responders {
            running.logged("createNDPResponder", interface);
        }
        for ip in [VIP, VIP6] {
            running.announce(ip);
            eventually("the IP is announced", || {
                running.counters(ip).gratuitous_sent > 0
            });
        }
        Self {
            tap: lan.client.tap("eth0"),
            running,
            answers_ping,
            sequence: 0,
            _lan: lan,
        }
    }

    /// Checks from which MAC addresses the replies to a request come.
    #[track_caller]
    fn assert_replies(&self, mut frame: Vec<u8>, tag: Option<u16>, expected: &[Mac]) {
        if let Some([high, low]) = tag.map(u16::to_be_bytes) {
            frame.splice(12..12, [0x81, 0, high, low]);
        }
        self.tap.send(&frame);
        let sender = |reply: &[u8]| {
            let is_reply = is_echo_reply(reply) || Advertisement::read_answer(reply).is_some();
            is_reply.then(|| Mac::try_from(&reply[6..12]).unwrap())
        };
        let mut replies = self.tap.take(expected.len(), sender);
        replies.extend(self.tap.collect(now() + Duration::from_millis(100), sender));
        let mut senders: Vec<Mac> = replies.into_iter().map(|(_, mac)| mac).collect();
        senders.sort_unstable();
        assert_eq!(senders, expected, "{frame:02x?}");
    }

    /// Sends both kinds of ping, and a unicast solicitation.
    #[track_caller]
    fn assert_unicast(&mut self, to: Mac, tag: Option<u16>, expected: &[Mac]) {
        self.sequence += 1;
        for (client, ip) in [("192.0.2.1", VIP), ("2001:db8::1", VIP6)] {
            let request = echo_request((CLIENT, client), (to, ip), self.sequence);
            self.assert_replies(request, tag, if self.answers_ping { expected } else { &[] });
        }
        let solicitation = Solicitation {
            destination_mac: to,
            destination: VIP6.parse().unwrap(),
            ..Solicitation::new(CLIENT, "fe80::c1", VIP6)
        };
        self.assert_replies(solicitation.frame(), tag, expected);
    }

    #[track_caller]
    fn assert_multicast(&self, tag: Option<u16>, expected: &[Mac]) {
        let solicitation = Solicitation::new(CLIENT, "fe80::c1", VIP6);
        self.assert_replies(solicitation.frame(), tag, expected);
    }

    /// Only this MAC address replies, also with a priority tag, but not in a VLAN for which the host has no interface.
    #[track_caller]
    fn assert_one_reply_from(&mut self, mac: Mac) {
        for (tag, expected) in [(Some(9), &[][..]), (None, &[mac]), (Some(PRIORITY), &[mac])] {
            self.assert_unicast(mac, tag, expected);
            self.assert_multicast(tag, expected);
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn plain_interface_replies_only_to_its_own_frames_also_during_an_exit() {
    for mut host in Host::each(&[], &["eth0"]) {
        host.assert_unicast(UPPER, None, &[]);
        host.assert_one_reply_from(HOST);
        host.running.layer2.send(Command::Leave);
        host.assert_one_reply_from(HOST);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn bridge_replies_once() {
    for address in [HOST, UPPER] {
        let add = format!("add upper address {} up type bridge", mac(address));
        for mut host in Host::each(&[&add, "set eth0 master upper"], &["upper"]) {
            host.assert_one_reply_from(address);
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn macvlan_and_its_parent_each_reply_for_themselves() {
    let add = format!(
        "add upper link eth0 address {} up type macvlan mode bridge",
        mac(UPPER)
    );
    // Otherwise the test would have to wait until the macvlan has joined the multicast group.
    for mut host in Host::each(&[&add, "set upper allmulticast on"], &["eth0", "upper"]) {
        for tag in [None, Some(PRIORITY)] {
            host.assert_unicast(HOST, tag, &[HOST]);
            host.assert_unicast(UPPER, tag, &[UPPER]);
            host.assert_multicast(tag, &[HOST, UPPER]);
        }
    }
}

mod needs_vlan {
    use super::*;

    mod needs_bond {
        use super::*;

        #[test]
        #[ignore = "needs root: run `tests/run net`"]
        fn bond_and_its_vlan_each_reply_once() {
            for address in [HOST, UPPER] {
                let commands = [
                    "add bond0 type bond mode active-backup",
                    "set eth0 down",
                    "set eth0 master bond0",
                    "set bond0 up",
                    &format!(
                        "add upper link bond0 address {} up type vlan id 7",
                        mac(address)
                    ),
                ];
                for mut host in Host::each(&commands, &["bond0", "upper"]) {
                    host.assert_one_reply_from(HOST);
                    for tag in [7, PRIORITY | 7] {
                        host.assert_unicast(address, Some(tag), &[address]);
                        host.assert_multicast(Some(tag), &[address]);
                    }
                }
            }
        }
    }
}

mod needs_vrf {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn member_replies_once() {
        let commands = ["add blue up type vrf table 10", "set eth0 master blue"];
        for mut host in Host::each(&commands, &["eth0"]) {
            host.assert_one_reply_from(HOST);
        }
    }
}
