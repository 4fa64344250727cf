# The control's speakers, with the RBAC, capabilities and timing of MetalLB 0.12's manifest, on other ports. products.rs sets the image.
apiVersion: v1
kind: Namespace
metadata: {name: control}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: speaker, namespace: control}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "control:speaker"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "metallb-system:speaker"}
subjects: [{kind: ServiceAccount, name: speaker, namespace: control}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: speaker, namespace: control}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [pods], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: speaker, namespace: control}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: speaker}
subjects: [{kind: ServiceAccount, name: speaker}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: speaker, namespace: control}
spec:
  selector:
    matchLabels: {app: control, component: speaker}
  template:
    metadata:
      labels: {app: control, component: speaker}
    spec:
      # With this label, a test stops only the control's speaker on a node.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: compare/no-control, operator: DoesNotExist}]}]
      hostNetwork: true
      serviceAccountName: speaker
      terminationGracePeriodSeconds: 2
      containers:
      - name: speaker
        image: $IMAGE
        args: [--port=7482, --config=config, --log-level=info]
        env:
        - {name: METALLB_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: METALLB_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        - {name: METALLB_ML_BIND_ADDR, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: METALLB_ML_BIND_PORT, value: "7956"}
        - {name: METALLB_ML_LABELS, value: "app=control,component=speaker"}
        - {name: METALLB_ML_SECRET_KEY, value: control}
        readinessProbe:
          httpGet: {path: /metrics, port: 7482}
          initialDelaySeconds: 10
        securityContext:
          # Without NET_ADMIN, a control that is FerroLB cannot remove the other speaker's handover rules.
          capabilities: {add: [NET_RAW], drop: [ALL]}
