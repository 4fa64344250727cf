//! The BFD sessions.
//!
//! They have a thread of their own, because peers treat late packets as a failure. Each session sends from its own socket. All
//! sessions receive on the BFD ports, which are open only while a session needs them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ferrolb_protocols::bfd::{Command, Peer, Report};
use tokio::sync::mpsc;

use super::thread::Thread;
use super::{lock, sys};

mod listener;
mod session;
#[cfg(test)]
mod tests;
mod worker;

use listener::Listeners;
use session::Io;
use worker::Worker;

/// How long the thread may take to close all sessions.
const SHUTDOWN: Duration = Duration::from_secs(1);

/// The handle of the BFD thread. Dropping it closes all sessions with AdminDown, which takes up to a second.
#[derive(Debug)]
pub struct Bfd {
    thread: Thread<Command>,
    metrics: Arc<Mutex<Metrics>>,
}

#[derive(Debug, Clone, Default)]
pub struct Metrics {
    sessions: BTreeMap<Peer, Stats>,
    /// Packets that were dropped, by reason.
    pub packets_dropped: BTreeMap<&'static str, u64>,
}

/// Named like the metrics of FRR's exporter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    pub up: bool,
    pub control_packet_input: u64,
    pub control_packet_output: u64,
    pub session_up_events: u64,
    pub session_down_events: u64,
}

impl Metrics {
    /// The session statistics by the labels `peer` and `vrf`. Sessions with the same labels are added up.
    pub fn peers(&self) -> BTreeMap<(String, Option<Arc<str>>), Stats> {
        let mut peers = BTreeMap::new();
        for (peer, stats) in &self.sessions {
            let sum = peers
                .entry((peer.name(), peer.vrf.clone()))
                .or_insert(Stats {
                    up: true,
                    ..Stats::default()
                });
            sum.up &= stats.up;
            sum.control_packet_input += stats.control_packet_input;
            sum.control_packet_output += stats.control_packet_output;
            sum.session_up_events += stats.session_up_events;
            sum.session_down_events += stats.session_down_events;
        }
        peers
    }
}

impl Bfd {
    /// # Errors
    ///
    /// The thread cannot be started.
    pub fn start(reports: mpsc::UnboundedSender<Report>) -> io::Result<Self> {
        let metrics = Arc::default();
        let io = Io {
            metrics: Arc::clone(&metrics),
            reports,
            listeners: Listeners::default(),
            stall_logged: None,
        };
        let worker = |commands| Worker {
            commands,
            sessions: Vec::new(),
            io,
            retry_at: None,
        };
        let thread = Thread::spawn("bfd", |commands| worker(commands).run())?;
        Ok(Self { thread, metrics })
    }

    /// Never blocks.
    pub fn send(&self, command: Command) {
        self.thread.send(command);
    }

    pub fn metrics(&self) -> Metrics {
        lock(&self.metrics).clone()
    }
}
