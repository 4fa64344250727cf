//! firewalld accepts every connection whose destination was translated, so the VIP would open ports that firewalld has closed.
//!
//! With firewalld, the VIP therefore starts only if `--allowed-sources` says who may connect.
//!
//! firewalld is recognized by its rules. Its back end `nftables` has the table `inet firewalld`. Its back end `iptables` has
//! [`IPTABLES_CHAIN`], which is in nftables with iptables-nft, and outside of it with iptables-legacy.

use std::ffi::CStr;
use std::net::IpAddr;

use anyhow::ensure;
use ipnet::IpNet;
use netlink_bindings::nftables::{Nfgenmsg, Request};

use crate::net::netfilter::{self, legacy};
use crate::net::netlink::NetlinkSocket;

/// A chain in the table `filter` of each IP family, which firewalld deletes when it stops.
const IPTABLES_CHAIN: &CStr = c"INPUT_direct";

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
    let is_running =
        || is_in_nftables(&mut NetlinkSocket::new(), vip) || is_in_iptables_legacy(vip);
    ensure!(
        !allowed_sources.is_empty() || !is_running(),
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

/// Cheap enough to be repeated while the VIP runs.
pub(super) fn is_in_nftables(socket: &mut NetlinkSocket, vip: IpAddr) -> bool {
    has_own_table(socket) || has_iptables_chain(socket, vip)
}

fn has_own_table(socket: &mut NetlinkSocket) -> bool {
    let mut header = Nfgenmsg::new();
    header.nfgen_family = u8::try_from(libc::NFPROTO_INET).unwrap_or_default();
    let mut request = Request::new().op_gettable_do(&header);
    request.encode().push_name(c"firewalld");
    socket
        .request(&request)
        .is_ok_and(|mut reply| reply.recv_one().is_ok())
}

fn has_iptables_chain(socket: &mut NetlinkSocket, vip: IpAddr) -> bool {
    let mut request = Request::new().op_getchain_do(&netfilter::header(vip));
    request
        .encode()
        .push_table(c"filter")
        .push_name(IPTABLES_CHAIN);
    socket
        .request(&request)
        .is_ok_and(|mut reply| reply.recv_one().is_ok())
}

/// Copies the whole table from the kernel, so it is called only at the start.
fn is_in_iptables_legacy(vip: IpAddr) -> bool {
    legacy::has_filter_chain(vip, IPTABLES_CHAIN).unwrap_or_else(|error| {
        tracing::warn!(
            op = "detectFirewalld",
            %error,
            "cannot read the rules of iptables-legacy, assuming that firewalld does not use it"
        );
        false
    })
}

/// The quotes are part of the argument, because `args` is a YAML list on one line, which a comma would split.
fn advice(vip: IpAddr) -> String {
    format!(
        "add '--allowed-sources=CIDR,CIDR' to args in this node's vip.yaml, with the subnets of all nodes, pods and clients, or '--allowed-sources={}' to let every client connect",
        all_sources(vip)
    )
}
