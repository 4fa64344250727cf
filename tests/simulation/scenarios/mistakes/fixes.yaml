# The cases of fixes.rs. A new Service has the type LoadBalancer, the selector app=web and the port 80.
# `Device IP` is an external device, `Status SERVICE` is written by another load balancer, and `Endpoints SERVICE` has the beginning of the names of the Service's pods.

working:
- IPAddressPool lan: {spec: {addresses: [10.1.0.10-10.1.0.19]}}
- IPAddressPool guests: {spec: {addresses: [10.1.0.32/28], autoAssign: false}}
- L2Advertisement all: {}
- Service web: {}   # 10.1.0.10
- Service one: &shares {metadata: {annotations: {metallb.universe.tf/allow-shared-ip: key}}}   # 10.1.0.11
- Service two: {metadata: {annotations: {metallb.universe.tf/allow-shared-ip: key}}, spec: {ports: [{port: 443}]}}   # 10.1.0.11
- Service wifi: &guest {metadata: {annotations: {metallb.universe.tf/address-pool: guests}}}   # 10.1.0.32

cases:

# Requests without an effect

- code: annotation-ignored
  service: web
  only: ConfigMap
  fault: [Service web: {metadata: {annotations: {metallb.io/loadBalancerIPs: 10.1.0.18}}}]
  choices:
  - &remove-annotation
    says: remove it to keep the current IP
    edits: [Service web: {metadata: {annotations: null, labels: null}}]
  - says: use metallb.universe.tf/loadBalancerIPs, which can change the IP
    edits: [Service web: &requests-18 {metadata: {annotations: {metallb.universe.tf/loadBalancerIPs: 10.1.0.18}}}]
    changes: [web]

- code: annotation-ignored
  service: web
  fault: [Service web: {metadata: {annotations: {kube-vip.io/loadbalancerIPs: 192.0.2.7}}}]
  choices:
  - *remove-annotation
  - says: use metallb.universe.tf/loadBalancerIPs, which can change the IP
    edits: [Service web: {metadata: {annotations: {metallb.universe.tf/loadBalancerIPs: 192.0.2.7}}}]
    changes: [web]

- code: annotation-ignored
  service: web
  fault: [Service web: {metadata: {labels: {metallb.universe.tf/address-pool: guests}}}]
  choices:
  - *remove-annotation
  - says: write it below `annotations`, which can change the IP
    edits: [Service web: *guest]
    changes: [web]

- code: external-ip
  service: web
  fault: [Service web: {spec: {externalIPs: [10.1.0.18]}}]
  choices:
  - &remove-external-ip
    says: remove it there
    edits: [Service web: {spec: {externalIPs: null}}]
  - says: "loadBalancerIPs: 10.1.0.18, which changes the Service's IP"
    edits: [Service web: {spec: {externalIPs: null}}, Service web: *requests-18]
    changes: [web]

- code: external-ip
  service: web
  fault: [Service web: {spec: {externalIPs: [10.1.0.11], ports: [{port: 25}]}}]
  choices: [*remove-external-ip]

- code: invalid-request
  service: web
  fault: [Service web: {spec: {loadBalancerIP: 10.1.0.10}}, Service web: *requests-18]
  choices:
  - says: request only the current IP to keep it
    edits: [Service web: {metadata: {annotations: null}}]
  - says: any other request can change the IP
    edits: [Service web: {spec: {loadBalancerIP: null}}]
    changes: [web]

- code: other-class
  service: new
  only: Resources
  fault:
  - Service new: {spec: {loadBalancerClass: example.com/other}}
  - Status new: {loadBalancer: {ingress: [{ip: 10.1.0.18}]}}
  choices:
  - says: again with no class and a request for its current IP
    edits: [Service new: null, Service new: *requests-18]

# Shared IPs

- code: address-in-use
  service: new
  fault: [Service new: &joins {spec: {loadBalancerIP: 10.1.0.11, ports: [{port: 25}]}}]
  choices:
  - says: copy metallb.universe.tf/allow-shared-ip from the other Service to this one
    edits: [Service new: *shares]

