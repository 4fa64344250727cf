# FerroLB for Kubernetes 1.25 and later. It is configured by the ConfigMap of MetalLB 0.12 or by the custom resources of later releases,
# and replaces both. namespace.yaml is not needed.
apiVersion: v1
kind: Namespace
metadata:
  name: metallb-system
  annotations:
    # Going back to MetalLB's files must not delete the namespace, which they may lack.
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false
  labels:
    app: metallb
    # The speaker needs the host's network, NET_RAW and, optionally, NET_ADMIN.
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/audit: privileged
    pod-security.kubernetes.io/warn: privileged
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipaddresspools.metallb.io
spec:
  group: metallb.io
  names:
    kind: IPAddressPool
    listKind: IPAddressPoolList
    plural: ipaddresspools
    singular: ipaddresspool
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: Auto Assign
      type: boolean
      jsonPath: .spec.autoAssign
    - name: Avoid Buggy IPs
      type: boolean
      jsonPath: .spec.avoidBuggyIPs
    - name: Addresses
      type: string
      jsonPath: .spec.addresses
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            required:
            - addresses
            properties:
              addresses:
                type: array
                description: 'CIDRs, or ranges such as 192.0.2.10-192.0.2.20.'
                items:
                  type: string
                  pattern: '^([0-9a-fA-F.:]+/[0-9]+|\s*[0-9a-fA-F.:]+\s*-\s*[0-9a-fA-F.:]+\s*)$'
              autoAssign:
                type: boolean
                description: Whether Services that do not ask for this pool may use it.
                default: true
              avoidBuggyIPs:
                type: boolean
                description: Skip addresses that end in .0 and .255.
                default: false
              serviceAllocation:
                type: object
                description: Restricts the pool to some Services. Others get none of its addresses, even if they request one.
                properties:
                  priority:
                    type: integer
                    description: Pools with a lower number are used first; 0 comes last.
                    format: int32
                  namespaces:
                    type: array
                    description: Namespaces whose Services may use the pool.
                    items:
                      type: string
                  namespaceSelectors:
                    type: array
                    description: 'The same, by the labels of the namespaces.'
                    items:
                      type: object
                      properties:
                        matchExpressions:
                          type: array
                          items:
                            type: object
                            required:
                            - key
                            - operator
                            properties:
                              key:
                                type: string
                              operator:
                                type: string
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                              values:
                                type: array
                                items:
                                  type: string
                        matchLabels:
                          type: object
                          additionalProperties:
                            type: string
                  serviceSelectors:
                    type: array
                    description: Services that may use the pool.
                    items:
                      type: object
                      properties:
                        matchExpressions:
                          type: array
                          items:
                            type: object
                            required:
                            - key
                            - operator
                            properties:
                              key:
                                type: string
                              operator:
                                type: string
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                              values:
                                type: array
                                items:
                                  type: string
                        matchLabels:
                          type: object
                          additionalProperties:
                            type: string
          status:
            type: object
            required:
            - assignedIPv4
            - assignedIPv6
            - availableIPv4
            - availableIPv6
            properties:
              assignedIPv4:
                type: integer
                description: Addresses in use.
                format: int64
              assignedIPv6:
                type: integer
                description: Addresses in use.
                format: int64
              availableIPv4:
                type: integer
                description: Free addresses.
                format: int64
              availableIPv6:
                type: integer
                description: Free addresses.
                format: int64
        required:
        - spec
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: l2advertisements.metallb.io
spec:
  group: metallb.io
  names:
    kind: L2Advertisement
    listKind: L2AdvertisementList
    plural: l2advertisements
    singular: l2advertisement
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: IPAddressPools
      type: string
      jsonPath: .spec.ipAddressPools
    - name: IPAddressPool Selectors
      type: string
      jsonPath: .spec.ipAddressPoolSelectors
    - name: Interfaces
      type: string
      jsonPath: .spec.interfaces
    - name: Node Selectors
      type: string
      jsonPath: .spec.nodeSelectors
      priority: 10
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            properties:
              ipAddressPools:
                type: array
                description: 'Names of the pools. Without names and selectors: all pools.'
                items:
                  type: string
              ipAddressPoolSelectors:
                type: array
                description: 'Selects pools by their labels, in addition to those that are named.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              nodeSelectors:
                type: array
                description: 'The nodes that may announce the addresses. Default: all.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              serviceSelectors:
                type: array
                description: 'The Services whose addresses are announced. Default: all.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              interfaces:
                type: array
                description: 'The interfaces on which the addresses are announced. Default: all.'
                items:
                  type: string
              preferredNodeSelectors:
                type: array
                description: Nodes that announce the addresses rather than others; the weights of matching selectors are added.
                items:
                  type: object
                  required:
                  - preference
                  - weight
                  properties:
                    preference:
                      type: object
                      description: Selects the preferred nodes by their labels.
                      properties:
                        matchExpressions:
                          type: array
                          items:
                            type: object
                            required:
                            - key
                            - operator
                            properties:
                              key:
                                type: string
                              operator:
                                type: string
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                              values:
                                type: array
                                items:
                                  type: string
                        matchLabels:
                          type: object
                          additionalProperties:
                            type: string
                    weight:
                      type: integer
                      description: Nodes with a higher sum of weights are preferred.
                      format: int32
                      minimum: 1
                      maximum: 100
          status:
            type: object
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bgpadvertisements.metallb.io
spec:
  group: metallb.io
  names:
    kind: BGPAdvertisement
    listKind: BGPAdvertisementList
    plural: bgpadvertisements
    singular: bgpadvertisement
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: IPAddressPools
      type: string
      jsonPath: .spec.ipAddressPools
    - name: IPAddressPool Selectors
      type: string
      jsonPath: .spec.ipAddressPoolSelectors
    - name: Peers
      type: string
      jsonPath: .spec.peers
    - name: Node Selectors
      type: string
      jsonPath: .spec.nodeSelectors
      priority: 10
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            properties:
              ipAddressPools:
                type: array
                description: 'Names of the pools. Without names and selectors: all pools.'
                items:
                  type: string
              ipAddressPoolSelectors:
                type: array
                description: 'Selects pools by their labels, in addition to those that are named.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              nodeSelectors:
                type: array
                description: 'The nodes that advertise the addresses. Default: all.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              serviceSelectors:
                type: array
                description: 'The Services whose addresses are announced. Default: all.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              aggregationLength:
                type: integer
                description: Prefix length of IPv4 routes.
                format: int32
                minimum: 1
                maximum: 32
                default: 32
              aggregationLengthV6:
                type: integer
                description: Prefix length of IPv6 routes.
                format: int32
                maximum: 128
                default: 128
              localPref:
                type: integer
                description: 'LOCAL_PREF, for peers in the same AS.'
                format: int64
                minimum: 0
                maximum: 4294967295
              asPathPrepend:
                type: integer
                description: 'How many more times the own AS number is put into AS_PATH, for peers in another AS. Default: the setting as-path-prepend.'
                minimum: 1
                maximum: 10
              communities:
                type: array
                description: 'For example 64512:100, large:64512:100:1, or an alias of a Community.'
                items:
                  type: string
              peers:
                type: array
                description: 'Names of the BGPPeers that get the routes. Default: all.'
                items:
                  type: string
          status:
            type: object
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bgppeers.metallb.io
spec:
  group: metallb.io
  names:
    kind: BGPPeer
    listKind: BGPPeerList
    plural: bgppeers
    singular: bgppeer
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1beta1
    served: true
    storage: false
    deprecated: true
    additionalPrinterColumns:
    - name: Address
      type: string
      jsonPath: .spec.peerAddress
    - name: ASN
      type: string
      jsonPath: .spec.peerASN
    - name: BFD Profile
      type: string
      jsonPath: .spec.bfdProfile
    - name: Multi Hops
      type: string
      jsonPath: .spec.ebgpMultiHop
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            required:
            - myASN
            - peerASN
            - peerAddress
            properties:
              myASN:
                type: integer
                description: AS number of the speakers.
                format: int64
                minimum: 0
                maximum: 4294967295
              peerASN:
                type: integer
                description: AS number of the router.
                format: int64
                minimum: 0
                maximum: 4294967295
              peerAddress:
                type: string
                description: IP address of the router.
              sourceAddress:
                type: string
                description: Local IP address of the session.
              holdTime:
                type: string
                description: 'For example 90s. Whole seconds, 0 or at least 3s.'
              keepaliveTime:
                type: string
                description: 'Default: a third of the hold time.'
              routerID:
                type: string
                description: 'An IPv4 address. Default: an address of the node.'
              password:
                type: string
                description: For TCP MD5. passwordSecret is safer.
              bfdProfile:
                type: string
                description: Name of a BFDProfile.
              ebgpMultiHop:
                type: boolean
                description: The router is not on the same link.
              peerPort:
                type: integer
                description: TCP port of the router.
                format: int32
                minimum: 0
                maximum: 16384
              nodeSelectors:
                type: array
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        - values
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                          values:
                            type: array
                            items:
                              type: string
                            minItems: 1
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
          status:
            type: object
    subresources:
      status: {}
  - name: v1beta2
    served: true
    storage: true
    additionalPrinterColumns:
    - name: Address
      type: string
      jsonPath: .spec.peerAddress
    - name: ASN
      type: string
      jsonPath: .spec.peerASN
    - name: BFD Profile
      type: string
      jsonPath: .spec.bfdProfile
    - name: Multi Hops
      type: string
      jsonPath: .spec.ebgpMultiHop
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            required:
            - myASN
            properties:
              myASN:
                type: integer
                description: AS number of the speakers.
                format: int64
                minimum: 0
                maximum: 4294967295
              peerASN:
                type: integer
                description: AS number of the router.
                format: int64
                minimum: 0
                maximum: 4294967295
              dynamicASN:
                type: string
                description: 'Instead of peerASN: accept any AS number that is the same as myASN (internal) or another one (external).'
                enum:
                - internal
                - external
              localASN:
                type: integer
                description: 'AS number for this session, if it differs from myASN.'
                format: int64
                minimum: 1
                maximum: 4294967295
              peerAddress:
                type: string
                description: IP address of the router.
              interface:
                type: string
                description: Instead of peerAddress, the interface to a router without a configured address.
              sourceAddress:
                type: string
                description: Local IP address of the session.
              peerPort:
                type: integer
                description: TCP port of the router.
                format: int32
                minimum: 1
                maximum: 16384
                default: 179
              holdTime:
                type: string
                description: 'For example 90s. Whole seconds, 0 or at least 3s.'
              keepaliveTime:
                type: string
                description: 'Default: a third of the hold time.'
              connectTime:
                type: string
                description: Time between attempts to connect.
              routerID:
                type: string
                description: 'An IPv4 address. Default: an address of the node.'
              nodeSelectors:
                type: array
                description: 'The nodes that have a session. Default: all.'
                items:
                  type: object
                  properties:
                    matchExpressions:
                      type: array
                      items:
                        type: object
                        required:
                        - key
                        - operator
                        properties:
                          key:
                            type: string
                          operator:
                            type: string
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                          values:
                            type: array
                            items:
                              type: string
                    matchLabels:
                      type: object
                      additionalProperties:
                        type: string
              password:
                type: string
                description: For TCP MD5. passwordSecret is safer.
              passwordSecret:
                type: object
                description: A Secret of type kubernetes.io/basic-auth in this namespace.
                properties:
                  name:
                    type: string
                    description: Name of the Secret.
                  namespace:
                    type: string
                    description: Has no effect.
                x-kubernetes-map-type: atomic
              bfdProfile:
                type: string
                description: Name of a BFDProfile.
              enableGracefulRestart:
                type: boolean
                description: Let the router keep the routes while a speaker restarts.
              ebgpMultiHop:
                type: boolean
                description: The router is not on the same link.
              vrf:
                type: string
                description: The Linux VRF device through which the router is reached.
              disableMP:
                type: boolean
                description: 'Deprecated: has no effect.'
                default: false
              dualStackAddressFamily:
                type: boolean
                description: 'Advertise IPv4 and IPv6 routes, not only those of the address family of the session.'
                default: false
            x-kubernetes-validations:
            - rule: '(has(self.peerASN) && self.peerASN > 0) != has(self.dynamicASN)'
              message: set either peerASN or dynamicASN
          status:
            type: object
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bfdprofiles.metallb.io
spec:
  group: metallb.io
  names:
    kind: BFDProfile
    listKind: BFDProfileList
    plural: bfdprofiles
    singular: bfdprofile
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: Passive Mode
      type: boolean
      jsonPath: .spec.passiveMode
    - name: Transmit Interval
      type: integer
      jsonPath: .spec.transmitInterval
    - name: Receive Interval
      type: integer
      jsonPath: .spec.receiveInterval
    - name: Multiplier
      type: integer
      jsonPath: .spec.detectMultiplier
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            properties:
              receiveInterval:
                type: integer
                description: 'Shortest interval at which packets can be received, in milliseconds. Default: 300.'
                format: int32
                minimum: 10
                maximum: 60000
              transmitInterval:
                type: integer
                description: 'Shortest interval at which packets are sent, in milliseconds. Default: 300.'
                format: int32
                minimum: 10
                maximum: 60000
              detectMultiplier:
                type: integer
                description: 'Packets that may be lost before the session is down. Default: 3.'
                format: int32
                minimum: 2
                maximum: 255
              echoInterval:
                type: integer
                description: Has no effect. FerroLB uses no echo packets.
                format: int32
                minimum: 10
                maximum: 60000
              echoMode:
                type: boolean
                description: Has no effect. FerroLB uses no echo packets.
              passiveMode:
                type: boolean
                description: Wait for the first packet of the router.
              minimumTtl:
                type: integer
                description: 'Lowest TTL that is accepted from peers several hops away that have the setting ttl-security. Other peers may use any TTL. Default: 254.'
                format: int32
                minimum: 1
                maximum: 254
          status:
            type: object
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: communities.metallb.io
spec:
  group: metallb.io
  names:
    kind: Community
    listKind: CommunityList
    plural: communities
    singular: community
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1beta1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            properties:
              communities:
                type: array
                description: Aliases for BGP communities.
                items:
                  type: object
                  properties:
                    name:
                      type: string
                      description: The alias that a BGPAdvertisement can use.
                    value:
                      type: string
                      description: For example 64512:100 or large:64512:100:1.
          status:
            type: object
    subresources:
      status: {}
