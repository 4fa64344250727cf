//! Runs controller and speaker on a folder of manifests.

use std::path::PathBuf;
use std::sync::Arc;

use ferrolb_compat::names::DEFAULT_METRICS_PORT;
use ferrolb_core::controller::Controller;
use ferrolb_core::speaker;
use regex::RegexSet;
use tokio::sync::watch as value;
use tokio_util::sync::CancellationToken;

use super::demo;
use super::folder::Folder;
use super::responses::Responses;
use crate::cluster::Kind;
use crate::http::health::Health;
use crate::kubernetes::Role;
use crate::net::layer2::Layer2;
use crate::net::namespace::Client;
use crate::run::speaker::Protocols;
use crate::run::{self, TaskContext};
use crate::telemetry::metrics::{self, Registry};

#[derive(Debug)]
pub(super) struct Options {
    /// The folder of manifests.
    pub(super) folder: PathBuf,
    pub(super) node_name: String,
    pub(super) network: Network,
}

/// Where addresses are announced.
#[derive(Debug)]
pub(super) enum Network {
    /// On these interfaces of the host.
    Interfaces(Vec<String>),
    /// To this client in a private network.
    Private(Client),
    /// Nowhere: addresses are only assigned.
    None,
}

/// The log targets of controller and speaker. Their Events are logged as well, so these lines are optional.
pub(super) const DETAILS: [&str; 5] = [
    "ferrolb_core",
    "ferrolb_protocols",
    "ferrolb::net",
    "ferrolb::run::controller",
    "ferrolb::run::speaker",
];

/// Runs until `stop` is cancelled.
///
/// # Errors
///
/// The folder cannot be watched, or a capability is missing.
pub(super) async fn run(options: Options, stop: CancellationToken) -> anyhow::Result<()> {
    let node: Arc<str> = Arc::from(options.node_name);
    let is_demo = !matches!(options.network, Network::Interfaces(_));
    let (folder, controller_changes, speaker_changes) = Folder::open(
        &options.folder,
        node.clone(),
        is_demo.then(Responses::default),
    )?;

    let needs = [Kind::Config, Kind::Services, Kind::Endpoints];
    let health = Arc::new(Health::new(&needs));
    let controller_context = TaskContext {
        metrics: Arc::new(metrics::Controller::default()),
        health: health.clone(),
        stop: stop.clone(),
    };
    let speaker_context = TaskContext {
        metrics: Arc::new(metrics::Speaker::new(node.clone())),
        health,
        stop,
    };
    let start = |interfaces| {
        let layer2 = Layer2::start(interfaces, RegexSet::empty())?;
        Protocols::start(Ok(layer2))
    };
    let protocols = match options.network {
        Network::None => {
            tokio::spawn(demo::print_assigned(folder.clone()));
            None
        }
        Network::Private(client) => {
            let protocols = start(Vec::new())?;
            demo::start(client, folder.clone(), speaker_context.metrics.clone())?;
            Some(protocols)
        }
        Network::Interfaces(names) => {
            let protocols = start(names)?;
            let mut registry = Registry::of_process("standalone");
            speaker_context.metrics.register(&mut registry);
            controller_context.metrics.register(&mut registry);
            protocols.register(&mut registry);
            let address = ("127.0.0.1", DEFAULT_METRICS_PORT);
            run::serve_http(&[address], registry, speaker_context.health.clone())?;
            Some(protocols)
        }
    };

    // The folder task is stopped last, to save the last status writes.
    let stop_folder = CancellationToken::new();
    let following = tokio::spawn(folder.clone().follow(stop_folder.clone()));
    let controller = tokio::spawn(run::controller::drive(
        Controller::default(),
        controller_changes,
        folder.clone(),
        value::channel(Role::ALONE).1,
        controller_context,
    ));
    if let Some(protocols) = protocols {
        let speaker = speaker::Params {
            node_name: node.clone(),
            ..speaker::Params::default()
        };
        protocols
            .drive(speaker, speaker_changes, folder, None, speaker_context)
            .await;
    } else {
        drop(speaker_changes);
    }
    let _ = controller.await;
    stop_folder.cancel();
    let _ = following.await;
    Ok(())
}
