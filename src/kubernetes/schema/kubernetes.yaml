# What the API server accepts in the objects of Kubernetes that belong to a load balancer, in the form of the definitions of custom resources.
# Two keys are additions: `rule` is the `pattern` in words, and `omitempty` marks a field for which an empty text means the default.
metadata: &metadata
  type: object
  properties:
    name: &name
      type: string
      pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'
      rule: must consist of a-z, 0-9, `-` and `.`, and begin and end with a letter or digit
      omitempty: true
    namespace: *name
    labels:
      type: object
      additionalProperties:
        type: string
        pattern: '^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$'
        rule: must consist of A-Z, a-z, 0-9, `-`, `_` and `.`, and begin and end with a letter or digit
    annotations: &texts {type: object, additionalProperties: {type: string}}
    creationTimestamp: {}
    deletionGracePeriodSeconds: {}
    deletionTimestamp: {}
    finalizers: {}
    generateName: {}
    generation: {}
    managedFields: {}
    ownerReferences: {}
    resourceVersion: {}
    selfLink: {}
    uid: {}
ConfigMap:
  type: object
  properties:
    apiVersion: {}
    kind: {}
    metadata: *metadata
    data: *texts
    binaryData: *texts
    immutable: {type: boolean}
Secret:
  type: object
  properties:
    apiVersion: {}
    kind: {}
    metadata: *metadata
    type: {type: string}
    data: *texts
    stringData: *texts
    immutable: {type: boolean}
Service:
  type: object
  properties:
    apiVersion: {}
    kind: {}
    metadata: *metadata
    status: {}
    spec:
      type: object
      properties:
        type: {type: string, enum: [ClusterIP, ExternalName, LoadBalancer, NodePort], omitempty: true}
        selector: {type: object, additionalProperties: {type: string}}
        ports:
          type: array
          items:
            type: object
            required: [port]
            properties:
              name: {type: string}
              port: &port {type: integer, minimum: 1, maximum: 65535}
              protocol: {type: string, enum: [SCTP, TCP, UDP], omitempty: true}
              targetPort: {}
              nodePort: {type: integer, minimum: 0, maximum: 65535}
              appProtocol: {type: string}
        allocateLoadBalancerNodePorts: {type: boolean}
        clusterIP: {type: string}
        clusterIPs: &list {type: array, items: {type: string}}
        externalIPs: *list
        externalName: {type: string}
        externalTrafficPolicy: {type: string, enum: [Cluster, Local], omitempty: true}
        healthCheckNodePort: {type: integer}
        internalTrafficPolicy: {type: string, enum: [Cluster, Local]}
        ipFamilies: {type: array, items: {type: string, enum: [IPv4, IPv6]}}
        ipFamilyPolicy: {type: string, enum: [PreferDualStack, RequireDualStack, SingleStack]}
        loadBalancerClass: {type: string, pattern: '^([-a-z0-9.]+/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$'}
        loadBalancerIP: {type: string}
        loadBalancerSourceRanges: *list
        publishNotReadyAddresses: {type: boolean}
        sessionAffinity: {type: string, enum: [ClientIP, None], omitempty: true}
        sessionAffinityConfig: {}
        trafficDistribution: {type: string}