---
# The pools of MetalLB 0.13.0 to 0.14.2, which are still read. Helm, Argo CD and Flux would delete them if their definition were missing here.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: addresspools.metallb.io
spec:
  group: metallb.io
  names:
    kind: AddressPool
    listKind: AddressPoolList
    plural: addresspools
    singular: addresspool
  scope: Namespaced
  conversion:
    strategy: None
  versions:
  - name: v1alpha1
    served: true
    storage: false
    deprecated: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
    subresources:
      status: {}
  - name: v1beta1
    served: true
    storage: true
    deprecated: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            type: object
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: configurationstates.metallb.io
spec:
  group: metallb.io
  names:
    kind: ConfigurationState
    listKind: ConfigurationStateList
    plural: configurationstates
    singular: configurationstate
  scope: Namespaced
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: Result
      type: string
      jsonPath: .status.result
    - name: ErrorSummary
      type: string
      jsonPath: .status.errorSummary
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        description: Whether the controller or a speaker uses the newest configuration.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          status:
            type: object
            properties:
              result:
                type: string
                enum:
                - Valid
                - Invalid
                - Unknown
              errorSummary:
                type: string
                description: Why the configuration is not used.
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  properties:
                    type:
                      type: string
                    status:
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                    reason:
                      type: string
                    message:
                      type: string
                    lastTransitionTime:
                      type: string
                      format: date-time
                    observedGeneration:
                      type: integer
                      format: int64
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicel2statuses.metallb.io
spec:
  group: metallb.io
  names:
    kind: ServiceL2Status
    listKind: ServiceL2StatusList
    plural: servicel2statuses
    singular: servicel2status
  scope: Namespaced
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: Allocated Node
      type: string
      jsonPath: .status.node
    - name: Service Name
      type: string
      jsonPath: .status.serviceName
    - name: Service Namespace
      type: string
      jsonPath: .status.serviceNamespace
    schema:
      openAPIV3Schema:
        type: object
        description: The node that answers ARP and neighbour discovery for a Service.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
          status:
            type: object
            properties:
              node:
                type: string
              serviceName:
                type: string
              serviceNamespace:
                type: string
              interfaces:
                type: array
                description: 'The interfaces on which it answers. Absent: all.'
                items:
                  type: object
                  properties:
                    name:
                      type: string
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicebgpstatuses.metallb.io
spec:
  group: metallb.io
  names:
    kind: ServiceBGPStatus
    listKind: ServiceBGPStatusList
    plural: servicebgpstatuses
    singular: servicebgpstatus
  scope: Namespaced
  versions:
  - name: v1beta1
    served: true
    storage: true
    additionalPrinterColumns:
    - name: Node
      type: string
      jsonPath: .status.node
    - name: Service Name
      type: string
      jsonPath: .status.serviceName
    - name: Service Namespace
      type: string
      jsonPath: .status.serviceNamespace
    schema:
      openAPIV3Schema:
        type: object
        description: A node that advertises a Service by BGP.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
          status:
            type: object
            properties:
              node:
                type: string
              serviceName:
                type: string
              serviceNamespace:
                type: string
              peers:
                type: array
                description: 'The BGPPeers that get its routes, whether their sessions are up or not.'
                items:
                  type: string
    subresources:
      status: {}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app: metallb
  name: controller
  namespace: metallb-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app: metallb
  name: speaker
  namespace: metallb-system
