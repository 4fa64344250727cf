# The values of MetalLB's charts 0.12.1 to 0.16.2 have the same names and meaning here. After an upgrade, Helm prints which ones have no effect.
# FerroLB adds values of its own, such as `settings`, `deadNodes`, `controller.replicas`, `speaker.bgpType`, `speaker.netAdmin` and some alerts.

# The configuration: either `configInline`, or the name of a ConfigMap that you manage yourself, or custom resources.
configInline: {}
existingConfigMap: ""
# FerroLB's own settings, which MetalLB does not have (docs/configuration.md).
settings: {}
crds:
  # Installs the definitions of the custom resources of MetalLB 0.13 and later. Uninstalling keeps them.
  # Default: true, unless `configInline` or `existingConfigMap` is set.
  enabled:

# Handles only Services with this spec.loadBalancerClass. Default: the Services without one.
# Beside other speakers, also change prometheus.metricsPort and speaker.memberlist.mlBindPort, and if you use them,
# prometheus.secureMetricsPort and speaker.frr.metricsPort. MetalLB 0.12 ignores classes, so a trial beside it needs another cluster.
loadBalancerClass: ""
# With a loadBalancerClass, also handles the Services without one, so that a class can be introduced without an outage.
watchServicesWithoutClass: false

imagePullSecrets: []
nameOverride: ""
fullnameOverride: ""

rbac:
  create: true
psp:
  # Only has an effect on Kubernetes 1.24 and older.
  create: true

deadNodes:
  # Lets the controller take the pods of a dead node out of their Services (docs/dead-nodes.md). Default: true if an admission policy can
  # limit this permission, from Kubernetes 1.30 on.
  enabled:

prometheus:
  # Annotates the pods with prometheus.io/scrape and prometheus.io/port.
  scrapeAnnotations: false
  # HTTP and HTTPS. The port of chart 0.16 is 9120.
  metricsPort: 7472
  # A second port for the same.
  secureMetricsPort:
  # The account and namespace of Prometheus, which rbacPrometheus permits to find the pods.
  serviceAccount: ""
  namespace: ""
  rbacPrometheus: true
  podMonitor:
    enabled: false
    additionalLabels: {}
    annotations: {}
    jobLabel: app.kubernetes.io/name
    interval:
    metricRelabelings: []
    relabelings: []
  serviceMonitor:
    enabled: false
    controller: &monitor
      additionalLabels: {}
      annotations: {}
    speaker: *monitor
    jobLabel: app.kubernetes.io/name
    interval:
    metricRelabelings: []
    relabelings: []
  prometheusRule:
    enabled: false
    additionalLabels: {}
    annotations: {}
    # These three need podMonitor or serviceMonitor.
    speakerDown: {enabled: true, labels: {severity: warning}}
    noSpeaker: {enabled: true, labels: {severity: critical}}
    noController: {enabled: true, labels: {severity: critical}}
    # What ferrolb_problem shows: docs/problems.md explains each.
    problem: {enabled: true, labels: {severity: warning}}
    staleConfig: {enabled: true, labels: {severity: warning}}
    configNotLoaded: {enabled: true, labels: {severity: warning}}
    # excludePools is a regular expression for the names of pools.
    addressPoolExhausted: {enabled: true, excludePools: "", labels: {severity: alert}}
    addressPoolUsage:
      enabled: true
      excludePools: ""
      thresholds:
      - {percent: 75, labels: {severity: warning}}
      - {percent: 85, labels: {severity: warning}}
      - {percent: 95, labels: {severity: alert}}
    bgpSessionDown: {enabled: true, labels: {severity: alert}}
    extraAlerts: []

# For the controller. The speaker uses the host's network, to which policies do not apply.
networkpolicies:
  enabled: false
  defaultDeny: false
  apiPort: 6443

controller:
  enabled: true
  # One assigns addresses, another one takes over. Default: 2, or 1 without `rbac.create`.
  replicas:
  # all, debug, info, warn, error or none
  logLevel: info
  image:
    repository: ghcr.io/ferrolb/controller
    # Default: the chart's appVersion.
    tag:
    pullPolicy:
  serviceAccount:
    create: true
    name: ""
    annotations: {}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65534
    fsGroup: 65534
  resources: {}
  nodeSelector: {}
  # Lets a replica run on a control plane node if there are not enough workers to keep the replicas apart.
  tolerateMaster: true
  tolerations: []
  priorityClassName: ""
  affinity: {}
  runtimeClassName: ""
  podAnnotations: {}
  labels: {}
  strategy: {}
  # How many earlier revisions of the workload Kubernetes keeps for a rollback. Default: 10
  revisionHistoryLimit:
  extraContainers: []
  livenessProbe: &probe
    enabled: true
    failureThreshold: 3
    initialDelaySeconds: 10
    periodSeconds: 10
    successThreshold: 1
    timeoutSeconds: 1
  readinessProbe: *probe

speaker:
  # With false, FerroLB only assigns IPs, and the CNI plugin or a static route has to deliver the traffic.
  enabled: true
  logLevel: info
  # Runs a speaker on control plane nodes, too.
  tolerateMaster: true
  # Adds the capability NET_ADMIN, with which open connections survive when an IP moves.
  netAdmin: true
  memberlist:
    enabled: true
    mlBindPort: 7946
    # Default: the address of the pod.
    mlBindAddrOverride: ""
  # The Secret with the key of the speakers' gossip. The controller creates it. Default: NAME-memberlist
  secretName: ""
  image:
    repository: ghcr.io/ferrolb/speaker
    tag:
    pullPolicy:
  serviceAccount:
    create: true
    name: ""
    annotations: {}
  # Default: requests of 20m CPU and 32Mi memory.
  resources: {}
  nodeSelector: {}
  tolerations: []
  # A node that runs out of memory evicts other pods first. The speakers would also evict other speakers from their host ports, so a first
  # installation looks for those, and stops. An empty value skips that check.
  priorityClassName: system-node-critical
  affinity: {}
  runtimeClassName: ""
  podAnnotations: {}
  labels: {}
  securityContext: {}
  updateStrategy: {}
  revisionHistoryLimit:
  extraContainers: []
  livenessProbe: *probe
  readinessProbe: *probe
  # Announces also from nodes with the label node.kubernetes.io/exclude-from-external-load-balancers.
  ignoreExcludeLB: false
  # Repeats gratuitous ARP and NDP after this many seconds, unless the setting layer2.refresh-interval is set. 0: off.
  gratuitousARPInterval: 0
  excludeInterfaces:
    # Layer 2 does not use the interfaces in the ConfigMap metallb-excludel2. Default: true if it exists.
    enabled:
  # native or frr. With frr, BGP routes have the attributes that FRR sends: ORIGIN IGP, and LOCAL_PREF 100 by default.
  # Default: as the speakers that are replaced.
  bgpType: ""
  frr:
    # The same as bgpType, and serves FRR's metrics on another port. FerroLB does not run FRR.
    enabled: false
    metricsPort: 7473
  frrMetrics:
    resources: {}

# Where frr-k8s runs, whose BGP sessions the speakers end. Only needed if MetalLB did not install it, and until it is uninstalled.
frrk8s:
  external: false
  namespace: ""
