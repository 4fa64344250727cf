# One address for the API servers of all control plane nodes: ferrolb vip.
# On each control plane node, copy this file to the kubelet's folder for static pods, and vip.key to /etc/kubernetes/.
apiVersion: v1
kind: Pod
metadata:
  name: ferrolb-vip
  namespace: kube-system
  labels:
    app: ferrolb-vip
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  securityContext:
    seccompProfile:
      type: RuntimeDefault
    # SELinux denies ordinary containers the node's files and nftables. Without SELinux, this has no effect.
    seLinuxOptions:
      type: spc_t
  containers:
    - name: vip
      image: IMAGE
      args: ARGS
      resources:
        requests:
          # The request is the pod's share of a busy node. With less, heartbeats can be so late that the VIP moves.
          cpu: 100m
          memory: 20Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
          # NET_ADMIN for nftables rules, NET_RAW to answer ARP.
          add: [NET_ADMIN, NET_RAW]
      volumeMounts:
        - name: key
          mountPath: /etc/kubernetes/vip.key
          readOnly: true
        # MOUNTS
  volumes:
    - name: key
      hostPath:
        path: /etc/kubernetes/vip.key
        type: File
    # VOLUMES
