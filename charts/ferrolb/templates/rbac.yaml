{{- if .Values.rbac.create }}
{{- $fullname := include "ferrolb.fullname" . }}
{{- $psp := and .Values.psp.create (semverCompare "<1.25.0-0" .Capabilities.KubeVersion.Version) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $fullname }}:controller
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [services, namespaces, nodes]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [services/status]
  verbs: [update]
# The IPs of the API servers and of the control plane endpoint, which Services do not get by chance.
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  resourceNames: [kubernetes]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [cluster-info]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [events]
  verbs: [create, patch]
{{- if $psp }}
- apiGroups: [policy]
  resources: [podsecuritypolicies]
  resourceNames: [{{ $fullname }}-controller]
  verbs: [use]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $fullname }}:speaker
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [services, endpoints, nodes]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [events]
  verbs: [create, patch]
# Only for MetalLB's speakers, which run with these roles until a switch has replaced them. Without these two rules, one that restarts
# becomes Ready and announces nothing. Without `watch`, each of them repeats these lists four times a minute.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
- apiGroups: [metallb.io]
  resources: [configurationstates, servicel2statuses]
  verbs: [list, watch]
{{- if $psp }}
- apiGroups: [policy]
  resources: [podsecuritypolicies]
  resourceNames: [{{ $fullname }}-speaker]
  verbs: [use]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}-config-watcher
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [configmaps, secrets]
  verbs: [get, list, watch]
- apiGroups: [metallb.io]
  resources: [addresspools, bfdprofiles, bgpadvertisements, bgppeers, communities, ipaddresspools, l2advertisements]
  verbs: [get, list, watch]
# The owner of the Secret with the configuration in force.
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [{{ $fullname }}-controller]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}-pod-lister
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
{{- if not (include "ferrolb.mayReplaceFrrK8s" .) }}
# Only for MetalLB's speakers, which exit unless they can read their own pod. In frr-k8s mode they have to exit: these roles do not
# let them read FRRConfigurations, so they would become Ready and announce nothing.
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
{{- end }}
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [ferrolb-taken-addresses]
  verbs: [patch]
# Only needed to replace MetalLB with frr-k8s.
- apiGroups: [frrk8s.metallb.io]
  resources: [frrconfigurations]
  verbs: [delete]
- apiGroups: [metallb.io]
  resources: [configurationstates, servicebgpstatuses, servicel2statuses]
  verbs: [create, delete, list, watch]
- apiGroups: [metallb.io]
  resources: [configurationstates/status, servicebgpstatuses/status, servicel2statuses/status]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}-controller
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
rules:
# Only one controller assigns addresses. `create` cannot be restricted to a name.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames:
  - ferrolb-controller
{{- with .Values.loadBalancerClass }}
  - ferrolb-controller-{{ regexReplaceAll "[^a-z0-9]+" (lower .) "-" }}
{{- end }}
  verbs: [get, update]
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [{{ $fullname }}-controller]
  verbs: [get]
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
- apiGroups: [metallb.io]
  resources: [configurationstates]
  verbs: [create, delete, list, watch]
- apiGroups: [metallb.io]
  resources: [configurationstates/status]
  verbs: [patch]
- apiGroups: [metallb.io]
  resources: [ipaddresspools/status]
  verbs: [update]
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  resourceNames:
  - ferrolb-configuration
{{- with .Values.loadBalancerClass }}
  - ferrolb-configuration-{{ regexReplaceAll "[^a-z0-9]+" (lower .) "-" }}
{{- end }}
  # Nothing deletes the Secret. The admission plugin OwnerReferencesPermissionEnforcement requires this verb for setting its owner.
  verbs: [delete, update]
# Probe requests, and the IPs that probes have found in use.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [ferrolb-taken-addresses]
  verbs: [create, patch]
{{- if .Values.speaker.memberlist.enabled }}
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ include "ferrolb.secretName" . }}]
  verbs: [list]
{{- end }}
{{- range $component := list "controller" "speaker" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $fullname }}:{{ $component }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $fullname }}:{{ $component }}
subjects:
- kind: ServiceAccount
  name: {{ include "ferrolb.serviceAccountName" (list $ $component) }}
  namespace: {{ $.Release.Namespace }}
{{- end }}
{{- $bindings := dict "config-watcher" (list "controller" "speaker") "pod-lister" (list "speaker") "controller" (list "controller") }}
{{- range $role, $components := $bindings }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $fullname }}-{{ $role }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $fullname }}-{{ $role }}
subjects:
{{- range $components }}
- kind: ServiceAccount
  name: {{ include "ferrolb.serviceAccountName" (list $ .) }}
{{- end }}
{{- end }}
{{- with .Values.frrk8s }}
{{- if .external }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}-frr-k8s
  namespace: {{ .namespace }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
rules:
- apiGroups: [frrk8s.metallb.io]
  resources: [frrconfigurations]
  verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $fullname }}-frr-k8s
  namespace: {{ .namespace }}
  labels:
    {{- include "ferrolb.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $fullname }}-frr-k8s
subjects:
- kind: ServiceAccount
  name: {{ include "ferrolb.serviceAccountName" (list $ "speaker") }}
  namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
{{- end }}
