# convert --target 0.13 => error keepalive-time; `--target 0.14.9`
# convert --target 0.13 --bgp-mode native => error keepalive-time; `--target 0.14.9 --bgp-mode frr`
# convert --target 0.14.9 --bgp-mode frr => ok
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers: [{peer-address: 192.0.2.1, my-asn: 64500, peer-asn: 64500, keepalive-time: 0s}]
    address-pools:
    - name: public
      protocol: bgp
      addresses: [203.0.113.0/24]
