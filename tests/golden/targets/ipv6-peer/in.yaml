# convert => warning address-family; --bgp-mode frr
# convert --bgp-mode frr => warning needs-later-release; dualStackAddressFamily
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers: [{peer-address: "2001:db8::1", my-asn: 64500, peer-asn: 64500}]
    address-pools:
    - name: public
      protocol: bgp
      addresses: [203.0.113.0/24]
