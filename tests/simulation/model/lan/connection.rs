//! What a speaker has instead of its sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_protocols::layer2::client::{Outcome, Test};
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::{Config, Input, Memberlist, Metadata, Status};
use ferrolb_protocols::random::Random;
use ferrolb_protocols::{bfd, bgp, layer2};
use futures::future::BoxFuture;
use ipnet::IpNet;
use tokio::sync::watch;

use super::kernel::Kernel;
use super::{Host, INTERFACE, Lan, Occupant, PORT, Port, State, node_at, now};
use crate::model::node_name;
use ferrolb::net::liveness::{LivenessFn, Probe};
use ferrolb::net::memberlist::Hosts;
use ferrolb::run::speaker::driver::ProbeFn;
use ferrolb::run::speaker::driver::{Membership, Protocol};
use ferrolb::run::speaker::netfilter::Netfilter;

/// How soon a speaker has to be back for its node's connections to survive. After an exit, the time has begun a moment earlier.
const AFTER_EXIT: Duration = Duration::from_secs(59);
pub(super) const AFTER_CRASH: Duration = Duration::from_secs(15);

/// The process of a speaker in the network.
pub(super) struct Plug {
    pub(super) lan: Lan,
    pub(super) node: usize,
    pub(super) life: u32,
}

impl Plug {
    /// Does something, unless another process runs there now.
    pub(super) fn act(&self, act: impl FnOnce(&mut State)) {
        self.lan.act(|state| {
            if state.hosts[self.node].life == self.life {
                act(state);
                state.update_gaps();
            }
        });
    }
}

pub(crate) struct Connection {
    pub(super) plug: Arc<Plug>,
    pub(crate) tests: Protocol<'static, Test, (IpAddr, Outcome)>,
    pub(crate) bgp: Protocol<'static, bgp::Command, bgp::Report>,
    pub(crate) bfd: Protocol<'static, bfd::Command, bfd::Report>,
}

impl Connection {
    pub(crate) fn layer2(&self) -> Box<dyn FnMut(layer2::Command) + Send> {
        let plug = self.plug.clone();
        Box::new(move |command| {
            plug.act(|state| {
                state.log(plug.node, || format!("{command:?}"));
                let host = &mut state.hosts[plug.node];
                let has_ours = |names: &[String]| names.iter().any(|name| name == INTERFACE);
                match command {
                    layer2::Command::AnnounceOn(ip, names) if !has_ours(&names) => {
                        host.layer2.remove(&ip);
                    }
                    layer2::Command::Announce(ip) | layer2::Command::AnnounceOn(ip, _) => {
                        host.layer2.insert(ip);
                        // Neither the clients nor the devices see the announcement.
                        if state.conditions.is_distant(plug.node) {
                            return;
                        }
                        state.send_gratuitous(plug.node, ip);
                        state.check_protected_ips(plug.node, ip);
                        state.check_conflict(plug.node, ip);
                        if let Some(Occupant::Device | Occupant::AliasOf(_) | Occupant::Vip(_)) =
                            state.others.get(&ip)
                        {
                            state.stolen.insert(ip);
                        }
                    }
                    layer2::Command::Withdraw(ip) => {
                        host.layer2.remove(&ip);
                        state.repeat_gratuitous(ip);
                    }
                    layer2::Command::UseInterfaces(names) => {
                        host.is_silent = !names.is_empty() && !has_ours(&names);
                    }
                    layer2::Command::AnnounceAgain => state.announce_again(plug.node),
                    layer2::Command::RefreshEvery(_)
                    | layer2::Command::UseSparePorts(_)
                    | layer2::Command::AnswerPing(_)
                    | layer2::Command::RestrictPing(..)
                    | layer2::Command::Routed(_)
                    | layer2::Command::Elsewhere(_)
                    | layer2::Command::Leave => {}
                }
            });
        })
    }

    /// `has_capability` says whether the speaker has `NET_ADMIN`.
    pub(crate) fn netfilter(&self, has_capability: bool) -> Box<dyn Netfilter> {
        Box::new(Kernel {
            plug: self.plug.clone(),
            has_capability,
        })
    }

    /// Hosts answer after a millisecond.
    pub(crate) fn probe_node(&self) -> LivenessFn {
        let (lan, node) = (self.plug.lan.clone(), self.plug.node);
        Arc::new(move |address, question| {
            let lan = lan.clone();
            Box::pin(async move {
                let port = match question {
                    Probe::Ping => Port::Ping,
                    Probe::Connect => Port::Kubelet,
                };
                let other = node_at(SocketAddr::new(address, 0));
                let delay = 2 * lan.lock().hosts[other].faults.delay;
                tokio::time::sleep(delay + Duration::from_millis(1)).await;
                let answers = {
                    let mut state = lan.lock();
                    let is_open = state.hosts[other].faults.admit(port)
                        && !state.hosts[node].faults.drops_ip_packets;
                    is_open && state.reaches(node, other)
                };
                if !answers {
                    std::future::pending().await
                }
            })
        })
    }

