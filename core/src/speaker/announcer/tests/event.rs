//! What a test does to a speaker. Unlike an `Input`, it waits for no phase, timer or probe, so that the tests see each step by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::layer2::{MacAddr, Problem};
use ferrolb_protocols::memberlist::{Hosts, Metadata, Name};
use ferrolb_protocols::{bfd, bgp};

use crate::ip_conflicts::ProbeResult;
use crate::speaker::Speaker;
use crate::speaker::announcer::Trigger;
use crate::speaker::drain::Drain;
use crate::view::Change;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    Change(Change),
    Batch(Vec<Change>),
    Tick,
    Members(Option<BTreeMap<Name, Metadata>>, Hosts),
    LocalNetwork(LocalNetwork),
    Probed(Vec<(IpAddr, ProbeResult)>),
    NodeMacs(Vec<(MacAddr, Name)>),
    ForwardingChecked(bool),
    Observed(BTreeMap<Name, Metadata>),
    Drain(Drain),
    Start,
    Bgp(bgp::Report),
    Bfd(bfd::Report),
    Layer2(Vec<Problem>),
    MissingInterfaces(BTreeSet<String>),
    CloseBgp { is_restart: bool },
    Shutdown,
}

impl Event {
    pub(super) fn apply(self, speaker: &mut Speaker, now: Instant) {
        match self {
            Self::Change(change) => {
                speaker.update_announcements(now, change);
                speaker.announcer.queue_commands();
            }
            Self::Batch(changes) => speaker.apply_all(now, changes),
            Self::Tick => speaker.pass_time(now),
            Self::Members(members, hosts) => speaker.set_members(now, members, &hosts),
            Self::LocalNetwork(local) => speaker.set_local_network(now, local),
            Self::Probed(results) => speaker.apply_probe_results(now, &results),
            Self::NodeMacs(macs) => speaker.add_node_macs(now, macs),
            Self::ForwardingChecked(works) => speaker.forwarding_checked(now, works),
            Self::Observed(speakers) => speaker.set_observed(speakers),
            Self::Drain(step) => {
                speaker.drain.step = step;
                speaker.follow_drain_step(now);
            }
            Self::Start => speaker.start_announcing(now),
            Self::Bgp(report) => {
                speaker.announcer.bgp_report(report);
                speaker.settle(now, Trigger::Other);
            }
            Self::Bfd(report) => speaker.announcer.bfd_report(&report),
            Self::Layer2(problems) => speaker.set_layer2_problems(now, problems),
            Self::MissingInterfaces(names) => speaker.own.missing_interfaces = names,
            Self::CloseBgp { is_restart } => speaker.announcer.close_bgp(is_restart),
            Self::Shutdown => speaker.announcer.shut_down(),
        }
    }
}
