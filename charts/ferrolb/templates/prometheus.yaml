{{- /* A leader that has lost the API server keeps exporting the pools, so two controllers can report the same pool. */ -}}
{{- define "ferrolb.usedAddresses" -}}
max by (namespace, pool) (metallb_allocator_addresses_in_use_total{{ with . }}{pool!~{{ quote . }}}{{ end }})
{{- end }}
{{- /* Takes a summary and a description. Receivers for MetalLB's chart 0.12 read `message`, those for later charts the other two. */ -}}
{{- define "ferrolb.alertTexts" -}}
annotations:
  summary: {{ first . | quote }}
  description: {{ last . | quote }}
  message: {{ last . | quote }}
{{- end }}
{{- $allAddresses := "max by (namespace, pool) (metallb_allocator_addresses_total)" }}
{{- $fullname := include "ferrolb.fullname" . }}
{{- with .Values.prometheus.podMonitor }}
{{- if .enabled }}
{{- $monitor := . }}
{{- range $component := list "controller" "speaker" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $fullname }}-{{ $component }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
    {{- with $monitor.additionalLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $monitor.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  jobLabel: {{ $monitor.jobLabel }}
  selector:
    matchLabels:
      {{- include "ferrolb.selectorLabels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  namespaceSelector:
    matchNames:
    - {{ $.Release.Namespace }}
  podMetricsEndpoints:
  - port: monitoring
    path: /metrics
    {{- range $field := list "interval" "metricRelabelings" "relabelings" }}
    {{- with index $monitor $field }}
    {{- dict $field . | toYaml | nindent 4 }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.prometheus.serviceMonitor }}
{{- if .enabled }}
{{- $monitor := . }}
{{- range $component := list "controller" "speaker" }}
{{- $name := printf "%s-%s-monitor" $fullname $component }}
{{- $own := index $monitor $component }}
{{- $ports := dict "metricshttps" $.Values.prometheus.metricsPort }}
{{- if and (eq $component "speaker") $.Values.speaker.frr.enabled }}
{{- $_ := set $ports "frrmetricshttps" $.Values.speaker.frr.metricsPort }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-service
  labels:
    name: {{ $name }}-service
    {{- include "ferrolb.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "ferrolb.selectorLabels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
  ports:
  {{- range $port, $number := $ports }}
  - name: {{ $port }}
    port: {{ $number }}
  {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
    {{- with $own.additionalLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $own.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  jobLabel: {{ $monitor.jobLabel }}
  selector:
    matchLabels:
      name: {{ $name }}-service
  namespaceSelector:
    matchNames:
    - {{ $.Release.Namespace }}
  endpoints:
  {{- range $port, $number := $ports }}
  - port: {{ $port }}
    honorLabels: true
    {{- range $field := list "interval" "metricRelabelings" "relabelings" }}
    {{- with index $monitor $field }}
    {{- dict $field . | toYaml | nindent 4 }}
    {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.prometheus }}
{{- if and .rbacPrometheus (or .podMonitor.enabled (.serviceMonitor).enabled) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}-prometheus
rules:
- apiGroups: [""]
  resources: [pods{{ if (.serviceMonitor).enabled }}, services, endpoints{{ end }}]
  verbs: [get, list, watch]
{{- if (.serviceMonitor).enabled }}
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $fullname }}-prometheus
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $fullname }}-prometheus
subjects:
- kind: ServiceAccount
  name: {{ .serviceAccount | required "the monitors of Prometheus need prometheus.serviceAccount" }}
  namespace: {{ .namespace | required "the monitors of Prometheus need prometheus.namespace" }}
{{- end }}
{{- end }}
{{- with .Values.prometheus.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $fullname }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
    {{- with .additionalLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  groups:
  - name: {{ $fullname }}.rules
    rules:
    {{- $job := printf "{job=%q}" (include "ferrolb.name" $) }}
    {{- /* Only the monitors guarantee these labels. With another scrape configuration, a healthy release could look absent. */}}
    {{- $hasMonitor := or $.Values.prometheus.podMonitor.enabled ($.Values.prometheus.serviceMonitor).enabled }}
    {{- /* Kubernetes keeps 58 characters of a workload's name in the names of its pods. */}}
    {{- $pods := printf `namespace=%q, pod=~"%%.58s.+", container!="frr-metrics"` $.Release.Namespace }}
    {{- $speakers := printf $pods (print $fullname "-speaker-") }}
    {{- $controllers := printf $pods (print $fullname "-controller-") }}
    {{- if and $hasMonitor $.Values.speaker.enabled (.speakerDown).enabled }}
    - alert: FerroLBSpeakerDown
      expr: {{ printf "up{%s} == 0" $speakers | quote }}
      for: 2m
      labels: {{ toJson .speakerDown.labels }}
      {{- include "ferrolb.alertTexts" (list "A speaker is down" "the speaker {{ $labels.pod }} is down or cannot be scraped, see ferrolb status") | nindent 6 }}
    {{- end }}
    {{- if and $hasMonitor $.Values.speaker.enabled (.noSpeaker).enabled }}
    - alert: FerroLBNoSpeaker
      expr: {{ printf "absent(up{%s} == 1) unless on () ferrolb_controller_only{%s} == 1" $speakers $controllers | quote }}
      for: 2m
      labels: {{ toJson .noSpeaker.labels }}
      {{- include "ferrolb.alertTexts" (list "No speaker is up" "no speaker can be scraped, so load balancer IPs may be unreachable, see ferrolb status") | nindent 6 }}
    {{- end }}
    {{- if and $hasMonitor $.Values.controller.enabled (.noController).enabled }}
    - alert: FerroLBNoController
      expr: {{ printf "absent(up{%s} == 1 unless on (namespace, pod) ferrolb_controller_leader == 0)" $controllers | quote }}
      for: 2m
      labels: {{ toJson .noController.labels }}
      {{- include "ferrolb.alertTexts" (list "No controller can assign IPs" "no controller is up and holds the leadership, so new Services get no IP, see ferrolb status") | nindent 6 }}
    {{- end }}
    {{- if (.problem).enabled }}
    - alert: FerroLBProblem
      expr: max by (code, object) (ferrolb_problem) == 1
      for: 5m
      labels: {{ toJson .problem.labels }}
      {{- include "ferrolb.alertTexts" (list "The load balancer reports {{ $labels.code }}" "{{ $labels.object }}: {{ $labels.code }}, see ferrolb status") | nindent 6 }}
    {{- end }}
    {{- if .staleConfig.enabled }}
    - alert: MetalLBStaleConfig
      expr: metallb_k8s_client_config_stale_bool{{ $job }} == 1
      for: 1m
      labels: {{ toJson .staleConfig.labels }}
      {{- include "ferrolb.alertTexts" (list "Stale configuration on {{ $labels.pod }}" "{{ $labels.pod }} rejected the current configuration and uses an older one") | nindent 6 }}
    {{- end }}
    {{- if .configNotLoaded.enabled }}
    - alert: MetalLBConfigNotLoaded
      expr: metallb_k8s_client_config_loaded_bool{{ $job }} == 0
      for: 1m
      labels: {{ toJson .configNotLoaded.labels }}
      {{- include "ferrolb.alertTexts" (list "No configuration on {{ $labels.pod }}" "{{ $labels.pod }} has never loaded a configuration") | nindent 6 }}
    {{- end }}
    {{- if .addressPoolExhausted.enabled }}
    - alert: MetalLBAddressPoolExhausted
      expr: {{ printf "%s >= %s" (include "ferrolb.usedAddresses" .addressPoolExhausted.excludePools) $allAddresses | quote }}
      for: 1m
      labels: {{ toJson .addressPoolExhausted.labels }}
      {{- include "ferrolb.alertTexts" (list "Address pool exhausted" "address pool {{ $labels.pool }} is exhausted") | nindent 6 }}
    {{- end }}
    {{- if .addressPoolUsage.enabled }}
    {{- $usedAddresses := include "ferrolb.usedAddresses" .addressPoolUsage.excludePools }}
    {{- range .addressPoolUsage.thresholds }}
    - alert: MetalLBAddressPoolUsage{{ .percent }}Percent
      expr: {{ printf "100 * %s / %s > %v" $usedAddresses $allAddresses .percent | quote }}
      labels: {{ toJson .labels }}
      {{- include "ferrolb.alertTexts" (list "Address pool nearly exhausted" "{{ $value | humanize }} percent of address pool {{ $labels.pool }} are in use") | nindent 6 }}
    {{- end }}
    {{- end }}
    {{- if .bgpSessionDown.enabled }}
    - alert: MetalLBBGPSessionDown
      expr: metallb_bgp_session_up{{ $job }} == 0
      for: 1m
      labels: {{ toJson .bgpSessionDown.labels }}
      {{- include "ferrolb.alertTexts" (list "BGP session down on {{ $labels.pod }}" "BGP session of {{ $labels.pod }} with {{ $labels.peer }} is down") | nindent 6 }}
    {{- end }}
    {{- with .extraAlerts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