    /// As `net::layer2::probe`.
    pub(crate) fn probe(&self) -> ProbeFn {
        let (lan, node) = (self.plug.lan.clone(), self.plug.node);
        Arc::new(move |ips, timing| {
            let lan = lan.clone();
            Box::pin(async move {
                // No request gets lost, so the replies to the last one are all replies.
                let mut replies = BTreeMap::new();
                for _ in 0..timing.requests {
                    replies = lan.lock().probe(node, &ips);
                    tokio::time::sleep(timing.timeout / timing.requests).await;
                }
                replies
            })
        })
    }

    /// As `net::forwarding::check`.
    pub(crate) fn check_forwarding(
        &self,
    ) -> Box<dyn Fn(SocketAddr) -> BoxFuture<'static, bool> + Send> {
        let (lan, node) = (self.plug.lan.clone(), self.plug.node);
        Box::new(move |_| {
            let forwards = lan.lock().hosts[node].faults.forwards_after_boot != Some(false);
            let time = Duration::from_millis(if forwards { 1 } else { 500 });
            Box::pin(async move {
                tokio::time::sleep(time).await;
                forwards
            })
        })
    }

    /// systemd stops the kubelet at the beginning of a shutdown.
    pub(crate) fn has_kubelet_stopped(&self) -> Box<dyn Fn() -> BoxFuture<'static, bool> + Send> {
        let (lan, node) = (self.plug.lan.clone(), self.plug.node);
        Box::new(move || {
            let has_stopped = lan.lock().hosts[node].faults.is_shutting_down;
            Box::pin(std::future::ready(has_stopped))
        })
    }

    pub(crate) fn local_network(&self) -> watch::Receiver<LocalNetwork> {
        let state = self.plug.lan.lock();
        state.hosts[self.plug.node].local_network.subscribe()
    }

    pub(crate) fn networks(&self) -> watch::Receiver<BTreeSet<IpNet>> {
        let state = self.plug.lan.lock();
        state.hosts[self.plug.node].networks.subscribe()
    }

    pub(crate) fn is_requested(&self) -> Box<dyn Fn(IpAddr) -> bool + Send> {
        let lan = self.plug.lan.clone();
        Box::new(move |_| lan.lock().site.has_link_route)
    }

    pub(crate) fn members(&self) -> Member {
        Member(self.plug.clone())
    }
}

/// Ends the process in the network.
impl Drop for Plug {
    fn drop(&mut self) {
        self.act(|state| {
            state.log(self.node, || "speaker exits".to_owned());
            state.node_changed(self.node);
            // The exit is a second fault, unless it is part of the node's crash.
            if !state.hosts[self.node].faults.is_cut {
                state.isolated_fault = None;
            }
            let host = &mut state.hosts[self.node];
            let absence = if host.is_leaving {
                AFTER_EXIT
            } else {
                AFTER_CRASH
            };
            host.past.awaited_until.get_or_insert(now() + absence);
            *host = Host {
                life: host.life + 1,
                faults: host.faults.clone(),
                past: host.past.clone(),
                ..Host::default()
            };
        });
    }
}

/// The real memberlist, whose packets the simulated network carries.
pub(crate) struct Member(Arc<Plug>);

impl Membership for Member {
    fn status(&self) -> watch::Receiver<Status> {
        self.0.lan.lock().hosts[self.0.node].status.subscribe()
    }

    fn hosts(&self) -> watch::Receiver<Hosts> {
        self.0.lan.lock().hosts[self.0.node].members.subscribe()
    }

    fn revivals(&self) -> watch::Receiver<()> {
        self.0.lan.lock().hosts[self.0.node].revivals.subscribe()
    }

    fn set_peers(&self, addresses: Option<&BTreeSet<IpAddr>>) {
        let node = self.0.node;
        let peers = addresses.map(|all| all.iter().map(|ip| SocketAddr::new(*ip, PORT)).collect());
        self.0.act(|state| {
            let random = Random::seeded(state.random.next_u64());
            if state.hosts[node].list.is_none() {
                state.note_join(node);
            }
            let address = SocketAddr::new(state.conditions.address(node), PORT);
            let host = &mut state.hosts[node];
            let metadata = &host.metadata;
            host.list.get_or_insert_with(|| {
                let config = Config {
                    name: node_name(node).into(),
                    address,
                    metadata: metadata.clone(),
                };
                Memberlist::new(now(), config, random)
            });
            state.input(node, Input::Peers(peers));
        });
    }

    fn set_metadata(&self, metadata: Metadata) {
        let node = self.0.node;
        self.0.act(|state| {
            let host = &mut state.hosts[node];
            if host.metadata != metadata {
                host.metadata = metadata.clone();
                state.input(node, Input::Metadata(metadata));
            }
        });
    }

    async fn leave(&self) {
        let mut left = self.0.lan.lock().hosts[self.0.node].left.subscribe();
        self.0
            .act(|state| state.hosts[self.0.node].is_leaving = true);
        self.0.act(|state| match state.hosts[self.0.node].list {
            Some(_) => state.input(self.0.node, Input::Leave),
            None => drop(state.hosts[self.0.node].left.send_replace(true)),
        });
        let _ = left.wait_for(|left| *left).await;
    }
}
