apiVersion: v1
kind: Namespace
metadata:
  name: metallb-system
  annotations:
    # Going back to MetalLB's files must not delete the namespace, which they may lack.
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false
  labels:
    app: metallb
