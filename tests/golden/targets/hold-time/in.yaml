# convert => warning needs-later-release; hold time
# convert --target 0.13 => error hold-time; `--target 0.14.9`
# convert --target 0.14.9 => ok
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers: [{peer-address: 192.0.2.1, my-asn: 64500, peer-asn: 64500, hold-time: 0s}]
    address-pools:
    - name: public
      protocol: bgp
      addresses: [203.0.113.0/24]
