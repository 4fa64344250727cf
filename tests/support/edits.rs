//! Makes a small cluster and random edits of it from a seed, and compares `ferrolb plan` with what then happens.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_protocols::random::Random;
use serde_json::{Value, json};

const POOLS: [&str; 3] = ["first", "second", "third"];
pub(crate) const SERVICES: usize = 8;

/// Objects to apply in this order, or to delete.
#[derive(Debug)]
pub(crate) struct Edit {
    pub(crate) objects: Vec<Value>,
    pub(crate) is_deletion: bool,
}

impl Edit {
    pub(crate) fn manifests(&self) -> String {
        json!({"apiVersion": "v1", "kind": "List", "items": self.objects}).to_string()
    }
}

pub(crate) struct Generator {
    random: Random,
    uses_resources: bool,
    router: String,
    /// The entries of the ConfigMap.
    pools: Vec<Value>,
}

impl Generator {
    pub(crate) fn new(seed: u64, uses_resources: bool, router: &str) -> Self {
        Self {
            random: Random::seeded(seed),
            uses_resources,
            router: router.to_owned(),
            pools: Vec::new(),
        }
    }

    pub(crate) fn setup(&mut self) -> Edit {
        let mut objects = Vec::new();
        if self.uses_resources {
            let spec = json!({"myASN": 64500, "peerASN": 64501, "peerAddress": self.router});
            objects.push(resource("v1beta2", "BGPPeer", "router", &spec));
            objects.extend((0..POOLS.len()).map(|index| self.pool(index)));
            objects.extend([true, false].map(|is_bgp| self.advertisement(is_bgp)));
        } else {
            self.pools = (0..POOLS.len()).map(|index| self.entry(index)).collect();
            objects.push(self.config_map());
        }
        objects.extend((2..SERVICES).map(|index| self.service(index)));
        Edit {
            objects,
            is_deletion: false,
        }
    }

    pub(crate) fn edit(&mut self) -> Edit {
        let is_deletion = self.one_in(6);
        let mut objects: Vec<Value> = Vec::new();
        for _ in 0..self.pick(&[1, 1, 2, 3]) {
            let [pool, service] = [POOLS.len(), SERVICES].map(|count| self.random.index(count));
            let object = match self.random.index(4) {
                0 if self.uses_resources => self.pool(pool),
                1 if self.uses_resources => self.advertisement(service % 2 == 0),
                0 | 1 if !is_deletion => {
                    self.pools[pool] = self.entry(pool);
                    self.config_map()
                }
                _ => self.service(service),
            };
            objects.retain(|other| other["metadata"]["name"] != object["metadata"]["name"]);
            objects.push(object);
        }
        Edit {
            objects,
            is_deletion,
        }
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.random.index(count) == 0
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.index(all.len())]
    }

    fn range(&mut self, index: usize) -> String {
        let (first, last) = self.pick(&[(1, 2), (1, 3), (1, 3), (1, 4), (2, 3)]);
        format!("10.1.0.{}-10.1.0.{}", index * 4 + first, index * 4 + last)
    }

    fn entry(&mut self, index: usize) -> Value {
        let mut entry = json!({
            "name": POOLS[index].to_owned() + self.pick(&["", "", "-renamed"]),
            "protocol": self.pick(&["layer2", "bgp"]),
            "auto-assign": !self.one_in(3),
            "addresses": [self.range(index)],
        });
        if entry["protocol"] == "bgp" {
            entry["bgp-advertisements"] = json!([{"communities": [self.pick(&["1:1", "1:2"])]}]);
        }
        entry
    }

    fn config_map(&self) -> Value {
        let peer = json!({"my-asn": 64500, "peer-asn": 64501, "peer-address": self.router});
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"namespace": "metallb-system", "name": "config"},
            "data": {"config": json!({"peers": [peer], "address-pools": self.pools}).to_string()},
        })
    }

    fn pool(&mut self, index: usize) -> Value {
        let mut spec = json!({"addresses": [self.range(index)], "autoAssign": !self.one_in(3)});
        if self.one_in(4) {
            spec["serviceAllocation"] =
                json!({"serviceSelectors": [{"matchLabels": {"tier": "a"}}]});
        }
        resource("v1beta1", "IPAddressPool", POOLS[index], &spec)
    }

    fn advertisement(&mut self, is_bgp: bool) -> Value {
        let pools = Vec::from_iter(POOLS.into_iter().filter(|_| self.one_in(2)));
        let mut spec = json!({"ipAddressPools": pools});
        if !is_bgp {
            return resource("v1beta1", "L2Advertisement", "layer2", &spec);
        }
        spec["communities"] = json!([self.pick(&["1:1", "1:2"])]);
        resource("v1beta1", "BGPAdvertisement", "bgp", &spec)
    }

    fn service(&mut self, index: usize) -> Value {
        let mut metadata = json!({"namespace": "default", "name": format!("service-{index}"), "labels": {"tier": self.pick(&["a", "b"])}});
        if self.one_in(2) {
            metadata["annotations"]["metallb.universe.tf/address-pool"] = json!(self.pick(&POOLS));
        }
        if self.one_in(3) {
            metadata["annotations"]["metallb.universe.tf/allow-shared-ip"] = json!("key");
        }
        let mut spec = json!({"type": "LoadBalancer", "ports": [{"port": self.pick(&[80, 81, 82]), "protocol": "TCP"}]});
        if self.one_in(4) {
            spec["loadBalancerIP"] = json!(format!("10.1.0.{}", 1 + self.random.index(11)));
        }
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    }
}

