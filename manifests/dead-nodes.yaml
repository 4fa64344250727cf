# Lets the pods of a dead node leave their Services within a second: docs/dead-nodes.md. Apply it after one of the others.
# For Kubernetes 1.30 and later. Older releases have no ValidatingAdmissionPolicy: see docs/security.md first.
#
# Each role is bound to the user name that its policy matches, and not to a ServiceAccount, whose namespace Kustomize would change.
# With another namespace or other ServiceAccounts, change all those user names, or this file grants FerroLB nothing.
# For Kustomize's `namespace`, dead-nodes-replacements.yaml does that.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app: metallb
  name: metallb-system-dead-nodes
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: ['']
      apiVersions: [v1]
      operations: [UPDATE]
      resources: [pods/status]
  matchConditions:
  - name: controller
    expression: request.userInfo.username == 'system:serviceaccount:metallb-system:controller'
  variables:
  - name: before
    expression: dyn(oldObject)
  - name: after
    expression: dyn(object)
  - name: conditions
    expression: variables.before.status.conditions
  validations:
  - message: the controller may only change the condition Ready to False
    expression: >-
      variables.after.status.conditions.all(it, it in variables.conditions || it.type == 'Ready' && it.status == 'False')
      && variables.after.status.conditions.size() == variables.conditions.size()
      && variables.conditions.all(it, variables.after.status.conditions.exists(other, other.type == it.type))
  - message: the controller may not change other fields of the status
    expression: >-
      [variables.before, variables.after].all(pod, pod.status.all(key,
      key == 'conditions' || variables.before.status[?key] == variables.after.status[?key]))
  - message: the controller may not change the metadata
    expression: >-
      ['annotations', 'finalizers', 'labels', 'ownerReferences'].all(key,
      variables.before.metadata[?key] == variables.after.metadata[?key])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app: metallb
  name: metallb-system-dead-nodes
spec:
  policyName: metallb-system-dead-nodes
  validationActions: [Deny]
---
# If kube-controller-manager has died with the node, the controller updates the EndpointSlices of the pods that it has marked.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app: metallb
  name: metallb-system-dead-nodes-endpoints
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [discovery.k8s.io]
      apiVersions: ['*']
      operations: [UPDATE]
      resources: [endpointslices]
  matchConditions:
  - name: controller
    expression: request.userInfo.username == 'system:serviceaccount:metallb-system:controller'
  variables:
  - name: before
    expression: dyn(oldObject)
  - name: after
    expression: dyn(object)
  validations:
  - message: the controller may only change the EndpointSlices of kube-controller-manager
    expression: variables.before.metadata.labels['endpointslice.kubernetes.io/managed-by'] == 'endpointslice-controller.k8s.io'
  - message: the controller may only change the conditions ready and serving to false
    expression: >-
      variables.after.endpoints.all(endpoint, endpoint in variables.before.endpoints
      || endpoint.conditions.ready == false && endpoint.conditions.serving == false)
  - message: the controller may not change other fields of the endpoints
    expression: >-
      ['addresses', 'hints', 'hostname', 'nodeName', 'targetRef', 'zone'].all(key,
      variables.before.endpoints.map(endpoint, endpoint[?key]) == variables.after.endpoints.map(endpoint, endpoint[?key]))
  - message: the controller may not change the ports or the metadata
    expression: >-
      variables.before[?'ports'] == variables.after[?'ports']
      && ['annotations', 'finalizers', 'labels', 'ownerReferences'].all(key,
      variables.before.metadata[?key] == variables.after.metadata[?key])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app: metallb
  name: metallb-system-dead-nodes-endpoints
spec:
  policyName: metallb-system-dead-nodes-endpoints
  validationActions: [Deny]
---
# A speaker reports only for its own node.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app: metallb
  name: metallb-system-dead-nodes-reports
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [coordination.k8s.io]
      apiVersions: ['*']
      operations: [CREATE, UPDATE, DELETE]
      resources: [leases]
  matchConditions:
  - name: speaker
    expression: request.userInfo.username == 'system:serviceaccount:metallb-system:speaker'
  validations:
  - message: a speaker may only write the Lease of its node
    expression: >-
      dyn(request.operation == 'DELETE' ? oldObject : object).metadata.name
      == 'ferrolb-speaker-' + request.userInfo.extra['authentication.kubernetes.io/node-name'][0]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app: metallb
  name: metallb-system-dead-nodes-reports
spec:
  policyName: metallb-system-dead-nodes-reports
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app: metallb
  name: metallb-system:dead-nodes
rules:
- apiGroups:
  - ''
  resources:
  - nodes
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - list
- apiGroups:
  - ''
  resources:
  - pods/status
  verbs:
  - patch
# The controller marks only pods whose Services have other pods, and withdraws them from the EndpointSlices if Kubernetes does not.
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices
  verbs:
  - get
  - list
  - patch
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app: metallb
  name: metallb-system:dead-nodes
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: metallb-system:dead-nodes
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: User
  name: 'system:serviceaccount:metallb-system:controller'
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app: metallb
  name: dead-nodes-controller
  namespace: metallb-system
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app: metallb
  name: dead-nodes-controller
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dead-nodes-controller
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: User
  name: 'system:serviceaccount:metallb-system:controller'
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app: metallb
  name: dead-nodes-speaker
  namespace: metallb-system
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
  - delete
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app: metallb
  name: dead-nodes-speaker
  namespace: metallb-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dead-nodes-speaker
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: User
  name: 'system:serviceaccount:metallb-system:speaker'
