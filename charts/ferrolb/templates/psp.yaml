{{- if and .Values.psp.create (semverCompare "<1.25.0-0" .Capabilities.KubeVersion.Version) }}
{{- range $component := list "controller" "speaker" }}
---
apiVersion: policy/v1beta1
kind: PodSecurityPolicy
metadata:
  name: {{ include "ferrolb.fullname" $ }}-{{ $component }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
  {{- if eq $component "speaker" }}
  annotations:
    seccomp.security.alpha.kubernetes.io/allowedProfileNames: runtime/default
    seccomp.security.alpha.kubernetes.io/defaultProfileName: runtime/default
  {{- end }}
spec:
  privileged: false
  allowPrivilegeEscalation: false
  defaultAllowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  requiredDropCapabilities: [ALL]
  hostIPC: false
  hostPID: false
  seLinux: {rule: RunAsAny}
  volumes: [configMap, secret, emptyDir]
  {{- if eq $component "controller" }}
  hostNetwork: false
  runAsUser: {rule: MustRunAsNonRoot}
  fsGroup: {rule: MustRunAs, ranges: [{min: 1, max: 65535}]}
  supplementalGroups: {rule: MustRunAs, ranges: [{min: 1, max: 65535}]}
  {{- else }}
  allowedCapabilities: [NET_RAW{{ if ne (toString $.Values.speaker.netAdmin) "false" }}, NET_ADMIN{{ end }}]
  hostNetwork: true
  hostPorts:
  - min: {{ $.Values.prometheus.metricsPort }}
    max: {{ $.Values.prometheus.metricsPort }}
  {{- with $.Values.prometheus.secureMetricsPort }}
  - min: {{ . }}
    max: {{ . }}
  {{- end }}
  {{- with $.Values.speaker.memberlist }}
  {{- if .enabled }}
  - min: {{ .mlBindPort }}
    max: {{ .mlBindPort }}
  {{- end }}
  {{- end }}
  {{- if $.Values.speaker.frr.enabled }}
  - min: {{ $.Values.speaker.frr.metricsPort }}
    max: {{ $.Values.speaker.frr.metricsPort }}
  {{- end }}
  runAsUser: {rule: RunAsAny}
  fsGroup: {rule: RunAsAny}
  supplementalGroups: {rule: RunAsAny}
  {{- end }}
{{- end }}
{{- end }}
