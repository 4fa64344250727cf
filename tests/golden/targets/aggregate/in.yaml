# convert => warning needs-later-release; localPref
# convert --target 0.13 => ok
# convert --target 0.14 => ok
# convert --target 0.16 => ok
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers: [{peer-address: 192.0.2.1, my-asn: 64500, peer-asn: 64500}]
    address-pools:
    - name: public
      protocol: bgp
      addresses: [203.0.113.0/24]
      bgp-advertisements: [{localpref: 200}, {aggregation-length: 24}]