---
# The IPs of pools that external devices use, such as the router. Controller and speakers find them by probes.
apiVersion: v1
kind: ConfigMap
metadata:
  labels:
    app: metallb
  name: ferrolb-taken-addresses
  namespace: metallb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app: metallb
  name: metallb-system:controller
rules:
- apiGroups:
  - ''
  resources:
  - namespaces
  - nodes
  - services
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - services/status
  verbs:
  - update
# The IPs of the API servers and of the control plane endpoint, which Services do not get by chance.
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices
  resourceNames:
  - kubernetes
  verbs:
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - configmaps
  resourceNames:
  - cluster-info
  verbs:
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - create
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app: metallb
  name: metallb-system:speaker
rules:
- apiGroups:
  - ''
  resources:
  - services
  - endpoints
  - nodes
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - create
  - patch
# Only for MetalLB's speakers, which run with these roles until a switch has replaced them. Without these two rules, one that restarts
# becomes Ready and announces nothing. Without `watch`, each of them repeats these lists four times a minute.
- apiGroups:
  - ''
  resources:
  - namespaces
  verbs:
  - list
  - watch
- apiGroups:
  - metallb.io
  resources:
  - configurationstates
  - servicel2statuses
  verbs:
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app: metallb
  name: config-watcher
  namespace: metallb-system
