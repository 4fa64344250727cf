//! The schema of the configuration, in the 0.12 ConfigMap and in the custom resources of 0.13 and later. Types are checked, values
//! are not: a pool may have any protocol.
//!
//! In MetalLB: `internal/config` of 0.12.1, `api/v1beta1` and `api/v1beta2` of 0.16.2.

use crate::yaml::decode::{Field, TextMap};

/// Defines a mapping with known fields: their names in the ConfigMap and in custom resources, their names in Rust, and their types.
/// A field with one name has it in both formats.
#[macro_export]
macro_rules! record {
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $($(#[$field_meta:meta])* $key:literal $(| $new:literal)? => $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $name {
            pub node: $crate::yaml::NodeId,
            $($(#[$field_meta])* pub $field: $crate::yaml::decode::Field<$type>,)*
        }

        impl $crate::yaml::decode::Record for $name {
            const FIELDS: &'static [$crate::yaml::decode::Names] =
                &[$([stringify!($field), $key, $crate::record!(@new $key $($new)?)]),*];

            fn set_node(&mut self, node: $crate::yaml::NodeId) {
                self.node = node;
                $(self.$field.node = node;)*
            }

            fn decode_field(
                &mut self,
                field: &str,
                decoder: &mut $crate::yaml::decode::Decoder<'_>,
                value: $crate::yaml::NodeId,
            ) {
                $(if field == stringify!($field) {
                    decoder.decode(value, &mut self.$field);
                })*
            }
        }
    };
    (@new $key:literal) => { $key };
    (@new $key:literal $new:literal) => { $new };
}

record! {
    pub struct ConfigFile {
        "peers" => peers: Vec<Peer>,
        "bgp-communities" => bgp_communities: TextMap,
        "address-pools" => address_pools: Vec<AddressPool>,
        "bfd-profiles" => bfd_profiles: Vec<BfdProfile>,
    }
}

record! {
    /// A peer in the ConfigMap, or a BGPPeer.
    pub struct Peer {
        "my-asn" | "myASN" => my_asn: u32,
        "peer-asn" | "peerASN" => peer_asn: u32,
        /// `internal` or `external`, instead of `peer_asn`. From 0.14.9 on.
        "" | "dynamicASN" => dynamic_asn: String,
        /// From 0.16.0 on.
        "" | "localASN" => local_asn: u32,
        "peer-address" | "peerAddress" => peer_address: String,
        /// Instead of `peer_address`. From 0.15.0 on.
        "" | "interface" => interface: String,
        "" | "vrf" => vrf: String,
        "source-address" | "sourceAddress" => source_address: String,
        /// 0: the default.
        "peer-port" | "peerPort" => peer_port: u16,
        /// Go duration.
        "hold-time" | "holdTime" => hold_time: String,
        /// Go duration.
        "keepalive-time" | "keepaliveTime" => keepalive_time: String,
        /// Go duration. From 0.14.4 on.
        "" | "connectTime" => connect_time: String,
        "router-id" | "routerID" => router_id: String,
        "node-selectors" | "nodeSelectors" => node_selectors: Vec<LabelSelector>,
        "password" => password: String,
        /// The key `name` holds the name of a Secret.
        "" | "passwordSecret" => password_secret: TextMap,
        "bfd-profile" | "bfdProfile" => bfd_profile: String,
        "ebgp-multihop" | "ebgpMultiHop" => ebgp_multihop: bool,
        /// From 0.14.6 on.
        "" | "enableGracefulRestart" => enable_graceful_restart: bool,
        /// From 0.15.0 on. Without it, FRR advertises only routes of the session's address family.
        "" | "dualStackAddressFamily" => dual_stack_address_family: bool,
        /// Contradicts `dual_stack_address_family`, which replaced it.
        "" | "disableMP" => disable_mp: bool,
    }
}

record! {
    pub struct LabelSelector {
        "match-labels" | "matchLabels" => match_labels: TextMap,
        "match-expressions" | "matchExpressions" => match_expressions: Vec<SelectorRequirement>,
    }
}

record! {
    pub struct SelectorRequirement {
        "key" => key: String,
        "operator" => operator: String,
        "values" => values: Vec<Field<String>>,
    }
}

record! {
    /// A pool in the ConfigMap, an AddressPool of 0.13, or an IPAddressPool, which has neither a protocol nor advertisements.
    pub struct AddressPool {
        /// `layer2` or `bgp`.
        "protocol" => protocol: String,
        "name" | "" => name: String,
        /// CIDRs and ranges.
        "addresses" => addresses: Vec<Field<String>>,
        "avoid-buggy-ips" | "avoidBuggyIPs" => avoid_buggy_ips: bool,
        "auto-assign" | "autoAssign" => auto_assign: Option<bool>,
        "bgp-advertisements" | "bgpAdvertisements" => bgp_advertisements: Vec<BgpAdvertisement>,
        /// From 0.13.8 on.
        "" | "serviceAllocation" => service_allocation: Option<ServiceAllocation>,
    }
}

record! {
    /// Reserves a pool for some Services.
    pub struct ServiceAllocation {
        "priority" => priority: i64,
        "namespaces" => namespaces: Vec<Field<String>>,
        "" | "namespaceSelectors" => namespace_selectors: Vec<LabelSelector>,
        "" | "serviceSelectors" => service_selectors: Vec<LabelSelector>,
    }
}

record! {
    /// A BGP advertisement in the ConfigMap, or a BGPAdvertisement.
    pub struct BgpAdvertisement {
        "" | "ipAddressPools" => ip_address_pools: Vec<Field<String>>,
        "" | "ipAddressPoolSelectors" => ip_address_pool_selectors: Vec<LabelSelector>,
        "aggregation-length" | "aggregationLength" => aggregation_length: Option<i64>,
        "aggregation-length-v6" | "aggregationLengthV6" => aggregation_length_v6: Option<i64>,
        "localpref" | "localPref" => localpref: Option<u32>,
        /// From 1 to 10. From 0.16.2 on.
        "" | "asPathPrepend" => as_path_prepend: Option<u32>,
        /// Aliases or `a:b`.
        "communities" => communities: Option<Vec<Field<String>>>,
        /// Names of BGPPeers.
        "" | "peers" => peers: Vec<Field<String>>,
        "" | "nodeSelectors" => node_selectors: Vec<LabelSelector>,
        /// From 0.16.0 on.
        "" | "serviceSelectors" => service_selectors: Vec<LabelSelector>,
    }
}

record! {
    pub struct L2Advertisement {
        "ipAddressPools" => ip_address_pools: Vec<Field<String>>,
        "ipAddressPoolSelectors" => ip_address_pool_selectors: Vec<LabelSelector>,
        "nodeSelectors" => node_selectors: Vec<LabelSelector>,
        /// From 0.13.6 on.
        "interfaces" => interfaces: Vec<Field<String>>,
        /// From 0.16.0 on.
        "serviceSelectors" => service_selectors: Vec<LabelSelector>,
        /// From 0.16.2 on.
        "preferredNodeSelectors" => preferred_node_selectors: Vec<PreferredNodeSelector>,
    }
}

record! {
    pub struct PreferredNodeSelector {
        /// From 1 to 100.
        "weight" => weight: u32,
        "preference" => preference: LabelSelector,
    }
}

record! {
    pub struct BfdProfile {
        "name" | "" => name: String,
        /// Milliseconds.
        "receive-interval" | "receiveInterval" => receive_interval: Option<u32>,
        /// Milliseconds.
        "transmit-interval" | "transmitInterval" => transmit_interval: Option<u32>,
        "detect-multiplier" | "detectMultiplier" => detect_multiplier: Option<u32>,
        /// Milliseconds.
        "echo-interval" | "echoInterval" => echo_interval: Option<u32>,
        "echo-mode" | "echoMode" => echo_mode: bool,
        "passive-mode" | "passiveMode" => passive_mode: bool,
        "minimum-ttl" | "minimumTtl" => minimum_ttl: Option<u32>,
    }
}

record! {
    pub struct Community {
        "communities" => communities: Vec<CommunityAlias>,
    }
}

record! {
    pub struct CommunityAlias {
        "name" => name: String,
        "value" => value: String,
    }
}