- code: address-in-use
  service: new
  fault: [Service new: {spec: {loadBalancerIP: 10.1.0.10, ports: [{port: 25}]}}]
  choices:
  - says: set the same metallb.universe.tf/allow-shared-ip on both
    edits: [Service web: *shares, Service new: *shares]

- code: address-in-use
  service: new
  fault:
  - Service two: null
  - &local-pair
    Service one: &local {spec: {externalTrafficPolicy: Local}}
    Service two: {metadata: {annotations: {metallb.universe.tf/allow-shared-ip: key}}, spec: {externalTrafficPolicy: Local, ports: [{port: 443}]}}
  - Service new: *joins
  - Service new: *shares
  choices:
  - says: give this Service the other's externalTrafficPolicy
    edits: [Service new: *local]
  - says: request the IP in each Service to keep it, then set externalTrafficPolicy Cluster on all
    edits:
    - Service one: {spec: {loadBalancerIP: 10.1.0.11}}
    - Service two: {spec: {loadBalancerIP: 10.1.0.11}}
    - Service one: &cluster {spec: {externalTrafficPolicy: Cluster}}
    - Service two: *cluster

- code: address-in-use
  service: new
  only: Resources
  fault:
  - ConfigMap config: {data: {ferrolb: {assignment: {pools: [{name: lan, share: ports}]}}}}
  - Service secure: {spec: {ports: [{port: 443}]}}
  - Service new: {metadata: {annotations: {metallb.universe.tf/allow-shared-ip: key}}, spec: {loadBalancerIP: 10.1.0.10, ports: [{port: 25}]}}
  choices:
  - says: remove metallb.universe.tf/allow-shared-ip from this Service
    edits: [Service new: {metadata: {annotations: null}}]

- code: port-in-use
  service: new
  fault: [Service new: {spec: {loadBalancerIP: 10.1.0.11}}, Service new: *shares]
  choices:
  - says: use another port or address for this Service
    edits: [Service new: *joins]

- code: network-policy
  service: one
  fault: [NetworkPolicy office: {spec: {podSelector: {}, ingress: [from: [ipBlock: {cidr: 192.0.2.0/24}]]}}]
  choices:
  - says: admit the subnets of the nodes and the pod network
    edits: [NetworkPolicy office: {spec: {ingress: [from: [ipBlock: {cidr: 10.0.0.0/8}]]}}]
  - says: "set externalTrafficPolicy: Local, which can change a shared IP"
    edits: [Service one: *local, Service two: *local]
    changes: [one]

- code: other-pods
  service: one
  fault:
  - Service two: null
  - *local-pair
  - Pod tier: {metadata: {labels: {app: web, tier: web}}, spec: {containers: [{image: web, ports: [containerPort: 80, containerPort: 443]}]}}
  - Pod job: {metadata: {labels: {app: web}}, spec: {containers: [image: job]}}
  choices:
  - says: relabel the other pods
    edits: [Pod job: {metadata: {labels: {app: job}}}]
  - says: add a label to the selector that only the right pods have, which can change a shared IP
    edits: [Service one: {spec: {selector: {tier: web}}}, Service two: {spec: {selector: {tier: web}}}]
    changes: [one]

- code: undeclared-port
  service: two
  fault: [Service two: {spec: {ports: [{port: 80, protocol: UDP}]}}]
  choices:
  - says: correct targetPort
    edits: [Service two: {spec: {ports: [{port: 80, protocol: UDP, targetPort: 53}]}}]
  - says: protocol, which can change a shared IP
    edits: [Service two: {spec: {ports: [{port: 80}]}}]
    changes: [two]

- code: no-port
  service: two
  fault: [Service two: {spec: {ports: [{port: 443, name: https}]}}]
  choices:
  - says: the names of the ports
    edits: [Service two: {spec: {ports: [{port: 443}]}}]

- code: no-endpoint
  service: two
  fault: [Service two: {spec: {selector: {app: wbe}}}]
  choices:
  - says: compare the selector with the labels of the pods
    edits: [Service two: {spec: {selector: {app: web}}}]

