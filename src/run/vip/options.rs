//! The options that `ferrolb vip` writes into the static pod, and that `ferrolb vip run` reads.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::ensure;
use ipnet::IpNet;

const MAX_EXTRA_PORTS: usize = 16;

/// All ranges are in one nftables rule, which can have 128 expressions.
const MAX_ALLOWED_SOURCES: usize = 32;

#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Interface in the subnet of the VIP [default: the one whose subnet contains it]
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Port of the API servers
    #[arg(long, value_name = "PORT", default_value_t = 6443, value_parser = clap::value_parser!(u16).range(1..))]
    pub api_server_port: u16,
    /// More TCP ports of the VIP, separated by commas: 9345 for RKE2, or 8443:6443 to send port 8443 to the node's 6443
    #[arg(long, value_name = "PORT[:TARGET]", value_delimiter = ',')]
    pub extra_ports: Vec<Port>,
    /// The only source ranges that may connect to the VIP, separated by commas; include those of all nodes and pods. Required with firewalld [default: all]
    #[arg(long, value_name = "CIDRS", value_delimiter = ',', value_parser = parse_range)]
    pub allowed_sources: Vec<IpNet>,
    /// Client certificate on the node for the health check, if the API server rejects anonymous requests
    #[arg(long, value_name = "FILE")]
    pub client_cert: Option<PathBuf>,
    /// Private key of that certificate [default: the same file]
    #[arg(long, value_name = "FILE", requires = "client_cert")]
    pub client_key: Option<PathBuf>,
    /// Port on which the control plane nodes find each other, UDP and TCP
    #[arg(long, value_name = "PORT", default_value_t = 7947, value_parser = clap::value_parser!(u16).range(1..))]
    pub gossip_port: u16,
    /// Port for /metrics; 0: none
    #[arg(long, value_name = "PORT", default_value_t = 7474)]
    pub metrics_port: u16,
    /// IPs of all control plane nodes, separated by commas, if they do not find each other by broadcasts
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    pub peers: Vec<IpAddr>,
}

/// A TCP port of the VIP, and the port of the owner's own IP that it is forwarded to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Port {
    pub(super) on_vip: u16,
    pub(super) on_node: u16,
}

impl FromStr for Port {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (on_vip, on_node) = text.split_once(':').unwrap_or((text, text));
        let parse = |port: &str| {
            let port = port.trim().parse().ok().filter(|port| *port != 0);
            port.ok_or("must be PORT or PORT:TARGET, each from 1 to 65535")
        };
        Ok(Self {
            on_vip: parse(on_vip)?,
            on_node: parse(on_node)?,
        })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.on_vip, self.on_node)
    }
}

fn parse_range(text: &str) -> Result<IpNet, &'static str> {
    let text = text.trim();
    text.parse()
        .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
        .map_err(|_| "must be an IP, or a range such as 192.0.2.0/24")
}

impl Options {
    pub(super) fn ports(&self) -> Vec<Port> {
        let api_server = Port {
            on_vip: self.api_server_port,
            on_node: self.api_server_port,
        };
        [&[api_server], &self.extra_ports[..]].concat()
    }

    /// Whether the VIP accepts connections on this port.
    pub fn has_port(&self, number: u16) -> bool {
        self.ports().iter().any(|port| port.on_vip == number)
    }

    /// The certificate and the key for the health check.
    pub fn client_files(&self) -> Option<[&PathBuf; 2]> {
        let certificate = self.client_cert.as_ref()?;
        Some([certificate, self.client_key.as_ref().unwrap_or(certificate)])
    }

    /// Finds the mistakes that do not depend on the node.
    ///
    /// # Errors
    /// The options contradict each other or the VIP.
    pub fn check(&self, vip: IpAddr) -> anyhow::Result<()> {
        let is_broadcast = matches!(vip, IpAddr::V4(ip) if ip.is_broadcast());
        ensure!(
            !(vip.is_loopback() || vip.is_unspecified() || vip.is_multicast() || is_broadcast),
            "invalid address {vip}: not the address of a host"
        );
        ensure!(
            !self.peers.contains(&vip),
            "invalid --peers: {vip} is the shared address, not that of a node"
        );
        let peers = self.peers.iter().map(|ip| ("--peers", *ip));
        let sources = self.allowed_sources.iter();
        for (option, ip) in peers.chain(sources.map(|range| ("--allowed-sources", range.addr()))) {
            ensure!(
                ip.is_ipv4() == vip.is_ipv4(),
                "invalid {option}: {ip} and {vip} are of different IP versions"
            );
        }
        ensure!(
            self.api_server_port != self.gossip_port,
            "invalid --gossip-port: the API server has port {}",
            self.api_server_port
        );
        ensure!(
            self.extra_ports.len() <= MAX_EXTRA_PORTS,
            "invalid --extra-ports: at most {MAX_EXTRA_PORTS} are possible"
        );
        let mut seen = BTreeSet::new();
        for port in self.ports() {
            ensure!(
                seen.insert(port.on_vip),
                "invalid --extra-ports: the VIP has port {} already",
                port.on_vip
            );
        }
        ensure!(
            self.allowed_sources.len() <= MAX_ALLOWED_SOURCES,
            "invalid --allowed-sources: at most {MAX_ALLOWED_SOURCES} ranges are possible, so combine some"
        );
        for file in self.client_files().into_iter().flatten() {
            ensure!(
                file.is_absolute()
                    && file
                        .parent()
                        .is_some_and(|folder| folder.parent().is_some()),
                "invalid --client-cert or --client-key: {} must be the absolute path of a file in a folder on the node",
                file.display()
            );
        }
        Ok(())
    }

    /// The same options as arguments. An optional flag appears only if it is set, because the image can be of a release that lacks it.
    pub fn to_args(&self) -> Vec<String> {
        fn list(name: &str, values: &[impl ToString]) -> Option<String> {
            let values: Vec<String> = values.iter().map(ToString::to_string).collect();
            (!values.is_empty()).then(|| format!("--{name}={}", values.join(",")))
        }
        let file = |name: &str, path: &Option<PathBuf>| {
            Some(format!("--{name}={}", path.as_ref()?.display()))
        };
        [
            list("api-server-port", &[self.api_server_port]),
            list("gossip-port", &[self.gossip_port]),
            list("metrics-port", &[self.metrics_port]),
            list("interface", self.interface.as_slice()),
            list("peers", &self.peers),
            list("extra-ports", &self.extra_ports),
            list("allowed-sources", &self.allowed_sources),
            file("client-cert", &self.client_cert),
            file("client-key", &self.client_key),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}
