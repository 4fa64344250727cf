# convert => warning needs-later-release; my-asn
# convert --target 0.13 => error frr; `--target 0.16.2`
# convert --target 0.16.1 => ok
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    bfd-profiles: [{name: fast}]
    peers:
    - {peer-address: 192.0.2.1, my-asn: 64511, peer-asn: 64501, bfd-profile: fast, node-selectors: [{match-labels: {rack: a}}]}
    - {peer-address: 192.0.2.2, my-asn: 64512, peer-asn: 64501, bfd-profile: fast, node-selectors: [{match-labels: {rack: b}}]}
    address-pools:
    - name: public
      protocol: bgp
      addresses: [203.0.113.0/24]
