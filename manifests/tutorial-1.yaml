# BGP tutorial, step 1: a test router. It runs FRR in a pod with the cluster IP 10.96.0.100 (change this if your cluster has another
# Service network) and accepts iBGP sessions in AS 64512.
#
# If you have run the layer 2 tutorial, first run `kubectl delete -f manifests/tutorial-2.yaml`. Otherwise FerroLB rejects the new
# ConfigMap, which lacks the IP of that Service. Also delete any IPAddressPool and L2Advertisement, or FerroLB ignores the ConfigMap.
# After that deletion, the Service stays pending for up to 45 s.
#
#   kubectl apply -f manifests/tutorial-1.yaml
#   kubectl apply -f manifests/tutorial-3.yaml      # a configuration with this router as peer
#   kubectl apply -f manifests/tutorial-2.yaml      # an nginx with a LoadBalancer Service
#   kubectl exec deploy/test-bgp-router -n metallb-system -- vtysh -c 'show bgp ipv4'
#   kubectl apply -f manifests/tutorial-4.yaml      # a configuration with other advertisements
apiVersion: v1
kind: ConfigMap
metadata:
  namespace: metallb-system
  name: test-bgp-router
data:
  daemons: |
    bgpd=yes
    vtysh_enable=yes
    zebra_options="-A 127.0.0.1"
    bgpd_options="-A 127.0.0.1"
  vtysh.conf: |
    no service integrated-vtysh-config
  bgpd.conf: |
    router bgp 64512
     bgp router-id 10.10.10.10
     no bgp default ipv4-unicast
     neighbor nodes peer-group
     neighbor nodes remote-as 64512
     bgp listen range 0.0.0.0/0 peer-group nodes
     address-family ipv4 unicast
      neighbor nodes activate
      neighbor nodes next-hop-self
     exit-address-family
  zebra.conf: |
    hostname test-bgp-router
    ! The pod reaches the nodes through its default route. Without this line, FRR marks their routes invalid.
    ip nht resolve-via-default
---
apiVersion: apps/v1
kind: Deployment
metadata:
  namespace: metallb-system
  name: test-bgp-router
spec:
  selector:
    matchLabels:
      app: test-bgp-router
  template:
    metadata:
      labels:
        app: test-bgp-router
    spec:
      containers:
      - name: frr
        image: frrouting/frr:v8.4.0
        ports:
        - name: bgp
          containerPort: 179
        securityContext:
          capabilities:
            add:
            - NET_ADMIN
            - NET_RAW
            - SYS_ADMIN
        volumeMounts:
        - name: config
          mountPath: /etc/frr/daemons
          subPath: daemons
        - name: config
          mountPath: /etc/frr/vtysh.conf
          subPath: vtysh.conf
        - name: config
          mountPath: /etc/frr/bgpd.conf
          subPath: bgpd.conf
        - name: config
          mountPath: /etc/frr/zebra.conf
          subPath: zebra.conf
      volumes:
      - name: config
        configMap:
          name: test-bgp-router
---
apiVersion: v1
kind: Service
metadata:
  namespace: metallb-system
  name: test-bgp-router
spec:
  clusterIP: 10.96.0.100
  ports:
  - name: bgp
    port: 179
    targetPort: 179
  selector:
    app: test-bgp-router