- code: no-node
  service: one
  only: Resources
  fault:
  - Service two: null
  - *local-pair
  - Node node-0: {metadata: {labels: {rack: west}}}
  - L2Advertisement all: {spec: {nodeSelectors: [matchLabels: {rack: west}]}}
  - {Endpoints one: app-1, Endpoints two: app-1}
  choices:
  - says: correct the node selectors of the advertisements
    edits: [L2Advertisement all: {spec: {nodeSelectors: null}}]
  - says: use externalTrafficPolicy Cluster instead of Local, which can change a shared IP
    edits: [Service one: *cluster, Service two: *cluster]
    changes: [one]

- code: advertisements-differ
  service: one
  only: Resources
  fault:
  - Node node-0: {metadata: {labels: {rack: west}}}
  - Service one: &west {metadata: {labels: {rack: west}}}
  - L2Advertisement west: {spec: {nodeSelectors: [matchLabels: {rack: west}], serviceSelectors: [matchLabels: {rack: west}]}}
  - L2Advertisement all: &without-rack {spec: {serviceSelectors: [matchExpressions: [{key: rack, operator: DoesNotExist}]]}}
  choices:
  - says: edit the serviceSelectors
    edits: [L2Advertisement all: {spec: {serviceSelectors: null}}]
  - says: the labels of the Services
    edits: [Service two: *west]

- code: no-advertisement
  service: web
  only: Resources
  fault: [Service web: *west, L2Advertisement all: *without-rack]
  choices:
  - says: make the serviceSelectors of an advertisement match
    edits: [L2Advertisement all: {spec: {serviceSelectors: null}}]

- code: aggregate-route
  service: one
  only: Resources
  fault:
  - Service two: null
  - *local-pair
  - BGPPeer core: &router {spec: {myASN: 64500, peerASN: 64501, peerAddress: 10.0.0.254, password: correct-horse}}
  - BGPAdvertisement aggregate: {spec: {aggregationLength: 31, ipAddressPools: [lan]}}
  - {Endpoints one: app-1, Endpoints two: app-1}
  choices:
  - says: add a BGP advertisement
    edits: [BGPAdvertisement hosts: {}]
  - says: "set externalTrafficPolicy: Cluster, which can change a shared IP"
    edits: [Service one: *cluster, Service two: *cluster]
    changes: [one]

# Pending Services

- code: no-free-address
  service: new
  fault: [IPAddressPool lan: {spec: {addresses: [10.1.0.10-10.1.0.11]}}, Service new: {}]
  choices:
  - says: add addresses to a pool
    edits: [IPAddressPool lan: &larger {spec: {addresses: [10.1.0.10-10.1.0.29]}}]

- code: no-free-address
  service: new
  fault: [Service new: {spec: {ipFamilyPolicy: RequireDualStack}}]
  choices:
  - says: put unused addresses of both families into one pool
    edits: [IPAddressPool lan: &dual {spec: {addresses: [10.1.0.10-10.1.0.19, "fd00:1::10/124"]}}]

- code: unknown-pool
  service: new
  fault: [Service new: {metadata: {annotations: {metallb.universe.tf/address-pool: guest}}}]
  choices:
  - says: correct the annotation
    edits: [Service new: *guest]
  - says: add the pool
    edits: [IPAddressPool guest: {spec: {addresses: [10.1.0.64/28]}}]

- code: address-not-allowed
  service: new
  fault: [Service new: {spec: {loadBalancerIP: 10.1.0.25}}]
  choices:
  - says: such as 10.1.0.12
    edits: [Service new: {spec: {loadBalancerIP: 10.1.0.12}}]
  - says: add this one to a pool
    edits: [IPAddressPool lan: *larger]

- code: wrong-family
  service: new
  fault: [Service new: {spec: {loadBalancerIP: "fd00:1::10"}}]
  choices:
  - says: request an ipv4 address
    edits: [Service new: {spec: {loadBalancerIP: 10.1.0.12}}]

