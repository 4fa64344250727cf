# convert => error aggregation-length; at least 1
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers: [{peer-address: 192.0.2.1, my-asn: 64500, peer-asn: 64500}]
    address-pools:
    - name: public
      protocol: bgp
      addresses: ["::/0"]
      bgp-advertisements: [{aggregation-length-v6: 0}]
