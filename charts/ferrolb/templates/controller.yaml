{{- if eq (.Values.controller.webhookMode | default "") "onlywebhook" }}
{{- fail "controller.webhookMode: this release only validates resources, which FerroLB's controller does itself. Uninstall it." }}
{{- end }}
{{- if .Values.controller.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ferrolb.fullname" . }}-controller
  labels:
    {{- include "ferrolb.labels" . | nindent 4 }}
    {{- include "ferrolb.componentLabels" (list . "controller") | nindent 4 }}
spec:
  {{- /* Without a Lease, only one may run. */}}
  replicas: {{ .Values.controller.replicas | default (.Values.rbac.create | default false | ternary 2 1) }}
  {{- with .Values.controller.strategy }}
  strategy:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- /* `with` would take the limit 0 for a missing value. */}}
  {{- if not (kindIs "invalid" .Values.controller.revisionHistoryLimit) }}
  revisionHistoryLimit: {{ int64 .Values.controller.revisionHistoryLimit }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "ferrolb.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: controller
  template:
    metadata:
      {{- include "ferrolb.podMetadata" (list . "controller") | nindent 6 }}
    spec:
      {{- include "ferrolb.podSpec" (list . "controller") | nindent 6 }}
      {{- if not .Values.controller.affinity }}
      # The two replicas run on different nodes, and on control plane nodes only if there are not enough workers.
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: node-role.kubernetes.io/control-plane
                operator: DoesNotExist
            weight: 100
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "ferrolb.selectorLabels" . | nindent 18 }}
                  app.kubernetes.io/component: controller
      # The scheduler gives both affinities the same weight. This constraint decides in favour of different nodes.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            {{- include "ferrolb.selectorLabels" . | nindent 12 }}
            app.kubernetes.io/component: controller
      {{- end }}
      terminationGracePeriodSeconds: 0
      {{- /* Up to Kubernetes 1.24, a PodSecurityPolicy that does not list this seccomp profile would reject the pod. */}}
      {{- $hasNoPolicies := semverCompare ">=1.25.0-0" .Capabilities.KubeVersion.Version }}
      {{- $defaults := $hasNoPolicies | ternary (dict "seccompProfile" (dict "type" "RuntimeDefault")) dict }}
      {{- with merge dict (.Values.controller.securityContext | default dict) $defaults }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if or .Values.controller.tolerateMaster .Values.controller.tolerations }}
      tolerations:
      {{- with .Values.controller.tolerations }}
        {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- if .Values.controller.tolerateMaster }}
      - key: node-role.kubernetes.io/master
        effect: NoSchedule
        operator: Exists
      - key: node-role.kubernetes.io/control-plane
        effect: NoSchedule
        operator: Exists
      {{- end }}
      {{- end }}
      containers:
      - name: controller
        {{- include "ferrolb.container" (list . "controller") | nindent 8 }}
        env:
        - name: METALLB_POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: METALLB_DEPLOYMENT
          value: {{ include "ferrolb.fullname" . }}-controller
        {{- if and .Values.speaker.enabled .Values.speaker.memberlist.enabled }}
        - name: METALLB_ML_SECRET_NAME
          value: {{ include "ferrolb.secretName" . }}
        {{- end }}
        ports:
        - name: monitoring
          containerPort: {{ .Values.prometheus.metricsPort }}
        {{- with .Values.prometheus.secureMetricsPort }}
        - name: metricshttps
          containerPort: {{ . }}
        {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      {{- with .Values.controller.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}
