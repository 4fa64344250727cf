# What MetalLB 0.13.0 to 0.13.3 leave behind, and the webhook of another controller that uses Kubebuilder's default name, too.
apiVersion: v1
kind: Service
metadata: {name: webhook-service, namespace: metallb-system}
spec:
  selector: {component: controller}
  ports: [{port: 443, targetPort: 9443}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: validating-webhook-configuration}
webhooks:
- name: pools.metallb.io
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 2
  clientConfig: {service: {name: webhook-service, namespace: metallb-system}}
  rules: [{apiGroups: [metallb.io], apiVersions: [v1beta1], operations: [CREATE, UPDATE], resources: [ipaddresspools]}]
- name: widgets.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: widgets, namespace: default}}
  rules: [{apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [widgets]}]
