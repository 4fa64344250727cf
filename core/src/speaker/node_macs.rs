//! The MAC addresses of the other nodes, so that a reply from a node is never mistaken for one from an external device.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::conflict::CONFLICT_TIMEOUT;
use ferrolb_protocols::memberlist::Metadata;

/// How long MAC addresses are remembered that no member gossips. They are needed most when a partitioned node returns.
const LIFETIME: Duration = Duration::from_secs(3600);

/// After a speaker has rejoined, the conflicts with its node need this long to end: the speakers elect again, and the last claims expire.
const SETTLING_TIME: Duration = CONFLICT_TIMEOUT.saturating_add(Duration::from_secs(5));

/// How long a new node counts as joining. Speakers that start together see different members for a while, and announce the same IPs.
const JOINING_TIME: Duration = Duration::from_secs(30);

/// What this speaker knows about the speaker of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    /// A member of memberlist.
    Member,
    /// A member that was lost, or known only from a probe, a moment ago.
    Rejoined,
    /// A former member, which may have failed or be partitioned.
    Lost,
    /// The node has not gossiped its MAC addresses. A probe has found them.
    Unknown,
}

#[derive(Debug)]
struct KnownNode {
    macs: BTreeSet<MacAddr>,
    contact: Contact,
    /// When `contact` has changed. Events carry no time, so this is `None` until the next tick.
    since: Option<Instant>,
    /// The first tick at which the node was known.
    first_seen: Option<Instant>,
    is_joining: bool,
}

impl KnownNode {
    const fn new(contact: Contact) -> Self {
        Self {
            macs: BTreeSet::new(),
            contact,
            since: None,
            first_seen: None,
            is_joining: true,
        }
    }

    const fn set_contact(&mut self, contact: Contact) {
        (self.contact, self.since) = (contact, None);
    }
}

#[derive(Debug, Default)]
pub(super) struct NodeMacs(BTreeMap<Arc<str>, KnownNode>);

impl NodeMacs {
    pub(super) fn set_members(&mut self, members: &BTreeMap<Arc<str>, Metadata>) {
        for (name, node) in &mut self.0 {
            match (node.contact, members.contains_key(name)) {
                (Contact::Member | Contact::Rejoined, false) => node.set_contact(Contact::Lost),
                (Contact::Lost, true) => node.set_contact(Contact::Rejoined),
                _ => {}
            }
        }
        // A node without a link may gossip no MAC address, and still has those that it had before.
        for (name, member) in members.iter().filter(|(_, member)| !member.macs.is_empty()) {
            let known = self.0.entry(name.clone());
            let node = known.or_insert(KnownNode::new(Contact::Member));
            node.macs.clone_from(&member.macs);
            if node.contact == Contact::Unknown {
                node.set_contact(Contact::Rejoined);
            }
        }
    }

    /// Records a MAC address that has replied to a probe for the IP of a node.
    pub(super) fn add_probed(&mut self, mac: MacAddr, name: Arc<str>) {
        let known = self.0.entry(name);
        let node = known.or_insert(KnownNode::new(Contact::Unknown));
        node.macs.insert(mac);
    }

    pub(super) fn pass_time(&mut self, now: Instant) {
        self.0.retain(|_, node| {
            node.is_joining = now < *node.first_seen.get_or_insert(now) + JOINING_TIME;
            let age = now.duration_since(*node.since.get_or_insert(now));
            if node.contact == Contact::Rejoined && age >= SETTLING_TIME {
                node.set_contact(Contact::Member);
            }
            node.contact == Contact::Member || age < LIFETIME
        });
    }

    /// The node with a MAC address. If a machine has joined again under another name, its present name is returned.
    pub(super) fn node_of(&self, mac: MacAddr) -> Option<(&Arc<str>, Contact)> {
        self.0
            .iter()
            .filter(|(_, node)| node.macs.contains(&mac))
            .map(|(name, node)| (name, node.contact))
            .min_by_key(|(_, contact)| *contact == Contact::Lost)
    }

    /// Whether this speaker has only just learned of a node, which may be its own.
    pub(super) fn is_joining(&self, node: &str) -> bool {
        self.0.get(node).is_some_and(|node| node.is_joining)
    }

    pub(super) fn knows(&self, node: &str) -> bool {
        self.0.contains_key(node)
    }
}
