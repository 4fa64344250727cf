//! Whether clients can reach the addresses that layer 2 announces.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_core::config::Config;
use ferrolb_core::config::settings::Layer2Settings;
use ferrolb_core::connectivity::Reports;
use ferrolb_core::reason::Code;
use ferrolb_core::view::Service;

use super::{Component, Components, Finding};

/// Whether all speakers are FerroLB's and `setting` is on. Used for features that MetalLB lacks and that a setting can disable.
fn all_speakers(
    components: &Components,
    config: Option<&Config>,
    setting: fn(&Layer2Settings) -> bool,
) -> bool {
    config.is_some_and(|config| setting(&config.settings.layer2))
        && components.speakers().next().is_some()
        && components
            .speakers()
            .all(|speaker| speaker.state.version.is_some())
}

pub(crate) fn answers_ping(components: &Components, config: Option<&Config>) -> bool {
    all_speakers(components, config, |settings| settings.answers_ping)
}

pub(crate) fn tests_addresses(components: &Components, config: Option<&Config>) -> bool {
    all_speakers(components, config, |settings| settings.tests_addresses)
}

/// Whether the Service has exactly one port, and that port accepts the speakers' reachability probes.
pub(super) fn has_only_open_port(
    components: &Components,
    findings: &[Finding],
    service: &Service,
) -> bool {
    let mut answers = components
        .speakers()
        .flat_map(|speaker| &speaker.state.probe_replies);
    service.ports.len() == 1
        && service.open_port().is_some()
        && answers.any(|(ip, time)| *time > 0 && service.ingress.contains(ip))
        && !findings.iter().any(|finding| finding.is(Code::NoAnswer))
}

/// When an IP last replied to a speaker's reachability probe.
pub(crate) fn last_answer(components: &Components, service: &Service, ip: &str) -> String {
    let newest = components
        .speakers()
        .filter(|speaker| speaker.state.probe_replies.contains_key(ip))
        .map(|Component { pod, state, .. }| (state.probe_reply_ages.get(ip).copied(), &pod.node))
        .min_by_key(|(age, _)| age.unwrap_or(u64::MAX));
    match newest {
        None => format!("no speaker has probed {ip} yet"),
        Some((None, node)) => format!(
            "{ip} has not answered {node} yet (if clients get no reply either, check targetPort and the names of the Service's ports, network policies, and \
             kube-proxy and the firewall of the announcing node)"
        ),
        Some((Some(seconds), node)) => {
            let ago = match seconds {
                0..120 => format!("{seconds} s"),
                120..7200 => format!("{} min", seconds / 60),
                _ => format!("{} h", seconds / 3600),
            };
            let tested = match service.open_port() {
                Some(port) => format!("on TCP port {port}"),
                None => "by ARP or NDP; no port is tested".to_owned(),
            };
            format!("{ip} answered {node} {ago} ago {tested}")
        }
    }
}

/// The number of announced IPs that have had no reachability probe yet. With a single node, no IP can be probed.
pub(crate) fn untried(components: &Components, config: Option<&Config>) -> usize {
    if !tests_addresses(components, config) || components.speakers().count() < 2 {
        return 0;
    }
    let answers = components
        .speakers()
        .flat_map(|speaker| &speaker.state.probe_replies);
    let tried: BTreeSet<&String> = answers.map(|(ip, _)| ip).collect();
    let announced = components.announcers("layer2").into_iter();
    let announced: BTreeSet<String> = announced.map(|(_, ip, _)| ip).collect();
    announced.iter().filter(|ip| !tried.contains(ip)).count()
}

/// The IPs among `addresses` that are in none of the node's subnets.
pub(crate) fn outside_networks<'a>(
    components: &Components,
    node: &Arc<str>,
    addresses: &'a [String],
) -> Vec<&'a String> {
    let here = components
        .speakers()
        .filter(|speaker| speaker.pod.node == *node);
    let outside: BTreeSet<&String> = here
        .flat_map(|speaker| &speaker.state.outside_subnets)
        .collect();
    addresses.iter().filter(|ip| outside.contains(ip)).collect()
}

/// To which ranges of the layer 2 pools each node is connected. Unlike [`outside_networks`], this is also known without gossip.
pub(crate) struct ConnectedRanges(Reports);

impl ConnectedRanges {
    pub(crate) fn new(components: &Components) -> Self {
        Self(components.connectivity())
    }

    /// Whether a node has the subnet of an IP. `None`: its speaker does not report that.
    pub(crate) fn has_subnet(&self, node: &str, ip: &str) -> Option<bool> {
        self.0.get(node)?.is_connected_to(ip.parse().ok()?)
    }
}
