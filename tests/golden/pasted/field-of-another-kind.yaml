# check => belongs in an IPAddressPool
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses: [192.0.2.0/28]
