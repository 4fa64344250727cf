# PodMonitors, permissions and alerts for the Prometheus operator.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: metallb-controller
  namespace: metallb-system
spec:
  selector:
    matchLabels:
      app: metallb
      component: controller
  podMetricsEndpoints:
  - port: monitoring
    path: /metrics
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: metallb-speaker
  namespace: metallb-system
spec:
  selector:
    matchLabels:
      app: metallb
      component: speaker
  podMetricsEndpoints:
  - port: monitoring
    path: /metrics
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: prometheus-k8s
  namespace: metallb-system
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]
# For ServiceMonitors of your own, which kube-prometheus discovers by EndpointSlices.
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: prometheus-k8s
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: prometheus-k8s
subjects:
- kind: ServiceAccount
  name: prometheus-k8s
  namespace: monitoring
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: metallb
  namespace: metallb-system
spec:
  groups:
  - name: metallb
    rules:
    - alert: FerroLBSpeakerDown
      # The operator names the job of a PodMonitor NAMESPACE/NAME. A rolling update replaces each pod in less than the delay.
      expr: up{job=~".+/metallb-speaker"} == 0
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: 'A speaker is down'
        description: 'the speaker {{ $labels.pod }} is down or cannot be scraped, see ferrolb status'
        message: 'the speaker {{ $labels.pod }} is down or cannot be scraped, see ferrolb status'
    - alert: FerroLBNoSpeaker
      expr: absent(up{job=~".+/metallb-speaker"} == 1) unless on () ferrolb_controller_only{job=~".+/metallb-controller"} == 1
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: 'No speaker is up'
        description: 'no speaker can be scraped, so load balancer IPs may be unreachable, see ferrolb status'
        message: 'no speaker can be scraped, so load balancer IPs may be unreachable, see ferrolb status'
    - alert: FerroLBNoController
      # A controller without this metric, such as MetalLB's, counts as the leader.
      expr: absent(up{job=~".+/metallb-controller"} == 1 unless on (namespace, pod) ferrolb_controller_leader == 0)
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: 'No controller can assign IPs'
        description: 'no controller is up and holds the leadership, so new Services get no IP, see ferrolb status'
        message: 'no controller is up and holds the leadership, so new Services get no IP, see ferrolb status'
    - alert: FerroLBProblem
      expr: max by (code, object) (ferrolb_problem) == 1
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: 'The load balancer reports {{ $labels.code }}'
        description: '{{ $labels.object }}: {{ $labels.code }}, see ferrolb status'
        message: '{{ $labels.object }}: {{ $labels.code }}, see ferrolb status'
    - alert: MetalLBStaleConfig
      expr: metallb_k8s_client_config_stale_bool == 1
      for: 1m
      labels: {severity: warning}
      annotations:
        summary: 'Stale configuration on {{ $labels.pod }}'
        description: '{{ $labels.pod }} rejected the current configuration and uses an older one'
        message: '{{ $labels.pod }} rejected the current configuration and uses an older one'
    - alert: MetalLBConfigNotLoaded
      expr: metallb_k8s_client_config_loaded_bool == 0
      for: 1m
      labels: {severity: warning}
      annotations:
        summary: 'No configuration on {{ $labels.pod }}'
        description: '{{ $labels.pod }} has never loaded a configuration'
        message: '{{ $labels.pod }} has never loaded a configuration'
    - alert: MetalLBAddressPoolExhausted
      # A leader that has lost the API server keeps exporting the pools, so two controllers can report the same pool.
      expr: max by (namespace, pool) (metallb_allocator_addresses_in_use_total) >= max by (namespace, pool) (metallb_allocator_addresses_total)
      for: 1m
      labels: {severity: alert}
      annotations:
        summary: 'Address pool exhausted'
        description: 'address pool {{ $labels.pool }} is exhausted'
        message: 'address pool {{ $labels.pool }} is exhausted'
    - alert: MetalLBAddressPoolUsage75Percent
      expr: 100 * max by (namespace, pool) (metallb_allocator_addresses_in_use_total) / max by (namespace, pool) (metallb_allocator_addresses_total) > 75
      labels: {severity: warning}
      annotations:
        summary: 'Address pool nearly exhausted'
        description: '{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use'
        message: '{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use'
    - alert: MetalLBAddressPoolUsage85Percent
      expr: 100 * max by (namespace, pool) (metallb_allocator_addresses_in_use_total) / max by (namespace, pool) (metallb_allocator_addresses_total) > 85
      labels: {severity: warning}
      annotations:
        summary: 'Address pool nearly exhausted'
        description: '{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use'
        message: '{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use'
    - alert: MetalLBAddressPoolUsage95Percent
      expr: 100 * max by (namespace, pool) (metallb_allocator_addresses_in_use_total) / max by (namespace, pool) (metallb_allocator_addresses_total) > 95
      labels: {severity: alert}
      annotations:
        summary: 'Address pool nearly exhausted'
        description: '{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use'
        message: '{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use'
    - alert: MetalLBBGPSessionDown
      expr: metallb_bgp_session_up == 0
      for: 1m
      labels: {severity: alert}
      annotations:
        summary: 'BGP session down on {{ $labels.pod }}'
        description: 'BGP session of {{ $labels.pod }} with {{ $labels.peer }} is down'
        message: 'BGP session of {{ $labels.pod }} with {{ $labels.peer }} is down'
