//! MetalLB 0.12's annotations, Event reasons and metric names.
//!
//! In MetalLB: annotations in `internal/k8s`, metrics in the packages that own them.

/// Annotation of a Service: the node that takes its address, if it can. Only with sticky ownership. FerroLB only.
pub const ANNOTATION_MOVE_TO: &str = "ferrolb.io/move-to";
/// Annotation of a Service: if `true`, the Service is announced even without endpoints. FerroLB only.
pub const ANNOTATION_WITHOUT_ENDPOINTS: &str = "ferrolb.io/announce-without-endpoints";

/// With the value `false`, reachability probes do not connect to the Service.
pub const ANNOTATION_REACHABILITY_PROBE: &str = "ferrolb.io/reachability-probe";
/// Annotation of a Node whose addresses move to other nodes. With the value `reset`, the node also ends their connections. FerroLB only.
pub const ANNOTATION_DRAIN: &str = "ferrolb.io/drain";
/// Label of a pod: if `false`, the pod is not marked NotReady when its node is found dead. FerroLB only.
pub const LABEL_DEAD_NODE_FAILOVER: &str = "ferrolb.io/dead-node-failover";
/// Label of a BGPAdvertisement: the ORIGIN of its routes in native mode, `igp` or `incomplete`. FerroLB only.
pub const LABEL_ORIGIN: &str = "ferrolb.io/origin";
/// The prefix of MetalLB 0.12's annotations.
pub const ANNOTATION_PREFIX: &str = "metallb.universe.tf/";
/// Annotation of a Service: the pool to allocate from (also one with `auto-assign: false`).
pub const ANNOTATION_ADDRESS_POOL: &str = "metallb.universe.tf/address-pool";
/// Annotation of a Service: the requested addresses, separated by commas.
pub const ANNOTATION_LOAD_BALANCER_IPS: &str = "metallb.universe.tf/loadBalancerIPs";
/// Annotation of a Service: the sharing key.
pub const ANNOTATION_ALLOW_SHARED_IP: &str = "metallb.universe.tf/allow-shared-ip";

/// Annotation of a Service: the pool that its addresses are from. Written from 0.13.8 on.
pub const ANNOTATION_ALLOCATED_FROM_POOL: &str = "metallb.io/ip-allocated-from-pool";

/// The Secret with the active configuration. FerroLB only.
pub const STORED_CONFIGURATION: &str = "ferrolb-configuration";

/// Nodes with this label announce nothing in later releases.
pub const LABEL_EXCLUDED_NODE: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The nodes of the control plane have one of these labels. Kubernetes 1.24 removed the second.
pub const LABELS_CONTROL_PLANE: [&str; 2] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];

/// Contains the namespace of the pod.
pub const SERVICE_ACCOUNT_NAMESPACE_FILE: &str =
    "/var/run/secrets/kubernetes.io/serviceaccount/namespace";
/// Default name of the ConfigMap.
pub const DEFAULT_CONFIG_MAP: &str = "config";
/// The key of the ConfigMap that holds the document.
pub const CONFIG_KEY: &str = "config";
/// Default port of `/metrics`.
pub const DEFAULT_METRICS_PORT: u16 = 7472;

/// Default port of the health probes from 0.16 on.
pub const DEFAULT_HEALTH_PORT: u16 = 17472;
/// The key of the memberlist Secret that holds memberlist's key.
pub const ML_SECRET_FIELD: &str = "secretkey";

/// Names of metrics that are also read, for example by `ferrolb status`.
pub mod metric {
    /// Counter.
    pub const CLIENT_UPDATES_TOTAL: &str = "metallb_k8s_client_updates_total";
    /// Counter.
    pub const CLIENT_UPDATE_ERRORS_TOTAL: &str = "metallb_k8s_client_update_errors_total";
    /// Gauge.
    pub const CLIENT_CONFIG_LOADED: &str = "metallb_k8s_client_config_loaded_bool";
    /// Gauge.
    pub const CLIENT_CONFIG_STALE: &str = "metallb_k8s_client_config_stale_bool";
    /// Gauge, by service, protocol, node and ip.
    pub const SPEAKER_ANNOUNCED: &str = "metallb_speaker_announced";
    /// Gauge, by peer (`ip:port`).
    pub const BGP_SESSION_UP: &str = "metallb_bgp_session_up";
    /// Counter, by ip.
    pub const LAYER2_REQUESTS_RECEIVED: &str = "metallb_layer2_requests_received";
    /// Gauge, by ip. FerroLB only.
    pub const LAYER2_LAST_ANSWER: &str = "ferrolb_layer2_last_answer_timestamp_seconds";
    /// Gauge, by ip. FerroLB only.
    pub const LAYER2_OUTSIDE_NETWORKS: &str = "ferrolb_layer2_outside_networks";
}