rules:
# The owner of the Secret with the configuration in force.
- apiGroups:
  - apps
  resources:
  - deployments
  resourceNames:
  - controller
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - configmaps
  - secrets
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - metallb.io
  resources:
  - addresspools
  - bfdprofiles
  - bgpadvertisements
  - bgppeers
  - communities
  - ipaddresspools
  - l2advertisements
  verbs:
  - get
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app: metallb
  name: pod-lister
  namespace: metallb-system
rules:
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
  # Only for MetalLB's speakers, which exit unless they can read their own pod. In frr-k8s mode they have to exit: these roles do not
  # let them read FRRConfigurations, so they would become Ready and announce nothing.
  - get # not with frr-k8s
- apiGroups:
  - ''
  resources:
  - configmaps
  resourceNames:
  - ferrolb-taken-addresses
  verbs:
  - patch
# Only needed to replace MetalLB with frr-k8s.
- apiGroups:
  - frrk8s.metallb.io
  resources:
  - frrconfigurations
  verbs:
  - delete
- apiGroups:
  - metallb.io
  resources:
  - configurationstates
  - servicebgpstatuses
  - servicel2statuses
  verbs:
  - create
  - delete
  - list
  - watch
- apiGroups:
  - metallb.io
  resources:
  - configurationstates/status
  - servicebgpstatuses/status
  - servicel2statuses/status
  verbs:
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app: metallb
  name: controller
  namespace: metallb-system
