{{- /* Names and labels are those of MetalLB's chart 0.12: Kubernetes does not allow to change selectors. */ -}}
{{- /* Helm removes a value that is set to null, also its default. `merge` and `ternary` fail for a missing value, so they need `default`. */ -}}

{{- define "ferrolb.name" -}}
{{ .Values.nameOverride | default "metallb" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "ferrolb.fullname" -}}
{{- $name := .Values.nameOverride | default "metallb" }}
{{- $default := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) }}
{{- .Values.fullnameOverride | default $default | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "ferrolb.selectorLabels" -}}
app.kubernetes.io/name: {{ include "ferrolb.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "ferrolb.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{ include "ferrolb.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "ferrolb.configMapName" -}}
{{ .Values.existingConfigMap | default (include "ferrolb.fullname" .) | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "ferrolb.secretName" -}}
{{ .Values.speaker.secretName | default (printf "%s-memberlist" (include "ferrolb.fullname" .)) | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- /* Whether to install the definitions of the custom resources: "true" or nothing. */ -}}
{{- define "ferrolb.installsDefinitions" -}}
{{- $default := not (or .Values.configInline .Values.existingConfigMap) }}
{{- $enabled := (.Values.crds).enabled }}
{{- kindIs "bool" $enabled | ternary $enabled $default | ternary "true" "" }}
{{- end }}

{{- /* The attributes of BGP routes depend on it. Unless a value says otherwise, it stays as it is: MetalLB's charts have had three defaults. */ -}}
{{- define "ferrolb.bgpType" -}}
{{- $running := "" }}
{{- $speaker := lookup "apps/v1" "DaemonSet" .Release.Namespace (printf "%s-speaker" (include "ferrolb.fullname" .)) }}
{{- range $speaker | dig "spec" "template" "spec" "containers" list }}
{{- range .env }}
{{- if eq .name "METALLB_BGP_TYPE" }}
{{- $running = .value }}
{{- end }}
{{- end }}
{{- end }}
{{- $frr := .Values.speaker.frr.enabled | ternary "frr" "" }}
{{- $frrK8s := or (.Values.frrk8s).enabled (.Values.frrk8s).external | empty | ternary "" "frr-k8s" }}
{{- coalesce .Values.speaker.bgpType $frr $frrK8s $running | default "" }}
{{- end }}

{{- /*
Whether speakers in frr-k8s mode may be running: "true" or nothing. The pods decide, because the DaemonSet is already FerroLB's when a
stalled upgrade is repeated. Without access to the cluster, the values have to rule that mode out, because it is the default of chart 0.16.
*/ -}}
{{- define "ferrolb.mayReplaceFrrK8s" -}}
{{- $frrK8s := .Values.frrk8s | default dict }}
{{- $isRuledOut := and (not $frrK8s.external) (or .Values.speaker.frr.enabled (eq (toString $frrK8s.enabled) "false")) }}
{{- /* With access to the cluster, even an empty list has fields. */}}
{{- with lookup "v1" "Pod" .Release.Namespace "" }}
{{- $isRuledOut = true }}
{{- range $pod := .items }}
{{- range $pod.spec.containers }}
{{- if has (dict "name" "METALLB_BGP_TYPE" "value" "frr-k8s") (.env | default list) }}
{{- $isRuledOut = false }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if not $isRuledOut }}true{{ end }}
{{- end }}

{{- /*
The first few applications with pods in the release's namespace, except for MetalLB, FerroLB and frr-k8s. Empty without access to the cluster.
Whoever installs the chart's RBAC may list these pods, because one of its Roles grants that.
*/ -}}
{{- define "ferrolb.otherApplications" -}}
{{- $own := list "ferrolb" "frr-k8s" "metallb" (include "ferrolb.name" .) }}
{{- $others := list }}
{{- range $pod := lookup "v1" "Pod" .Release.Namespace "" | dig "items" list }}
{{- $labels := $pod.metadata.labels | default dict }}
{{- $name := coalesce (get $labels "app.kubernetes.io/name") (get $labels "app") (get $labels "k8s-app") $pod.metadata.name }}
{{- /* Another release of this chart can have any name. */}}
{{- if not (or (has $name $own) (toJson $pod.spec.containers | contains "\"METALLB_")) }}
{{- $others = append $others $name }}
{{- end }}
{{- end }}
{{- $others = uniq $others | sortAlpha }}
{{- slice $others 0 (min 5 (len $others)) | join ", " }}
{{- end }}

{{- /* The following take a list: the root context, and "controller" or "speaker". */ -}}

{{- define "ferrolb.serviceAccountName" -}}
{{- $account := (index (first .).Values (last .)).serviceAccount }}
{{- $default := $account.create | default false | ternary (printf "%s-%s" (include "ferrolb.fullname" (first .)) (last .)) "default" }}
{{- $account.name | default $default }}
{{- end }}

{{- define "ferrolb.image" -}}
{{- $image := (index (first .).Values (last .)).image }}
{{- $repository := $image.repository | required (printf "%s.image.repository is empty. Remove it from your values to get FerroLB's image." (last .)) }}
{{- $tag := $image.tag | default (first .).Chart.AppVersion | toString }}
{{- if or (regexMatch "(^|/)(metallb/|bitnami[^/]*/metallb-)(controller|speaker)$" $repository) (regexMatch "^v0[.]1[2-6][.]" $tag) }}
{{- printf "%s.image is %s:%s, an image of MetalLB. If you did not set it, upgrade with --reset-then-reuse-values instead of --reuse-values, which keeps the defaults of MetalLB's chart. Otherwise set %s.image.repository and %s.image.tag to FerroLB's image." (last .) $repository $tag (last .) (last .) | fail }}
{{- end }}
{{- $repository }}:{{ $tag }}
{{- end }}

{{- define "ferrolb.podMetadata" -}}
{{- $root := first . }}
{{- $annotations := dict }}
{{- if $root.Values.prometheus.scrapeAnnotations }}
{{- $annotations = dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString $root.Values.prometheus.metricsPort) }}
{{- end -}}
labels:
  {{- include "ferrolb.selectorLabels" $root | nindent 2 }}
  {{- include "ferrolb.componentLabels" . | nindent 2 }}
{{- with merge dict ((index $root.Values (last .)).podAnnotations | default dict) $annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "ferrolb.componentLabels" -}}
app.kubernetes.io/component: {{ last . }}
{{- range $name, $value := (index (first .).Values (last .)).labels }}
{{ $name }}: {{ $value | quote }}
{{- end }}
{{- end }}

{{- define "ferrolb.podSpec" -}}
{{- $values := index (first .).Values (last .) -}}
serviceAccountName: {{ include "ferrolb.serviceAccountName" . }}
nodeSelector:
  {{- merge dict ($values.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toYaml | nindent 2 }}
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $field := list "affinity" "priorityClassName" "runtimeClassName" }}
{{- with index $values $field }}
{{ dict $field . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "ferrolb.container" -}}
{{- $root := first . }}
{{- $values := index $root.Values (last .) -}}
image: {{ include "ferrolb.image" . }}
{{- with $values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
args:
- --port={{ $root.Values.prometheus.metricsPort }}
- --config={{ include "ferrolb.configMapName" $root }}
{{- with $values.logLevel }}
- --log-level={{ . }}
{{- end }}
{{- with $root.Values.prometheus.secureMetricsPort }}
- --https-port={{ . }}
{{- end }}
{{- with $root.Values.loadBalancerClass }}
- --lb-class={{ . }}
{{- if $root.Values.watchServicesWithoutClass }}
- --watch-services-without-class
{{- end }}
{{- end }}
{{- if not $root.Values.speaker.enabled }}
- --controller-only
{{- end }}
{{- if $values.ignoreExcludeLB }}
- --ignore-exclude-lb
{{- end }}
{{- with eq (last .) "speaker" | ternary $values.gratuitousARPInterval 0 }}
- --gratuitous-arp-interval={{ int64 . }}
{{- end }}
{{- if (eq (last .) "speaker") | and ($root.Values.frrk8s).external }}
- --frrk8s-namespace={{ $root.Values.frrk8s.namespace | required "frrk8s.external needs frrk8s.namespace" }}
{{- end }}
{{- range $probe, $path := dict "livenessProbe" "/healthz" "readinessProbe" "/readyz" }}
{{- with index $values $probe }}
{{- if .enabled }}
{{ $probe }}:
  httpGet:
    path: {{ $path }}
    port: monitoring
  {{- omit . "enabled" "port" | toYaml | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
{{- $requests := eq (last .) "speaker" | ternary (dict "requests" (dict "cpu" "20m" "memory" "32Mi")) dict }}
{{- with $values.resources | default $requests }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
