//! Layer 2 for a speaker, which can still serve BGP if [`Layer2::start`] has failed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::layer2::{Command, Problem};
use ipnet::IpNet;
use tokio::sync::watch;

use super::Layer2;

/// Has the methods of [`Layer2`]. After a failed start, it ignores commands, and reports [`Problem::Unavailable`] and no subnets, so that
/// the node ranks last in elections.
#[derive(Debug)]
pub struct OptionalLayer2(Result<Arc<Layer2>, String>);

impl OptionalLayer2 {
    pub fn new(started: anyhow::Result<Layer2>) -> Self {
        Self(started.map(Arc::new).map_err(|error| format!("{error:#}")))
    }

    pub fn error(&self) -> Option<&str> {
        self.0.as_ref().err().map(String::as_str)
    }

    /// A handle for the metrics, which does not keep the threads running.
    pub fn downgrade(&self) -> Weak<Layer2> {
        self.0.as_ref().map(Arc::downgrade).unwrap_or_default()
    }

    pub fn send(&self, command: Command) {
        if let Ok(layer2) = &self.0 {
            layer2.send(command);
        }
    }

    pub fn is_requested(&self, ip: IpAddr) -> bool {
        self.0.as_ref().is_ok_and(|layer2| layer2.is_requested(ip))
    }

    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        match &self.0 {
            Ok(layer2) => layer2.problems(),
            Err(error) => constant(vec![Problem::Unavailable {
                error: error.clone(),
            }]),
        }
    }

    pub fn networks(&self) -> watch::Receiver<BTreeSet<IpNet>> {
        self.watch_or_empty(Layer2::networks)
    }

    pub fn interfaces(&self) -> watch::Receiver<()> {
        self.watch_or_empty(Layer2::interfaces)
    }

    pub fn local_network(&self) -> watch::Receiver<LocalNetwork> {
        self.watch_or_empty(Layer2::local_network)
    }

    fn watch_or_empty<T: Default>(
        &self,
        subscribe: fn(&Layer2) -> watch::Receiver<T>,
    ) -> watch::Receiver<T> {
        self.0
            .as_deref()
            .map_or_else(|_| constant(T::default()), subscribe)
    }
}

fn constant<T>(value: T) -> watch::Receiver<T> {
    watch::channel(value).1
}