rules:
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - create
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
- apiGroups:
  - metallb.io
  resources:
  - configurationstates
  verbs:
  - create
  - delete
  - list
  - watch
- apiGroups:
  - metallb.io
  resources:
  - configurationstates/status
  verbs:
  - patch
- apiGroups:
  - metallb.io
  resources:
  - ipaddresspools/status
  verbs:
  - update
- apiGroups:
  - apps
  resources:
  - deployments
  resourceNames:
  - controller
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - secrets
  resourceNames:
  - ferrolb-configuration
  verbs:
  # Nothing deletes the Secret. The admission plugin OwnerReferencesPermissionEnforcement requires this verb for setting its owner.
  - delete
  - update
# Probe requests, and the IPs that probes have found in use.
- apiGroups:
  - ''
  resources:
  - configmaps
  resourceNames:
  - ferrolb-taken-addresses
  verbs:
  - create
  - patch
# Only one controller assigns addresses. `create` cannot be restricted to a name.
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - ferrolb-controller
  verbs:
  - get
  - update
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app: metallb
  name: metallb-system:controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: metallb-system:controller
subjects:
- kind: ServiceAccount
  name: controller
  namespace: metallb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app: metallb
  name: metallb-system:speaker
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: metallb-system:speaker
subjects:
- kind: ServiceAccount
  name: speaker
  namespace: metallb-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app: metallb
  name: config-watcher
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: config-watcher
subjects:
- kind: ServiceAccount
  name: controller
