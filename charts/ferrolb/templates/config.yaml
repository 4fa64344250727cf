{{- if and .Values.settings .Values.existingConfigMap (not .Values.configInline) }}
{{- fail "settings cannot be used with existingConfigMap: write them into the key ferrolb of that ConfigMap" }}
{{- end }}
{{- if or .Values.configInline .Values.settings }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ferrolb.configMapName" . }}
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
data:
  {{- with .Values.configInline }}
  config: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.settings }}
  ferrolb: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- /* All releases in a namespace share this ConfigMap. The first one owns it; if that one is uninstalled, a controller creates it again. */}}
{{- $existing := lookup "v1" "ConfigMap" .Release.Namespace "ferrolb-taken-addresses" }}
{{- if or (not $existing) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) .Release.Name) }}
---
# The IPs of pools that external devices use, such as the router. Controller and speakers find them by probes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ferrolb-taken-addresses
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
{{- end }}
