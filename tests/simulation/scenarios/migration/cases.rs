//! Makes a configuration in both formats, and untidy Services, from a seed.

use ferrolb_core::config::{BgpType, parse};
use ferrolb_core::migrate::convert::{Options, convert};
use ferrolb_protocols::random::Random;
use serde_json::{Value, json};

use crate::model::lan::ROUTER;

/// The last pool is renamed by the conversion.
const POOLS: [&str; 3] = ["main", "spare", "DMZ"];

pub(super) struct Case {
    pub(super) config: String,
    pub(super) resources: Vec<Value>,
    pub(super) services: Vec<Value>,
}

struct Generator {
    random: Random,
    /// Some IPs of the pools.
    ips: Vec<String>,
}

impl Case {
    pub(super) fn random(seed: u64) -> Self {
        let mut generator = Generator {
            random: Random::seeded(seed),
            ips: Vec::new(),
        };
        let pools: Vec<Value> = (0..POOLS.len())
            .map(|index| generator.pool(index))
            .collect();
        let peer = json!({"my-asn": 64500, "peer-asn": 64501, "peer-address": ROUTER});
        let config = json!({"peers": [peer], "address-pools": pools}).to_string();
        let options = Options {
            current_mode: Some(BgpType::Native),
            ..Options::default()
        };
        let mut resources = convert(&parse::parse(&config).unwrap(), &options).resources;
        generator.edit_by_hand(&mut resources);
        let services = (0..10).map(|index| generator.service(index)).collect();
        Self {
            config,
            resources,
            services,
        }
    }
}

impl Generator {
    fn one_in(&mut self, count: usize) -> bool {
        self.random.index(count) == 0
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.index(all.len())]
    }

    fn ip(&mut self) -> Value {
        json!(self.ips[self.random.index(self.ips.len())])
    }

    fn pool(&mut self, index: usize) -> Value {
        let auto_assign = index == 0 || self.one_in(2);
        // The model knows a route by its first address, so no Service may have that of an aggregate.
        let mut pool =
            json!({"name": POOLS[index], "auto-assign": auto_assign, "avoid-buggy-ips": true});
        if self.one_in(2) {
            let (first, last) = (index * 5 + 1, index * 5 + 5);
            self.ips
                .extend((first..=last).map(|host| format!("10.1.0.{host}")));
            pool["protocol"] = json!("layer2");
            pool["addresses"] = json!([format!("10.1.0.{first}-10.1.0.{last}")]);
            return pool;
        }
        self.ips
            .extend((1..=5).map(|host| format!("10.2.{index}.{host}")));
        let mut addresses = vec![format!("10.2.{index}.0/28")];
        addresses.extend(self.one_in(3).then(|| format!("fd00:{index}::/124")));
        let advertisements: Vec<Value> = (0..self.random.index(3))
            .map(|number| {
                json!({
                    "aggregation-length": self.pick(&[32, 32, 28]),
                    "localpref": self.pick(&[0, 50, 200]),
                    "communities": [format!("{index}:{number}")],
                })
            })
            .collect();
        pool["protocol"] = json!("bgp");
        pool["addresses"] = json!(addresses);
        pool["bgp-advertisements"] = json!(advertisements);
        pool
    }

    /// Sometimes forgets a field, which may or may not matter.
    fn edit_by_hand(&mut self, resources: &mut [Value]) {
        for resource in resources {
            let field = match resource["kind"].as_str().unwrap() {
                "BGPAdvertisement" if self.one_in(8) => {
                    self.pick(&["ipAddressPools", "communities"])
                }
                "BGPPeer" if self.one_in(4) => "dualStackAddressFamily",
                _ => continue,
            };
            let spec = resource["spec"].as_object_mut().unwrap();
            // An aggregate is invalid for the smaller layer 2 pools.
            if !spec.contains_key("aggregationLength") {
                spec.remove(field);
            }
        }
    }

    fn service(&mut self, index: usize) -> Value {
        let mut annotations = json!({});
        for prefix in ["metallb.universe.tf", "metallb.io"] {
            if self.one_in(4) {
                let pool = self.pick(&["main", "spare", "DMZ", "dmz", "gone"]);
                annotations[format!("{prefix}/address-pool")] = json!(pool);
            }
            if self.one_in(8) {
                annotations[format!("{prefix}/loadBalancerIPs")] = self.ip();
            }
            if self.one_in(4) {
                annotations[format!("{prefix}/allow-shared-ip")] =
                    json!(self.pick(&["a", "a", "b"]));
            }
        }
        let cluster_ip = format!("10.96.0.{index}");
        let mut spec = json!({
            "type": "LoadBalancer",
            "clusterIPs": [cluster_ip],
            "externalTrafficPolicy": self.pick(&["Cluster", "Cluster", "Local"]),
            "ports": [{"port": 80 + index, "protocol": "TCP"}],
        });
        if self.one_in(4) {
            spec["loadBalancerIP"] = self.ip();
        }
        if self.one_in(5) {
            spec["clusterIPs"] = json!([cluster_ip, format!("fd00:96::{index}")]);
            spec["ipFamilyPolicy"] = json!(self.pick(&["PreferDualStack", "RequireDualStack"]));
        }
        let mut service = json!({"metadata": {"annotations": annotations}, "spec": spec});
        // MetalLB 0.12 has assigned this IP, regardless of the class.
        if index == 0 && self.one_in(4) {
            service["spec"]["loadBalancerClass"] = json!("example.org/other");
            service["status"] = json!({"loadBalancer": {"ingress": [{"ip": self.ip()}]}});
        }
        service
    }
}
