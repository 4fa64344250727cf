# convert => warning needs-later-release; --target 0.13
# convert --target 0.13 => error ipv6; `--bgp-mode frr`
# convert --target 0.13 --bgp-mode frr => ok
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
    - {name: lan, protocol: layer2, addresses: ["2001:db8::/120"]}
