{{- $hasPolicies := semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- $enabled := (.Values.deadNodes).enabled }}
{{- if and .Values.rbac.create (kindIs "bool" $enabled | ternary $enabled $hasPolicies) }}
{{- /* dead-nodes.yaml is a link to the manifest, whose objects get the names of the release here. */ -}}
{{- $manifest := .Files.Get "dead-nodes.yaml" | required "this copy of the chart lacks dead-nodes.yaml, which is a symbolic link in the repository: use the packaged chart, or set deadNodes.enabled=false" }}
{{- $fullname := include "ferrolb.fullname" . }}
{{- range $before, $after := dict "metallb-system:dead-nodes" ":dead-nodes" "metallb-system-dead-nodes" "-dead-nodes" }}
{{- $manifest = replace $before (print $fullname $after) $manifest }}
{{- end }}
{{- $manifest = replace "name: dead-nodes-" (printf "name: %s-dead-nodes-" $fullname) $manifest }}
{{- /* The placeholder keeps a user name from being replaced twice, if the controller's account is called speaker. */ -}}
{{- $manifest = replace "serviceaccount:metallb-system:" "serviceaccount:NAMESPACE:" $manifest }}
{{- $accounts := dict }}
{{- range $component := list "controller" "speaker" }}
{{- $account := include "ferrolb.serviceAccountName" (list $ $component) }}
{{- $_ := set $accounts $account true }}
{{- $manifest = replace (printf ":NAMESPACE:%s'" $component) (printf ":%s:%s'" $.Release.Namespace $account) $manifest }}
{{- end }}
{{- $manifest = replace "namespace: metallb-system" (print "namespace: " .Release.Namespace) $manifest }}
{{- range splitList "\n---\n" $manifest }}
{{- $object := fromYaml . }}
{{- $isPolicy := hasPrefix "ValidatingAdmissionPolicy" $object.kind }}
{{- /* A controller with the account of the speakers must write its own Lease, too. */ -}}
{{- $isForSpeakers := and $isPolicy (hasSuffix "-reports" $object.metadata.name) }}
{{- if and (or $hasPolicies (not $isPolicy)) (or (eq (len $accounts) 2) (not $isForSpeakers)) }}
{{- $_ := set $object.metadata "labels" (include "ferrolb.labels" $ | fromYaml) }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- end }}
