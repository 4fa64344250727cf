//! Discovers the other control plane nodes: each node broadcasts an encrypted packet in the subnet of the VIP.
//!
//! This needs nothing extra from the network: ARP requests for the VIP are broadcast too, so without broadcasts no client would reach it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ferrolb_protocols::memberlist::{
    DecodeError, Key, Message, Name, Nonce, Warnings, decode_datagram, encode_datagram,
};
use nix::net::if_::if_nametoindex;
use ring::digest::{SHA256, digest};
use tokio::net::UdpSocket;

use super::host::Host;
use crate::net::memberlist::{Handle, nonce};
use crate::net::sleep_until;

const INTERVAL: Duration = Duration::from_secs(1);

/// Collect packets for this time before the first attempt to join. Longer than [`INTERVAL`], so that all nodes have sent a packet.
const FIRST: Duration = Duration::from_millis(1200);

/// A node that has sent nothing for this time is forgotten.
const FORGET: Duration = Duration::from_secs(60);

/// The limit on discovered nodes, far more than any control plane has. A device that replays a packet with forged source IPs cannot add
/// more.
const MAX_NODES: usize = 64;

/// The bytes of a nonce that depend on the VIP. The other 72 bits stay random.
const TAG_LENGTH: usize = 3;

/// The IPv6 all-nodes multicast group.
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

pub(super) struct Discovery {
    /// Where all nodes listen.
    group: SocketAddr,
    sender: UdpSocket,
    receiver: UdpSocket,
    key: Key,
    /// The VIP. It identifies the cluster, because a subnet can have several clusters with the same key.
    name: Name,
}

impl Discovery {
    pub(super) fn new(host: &Host, address: IpAddr, port: u16, key: Key) -> anyhow::Result<Self> {
        let group = match host.network.broadcast() {
            IpAddr::V4(ip) => SocketAddr::new(ip.into(), port),
            IpAddr::V6(_) => {
                let interface = if_nametoindex(host.interface.as_str())?;
                SocketAddrV6::new(ALL_NODES, port, 0, interface).into()
            }
        };
        let bind = |address: SocketAddr| {
            let socket = std::net::UdpSocket::bind(address)?;
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(socket)
        };
        let receiver = bind(group).with_context(|| format!("cannot bind {group}/UDP"))?;
        let sender = bind(SocketAddr::new(host.ip, 0))?;
        if group.is_ipv4() {
            sender.set_broadcast(true)?;
        }
        Ok(Self {
            group,
            sender,
            receiver,
            key,
            name: address.to_string().into(),
        })
    }

    /// Tells memberlist which nodes exist, until the process exits.
    pub(super) async fn run(self, configured: BTreeSet<SocketAddr>, gossip: Arc<Handle>) {
        let mut found: BTreeMap<SocketAddr, Instant> = BTreeMap::new();
        let mut warnings = Warnings::default();
        let start = Instant::now();
        let mut next = start;
        let mut buffer = [0; 2048];
        loop {
            tokio::select! {
                received = self.receiver.recv_from(&mut buffer) => {
                    let Ok((length, from)) = received else {
                        continue;
                    };
                    let packet = &buffer[..length];
                    match self.read(packet) {
                        Ok(true) => {
                            let node = SocketAddr::new(from.ip(), self.group.port());
                            if found.len() >= MAX_NODES && !found.contains_key(&node)
                                || found.insert(node, Instant::now()).is_some()
                            {
                                continue;
                            }
                        }
                        Err(DecodeError::WrongKey)
                            if self.is_for_our_vip(packet) && warnings.is_due("keyDiffers", Instant::now()) =>
                        {
                            tracing::error!(
                                event = "keyDiffers",
                                address = %from.ip(),
                                "another node with the same VIP has a different key: copy the same vip.key to all control plane nodes, and restart their pods"
                            );
                            continue;
                        }
                        Ok(false) | Err(_) => continue,
                    }
                }
                () = sleep_until(Some(next)) => {
                    // The first attempt to join does not wait for a whole interval.
                    let first_join = Some(start + FIRST).filter(|at| *at > Instant::now());
                    next = first_join.into_iter().fold(Instant::now() + INTERVAL, Instant::min);
                    if let Err(error) = self.send().await
                        && warnings.is_due("findNodes", Instant::now())
                    {
                        tracing::warn!(op = "findNodes", %error, "cannot send to the other control plane nodes");
                    }
                    found.retain(|_, at| at.elapsed() < FORGET);
                }
            }
            // Update the peers only once per interval and for each new node, because memberlist's queue has no limit.
            if start.elapsed() >= FIRST {
                let nodes = found.keys().chain(&configured).copied();
                gossip.set_peers(Some(nodes.collect()));
            }
        }
    }

    /// Replaces the end of a nonce with a hash of its beginning and the VIP. The nonce is not encrypted, so a node with the wrong key can
    /// tell its own cluster from another one in the subnet.
    fn tag(&self, mut nonce: Nonce) -> Nonce {
        let (random, tag) = nonce.split_at_mut(size_of::<Nonce>() - TAG_LENGTH);
        let hash = digest(&SHA256, &[&*random, self.name.as_bytes()].concat());
        tag.copy_from_slice(&hash.as_ref()[..TAG_LENGTH]);
        nonce
    }

    fn is_for_our_vip(&self, packet: &[u8]) -> bool {
        // The nonce follows the version of the encryption.
        let nonce = packet.get(1..).and_then(<[u8]>::first_chunk);
        nonce.is_some_and(|nonce| self.tag(*nonce) == *nonce)
    }

    /// Sends a discovery packet. It is a memberlist ping, so that discovery needs no format of its own.
    async fn send(&self) -> io::Result<()> {
        let message = Message::Ping {
            seq_no: 0,
            node: self.name.clone(),
        };
        let packet = encode_datagram(&[message.encode()]);
        let packet = self.key.encrypt(self.tag(nonce()), &[], &packet);
        self.sender.send_to(&packet, self.group).await.map(drop)
    }

    /// Whether another node with the same VIP has sent the packet.
    fn read(&self, packet: &[u8]) -> Result<bool, DecodeError> {
        let mut key = self.key.clone();
        let mut messages = decode_datagram(packet, Some(&mut key)).into_iter();
        let message = messages.next().transpose()?;
        Ok(matches!(message, Some(Message::Ping { node, .. }) if node == self.name))
    }
}
