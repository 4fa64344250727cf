//! Why connection handover is not active on a node.

use std::fmt;

use ferrolb_protocols::memberlist::Name;

use crate::kernel::KernelVersion;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inactive {
    /// The speaker has no configuration yet, or is still checking the kernel.
    Starting,
    TurnedOff,
    NoLayer2,
    NoMemberlist,
    NoCapability,
    OldKernel(KernelVersion),
    /// The kernel's error.
    Kernel(String),
    NoTranslation,
    StrictConntrack,
    MetadataFull,
    /// The packets for this node did not arrive.
    Dropped(Name),
}

impl fmt::Display for Inactive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting => write!(f, "the speaker is starting"),
            Self::TurnedOff => write!(f, "FerroLB's settings turn it off"),
            Self::NoLayer2 => write!(f, "no pool uses layer 2"),
            Self::NoMemberlist => write!(f, "memberlist is disabled"),
            Self::NoCapability => write!(f, "the speaker lacks the capability NET_ADMIN"),
            Self::OldKernel(version) => write!(
                f,
                "it needs {} or later, and the node runs {version}",
                KernelVersion::HANDOVER
            ),
            Self::Kernel(error) => write!(
                f,
                "{error}; if the kernel lacks a feature, load the modules nf_conntrack_netlink, nf_tables, nft_ct, nft_dup_ipv4 and nft_dup_ipv6"
            ),
            Self::NoTranslation => write!(
                f,
                "netfilter does not translate the cluster IP of default/kubernetes, as with Cilium or Calico's eBPF data plane"
            ),
            Self::StrictConntrack => write!(f, "the sysctl nf_conntrack_tcp_loose is 0"),
            Self::MetadataFull => write!(
                f,
                "the node's IPs in the subnets of layer 2 pools do not fit into memberlist's 512 bytes of metadata"
            ),
            Self::Dropped(node) => write!(
                f,
                "the network drops the packets that are passed on to {node}"
            ),
        }
    }
}
