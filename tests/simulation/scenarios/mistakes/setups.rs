//! Manifests of clusters in which everything works. A mapping in `data` of a ConfigMap stands for its text in YAML.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::Value;

use crate::model::manifest::Manifest;

#[derive(Debug)]
pub(super) struct Setup {
    pub(super) name: &'static str,
    pub(super) manifest: Manifest,
    text: &'static str,
}

impl Setup {
    pub(super) fn objects(&self) -> Vec<Value> {
        let documents = serde_yaml::Deserializer::from_str(self.text);
        documents
            .map(|document| Value::deserialize(document).unwrap())
            .collect()
    }

    /// The Services that request an address.
    pub(super) fn with_addresses(&self) -> BTreeSet<String> {
        let requests = |object: &Value| object.to_string().contains("loadBalancerIP");
        let services = self.objects().into_iter().filter(requests);
        services
            .map(|service| service["metadata"]["name"].as_str().unwrap().to_owned())
            .collect()
    }
}

/// The password of the router in all setups.
pub(super) const PASSWORD: &str = "correct-horse";

pub(super) const SETUPS: [Setup; 6] = [
    Setup {
        name: "layer 2 with the ConfigMap",
        manifest: Manifest::ConfigMap,
        text: "
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config:
    address-pools:
    - name: lan
      protocol: layer2
      addresses: [10.1.0.10-10.1.0.19]
    - name: guests
      protocol: layer2
      auto-assign: false
      addresses: [10.1.0.32/28]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: wifi, namespace: shop, annotations: {metallb.universe.tf/address-pool: guests}}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 443}]}
---
apiVersion: v1
kind: Service
metadata: {name: mail, namespace: shop, annotations: {metallb.universe.tf/loadBalancerIPs: 10.1.0.15}}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 25}]}
",
    },
    Setup {
        name: "BGP with the ConfigMap",
        manifest: Manifest::ConfigMap,
        text: "
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config:
    peers:
    - my-asn: 64500
      peer-asn: 64501
      peer-address: 10.0.0.254
      hold-time: 90s
      password: correct-horse
      bfd-profile: fast
      node-selectors: [{match-labels: {rack: west}}]
    bfd-profiles: [{name: fast, receive-interval: 300}]
    bgp-communities: {backup: '64501:80'}
    address-pools:
    - name: routed
      protocol: bgp
      addresses: [10.2.0.0/28]
      avoid-buggy-ips: true
      bgp-advertisements: [{aggregation-length: 32, localpref: 100, communities: [backup]}]
---
apiVersion: v1
kind: Node
metadata: {name: node-0, labels: {rack: west}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, loadBalancerIP: 10.2.0.7, selector: {app: web}, ports: [{port: 80}]}
",
    },
    Setup {
        name: "layer 2 with custom resources",
        manifest: Manifest::Resources,
        text: "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [10.1.0.10-10.1.0.19]}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: guests, namespace: metallb-system, labels: {zone: guests}}
spec: {addresses: [10.1.0.32/28], autoAssign: false}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
spec: {ipAddressPools: [lan], interfaces: [lo]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: guests, namespace: metallb-system}
spec:
  ipAddressPoolSelectors: [{matchLabels: {zone: guests}}]
  nodeSelectors: [{matchLabels: {rack: west}}]
---
apiVersion: v1
kind: Node
metadata: {name: node-0, labels: {rack: west}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: wifi, namespace: shop, annotations: {metallb.io/address-pool: guests}}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 443}]}
---
apiVersion: v1
kind: Service
metadata: {name: mail, namespace: shop, annotations: {metallb.io/loadBalancerIPs: 10.1.0.15}}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 25}]}
",
    },
    Setup {
        name: "BGP with custom resources",
        manifest: Manifest::Resources,
        text: "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: routed, namespace: metallb-system}
spec: {addresses: [10.2.0.16/28]}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: routed, namespace: metallb-system}
spec: {ipAddressPools: [routed], peers: [core], communities: [backup], localPref: 100}
---
apiVersion: metallb.io/v1beta1
kind: Community
metadata: {name: ours, namespace: metallb-system}
spec: {communities: [{name: backup, value: '64501:80'}]}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: core, namespace: metallb-system}
spec:
  myASN: 64500
  peerASN: 64501
  peerAddress: 10.0.0.254
  holdTime: 90s
  passwordSecret: {name: core}
  bfdProfile: fast
  nodeSelectors: [{matchExpressions: [{key: rack, operator: In, values: [west]}]}]
---
apiVersion: v1
kind: Secret
metadata: {name: core, namespace: metallb-system}
type: kubernetes.io/basic-auth
stringData: {password: correct-horse}
---
apiVersion: metallb.io/v1beta1
kind: BFDProfile
metadata: {name: fast, namespace: metallb-system}
spec: {receiveInterval: 300}
---
apiVersion: v1
kind: Node
metadata: {name: node-0, labels: {rack: west}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}
",
    },
    Setup {
        name: "pools for some Services",
        manifest: Manifest::Resources,
        text: "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: internal, namespace: metallb-system}
spec:
  addresses: [10.1.0.10-10.1.0.19]
  serviceAllocation: {serviceSelectors: [{matchLabels: {exposure: internal}}]}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: external, namespace: metallb-system}
spec:
  addresses: [10.1.0.40-10.1.0.49]
  serviceAllocation: {namespaces: [shop]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: all, namespace: metallb-system}
---
apiVersion: v1
kind: Service
metadata: {name: admin, namespace: default, labels: {exposure: internal}}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 443}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}
",
    },
    Setup {
        name: "one address for two Services, and both families",
        manifest: Manifest::Resources,
        text: "
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: shared, namespace: metallb-system}
spec: {addresses: [10.1.0.10/32], autoAssign: false}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: dual, namespace: metallb-system}
spec: {addresses: [10.1.0.40-10.1.0.49, 'fd00:1::40-fd00:1::49']}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: all, namespace: metallb-system}
---
apiVersion: v1
kind: Service
metadata:
  name: dns-tcp
  namespace: shop
  annotations: {metallb.io/address-pool: shared, metallb.io/allow-shared-ip: dns}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 53, protocol: TCP}]}
---
apiVersion: v1
kind: Service
metadata:
  name: dns-udp
  namespace: shop
  annotations: {metallb.io/address-pool: shared, metallb.io/allow-shared-ip: dns}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 53, protocol: UDP}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop, annotations: {metallb.io/loadBalancerIPs: '10.1.0.45,fd00:1::45'}}
spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, selector: {app: web}, ports: [{port: 80}]}
",
    },
];