fn resource(version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": format!("metallb.io/{version}"), "kind": kind, "metadata": {"namespace": "metallb-system", "name": name}, "spec": spec})
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Seen {
    pub(crate) ips: Vec<String>,
    /// How the IPs are announced, in any words.
    pub(crate) announcements: BTreeSet<String>,
}

/// By `namespace/name`.
pub(crate) type Observation = BTreeMap<String, Seen>;

/// Whether the plan says that announcements can change unpredicted: the limit in docs/check.md.
pub(crate) fn skips_speakers(plan: &Value) -> bool {
    let first = plan["unchecked"][0].as_str();
    first.is_some_and(|input| input.starts_with("the speakers' configuration"))
}

/// The first Service that has changed although the plan does not name it, or that differs from a certain prediction. Only the
/// effect `may-lose-ip` may warn of harm that does not happen.
pub(crate) fn contradiction(
    plan: &Value,
    before: &Observation,
    after: &Observation,
) -> Option<String> {
    after.iter().find_map(|(key, new)| {
        let old = before.get(key).cloned().unwrap_or_default();
        let mut changes = plan["services"].as_array().unwrap().iter();
        let is_harmed = old.ips.iter().any(|ip| !new.ips.contains(ip))
            || !old.announcements.is_empty() && new.announcements.is_empty();
        let is_right = match changes.find(|change| change["service"] == *key) {
            None if skips_speakers(plan) => old.ips == new.ips && !is_harmed,
            None => old == *new,
            Some(change) => {
                let has_effect = match change["effect"].as_str().unwrap() {
                    "gets-ip" => !new.ips.is_empty(),
                    "not-announced" => is_harmed && new.announcements.is_empty(),
                    "loses-ip" | "changes-ip" => is_harmed,
                    "may-lose-ip" => true,
                    _ => change["harmful"] == false,
                };
                has_effect
                    && change["before"] == json!(old.ips)
                    && (change["after"].is_null() || change["after"] == json!(new.ips))
                    && (!is_harmed || change["harmful"] == true && plan["safe"] == false)
            }
        };
        (!is_right).then(|| format!("{key}: {old:?} became {new:?}, but the plan was {plan}"))
    })
}
