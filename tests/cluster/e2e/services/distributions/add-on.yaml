# An installation with the arguments, environment and RBAC of minikube's add-on: no memberlist, and no permission for pods or EndpointSlices.
apiVersion: v1
kind: ServiceAccount
metadata: {name: add-on-controller, namespace: metallb-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: add-on-controller}
rules:
- {apiGroups: [""], resources: [services], verbs: [get, list, watch, update]}
- {apiGroups: [""], resources: [services/status], verbs: [update]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: add-on-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: add-on-controller}
subjects: [{kind: ServiceAccount, name: add-on-controller, namespace: metallb-system}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: add-on-speaker, namespace: metallb-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: add-on-speaker}
rules:
- {apiGroups: [""], resources: [services, endpoints, nodes], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: add-on-speaker}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: add-on-speaker}
subjects: [{kind: ServiceAccount, name: add-on-speaker, namespace: metallb-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: add-on, namespace: metallb-system}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: add-on, namespace: metallb-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: add-on}
subjects: [{kind: ServiceAccount, name: add-on-controller}, {kind: ServiceAccount, name: add-on-speaker}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: add-on-controller, namespace: metallb-system}
spec:
  selector: {matchLabels: {app: add-on, component: controller}}
  template:
    metadata: {labels: {app: add-on, component: controller}}
    spec:
      serviceAccountName: add-on-controller
      terminationGracePeriodSeconds: 2
      containers:
      - name: controller
        image: ghcr.io/ferrolb/controller:v0.1.0
        args: [--port=7472, --config=config]
        ports: [{name: monitoring, containerPort: 7472}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: add-on-speaker, namespace: metallb-system}
spec:
  selector: {matchLabels: {app: add-on, component: speaker}}
  template:
    metadata: {labels: {app: add-on, component: speaker}}
    spec:
      serviceAccountName: add-on-speaker
      terminationGracePeriodSeconds: 2
      hostNetwork: true
      containers:
      - name: speaker
        image: ghcr.io/ferrolb/speaker:v0.1.0
        args: [--port=7472, --config=config]
        env:
        - {name: METALLB_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: METALLB_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        ports: [{name: monitoring, containerPort: 7472}]
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW], drop: [ALL]}}
