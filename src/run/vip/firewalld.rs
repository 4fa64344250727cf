//! firewalld accepts every connection whose destination was translated, so the VIP would open ports that firewalld has closed.
//!
//! With firewalld, the VIP therefore starts only if `--allowed-sources` says who may connect.

use std::net::IpAddr;

use anyhow::ensure;
use ipnet::IpNet;
use netlink_bindings::nftables::{Nfgenmsg, Request};

use crate::net::netlink::NetlinkSocket;

const BYPASS: &str =
    "firewalld accepts all translated connections, so its rules do not apply to the VIP";

/// The value of `--allowed-sources` that lets every client connect to this VIP.
pub fn all_sources(vip: IpAddr) -> &'static str {
    match vip {
        IpAddr::V4(_) => "0.0.0.0/0",
        IpAddr::V6(_) => "::/0",
    }
}

/// # Errors
/// firewalld runs on this node, and no sources are named.
pub(super) fn check_start(vip: IpAddr, allowed_sources: &[IpNet]) -> anyhow::Result<()> {
    ensure!(
        !allowed_sources.is_empty() || !is_running(&mut NetlinkSocket::new()),
        "{BYPASS}; {}",
        advice(vip)
    );
    Ok(())
}

/// A VIP that already runs keeps serving, because its exit could take the control plane endpoint down.
pub(super) fn warn_of_start(vip: IpAddr) {
    tracing::warn!(
        event = "firewallBypassed",
        "{BYPASS}; still serving, but the next start of this pod will fail unless you {}",
        advice(vip)
    );
}

pub(super) fn is_running(socket: &mut NetlinkSocket) -> bool {
    let mut header = Nfgenmsg::new();
    header.nfgen_family = u8::try_from(libc::NFPROTO_INET).unwrap_or_default();
    let mut request = Request::new().op_gettable_do(&header);
    request.encode().push_name(c"firewalld");
    socket
        .request(&request)
        .is_ok_and(|mut reply| reply.recv_one().is_ok())
}

/// The quotes are part of the argument, because `args` is a YAML list on one line, which a comma would split.
fn advice(vip: IpAddr) -> String {
    format!(
        "add '--allowed-sources=CIDR,CIDR' to args in this node's vip.yaml, with the subnets of all nodes, pods and clients, or '--allowed-sources={}' to let every client connect",
        all_sources(vip)
    )
}
