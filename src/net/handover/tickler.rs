//! The thread `tickler`, which sends [tickle ACKs](crate::net::tickle) to the clients of the connections that this node gives up.
//!
//! Listing and tickling 200,000 connections takes seconds, which must not delay the speaker.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_core::speaker::handover::TICKLE_PAUSES;
use tokio::sync::oneshot;

use super::WorkMeter;
use super::table::Table;
use crate::net::netlink::NetlinkSocket;
use crate::net::thread::{Commands, Thread};
use crate::net::tickle::{self, Connection};

#[derive(Debug)]
pub enum Job {
    /// The connections whose conntrack entries were deleted. The sender is dropped after their first round.
    Deleted(Vec<Connection>, oneshot::Sender<()>),
    /// Tickle the open connections of external clients to these IPs. The sender is dropped when no further round is due.
    Own(BTreeSet<IpAddr>, oneshot::Sender<()>),
}

/// The handle of the thread. Dropping it stops the thread, also in the middle of a round.
pub type Tickler = Thread<Job>;

impl Tickler {
    /// Works in the network namespace of the calling thread.
    ///
    /// # Errors
    /// A thread or a file descriptor cannot be created.
    pub fn start(class: Option<&str>, meter: Arc<WorkMeter>) -> io::Result<Self> {
        let table = Table::of_class(class);
        Self::spawn("tickler", move |jobs| {
            let mut worker = Worker {
                jobs,
                table,
                socket: NetlinkSocket::new(),
                next_rounds: BTreeMap::new(),
                waiting_for_first_round: Vec::new(),
                waiting_for_last_round: Vec::new(),
                meter,
            };
            while worker.work().is_continue() {}
        })
    }
}

struct Round {
    at: Instant,
    /// How many rounds came before.
    number: usize,
}

struct Worker {
    jobs: Commands<Job>,
    table: Table,
    socket: NetlinkSocket,
    next_rounds: BTreeMap<Connection, Round>,
    /// See [`Job::Deleted`].
    waiting_for_first_round: Vec<oneshot::Sender<()>>,
    /// See [`Job::Own`].
    waiting_for_last_round: Vec<oneshot::Sender<()>>,
    meter: Arc<WorkMeter>,
}

impl Worker {
    /// Waits for a job, and sends rounds until none is left. Breaks if the thread must exit.
    fn work(&mut self) -> ControlFlow<()> {
        self.jobs.wait(std::iter::empty(), None);
        self.take_jobs()?;
        if !self.next_rounds.is_empty() {
            let flow = self.send_rounds();
            self.table.remove_exemption(&mut self.socket);
            flow?;
        }
        self.waiting_for_first_round.clear();
        self.waiting_for_last_round.clear();
        ControlFlow::Continue(())
    }

    fn send_rounds(&mut self) -> ControlFlow<()> {
        while let Some(next) = self.next_rounds.values().map(|round| round.at).min() {
            let timeout = next.saturating_duration_since(Instant::now());
            self.jobs.wait(std::iter::empty(), Some(timeout));
            self.take_jobs()?;

            let now = Instant::now();
            let (connections, rounds): (Vec<Connection>, Vec<Round>) = self
                .next_rounds
                .extract_if(.., |_, round| round.at <= now)
                .unzip();
            // Jobs that arrive during this round wait for the next.
            let waiting = std::mem::take(&mut self.waiting_for_first_round);
            // A reload of the firewall can have deleted the exemption since the last round.
            match self.table.exempt_tickles(&mut self.socket) {
                Ok(()) => self.send_round(&connections)?,
                Err(error) => self.round_failed(&error),
            }
            drop(waiting);
            let now = Instant::now();
            for (connection, Round { number, .. }) in connections.into_iter().zip(rounds) {
                if let Some(pause) = TICKLE_PAUSES.get(number) {
                    // A job that has arrived meanwhile has started the rounds anew.
                    self.next_rounds.entry(connection).or_insert(Round {
                        at: now + *pause,
                        number: number + 1,
                    });
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn send_round(&mut self, connections: &[Connection]) -> ControlFlow<()> {
        for burst in tickle::bursts(connections) {
            if let Err(error) = burst.send() {
                self.round_failed(&error);
                break;
            }
            self.meter.add_step();
            std::thread::sleep(tickle::BURST_PAUSE);
            // A round can take seconds, and the thread must exit in time.
            self.take_jobs()?;
        }
        ControlFlow::Continue(())
    }

    fn round_failed(&self, error: &io::Error) {
        warn(error);
        self.meter.add_failed_tickle_round();
    }

    fn take_jobs(&mut self) -> ControlFlow<()> {
        let Some(jobs) = self.jobs.take() else {
            return ControlFlow::Break(());
        };
        for job in jobs {
            let connections = self
                .connections_of(job)
                .inspect_err(warn)
                .unwrap_or_default();
            if !connections.is_empty() {
                tracing::info!(
                    event = "connectionsTickled",
                    connections = connections.len(),
                    "sending tickle ACKs, so that the clients of lost connections get a reset"
                );
            }
            let at = Instant::now();
            let first_round = |connection| (connection, Round { at, number: 0 });
            self.next_rounds
                .extend(connections.into_iter().map(first_round));
        }
        ControlFlow::Continue(())
    }

    fn connections_of(&mut self, job: Job) -> io::Result<Vec<Connection>> {
        match job {
            Job::Deleted(connections, sender) => {
                self.waiting_for_first_round.push(sender);
                Ok(connections)
            }
            Job::Own(ips, sender) => {
                self.waiting_for_last_round.push(sender);
                super::count::open_connections(&ips, &self.meter)
            }
        }
    }
}

fn warn(error: &io::Error) {
    tracing::warn!(op = "tickleConnections", %error, "cannot send tickle ACKs, so clients that only read can hang");
}
