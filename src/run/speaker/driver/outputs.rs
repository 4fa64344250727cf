//! Carries out the speaker's outputs. A result that is there at once goes back to the speaker, and the others come from tasks.

use std::ops::ControlFlow;
use std::sync::Arc;

use ferrolb_core::speaker::handover::{Inactive, Reply, Request};
use ferrolb_core::speaker::nodes::Check;
use ferrolb_core::speaker::{Input, Output};
use futures::FutureExt as _;
use nix::net::if_::if_nametoindex;

use super::{Driver, Membership};
use crate::cluster::Cluster;
use crate::net::liveness;
use crate::telemetry::state::{HandoverState, MovedIp};

impl<C: Cluster, M: Membership> Driver<'_, C, M> {
    /// Breaks when the speaker is done.
    pub(super) fn carry_out(&mut self, output: Output) -> ControlFlow<()> {
        let cluster = &self.cluster;
        let metrics = &self.context.metrics;
        match output {
            Output::Layer2(command) => (self.layer2)(command),
            Output::Bgp(command) => (self.bgp)(command),
            Output::Bfd(command) => (self.bfd)(command),
            Output::Record(event) => cluster.record(event),
            Output::Join(addresses) => {
                if let Some(members) = &self.members {
                    members.set_peers(addresses.as_ref());
                }
            }
            Output::Gossip(metadata) => {
                if let Some(members) = &self.members {
                    members.set_metadata(*metadata);
                }
            }
            Output::Leave => {
                if let Some(members) = self.members.as_ref().map(Arc::clone) {
                    self.spawn(async move {
                        members.leave().await;
                        Input::Left
                    });
                }
            }
            Output::ReportDead(nodes) => cluster.report_dead(nodes),
            Output::UpdateConflicts(update) => cluster.update_conflicts(update),
            Output::Known(kind) => self.context.health.known(kind),
            Output::Fault(fault) => self.context.health.set_fault(fault.as_deref()),
            Output::Publish(announcements) => {
                // `ferrolb drain` must not see a withdrawal before the state of its connections.
                metrics.publish_handover(self.handover_state());
                let speaker = &self.speaker;
                metrics.publish(speaker.stats(), announcements, speaker.known_networks());
                if let Some(statuses) = speaker.resource_statuses() {
                    cluster.show(statuses);
                }
            }
            Output::PublishProblems => {
                let was_state_read = metrics.take_state_read();
                metrics.publish_handover(self.handover_state());
                metrics.publish_connected_ranges(self.speaker.connected_ranges());
                metrics.problems.publish(self.speaker.reporter());
                // The next report follows in a second.
                self.handle(Input::ApiAccess(cluster.api_access()));
                if was_state_read {
                    self.handle(Input::StateRead);
                }
            }
            Output::PublishProbeReplies(replies) => metrics.publish_answers(replies),
            Output::Netfilter(request) => self.ask_netfilter(request),
            Output::CheckNode(Check::Kernel(probe)) => {
                let reply = liveness::run(self.probe_node.clone(), probe);
                self.spawn(reply.map(move |has_replied| Input::KernelProbed(probe, has_replied)));
            }
            Output::CheckNode(Check::Kubelet(ip)) => {
                let reply = liveness::kubelet_replies(self.probe_node.clone(), ip);
                self.spawn(reply.map(move |has_replied| Input::KubeletProbed(ip, has_replied)));
            }
            Output::CheckNode(Check::Link(probe)) => {
                if let Some(kernel) = &self.netfilter {
                    let ip = probe.ip;
                    let reply = kernel.probe_link(probe);
                    self.tasks
                        .spawn(async move { Some(Input::LinkProbed(ip, reply.await?)) });
                }
            }
            Output::CheckNode(Check::Node(name)) => {
                let cluster = cluster.clone();
                self.tasks.spawn(async move {
                    let is_gone = cluster.is_node_gone(&name).await;
                    is_gone.then_some(Input::NodeIsGone(name))
                });
            }
            Output::CheckForwarding(target) => {
                self.spawn((self.check_forwarding)(target).map(Input::ForwardingChecked));
            }
            Output::ProbeReachability(test) => (self.probe_reachability)(test),
            Output::ProbeConflicts(batch) => {
                let replies = (self.probe_conflicts)(batch.ips.clone(), batch.timing);
                self.spawn(replies.map(|replies| Input::ConflictsProbed(batch, replies)));
            }
            Output::ListNodes(subnet) => {
                let cluster = cluster.clone();
                self.spawn(
                    async move { Input::NodesListed(subnet, cluster.node_addresses().await) },
                );
            }
            Output::ReadOwnPod => {
                let cluster = cluster.clone();
                self.spawn(async move { Input::OwnPodStays(cluster.own_pod_stays().await) });
            }
            Output::CheckKubelet => {
                self.spawn((self.has_kubelet_stopped)().map(Input::KubeletHasStopped));
            }
            Output::FindMissingInterfaces(mut names) => {
                names.retain(|name| if_nametoindex(name.as_str()).is_err());
                self.handle(Input::MissingInterfaces(names));
            }
            Output::FindUnrequested(mut ips) => {
                ips.retain(|ip| !(self.is_requested)(*ip));
                self.handle(Input::Unrequested(ips));
            }
            Output::Exit => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    fn spawn(&mut self, task: impl Future<Output = Input> + Send + 'static) {
        self.tasks.spawn(task.map(Some));
    }

    fn ask_netfilter(&mut self, request: Request) {
        let reply = match (request, &mut self.netfilter) {
            (Request::Check, None) => Reply::Failed(Inactive::NoCapability),
            (_, None) => return,
            (Request::Check, Some(kernel)) => {
                let reply = kernel
                    .check()
                    .map(|result| result.map_or_else(Reply::Failed, |()| Reply::Checked));
                return self.spawn(reply.map(Input::Netfilter));
            }
            (Request::Count(started, count), Some(kernel)) => {
                let reply = kernel
                    .count_connections(count)
                    .map(move |result| Reply::Counted(started, result));
                return self.spawn(reply.map(Input::Netfilter));
            }
            (Request::TickleOwn(ips), Some(kernel)) => {
                let finished = kernel.tickle_own(ips);
                return self.spawn(finished.map(|()| Input::Netfilter(Reply::Tickled)));
            }
            (Request::Install, Some(kernel)) => kernel
                .install()
                .map_or_else(Reply::Failed, Reply::Installed),
            (Request::Remove, Some(kernel)) => return kernel.remove(),
            (Request::SetOtherInterfaces(indexes), Some(kernel)) => {
                return kernel.set_other_interfaces(indexes);
            }
            (Request::SetIpv6OnlyInterfaces(indexes), Some(kernel)) => {
                return kernel.set_ipv6_only_interfaces(indexes);
            }
            (Request::SetNextHops(next_hops), Some(kernel)) => {
                match kernel.set_next_hops(&next_hops) {
                    Ok(()) => return,
                    Err(why) => Reply::Failed(why),
                }
            }
            (Request::ReadTraffic, Some(kernel)) => Reply::Traffic(kernel.traffic()),
        };
        self.handle(Input::Netfilter(reply));
    }

    fn handover_state(&self) -> HandoverState {
        let moved = self.speaker.moved_ips().map(|moved| {
            let state = MovedIp {
                next: moved.next.map(|node| node.to_string()),
                connections: moved.connections,
            };
            (moved.ip, state)
        });
        let why_inactive = self.speaker.why_no_handover();
        let work = self
            .netfilter
            .as_ref()
            .map(|kernel| kernel.work_done())
            .unwrap_or_default();
        HandoverState {
            why_inactive: why_inactive.map(ToString::to_string),
            is_needed: why_inactive != Some(&Inactive::NoLayer2),
            why_slow: self.speaker.why_slow(),
            uncovered_pools: self.speaker.pools_without_handover(),
            moved: moved.collect(),
            resets_connections: self.speaker.resets_connections(),
            reset_progress: self.speaker.is_resetting().then_some(work.steps),
            failed_tickle_rounds: work.failed_tickle_rounds,
        }
    }
}
