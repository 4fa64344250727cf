# Lets only the group network-team request an IP or a pool. Set `autoAssign: false` in all pools, so that a Service stays pending
# until a member approves it:
#
#   kubectl annotate service -n shop web metallb.universe.tf/address-pool=POOL
#
# Others can still change the ports and the selector of an approved Service.
apiVersion: admissionregistration.k8s.io/v1   # Kubernetes 1.30 and later
kind: ValidatingAdmissionPolicy
metadata:
  name: load-balancer-approval
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: [CREATE, UPDATE]
      resources: [services]
  matchConditions:
  - name: not-an-approver
    expression: "!('network-team' in request.userInfo.groups)"
  variables:
  - name: requests
    expression: >-
      ['metallb.universe.tf/address-pool', 'metallb.universe.tf/loadBalancerIPs',
      'metallb.io/address-pool', 'metallb.io/loadBalancerIPs']
  - name: new
    expression: object.metadata.?annotations.orValue({})
  - name: old
    expression: "oldObject == null ? {} : oldObject.metadata.?annotations.orValue({})"
  validations:
  - message: only network-team may request an address or a pool
    expression: variables.requests.all(name, variables.new[?name] == variables.old[?name])
  - message: only network-team may request an address
    expression: >-
      object.spec.?loadBalancerIP.orValue('') == (oldObject == null ? '' : oldObject.spec.?loadBalancerIP.orValue(''))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: load-balancer-approval
spec:
  policyName: load-balancer-approval
  validationActions: [Deny]
