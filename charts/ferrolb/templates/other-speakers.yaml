{{- /*
Rejects a first installation whose speakers need the host ports of other speakers. Because of their priority, Kubernetes would evict all
of the other speakers at once. This template renders no object.

A forbidden `lookup` fails the installation, so the check reads as little as it can. Whoever installs the chart's RBAC may list the
namespaces, because one of its ClusterRoles grants that.
*/ -}}

{{- /* The host ports of a pod on the host's network, such as "7946/UDP", separated by spaces. */ -}}
{{- define "ferrolb.hostPorts" -}}
{{- range .containers }}
{{- range .ports }} {{ int .containerPort }}/{{ .protocol | default "TCP" }}{{ end }}
{{- end }}
{{- end }}

{{- /*
The operating system and the architecture that a pod selects, as YAML. Has the key `other` if anything else limits the pod's nodes,
because two such DaemonSets may well run on different nodes.
*/ -}}
{{- define "ferrolb.selectedNodes" -}}
{{- $selected := dict }}
{{- range $label, $value := .nodeSelector }}
{{- $key := trimPrefix "beta." $label }}
{{- $_ := set $selected (has $key (list "kubernetes.io/os" "kubernetes.io/arch") | ternary $key "other") $value }}
{{- end }}
{{- if toJson .affinity | contains "requiredDuringScheduling" }}
{{- $_ := set $selected "other" "affinity" }}
{{- end }}
{{- toYaml $selected }}
{{- end }}

{{- /* Takes a list of two pods. "true" if their DaemonSets have nodes in common, and otherwise nothing. */ -}}
{{- define "ferrolb.shareNodes" -}}
{{- $first := include "ferrolb.selectedNodes" (first .) | fromYaml }}
{{- $second := include "ferrolb.selectedNodes" (last .) | fromYaml }}
{{- $both := merge dict $first $second }}
{{- if and (not (hasKey $both "other")) (deepEqual $both (merge dict $second $first)) }}true{{ end }}
{{- end }}

{{- if and .Release.IsInstall .Values.rbac.create .Values.speaker.enabled .Values.speaker.priorityClassName }}
{{- $own := include (print .Template.BasePath "/speaker.yaml") . | splitList "\n---\n" | last | fromYaml }}
{{- $ownPod := $own.spec.template.spec }}
{{- if not (hasKey (include "ferrolb.selectedNodes" $ownPod | fromYaml) "other") }}
{{- $ownPorts := include "ferrolb.hostPorts" $ownPod | trim | splitList " " }}
{{- range $namespace := lookup "v1" "Namespace" "" "" | dig "items" list }}
{{- $isOwnNamespace := eq $namespace.metadata.name $.Release.Namespace }}
{{- if or $isOwnNamespace (contains "metallb" $namespace.metadata.name) }}
{{- range $other := lookup "apps/v1" "DaemonSet" $namespace.metadata.name "" | dig "items" list }}
{{- $pod := $other.spec.template.spec }}
{{- $isSpeaker := and $pod.hostNetwork (toJson $pod.containers | contains "\"METALLB_") }}
{{- /* After a release's history was deleted, an installation updates that release's DaemonSet in place. */}}
{{- $isReplaced := and $isOwnNamespace (eq $other.metadata.name $own.metadata.name) }}
{{- if and $isSpeaker (not $isReplaced) (include "ferrolb.shareNodes" (list $ownPod $pod)) }}
{{- range $port := include "ferrolb.hostPorts" $pod | trim | splitList " " }}
{{- if has $port $ownPorts }}
{{- $repository := "https://github.com/ferrolb/ferrolb/blob/main" }}
{{- $cause := printf "the speakers of the DaemonSet %s/%s already use the host port %s. This release's speakers would evict them, which takes all of their IPs down, or would stay pending." $other.metadata.namespace $other.metadata.name $port }}
{{- $replace := printf "To replace MetalLB, follow the guide for the way in which it was installed: %s/docs/replace-metallb.md" $repository }}
{{- $beside := printf "To run a second load balancer, give it a class and other ports: %s/docs/services.md#load-balancer-classes" $repository }}
{{- list $cause $replace $beside | join "\n" | fail }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
