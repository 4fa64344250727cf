# Kustomize replacements that write a kustomization's `namespace` into the user names in dead-nodes.yaml: docs/install.md#kustomize.
# Copy this file beside the kustomization that sets the namespace. In a base, it would miss the namespace of an overlay.
#
# The source has the original namespace, so that another ServiceAccount with the name `controller` does not match.
source:
  kind: ServiceAccount
  name: controller
  namespace: metallb-system
  fieldPath: metadata.namespace
# Each field has a user name, system:serviceaccount:NAMESPACE:NAME. `select` takes no patterns here, so each object is a target.
targets:
- select: {kind: ValidatingAdmissionPolicy, name: metallb-system-dead-nodes}
  fieldPaths: [spec.matchConditions.0.expression]
  options: {delimiter: ':', index: 2}
- select: {kind: ValidatingAdmissionPolicy, name: metallb-system-dead-nodes-endpoints}
  fieldPaths: [spec.matchConditions.0.expression]
  options: {delimiter: ':', index: 2}
- select: {kind: ValidatingAdmissionPolicy, name: metallb-system-dead-nodes-reports}
  fieldPaths: [spec.matchConditions.0.expression]
  options: {delimiter: ':', index: 2}
- select: {kind: ClusterRoleBinding, name: 'metallb-system:dead-nodes'}
  fieldPaths: [subjects.0.name]
  options: {delimiter: ':', index: 2}
- select: {kind: RoleBinding, name: dead-nodes-controller}
  fieldPaths: [subjects.0.name]
  options: {delimiter: ':', index: 2}
- select: {kind: RoleBinding, name: dead-nodes-speaker}
  fieldPaths: [subjects.0.name]
  options: {delimiter: ':', index: 2}
