//! The problem codes. Scripts, alerts and searches rely on their names, so a released name never changes.

use std::fmt;

macro_rules! codes {
    ($($variant:ident => $name:literal,)*) => {
        /// The kind of a problem. Search for a variant to find its message, its advice and its entry in the manual.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $($variant,)*
        }

        impl Code {
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// `None`: this release does not know the code, which a component of a later one may report.
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    AddressChanging => "address-changing",
    AddressConflict => "address-conflict",
    AddressInUse => "address-in-use",
    AddressNotAllowed => "address-not-allowed",
    AddressOnHost => "address-on-host",
    AddressOutsidePools => "address-outside-pools",
    AddressTaken => "address-taken",
    AdvertisementsDiffer => "advertisements-differ",
    AggregateRoute => "aggregate-route",
    AnnotationIgnored => "annotation-ignored",
    BfdSessionDown => "bfd-session-down",
    BgpSessionDown => "bgp-session-down",
    CapabilityRejected => "capability-rejected",
    ChartName => "chart-name",
    ClassNotHandled => "class-not-handled",
    ClientNotAllowed => "client-not-allowed",
    ConfigIgnored => "config-ignored",
    ConfigMissing => "config-missing",
    ConfigRefused => "config-refused",
    ControllerCannotStart => "controller-cannot-start",
    DuplicateNodeIp => "duplicate-node-ip",
    EmptyBaseline => "empty-baseline",
    ExcludedNode => "excluded-node",
    ExternalIp => "external-ip",
    HandoverDropped => "handover-dropped",
    HostBits => "host-bits",
    InterfaceMissing => "interface-missing",
    IntermittentTimeouts => "intermittent-timeouts",
    InvalidClusterIps => "invalid-cluster-ips",
    InvalidRequest => "invalid-request",
    Layer2Unavailable => "layer2-unavailable",
    LeftoverConfig => "leftover-config",
    LeftoverWebhook => "leftover-webhook",
    MixedProducts => "mixed-products",
    NetworkAddress => "network-address",
    NetworkPolicy => "network-policy",
    NeverAnswered => "never-answered",
    NewerField => "newer-field",
    NoAdvertisement => "no-advertisement",
    NoAnswer => "no-answer",
    NoApiServer => "no-api-server",
    NoBgpPeer => "no-bgp-peer",
    NoCarrier => "no-carrier",
    NoConfiguration => "no-configuration",
    NoController => "no-controller",
    NoEndpoint => "no-endpoint",
    NoFreeAddress => "no-free-address",
    NoGossip => "no-gossip",
    NoLongerAnnounced => "no-longer-announced",
    NoNode => "no-node",
    NoPermission => "no-permission",
    NoPing => "no-ping",
    NoPort => "no-port",
    NoRoute => "no-route",
    NoSpeaker => "no-speaker",
    NodeDown => "node-down",
    NodeNotReady => "node-not-ready",
    NotRead => "not-read",
    OlderElection => "older-election",
    OneFamily => "one-family",
    OtherClass => "other-class",
    OtherLoadBalancer => "other-load-balancer",
    OtherNamespace => "other-namespace",
    OtherPods => "other-pods",
    OtherWayBack => "other-way-back",
    OtherWriter => "other-writer",
    OutsideNetworks => "outside-networks",
    PasswordLineBreak => "password-line-break",
    PodNetwork => "pod-network",
    PodSecurity => "pod-security",
    PoolReserved => "pool-reserved",
    PortInUse => "port-in-use",
    ReappliedManifest => "reapplied-manifest",
    ReleaseFailed => "release-failed",
    RequestsDropped => "requests-dropped",
    RoutedInNetwork => "routed-in-network",
    SelectorChanges => "selector-changes",
    SelectsNothing => "selects-nothing",
    ServiceStalled => "service-stalled",
    SettingIgnored => "setting-ignored",
    SharedNamespace => "shared-namespace",
    SlowFailover => "slow-failover",
    SpeakerLost => "speaker-lost",
    StatusRefused => "status-refused",
    StrictArpOff => "strict-arp-off",
    StuckFinalizer => "stuck-finalizer",
    TwoAnnouncers => "two-announcers",
    TwoControllers => "two-controllers",
    UnclearStatus => "unclear-status",
    UndeclaredPort => "undeclared-port",
    UndecodableObject => "undecodable-object",
    UnknownNamespace => "unknown-namespace",
    UnknownPool => "unknown-pool",
    Unreachable => "unreachable",
    UnsupportedArchitecture => "unsupported-architecture",
    ValuesDiffer => "values-differ",
    ValuesNotChecked => "values-not-checked",
    VipStandby => "vip-standby",
    WrongFamily => "wrong-family",
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
