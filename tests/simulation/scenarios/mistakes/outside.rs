//! Mistakes outside of the manifests of the load balancer: in roles, the network, the router and the application.

use std::net::{IpAddr, Ipv4Addr};

use ferrolb_protocols::layer2::client::Outcome;
use serde_json::{Value, json};

use super::setups::PASSWORD;
use crate::model::api::Api;
use crate::model::lan::{Lan, Site};
use crate::model::nodes::set_ready;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outside {
    Nothing,
    /// The roles of the programs lack this resource.
    Permission(&'static str),
    /// The router has another password.
    Password,
    /// The router has no BFD.
    NoBfd,
    /// Another host has [`HOST`].
    Host,
    /// The nodes are in [`OTHER_NETWORK`].
    Network,
    /// The application listens on another port.
    Port,
    /// A network policy admits only pods to the application.
    Policy,
    /// The pods of a Job have the labels of the application.
    OtherPods,
}

/// An address in a pool, which a Service of some setups requests.
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 15));

/// Contains the pools for BGP, but not those for layer 2.
const OTHER_NETWORK: &str = "10.2.0.0/16";

/// What the programs need in each setup. Without EndpointSlices, they use Endpoints, which the simulated API server does not have.
const RESOURCES: [&str; 7] = [
    "services",
    "services/status",
    "nodes",
    "pods",
    "configmaps",
    "ipaddresspools",
    "secrets",
];

impl Outside {
    /// Each with the words that name it.
    pub(super) fn all() -> impl Iterator<Item = (Self, Vec<&'static str>)> {
        let permissions = RESOURCES.map(|resource| (Self::Permission(resource), vec![resource]));
        permissions.into_iter().chain([
            (Self::Password, vec!["password"]),
            (Self::NoBfd, vec!["BFD"]),
            (Self::Host, vec!["MAC address"]),
            (Self::Network, vec![OTHER_NETWORK]),
            (Self::Port, vec!["listen on the targetPort", "TCP 3000"]),
            (Self::Policy, vec!["check network policies", "only-pods"]),
            (Self::OtherPods, vec!["pods of Job migrate"]),
        ])
    }

    /// Whether the programs can find it, and report it on a Service that is in this state.
    pub(super) fn has_events(self, service: &Value, state: &str) -> bool {
        let is_tested =
            state.contains(": 1 owners") && service["spec"]["ports"][0]["protocol"] != "UDP";
        match self {
            // The Event about BFD is on the Node.
            Self::Permission(_) | Self::NoBfd | Self::OtherPods => false,
            Self::Port | Self::Policy => is_tested,
            Self::Nothing | Self::Password | Self::Host | Self::Network => true,
        }
    }

    /// Makes this mistake, and undoes all others.
    pub(super) fn apply(self, api: &Api, lan: &Lan) {
        let is_other = self == Self::Password;
        lan.set_password(if is_other { "other" } else { PASSWORD });
        lan.set_host(HOST, self == Self::Host);
        let mut site = Site::default();
        match self {
            Self::NoBfd => site.has_bfd = false,
            Self::Network => site.network = OTHER_NETWORK.parse().unwrap(),
            Self::Port | Self::OtherPods => site.connection = Outcome::Refused,
            Self::Policy => site.connection = Outcome::NoConnection,
            Self::Nothing | Self::Permission(_) | Self::Password | Self::Host => {}
        }
        lan.set_site(site);
        api.revoke(match self {
            Self::Permission(resource) => Some(resource),
            _ => None,
        });
        for namespace in ["default", "shop"] {
            self.create_application(api, namespace);
        }
    }

    fn create_application(self, api: &Api, namespace: &str) {
        let pod = |kind: &str, name: &str, ports: &[(&str, u16)]| {
            let ports = ports.iter();
            let ports =
                ports.map(|(protocol, port)| json!({"protocol": protocol, "containerPort": port}));
            let mut pod = json!({
                "metadata": {"labels": {"app": "web"}, "ownerReferences": [{"kind": kind, "name": name}]},
                "spec": {"nodeName": "node-0", "containers": [{"name": name, "image": "web:1", "ports": ports.collect::<Value>()}]},
            });
            set_ready(&mut pod, true);
            pod
        };
        let ports: &[_] = match self {
            Self::Port => &[("TCP", 3000)],
            _ => &[
                ("TCP", 25),
                ("TCP", 53),
                ("UDP", 53),
                ("TCP", 80),
                ("TCP", 443),
            ],
        };
        api.put("pods", namespace, "web-0", pod("StatefulSet", "web", ports));
        let spec = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]});
        for (mistake, plural, name, object) in [
            (
                Self::OtherPods,
                "pods",
                "migrate-0",
                pod("Job", "migrate", &[]),
            ),
            (
                Self::Policy,
                "networkpolicies",
                "only-pods",
                json!({"spec": spec}),
            ),
        ] {
            if self == mistake {
                api.put(plural, namespace, name, object);
            } else {
                api.delete(plural, namespace, name);
            }
        }
    }
}
