//! The two formats of the configuration, and what differs between them.

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// MetalLB 0.12's ConfigMap, with fields like `peer-address`.
    #[default]
    ConfigMap,
    /// The custom resources of later releases, with fields like `peerAddress`.
    Resources,
}

/// Defines the behaviours that apply only if the configuration is in custom resources.
macro_rules! only_resources {
    ($($(#[doc = $doc:literal])+ $name:ident)+) => {
        impl Format {$(
            $(#[doc = $doc])+
            pub fn $name(self) -> bool {
                self == Self::Resources
            }
        )+}
    };
}

only_resources! {
    /// Whether `ipFamilyPolicy: PreferDualStack` and annotations with the prefix `metallb.io/` count.
    new_service_fields
    /// Whether a Service whose address is no longer in any pool gets another one. Otherwise such a configuration is rejected.
    reassign_addresses
    /// Whether a requested address must be in the requested pool.
    match_requested_pool
    /// Whether speakers ignore Services with another `loadBalancerClass`.
    match_class
    /// Whether endpoints count until they no longer serve, and an address that is ready in one entry and not in another counts.
    /// Otherwise only ready endpoints do, and such an address does not count for BGP.
    serving_endpoints
    /// Whether the labels and the network of a node decide if it announces.
    select_nodes
    /// Whether routes have ORIGIN IGP by default, and the attributes of all their advertisements, as in MetalLB's FRR mode.
    routes_like_frr
    /// Whether multihop BFD ignores the profile's minimum TTL, as FRR does since 8.0.
    ignore_minimum_ttl
}