- code: pool-reserved
  service: new
  only: Resources
  fault:
  - Service wifi: *west
  - IPAddressPool guests: {spec: {serviceAllocation: {serviceSelectors: [matchLabels: {rack: west}]}}}
  - Service new: *guest
  choices:
  - says: request pool lan
    edits: [Service new: {metadata: {annotations: {metallb.universe.tf/address-pool: lan}}}]
  - says: widen its serviceAllocation
    edits: [IPAddressPool guests: {spec: {serviceAllocation: {serviceSelectors: null, namespaces: [shop]}}}]

- code: address-taken
  service: new
  fault: [ConfigMap ferrolb-taken-addresses: {}, Device 10.1.0.18: {}, Service new: {spec: {loadBalancerIP: 10.1.0.18}}]
  only: Resources
  choices:
  - says: request another IP for the Service
    edits: [Service new: {spec: {loadBalancerIP: 10.1.0.12}}]

# Pools

- code: one-family
  service: web
  only: Resources
  fault:
  - IPAddressPool guests: {spec: {addresses: [10.1.0.32/28, "fd00:1::20/124"]}}
  - Service web: {spec: {ipFamilyPolicy: PreferDualStack}}
  choices:
  - says: add unused ipv6 addresses to pool lan
    edits: [IPAddressPool lan: *dual]
  - says: "set ipFamilyPolicy: SingleStack"
    edits: [Service web: {spec: {ipFamilyPolicy: SingleStack}}]
  - says: merging lan and guests into one pool can change the IPs of their Services
    edits: [IPAddressPool guests: null, IPAddressPool lan: {spec: {addresses: [10.1.0.10-10.1.0.19, 10.1.0.32/28, "fd00:1::20/124"]}}]
    changes: [wifi]

- code: host-bits
  service: wifi
  only: Resources
  fault: [IPAddressPool guests: {spec: {addresses: [10.1.0.36/28]}}]
  choices:
  - says: write 10.1.0.32/28 to keep all IPs
    edits: [IPAddressPool guests: {spec: {addresses: [10.1.0.32/28]}}]
  - says: a range, which changes the IPs of the Services outside it
    edits: [IPAddressPool guests: {spec: {addresses: [10.1.0.36-10.1.0.47]}}]
    changes: [wifi]

- code: network-address
  service: new
  fault:
  - IPAddressPool lan: {spec: {addresses: [10.1.0.10-10.1.0.19, 10.0.0.0/32]}}
  - Service new: {spec: {loadBalancerIP: 10.0.0.0}}
  choices:
  - &exclude
    says: request another IP for each Service that has this one, then exclude it
    edits: [Service new: {spec: {loadBalancerIP: 10.1.0.12}}, IPAddressPool lan: {spec: {addresses: [10.1.0.10-10.1.0.19]}}]
    changes: [new]

- code: address-on-host
  service: new
  fault:
  - IPAddressPool lan: {spec: {addresses: [10.1.0.10-10.1.0.19, 10.0.0.1/32]}}
  - Service new: {spec: {loadBalancerIP: 10.0.0.1}}
  choices: [*exclude]

- code: pod-network
  service: wifi
  only: Resources
  fault: [Node node-0: {spec: {podCIDRs: [10.1.0.32/28]}}]
  choices:
  - &renumber
    says: move the pool to free addresses of the nodes' subnet, which changes the IPs of its Services
    edits: [IPAddressPool guests: {spec: {addresses: [10.1.0.64/28]}}]
    changes: [wifi]

- code: outside-networks
  service: wifi
  only: Resources
  fault: [IPAddressPool guests: &far {spec: {addresses: [10.2.0.16/28]}}]
  choices:
  - says: use BGP
    edits: &guests-by-bgp
    - BGPPeer core: *router
    - BGPAdvertisement guests: {spec: {ipAddressPools: [guests]}}
    - L2Advertisement all: {spec: {ipAddressPools: [lan]}}
  - *renumber

- code: routed-in-network
  service: wifi
  only: Resources
  fault: *guests-by-bgp
  choices:
  - says: announce the pool by layer 2
    edits: [L2Advertisement guests: {}]
  - says: move it to another subnet, which changes the IPs of its Services
    edits: [IPAddressPool guests: *far]
    changes: [wifi]
