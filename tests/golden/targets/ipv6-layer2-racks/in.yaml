# convert --target 0.13 => error ipv6; `--target 0.14.9`
# convert --target 0.14.9 => ok
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    peers:
    - {peer-address: 192.0.2.1, my-asn: 64511, peer-asn: 64501, node-selectors: [{match-labels: {rack: a}}]}
    - {peer-address: 192.0.2.2, my-asn: 64512, peer-asn: 64501, node-selectors: [{match-labels: {rack: b}}]}
    address-pools:
    - name: public
      protocol: bgp
      addresses: [203.0.113.0/24]
    - {name: lan, protocol: layer2, addresses: ["2001:db8::/120"]}
