---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata:
  name: public
  namespace: metallb-system
spec:
  addresses:
  - 203.0.113.0/24
  - 2001:db8::/120
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata:
  name: bgpadvertisement1
  namespace: metallb-system
spec:
  communities:
  - "64500:1"
  ipAddressPools:
  - public
  localPref: 100
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata:
  name: bgpadvertisement2
  namespace: metallb-system
spec:
  aggregationLength: 24
  ipAddressPools:
  - public
  localPref: 100
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata:
  name: peer1
  namespace: metallb-system
spec:
  dualStackAddressFamily: true
  holdTime: 1m30s
  myASN: 64500
  peerASN: 64500
  peerAddress: "192.0.2.1"