- kind: ServiceAccount
  name: speaker
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app: metallb
  name: pod-lister
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pod-lister
subjects:
- kind: ServiceAccount
  name: speaker
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app: metallb
  name: controller
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: controller
subjects:
- kind: ServiceAccount
  name: controller
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  labels:
    app: metallb
    component: speaker
  name: speaker
  namespace: metallb-system
spec:
  selector:
    matchLabels:
      app: metallb
      component: speaker
  template:
    metadata:
      annotations:
        prometheus.io/port: '7472'
        prometheus.io/scrape: 'true'
      labels:
        app: metallb
        component: speaker
    spec:
      containers:
      - args:
        - --port=7472
        - --https-port=9120
        - --config=config
        - --log-level=info
        env:
        # With frr, BGP routes have the attributes that MetalLB sends with FRR: ORIGIN IGP, and LOCAL_PREF 100 by default.
        - name: METALLB_BGP_TYPE
          value: native
        - name: METALLB_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: METALLB_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: METALLB_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        - name: METALLB_ML_BIND_ADDR
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: METALLB_ML_LABELS
          value: "app=metallb,component=speaker"
        - name: METALLB_ML_SECRET_KEY
          valueFrom:
            secretKeyRef:
              name: memberlist
              key: secretkey
        image: ghcr.io/ferrolb/speaker:v0.1.0
        name: speaker
        resources:
          requests:
            cpu: 20m
            memory: 32Mi
        ports:
        - containerPort: 7472
          name: monitoring
        - containerPort: 9120
          name: metricshttps
        - containerPort: 7946
          name: memberlist-tcp
        - containerPort: 7946
          name: memberlist-udp
          protocol: UDP
        livenessProbe:
          httpGet:
            path: /healthz
            port: monitoring
          initialDelaySeconds: 10
          periodSeconds: 10
          timeoutSeconds: 1
          successThreshold: 1
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: monitoring
          initialDelaySeconds: 10
          periodSeconds: 10
          timeoutSeconds: 1
          successThreshold: 1
          failureThreshold: 3
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            add:
            - NET_RAW
            # Optional: keeps connections open when an IP moves.
            - NET_ADMIN
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /etc/metallb
          name: metallb-excludel2
          readOnly: true
      hostNetwork: true
      nodeSelector:
        kubernetes.io/os: linux
      # A node that runs out of memory evicts other pods first.
      priorityClassName: system-node-critical
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: speaker
      terminationGracePeriodSeconds: 2
      tolerations:
      - effect: NoSchedule
        key: node-role.kubernetes.io/master
        operator: Exists
      - effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
        operator: Exists
      volumes:
      # Interfaces that are not used for layer 2; from MetalLB 0.13.10 on.
      - configMap:
          name: metallb-excludel2
          optional: true
        name: metallb-excludel2
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app: metallb
    component: controller
  name: controller
  namespace: metallb-system
