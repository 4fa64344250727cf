//! What happens to a cluster in a history.

use std::net::{IpAddr, Ipv4Addr};

use ferrolb_protocols::random::Random;

use super::api::Startup;
use super::checks::Format;
use super::manifest::Manifest;

/// Each kind of request that controllers and speakers send: its method, and a part of its path.
const REQUESTS: [(&str, &str); 19] = [
    ("GET", "/configmaps"),
    ("PATCH", "/configmaps"),
    ("GET", "/services"),
    ("PUT", "/services"),
    ("GET", "/endpointslices"),
    ("GET", "/nodes"),
    ("GET", "/namespaces"),
    ("GET", "/pods"),
    ("PATCH", "/pods"),
    ("GET", "/leases"),
    ("POST", "/leases"),
    ("PUT", "/leases"),
    ("DELETE", "/leases"),
    ("GET", "/secrets"),
    ("GET", "/deployments"),
    ("GET", "/metallb.io"),
    ("PATCH", "/metallb.io"),
    ("POST", "/events"),
    ("POST", "/selfsubjectaccessreviews"),
];

#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// A user changes the configuration. All valid ones have the same addresses.
    Write(Format, u8),
    Break(Format),
    /// Writes a valid ConfigMap without the addresses that Services have: it is refused.
    Renumber,
    Delete(Deletion),
    /// Deletes and creates the same again after these seconds, for example with `kubectl replace --force`. Something may happen in between.
    Replace(Deletion, u64, Option<Box<Event>>),
    AddService,
    DeleteService(usize),
    /// For these seconds, a device uses the IP of a running Service, and the ConfigMap of conflicts has an entry for it.
    Conflict(usize, u64),
    /// A device starts to reply for an IP, and a Service is created that requests the IP, or accepts any. The device disappears after these
    /// seconds, or stays until the end.
    Device {
        ip: IpAddr,
        is_requested: bool,
        seconds: Option<u64>,
    },
    /// The router replies to every ARP request, until the end.
    ProxyArp,
    /// The nodes get a default gateway in the pool, and a Service requests its IP.
    RequestGatewayIp,
    /// A Service requests the IP of the fourth node.
    RequestNodeIp,
    /// The only pod of a Service with the policy `Local` moves to one node, and then to another one.
    RollOut([usize; 2]),
    /// The same, while the speaker of the first node does not reach the API server. It does so again after these seconds.
    RollOutUnseen([usize; 2], u64),
    /// The pod of that Service stops replying and turns unready, and one on this node replaces it. The first pod is ready again after these
    /// seconds, or stays until the end.
    StuckPod(usize, Option<u64>),
    /// Two Services are created that share an IP.
    ShareIp,
    /// A second Service with the same pod shares the IP of the one with the policy `Local`.
    ShareLocalIp,
    /// A node shuts down in order, and is off for these seconds.
    Reboot(usize, u64),
    /// A node crashes, and is down for these seconds.
    Crash(usize, u64),
    /// The processes of a node stop for these seconds, but its kernel replies. Then it is reset.
    Freeze(usize, u64),
    /// The Service with the policy `Local` selects a new pod on the same node, and the former one keeps running.
    ChangeSelector,
    /// The switch drops the packets that nodes pass on, until the end.
    SourceGuard,
    /// For these seconds, a node's link to the clients forwards nothing, but has a carrier. The nodes still reach each other.
    BlockUplink(usize, u64),
    /// The last node leaves the cluster for good, and a Service requests its IP.
    RemoveNode,
    /// For these seconds, all requests with this method and this text in their path fail. A Service is created meanwhile.
    FailRequests((&'static str, &'static str), u64),
    /// The connections of all watches are reset. Then this percentage of the pages of lists gets HTTP 429 for these seconds. A Service is
    /// created meanwhile.
    ThrottleLists(u64, u64),
    /// The process of a program crashes, or its pod is replaced. It starts after these seconds.
    Restart(usize, bool, u64),
    RestartSpeakers(u64),
    UpdateSpeakers,
    UpdateControllers,
    /// The new image cannot be pulled: the old controllers stay.
    BreakControllerUpdate,
    /// All packets of a node are lost for these seconds.
    CutNode(usize, u64),
    /// A node loses its cable to the clients, until another one does. The nodes still reach each other.
    Unplug(usize),
    /// A node is drained for these seconds.
    Drain(usize, u64),
    /// The same with `--reset`.
    DrainAndReset(usize, u64),
    /// A node is drained until further notice, or its drain is undone.
    SetDrained(usize, bool),
    /// The same with a cordon.
    SetCordoned(usize, bool),
    /// The firewall of a node drops all IP packets for these milliseconds, as in a reload.
    DropIpPackets(usize, u64),
    /// A program does not reach the API server for these seconds.
    CutProgram(usize, u64),
    /// The API server is down for these seconds. Then it has forgotten the last changes, and forbids everything until it has loaded its roles.
    RestartApi(u64),
    /// The controllers and the speaker of a node crash with the API server, which returns after these seconds and at first rejects requests.
    RestartWithApi(usize, u64, Startup),
    /// After a snapshot of etcd, one Service is deleted and one created. Then the API server is down for these seconds, and returns with the snapshot.
    RestoreEtcd(u64),
    /// The next requests of a program get these answers.
    Refuse(usize, Vec<u16>),
    /// Answers to a program take these milliseconds, until the end.
    Delay(usize, u64),
    /// 5 % of all packets between nodes are lost, until the end.
    LosePackets,
    /// The next list of a program ends after its first page, and its watches end now.
    Interrupt(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deletion {
    ConfigMap,
    /// All custom resources.
    Resources,
    Pools,
    /// The definitions, and with them all resources.
    Definitions,
}

impl Event {
    pub(crate) fn random(random: &mut Random, manifest: Manifest, nodes: usize) -> Self {
        let program = random.index(2 + nodes);
        let seconds = 1 + random.below(20);
        let uses_resources = manifest == Manifest::Resources;
        let format = if uses_resources && random.index(3) > 0 {
            Format::Resources
        } else {
            Format::ConfigMap
        };
        let deletion = match format {
            Format::ConfigMap => Deletion::ConfigMap,
            Format::Resources => {
                [Deletion::Resources, Deletion::Pools, Deletion::Definitions][random.index(3)]
            }
        };
        // The first three nodes are never removed.
        let pod_nodes = nodes.min(3);
        match random.index(74) {
            0 | 1 => Self::Write(format, u8::try_from(2 + random.below(200)).unwrap()),
            2 => Self::Break(format),
            // With its roles, a controller that restarts accepts it.
            3 if manifest != Manifest::Metallb => Self::Renumber,
            4 => Self::Delete(deletion),
            5..=7 => {
                let meanwhile = random.index(2) == 0;
                let meanwhile = meanwhile.then(|| Box::new(Self::fault(random, program)));
                Self::Replace(deletion, seconds, meanwhile)
            }
            8 | 9 => Self::AddService,
            10 => Self::DeleteService(random.index(4)),
            24 => Self::Conflict(random.index(4), seconds),
            25..=27 => Self::Drain(program, seconds - 1),
            28..=31 => {
                let is_requested = random.index(2) == 0;
                // Automatic assignment reaches the first IPs of the pool, but not the last ones.
                let first = if is_requested { 13 } else { 2 };
                let last = first + u8::try_from(random.index(3)).unwrap();
                Self::Device {
                    ip: Ipv4Addr::new(10, 1, 0, last).into(),
                    is_requested,
                    seconds: (random.index(3) > 0).then_some(seconds),
                }
            }
            32 => Self::ProxyArp,
            33 => Self::RemoveNode,
            34..=36 => Self::FailRequests(REQUESTS[random.index(REQUESTS.len())], 2 * seconds),
            37..=39 => Self::RollOut([random.index(pod_nodes), random.index(pod_nodes)]),
            40 | 41 => Self::Reboot(program, 10 + seconds),
            42 => Self::Crash(program, 10 + seconds),
            43 => Self::RequestGatewayIp,
            44 => Self::RequestNodeIp,
            45 | 46 => Self::Freeze(program, 15 + seconds),
            47 => Self::ChangeSelector,
            49 | 50 => Self::BlockUplink(program, 2 * seconds),
            51 | 52 => Self::RollOutUnseen(
                [random.index(pod_nodes), random.index(pod_nodes)],
                seconds / 2,
            ),
            53 | 54 => Self::StuckPod(
                random.index(pod_nodes),
                (random.index(3) == 0).then_some(seconds),
            ),
            55 => Self::ShareIp,
            56 => Self::ShareLocalIp,
            57 | 58 => Self::DrainAndReset(program, seconds),
            59 => Self::ThrottleLists([5, 50, 100][random.index(3)], seconds),
            60 => Self::Crash(program, 10 + seconds),
            48 | 61..=65 => Self::SetDrained(program, random.index(5) > 0),
            66..=69 => Self::SetCordoned(program, random.index(5) > 0),
            70 | 71 => Self::DropIpPackets(program, 75 * seconds),
            _ => Self::fault(random, program),
        }
    }

    /// The event as one fault. `None`: lost datagrams would overlap with all later events.
    pub(crate) fn alone(self) -> Option<Self> {
        match self {
            Self::Replace(what, seconds, _) => Some(Self::Replace(what, seconds, None)),
            Self::LosePackets => None,
            event => Some(event),
        }
    }

    /// Whether the API server replies with errors, to which components react with a growing backoff.
    pub(crate) fn rejects_requests(&self) -> bool {
        matches!(
            self,
            Self::FailRequests(..) | Self::Refuse(..) | Self::ThrottleLists(..)
        )
    }

    /// Whether each IP stays announced throughout, in every environment.
    pub(crate) fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Drain(..)
                | Self::DrainAndReset(..)
                | Self::SetDrained(..)
                | Self::SetCordoned(..)
                | Self::DropIpPackets(..)
        )
    }

    /// Whether other programs take over, or the same one continues, without a long interruption.
    pub(crate) fn is_survived(&self) -> bool {
        match self {
            Self::RestartSpeakers(_)
            | Self::RestartWithApi(..)
            | Self::AddService
            | Self::DeleteService(_)
            | Self::Delete(_)
            | Self::RestoreEtcd(_)
            | Self::RollOutUnseen(..)
            | Self::BlockUplink(..) => false,
            Self::Replace(.., Some(meanwhile)) => meanwhile.is_survived(),
            _ => true,
        }
    }

    /// Whether controller and speakers can exchange probes and their results throughout.
    pub(crate) fn keeps_probes_working(&self) -> bool {
        matches!(
            self,
            Self::Write(..)
                | Self::AddService
                | Self::DeleteService(_)
                | Self::Device { .. }
                | Self::RequestGatewayIp
                | Self::RequestNodeIp
                | Self::RollOut(_)
                | Self::StuckPod(..)
                | Self::ShareIp
                | Self::ShareLocalIp
                | Self::Drain(..)
                | Self::DrainAndReset(..)
                | Self::SetDrained(..)
                | Self::SetCordoned(..)
        )
    }

    /// Whether only memberlist's timeout moves the IPs: the node's kernel still replies, or the speakers have no connection handover.
    pub(crate) fn is_detected_slowly(&self, manifest: Manifest) -> bool {
        match self {
            Self::Restart(_, is_graceful, _) => !is_graceful,
            Self::Freeze(..) => true,
            Self::CutNode(..) | Self::Crash(..) | Self::Unplug(_) => manifest == Manifest::Metallb,
            Self::Replace(.., Some(meanwhile)) => meanwhile.is_detected_slowly(manifest),
            _ => false,
        }
    }

    /// Whether it can take away a configuration that no program has read yet.
    pub(crate) fn takes_away(&self) -> bool {
        matches!(
            self,
            Self::Break(_) | Self::Renumber | Self::Delete(_) | Self::Replace(..)
        )
    }

    /// Something that no user wants.
    fn fault(random: &mut Random, program: usize) -> Self {
        let seconds = 1 + random.below(20);
        match random.index(16) {
            0..=2 => Self::Restart(program, random.index(2) == 0, seconds / 5),
            3 => Self::RestartSpeakers(seconds / 5),
            4 => Self::UpdateSpeakers,
            5 => Self::UpdateControllers,
            6 => Self::BreakControllerUpdate,
            7 => Self::CutNode(program, seconds),
            8 => Self::CutProgram(program, seconds),
            9 => match seconds % 3 {
                0 => Self::RestartApi(seconds),
                1 => Self::RestartWithApi(program, seconds, Startup::LacksRoleBindings),
                _ => Self::RestartWithApi(program, seconds, Startup::RejectsTokens),
            },
            10 => Self::RestoreEtcd(seconds),
            11 => {
                let codes = [403, 429, 500, 503];
                let some = 1 + random.index(4);
                Self::Refuse(program, (0..some).map(|_| codes[random.index(4)]).collect())
            }
            12 => Self::Delay(program, 10 * seconds),
            13 => Self::LosePackets,
            14 => Self::Unplug(program),
            _ => Self::Interrupt(program),
        }
    }
}
