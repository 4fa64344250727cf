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
{{- /*
All releases in a namespace share this ConfigMap, so at most one may contain it: the first one that was installed. `helm template` cannot
see which one that is, and chooses the release whose controller handles the Services without a class, because there can be only one such release.
If no release contains the ConfigMap, a controller creates it.
*/}}
{{- $isOwner := and .Values.controller.enabled (or (not .Values.loadBalancerClass) .Values.watchServicesWithoutClass) }}
{{- /* With access to the cluster, even an empty list has fields. */}}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}
{{- $existing := lookup "v1" "ConfigMap" .Release.Namespace "ferrolb-taken-addresses" }}
{{- $isOwner = or (not $existing) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) .Release.Name) }}
{{- end }}
{{- if $isOwner }}
---
# The IPs of pools that external devices use, such as the router. Controller and speakers find them by probes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ferrolb-taken-addresses
  # Other releases may still need the entries when this one no longer contains the ConfigMap.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
{{- end }}
