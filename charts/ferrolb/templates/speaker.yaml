{{- if .Values.speaker.enabled }}
{{- /* The interfaces that MetalLB 0.13.10 and later do not use for layer 2. Changes in the cluster are kept. */ -}}
{{- $excluded := (.Values.speaker.excludeInterfaces).enabled }}
{{- $running := lookup "v1" "ConfigMap" .Release.Namespace "metallb-excludel2" }}
{{- if kindIs "bool" $excluded | ternary $excluded (not (empty $running)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: metallb-excludel2
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
data:
  {{- $default := dict "excludel2.yaml" "announcedInterfacesToExclude: ['^lo$', '^(cali|cbr|cni|docker|dummy|flannel|kube-ipvs|lxc|nodelocaldns|tunl|veth|virbr)']" }}
  {{- $running.data | default $default | toYaml | nindent 2 }}
---
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "ferrolb.fullname" . }}-speaker
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
    {{- include "ferrolb.componentLabels" (list . "speaker") | nindent 4 }}
spec:
  {{- with .Values.speaker.updateStrategy }}
  updateStrategy:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- /* `with` would take the limit 0 for a missing value. */}}
  {{- if not (kindIs "invalid" .Values.speaker.revisionHistoryLimit) }}
  revisionHistoryLimit: {{ int64 .Values.speaker.revisionHistoryLimit }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "ferrolb.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: speaker
  template:
    metadata:
      {{- include "ferrolb.podMetadata" (list . "speaker") | nindent 6 }}
    spec:
      {{- include "ferrolb.podSpec" (list . "speaker") | nindent 6 }}
      hostNetwork: true
      terminationGracePeriodSeconds: 2
      securityContext:
        {{- merge dict (.Values.speaker.securityContext | default dict) (dict "seccompProfile" (dict "type" "RuntimeDefault")) | toYaml | nindent 8 }}
      {{- if or .Values.speaker.tolerateMaster .Values.speaker.tolerations }}
      tolerations:
      {{- if .Values.speaker.tolerateMaster }}
      - key: node-role.kubernetes.io/master
        effect: NoSchedule
        operator: Exists
      - key: node-role.kubernetes.io/control-plane
        effect: NoSchedule
        operator: Exists
      {{- end }}
      {{- with .Values.speaker.tolerations }}
        {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- end }}
      containers:
      - name: speaker
        {{- include "ferrolb.container" (list . "speaker") | nindent 8 }}
        env:
        - name: METALLB_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: METALLB_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: METALLB_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        {{- if .Values.speaker.memberlist.enabled }}
        - name: METALLB_ML_BIND_ADDR
          {{- with .Values.speaker.memberlist.mlBindAddrOverride }}
          value: {{ . | quote }}
          {{- else }}
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
          {{- end }}
        - name: METALLB_ML_LABELS
          value: app.kubernetes.io/name={{ include "ferrolb.name" . }},app.kubernetes.io/component=speaker
        - name: METALLB_ML_BIND_PORT
          value: {{ .Values.speaker.memberlist.mlBindPort | quote }}
        - name: METALLB_ML_SECRET_KEY
          valueFrom:
            secretKeyRef:
              name: {{ include "ferrolb.secretName" . }}
              key: secretkey
        {{- end }}
        {{- with include "ferrolb.bgpType" . }}
        - name: METALLB_BGP_TYPE
          value: {{ . }}
        {{- end }}
        ports:
        - name: monitoring
          containerPort: {{ .Values.prometheus.metricsPort }}
        {{- with .Values.prometheus.secureMetricsPort }}
        - name: metricshttps
          containerPort: {{ . }}
        {{- end }}
        {{- if .Values.speaker.memberlist.enabled }}
        - name: memberlist-tcp
          containerPort: {{ .Values.speaker.memberlist.mlBindPort }}
          protocol: TCP
        - name: memberlist-udp
          containerPort: {{ .Values.speaker.memberlist.mlBindPort }}
          protocol: UDP
        {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            {{- /* `helm upgrade --reuse-values` from MetalLB's chart leaves this value unset. */}}
            add: [NET_RAW{{ if ne (toString .Values.speaker.netAdmin) "false" }}, NET_ADMIN{{ end }}]
        volumeMounts:
        - name: metallb-excludel2
          mountPath: /etc/metallb
          readOnly: true
      {{- if .Values.speaker.frr.enabled }}
      - name: frr-metrics
        image: {{ include "ferrolb.image" (list . "speaker") }}
        {{- with .Values.speaker.image.pullPolicy }}
        imagePullPolicy: {{ . }}
        {{- end }}
        command: [/frr-metrics]
        args: [--metrics-port={{ .Values.speaker.frr.metricsPort }}, --speaker-port={{ .Values.prometheus.metricsPort }}]
        env:
        - name: METALLB_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        ports:
        # The same name as above, so that the PodMonitor finds both ports.
        - name: monitoring
          containerPort: {{ .Values.speaker.frr.metricsPort }}
        {{- with (.Values.speaker.frrMetrics).resources }}
        resources:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        # In place of the token of the service account.
        - name: no-token
          mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          readOnly: true
      {{- end }}
      {{- with .Values.speaker.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      - name: metallb-excludel2
        configMap:
          name: metallb-excludel2
          optional: true
      {{- if .Values.speaker.frr.enabled }}
      - name: no-token
        emptyDir: {}
      {{- end }}
{{- end }}
