//! Does the I/O of the speaker's [`Prober`]: it runs the batches of probes, and lists the Nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_core::prober::{Batch, Output, Prober, Replies, Timing};
use ferrolb_core::speaker::{Event, Speaker};
use ferrolb_protocols::random::Random;
use futures::future::BoxFuture;
use ipnet::IpNet;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::net::memberlist::Hosts;
use crate::net::sleep_until;
use crate::process::system;

/// See [`crate::net::layer2::probe::probe`].
pub type ProbeFn =
    Arc<dyn Fn(Vec<IpAddr>, Timing) -> BoxFuture<'static, BTreeMap<IpAddr, Replies>> + Send + Sync>;

/// The result of a task.
enum Finished {
    Batch(Batch, BTreeMap<IpAddr, Replies>),
    Nodes(IpNet, BTreeMap<IpAddr, Arc<str>>),
}

pub(super) struct Probes {
    prober: Prober,
    probe: ProbeFn,
    tasks: JoinSet<Finished>,
    deadline: Option<std::time::Instant>,
}

impl Probes {
    pub(super) fn new(probe: ProbeFn) -> Self {
        Self {
            prober: Prober::new(Random::seeded(system::random(0..=u64::MAX))),
            probe,
            tasks: JoinSet::new(),
            deadline: None,
        }
    }

    pub(super) fn start(&mut self, ip: IpAddr) {
        self.prober.start(Instant::now().into_std(), ip);
    }

    /// Starts the tasks that are due, and returns the next event for the speaker. `members` returns the other members of memberlist.
    pub(super) fn poll<C: Cluster>(
        &mut self,
        speaker: &Speaker,
        cluster: &C,
        members: impl Fn() -> Hosts,
    ) -> Option<Event> {
        let now = Instant::now().into_std();
        while let Some(output) = self.prober.poll(now, speaker) {
            match output {
                Output::Event(event) => return Some(event),
                Output::Send(batch) => {
                    let replies = (self.probe)(batch.ips.clone(), batch.timing);
                    self.tasks
                        .spawn(async move { Finished::Batch(batch, replies.await) });
                }
                Output::ListNodes(subnet) => {
                    let (cluster, members) = (cluster.clone(), members());
                    self.tasks.spawn(async move {
                        let mut nodes = cluster.node_addresses().await;
                        // The members are known even if the API server is unreachable.
                        nodes.extend(members.into_iter().map(|(name, (ip, _))| (ip, name)));
                        Finished::Nodes(subnet, nodes)
                    });
                }
            }
        }
        self.deadline = self.prober.next_deadline(now);
        None
    }

    /// Waits until [`Probes::poll`] has work.
    pub(super) async fn progress(&mut self) {
        tokio::select! {
            biased;
            // A join error cannot occur, because a panic in a task terminates the process.
            Some(Ok(finished)) = self.tasks.join_next() => match finished {
                Finished::Batch(batch, replies) => self.prober.finish_batch(batch, replies),
                Finished::Nodes(subnet, nodes) => self.prober.set_nodes(subnet, nodes),
            },
            () = sleep_until(self.deadline) => {}
        }
    }
}
