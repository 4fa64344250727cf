//! Chooses the IPs that tell an ARP or NDP proxy, which replies for all of them, from a device with many IPs, such as an old load balancer.
//!
//! The test needs only one sample that such a device does not have. The samples therefore come from different parts of the subnet, and
//! from outside the pools if possible. A sample without any reply is used again, so that a device cannot pass a later test by chance,
//! whereas proxy ARP that was turned on meanwhile is still found.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ferrolb_protocols::random::Random;
use ipnet::IpNet;

use super::Surroundings;

/// What the rate limit leaves after the two requests for a new IP. A range of up to two thirds of the subnet always misses one sample.
const MAX_SAMPLES: usize = 6;

/// With fewer unused IPs, a test is not conclusive.
const MIN_SAMPLES: usize = 3;

pub(super) struct Samples {
    pub(super) ips: Vec<IpAddr>,
    /// Whether there were enough unused IPs.
    pub(super) is_conclusive: bool,
}

impl Samples {
    /// `unanswered` holds the last samples that had no reply, and `probed` the IPs that are being probed for Services.
    pub(super) fn choose(
        subnet: IpNet,
        unanswered: &BTreeSet<IpAddr>,
        probed: &BTreeSet<IpAddr>,
        speaker: &impl Surroundings,
        random: &mut Random,
    ) -> Self {
        let local = speaker.local_network();
        let is_own = |ip: &IpAddr| local.addresses.keys().any(|own| own.addr() == *ip);
        let (mut unused, used): (Vec<IpAddr>, Vec<IpAddr>) = random_hosts(subnet, random)
            .into_iter()
            .filter(|ip| !unanswered.contains(ip))
            .chain(unanswered.iter().copied())
            .filter(|ip| !is_own(ip) && !local.gateways.contains(ip))
            .partition(|ip| !probed.contains(ip) && !speaker.is_assigned(*ip));
        if unused.len() < MIN_SAMPLES {
            // A small subnet runs out of unused IPs. A proxy replies for the used ones too, and an ordinary device does not.
            return Self {
                ips: unused.into_iter().chain(used).take(MIN_SAMPLES).collect(),
                is_conclusive: false,
            };
        }
        unused.sort();
        let start_of = |part: usize| part * unused.len() / MAX_SAMPLES;
        let ips = (0..MAX_SAMPLES).filter_map(|part| {
            unused[start_of(part)..start_of(part + 1)]
                .iter()
                .copied()
                .max_by_key(|ip| {
                    (
                        unanswered.contains(ip),
                        !speaker.is_in_pool(*ip),
                        random.next_u64(),
                    )
                })
        });
        Self {
            ips: ips.collect(),
            is_conclusive: true,
        }
    }
}

/// Distinct random IPs of a subnet, without its first and last one.
fn random_hosts(subnet: IpNet, random: &mut Random) -> Vec<IpAddr> {
    // Enough to find the few unused IPs of a small subnet that is almost full.
    const ATTEMPTS: usize = 256;

    let random_ip = || match subnet {
        IpNet::V4(subnet) => {
            let host = Ipv4Addr::from_bits((random.next_u64() >> 32) as u32) & subnet.hostmask();
            IpAddr::from(subnet.network() | host)
        }
        IpNet::V6(subnet) => {
            let host = Ipv6Addr::from_bits(random.next_u64().into()) & subnet.hostmask();
            IpAddr::from(subnet.network() | host)
        }
    };
    let mut seen = BTreeSet::from([subnet.network(), subnet.broadcast()]);
    std::iter::repeat_with(random_ip)
        .take(ATTEMPTS)
        .filter(|ip| seen.insert(*ip))
        .collect()
}
