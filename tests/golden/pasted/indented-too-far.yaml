# check => at the top level
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    address-pools:
    - name: lan
      protocol: layer2
      addresses:
      - 192.0.2.10-192.0.2.20
      peers: []
