//! Options from the command line and the environment.

use std::path::PathBuf;
use std::time::Duration;

use ferrolb_core::classes::Classes;
use ferrolb_core::config::BgpType;
use secrecy::SecretString;
use tracing_subscriber::filter::LevelFilter;

/// The options that controller and speaker share.
#[derive(Debug, Clone)]
pub struct Common {
    /// The metrics port. 0 disables it, as in MetalLB after 0.16.
    pub port: u16,
    /// An additional port for `/healthz` and `/readyz`. 0 disables it.
    pub health_port: u16,
    /// The port of MetalLB's ServiceMonitors. 0 disables it.
    pub https_port: u16,
    pub config_map: String,
    /// Whether `--config` was given, as by the manifests of MetalLB 0.12.
    pub has_config_flag: bool,
    pub namespace: String,
    /// The kubeconfig file, or `None` to use the pod's ServiceAccount.
    pub kubeconfig: Option<PathBuf>,
    pub log_level: LevelFilter,
    /// The name of this pod.
    pub pod_name: Option<String>,
    /// Use Endpoints instead of EndpointSlices.
    pub disable_endpoint_slices: bool,
    /// The Services to handle. Without a class in it, a speaker with the ConfigMap handles all.
    pub classes: Classes,
    /// Flags without effect, and arguments after the flags.
    pub ignored: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Controller {
    pub common: Common,
    /// The name of the memberlist Secret to create.
    pub memberlist_secret: Option<String>,
    /// The controller's Deployment, which owns that Secret.
    pub deployment: Option<String>,
    /// Whether the installation has no speakers on purpose.
    pub is_controller_only: bool,
}

#[derive(Debug, Clone)]
pub struct Speaker {
    pub common: Common,
    /// The address to serve HTTP on; empty for all.
    pub host: String,
    pub node_name: String,
    /// `None`: memberlist is off.
    pub memberlist: Option<Memberlist>,
    /// The label selector of the speakers' pods; also used while memberlist is off.
    pub speaker_labels: Option<String>,
    pub bgp_type: BgpType,
    /// Where frr-k8s is installed, if not in MetalLB's namespace.
    pub frr_namespace: Option<String>,
    /// Announce also from nodes that are excluded from external load balancers.
    pub ignore_exclude_label: bool,
    /// The default of the setting `layer2.refresh-interval`.
    pub refresh_interval: Option<Duration>,
}

#[derive(Debug, Clone)]
pub struct Memberlist {
    pub bind_address: String,
    pub bind_port: u16,
    /// The memberlist key. If it is empty, gossip is not encrypted.
    pub secret_key: SecretString,
}
