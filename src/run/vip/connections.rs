//! The I/O for [`ferrolb_core::vip::connections`]: the owner reads its connections from conntrack and sends them to the other members, and a
//! new owner sends the tickle ACKs.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ferrolb_core::vip::connections::{Publisher, Replica};
use ferrolb_protocols::memberlist::{Key, Message, Warnings};
use nix::time::ClockId;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::conntrack;
use crate::net::lock;
use crate::net::memberlist::nonce;
use crate::net::tickle::{BURST_PAUSE, Connection, bursts};

/// How often the owner looks for new connections. With a large conntrack table, it spends at most a twentieth of a CPU on that.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
const SCAN_FACTOR: u32 = 20;

/// The delay between two messages. They share a socket buffer with the heartbeats, which must not get lost.
const MESSAGE_GAP: Duration = Duration::from_millis(2);

/// The delay between a takeover and the tickle ACKs, so that the gratuitous ARP and this node's nftables rules take effect first.
const TICKLE_DELAY: Duration = Duration::from_millis(50);

/// Linux replies to at most one invalid segment per connection in this time (`tcp_invalid_ratelimit`).
const TICKLE_INTERVAL: Duration = Duration::from_millis(500);

/// This node's role according to the election.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Role {
    pub(super) is_owner: bool,
    pub(super) is_confirmed_owner: bool,
    /// The gossip addresses of the other members.
    pub(super) members: BTreeSet<SocketAddr>,
}

/// Starts the tasks, which run until the process exits. `messages` are those that memberlist has received, and fill `replica`.
///
/// # Errors
/// A socket cannot be opened.
pub(super) async fn start(
    vip: IpAddr,
    own_ip: IpAddr,
    key: Key,
    mut messages: mpsc::Receiver<Vec<u8>>,
    replica: Arc<Mutex<Replica>>,
) -> anyhow::Result<watch::Sender<Role>> {
    let role = watch::Sender::new(Role::default());
    let sender = UdpSocket::bind((own_ip, 0)).await?;
    tokio::spawn(publish(vip, sender, key, role.subscribe()));
    tokio::spawn(tickle(vip, replica.clone(), role.subscribe()));
    tokio::spawn(async move {
        while let Some(message) = messages.recv().await {
            lock(&replica).receive(Instant::now(), &message);
        }
    });
    Ok(role)
}

async fn publish(vip: IpAddr, socket: UdpSocket, key: Key, mut roles: watch::Receiver<Role>) {
    let mut publisher = Publisher::new(vip);
    let mut warnings = Warnings::default();
    let mut before = Role::default();
    loop {
        let role = roles.borrow_and_update().clone();
        let mut interval = Duration::MAX;
        if role.is_owner {
            let scan =
                tokio::task::spawn_blocking(move || cpu_time_of(|| conntrack::established(vip)));
            let (open, cost) = scan
                .await
                .unwrap_or_else(|error| (Err(error.into()), Duration::ZERO));
            match open {
                Ok(open) => publisher.set_open(open),
                Err(error) if warnings.is_due("listConnections", Instant::now()) => tracing::warn!(
                    op = "listConnections",
                    %error,
                    "cannot read the conntrack table, so idle connections will hang after the next failover"
                ),
                Err(_) => {}
            }
            interval = SCAN_INTERVAL.max(cost * SCAN_FACTOR);
        }
        // Send all connections again after any change of role, including when this node has just yielded: after a partition, the winner
        // knows none of this node's connections.
        if role != before {
            publisher.repeat_all();
        }
        for message in publisher.messages(Instant::now()) {
            let datagram = key.encrypt(nonce(), &[], &Message::User(message).encode());
            for member in &role.members {
                // memberlist notices if a member cannot be reached.
                let _ = socket.send_to(&datagram, member).await;
            }
            sleep(MESSAGE_GAP).await;
        }
        if !role.is_owner {
            publisher.set_open([]);
        }
        before = role;
        if let Ok(Err(_)) = timeout(interval, roles.changed()).await {
            return;
        }
    }
}

/// Runs `work`, and also returns its CPU time. On a busy node, the elapsed time is mostly waiting, which must not delay the next scan.
fn cpu_time_of<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used = || {
        ClockId::CLOCK_THREAD_CPUTIME_ID
            .now()
            .map_or(Duration::ZERO, Duration::from)
    };
    let before = used();
    let result = work();
    (result, used().saturating_sub(before))
}

async fn tickle(vip: IpAddr, replica: Arc<Mutex<Replica>>, mut roles: watch::Receiver<Role>) {
    let mut last_count = 0;
    let mut warnings = Warnings::default();
    loop {
        if !roles.borrow_and_update().is_confirmed_owner {
            lock(&replica).expire(Instant::now());
            last_count = 0;
            match timeout(TICKLE_INTERVAL, roles.changed()).await {
                Ok(Ok(())) => sleep(TICKLE_DELAY).await,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
            continue;
        }
        let replicated = lock(&replica).tickle(Instant::now());
        let connections: Vec<Connection> = replicated
            .iter()
            .map(|connection| Connection {
                server: (vip, connection.vip_port),
                client: (connection.client.ip(), connection.client.port()),
            })
            .collect();
        if std::mem::replace(&mut last_count, connections.len()) == 0 && !connections.is_empty() {
            tracing::info!(
                event = "connectionsReset",
                connections = connections.len(),
                "resetting the connections of the previous owner, so that their clients reconnect"
            );
        }
        // A rule of `super::rules` keeps conntrack from tracking these packets.
        for burst in bursts(&connections) {
            if !roles.borrow().is_confirmed_owner {
                break;
            }
            if let Err(error) = burst.send()
                && warnings.is_due("tickleConnections", Instant::now())
            {
                tracing::warn!(op = "tickleConnections", %error, "cannot send tickle ACKs, so idle connections hang");
            }
            sleep(BURST_PAUSE).await;
        }
        sleep(TICKLE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_does_not_count_as_cost_of_a_scan() {
        let ((), cost) = cpu_time_of(|| std::thread::sleep(SCAN_INTERVAL));
        assert!(cost < SCAN_INTERVAL / 2, "{cost:?}");
    }
}
