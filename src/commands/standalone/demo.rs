//! A client in the private network that connects to each announced address and prints the results.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ferrolb_core::config::Protocol;
use ferrolb_protocols::layer2::MacAddr;
use futures::FutureExt as _;
use futures::future::ready;
use hyper::StatusCode;
use netlink_bindings::rt_neigh::{self, Ndmsg};
use tokio::net::UdpSocket;
use tokio::runtime::{self, Handle};
use tokio::time::{sleep, timeout};

use super::folder::Folder;
use crate::http;
use crate::http::server;
use crate::net::namespace::Client;
use crate::net::netlink::NetlinkSocket;
use crate::telemetry::metrics;
use crate::terminal::output::println;

const INTERVAL: Duration = Duration::from_millis(200);

/// The kernel sends three ARP requests, one each second.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);

/// Starts the client, which runs until the process exits.
///
/// # Errors
///
/// The thread cannot be started.
pub(super) fn start(
    client: Client,
    folder: Folder,
    speaker: Arc<metrics::Speaker>,
) -> io::Result<()> {
    // Runs tasks on the node's side of the network.
    let node = Handle::current();
    let thread = std::thread::Builder::new().name("client".to_owned());
    thread.spawn(move || {
        let result = client
            .enter()
            .context("cannot enter the client's namespace");
        let result = result.and_then(|()| {
            println!("{}", instructions(client.user_namespace)?);
            let runtime = runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(run(&folder, &speaker, &node))
        });
        if let Err(error) = result {
            tracing::error!(
                op = "client",
                error = format!("{error:#}"),
                "the client of the private network has stopped"
            );
        }
    })?;
    Ok(())
}

async fn run(folder: &Folder, speaker: &metrics::Speaker, node: &Handle) -> anyhow::Result<()> {
    // The TCP ports of each announcement.
    let mut shown = BTreeMap::<_, Vec<u16>>::new();
    let mut served_ports = BTreeSet::new();
    loop {
        let mut announced = BTreeMap::new();
        for announcement in speaker.announcements() {
            let ports = match announcement.protocol {
                Protocol::Layer2 => folder.tcp_ports(&announcement.service).await,
                Protocol::Bgp => Vec::new(),
            };
            announced.insert(
                (announcement.service, announcement.ip, announcement.protocol),
                ports,
            );
        }
        for (service, ip, _) in shown.keys().filter(|key| !announced.contains_key(*key)) {
            println!("{service}: {ip} is no longer announced");
        }
        for (key @ (service, ip, protocol), ports) in &announced {
            if !shown.contains_key(key) {
                println!("{service}: assigned {ip}");
                print_owner(*ip, *protocol).await;
            }
            let shown_ports = shown.remove(key).unwrap_or_default();
            for &port in ports.iter().filter(|port| !shown_ports.contains(port)) {
                if served_ports.insert(port) {
                    node.spawn(serve_page(port)).await??;
                }
                print_page(SocketAddr::new(*ip, port)).await;
            }
        }
        shown = announced;
        sleep(INTERVAL).await;
    }
}

async fn print_owner(ip: IpAddr, protocol: Protocol) {
    if protocol == Protocol::Bgp {
        return println!("  announced with BGP, but this network has no router");
    }
    match timeout(CLIENT_TIMEOUT, mac_of(ip)).await {
        Ok(Ok(mac)) => println!("  {ip} is at {mac}"),
        Ok(Err(error)) => println!("  cannot resolve {ip}: {error}"),
        Err(_) => println!("  no host answers ARP or NDP for {ip}"),
    }
}

async fn print_page(address: SocketAddr) {
    match timeout(CLIENT_TIMEOUT, http::client::get(address, "/")).await {
        Ok(Ok(page)) => println!("  http://{address}/ returns {:?}", page.trim_end()),
        Ok(Err(error)) => println!("  http://{address}/ fails: {error}"),
        Err(_) => println!("  http://{address}/ fails: timeout"),
    }
}

/// Prints the assigned addresses, for systems without the private network.
pub(super) async fn print_assigned(folder: Folder) {
    let mut shown = BTreeSet::new();
    loop {
        // Sleep first, so that the controller has checked the addresses from the state file.
        sleep(INTERVAL).await;
        let assigned = folder.assigned().await;
        for (service, ip) in shown.difference(&assigned) {
            println!("{service}: {ip} is no longer assigned");
        }
        for (service, ip) in assigned.difference(&shown) {
            println!("{service}: assigned {ip}");
        }
        shown = assigned;
    }
}

fn instructions(user_namespace: bool) -> io::Result<String> {
    // PID/task/THREAD
    let thread = std::fs::read_link("/proc/thread-self")?;
    let thread = thread.file_name().unwrap_or_default().display();
    let options = if user_namespace {
        "-U --preserve-credentials "
    } else {
        ""
    };
    Ok(format!(
        "To run a command on the client: nsenter -t {thread} -n {options}COMMAND"
    ))
}

/// The MAC address that ARP or NDP returns for `ip`.
async fn mac_of(ip: IpAddr) -> anyhow::Result<MacAddr> {
    let any: IpAddr = match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // Any packet triggers address resolution.
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.send_to(&[], (ip, 9)).await?;
    loop {
        if let Some(mac) = cached_mac(ip)? {
            return Ok(mac);
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Looks an IP up in the kernel's neighbor table.
fn cached_mac(ip: IpAddr) -> anyhow::Result<Option<MacAddr>> {
    let mut netlink = NetlinkSocket::new();
    let request = rt_neigh::Request::new().op_getneigh_dump(&Ndmsg::new());
    let mut neighbors = netlink.request(&request)?;
    while let Some(neighbor) = neighbors.recv() {
        let (_, attributes) = neighbor?;
        if attributes
            .get_dst()
            .is_ok_and(|destination| destination == ip)
            && let Ok(mac) = attributes.get_lladdr()
        {
            return Ok(<[u8; 6]>::try_from(mac).ok().map(MacAddr::from));
        }
    }
    Ok(None)
}

/// Serves a page on a port of all addresses, as a pod behind the Service would.
async fn serve_page(port: u16) -> anyhow::Result<()> {
    let page = || server::response(StatusCode::OK, server::TEXT, "Hello from FerroLB!\n");
    let router = move |_: &str| Some(ready(page()).boxed());
    server::start("", port, Arc::new(router))?;
    Ok(())
}