spec:
  # One assigns addresses, the other one takes over.
  replicas: 2
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app: metallb
      component: controller
  template:
    metadata:
      annotations:
        prometheus.io/port: '7472'
        prometheus.io/scrape: 'true'
      labels:
        app: metallb
        component: controller
    spec:
      # The two replicas run on different nodes, and on control plane nodes only if there are not enough workers.
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: node-role.kubernetes.io/control-plane
                operator: DoesNotExist
            weight: 100
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: metallb
                  component: controller
              topologyKey: kubernetes.io/hostname
            weight: 100
      containers:
      - args:
        - --port=7472
        - --https-port=9120
        - --config=config
        - --log-level=info
        env:
        - name: METALLB_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: METALLB_ML_SECRET_NAME
          value: memberlist
        - name: METALLB_DEPLOYMENT
          value: controller
        image: ghcr.io/ferrolb/controller:v0.1.0
        name: controller
        ports:
        - containerPort: 7472
          name: monitoring
        - containerPort: 9120
          name: metricshttps
        livenessProbe:
          httpGet:
            path: /healthz
            port: monitoring
          initialDelaySeconds: 10
          periodSeconds: 10
          timeoutSeconds: 1
          successThreshold: 1
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: monitoring
          initialDelaySeconds: 10
          periodSeconds: 10
          timeoutSeconds: 1
          successThreshold: 1
          failureThreshold: 3
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          seccompProfile:
            type: RuntimeDefault
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
      serviceAccountName: controller
      terminationGracePeriodSeconds: 0
      tolerations:
      - effect: NoSchedule
        key: node-role.kubernetes.io/master
        operator: Exists
      - effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
        operator: Exists
      # The scheduler gives both affinities the same weight. This constraint decides in favour of different nodes.
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app: metallb
            component: controller
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
---
# MetalLB's webhook would reject every change of a resource, because no program answers it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: metallb-webhook-configuration
webhooks: []
