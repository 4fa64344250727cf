# Sourced on a node by `boot` and `host`, with its `number`: the configuration of containerd, and how the kubelet and kube-proxy start.
# shellcheck shell=bash disable=SC2153,SC2154 # the caller and common.sh set the variables
ip4=$(node_ip "$number") ip6=$LAN6$((1 + number))

configure_containerd() {
  local ranges="[{\"subnet\": \"$PODS.$number.0/24\"}]" routes='{"dst": "0.0.0.0/0"}'
  if [[ $FAMILIES == dual ]]; then
    ranges+=", [{\"subnet\": \"$PODS6:$number::/64\"}]" routes+=', {"dst": "::/0"}'
  fi
  mkdir -p /etc/cni/net.d /etc/containerd /etc/kubernetes/manifests
  [[ $CNI != bridge ]] || cat >/etc/cni/net.d/10-pods.conflist <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [$ranges], "routes": [$routes], "dataDir": "/run/ipam"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
JSON
  cat >/etc/containerd/config.toml <<TOML
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$PAUSE_IMAGE"
  restrict_oom_score_adj = true
  cni.bin_dir = "$RUN/cni"
TOML
}

# Writes the files that `kubeadm join` would write.
join_without_kubeadm() {
  mkdir -p /var/lib/kubelet
  cp "$RUN/kubeconfig.lan" /etc/kubernetes/kubelet.conf
  echo 'KUBELET_KUBEADM_ARGS=""' >/var/lib/kubelet/kubeadm-flags.env
  {
    kubelet_config
    echo "authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}"
    echo "authorization: {mode: AlwaysAllow}"
    ((GUESTS == NODES)) || echo "nodeStatusUpdateFrequency: 4s"
    echo "clusterDomain: cluster.local"
    [[ ! ${LAB_DNS:-} ]] || echo "clusterDNS: [$LAN4.1]"
  } >/var/lib/kubelet/config.yaml
}

run_kubelet() {
  local KUBELET_KUBEADM_ARGS ips=$ip4 flags=(--container-runtime-endpoint=unix:///run/containerd/containerd.sock)
  [[ -f /var/lib/kubelet/config.yaml ]] || return
  # shellcheck source=/dev/null
  . /var/lib/kubelet/kubeadm-flags.env
  # `kubeadm upgrade` changes the version.
  # shellcheck source=/dev/null
  . "$RUN/stack"
  [[ $FAMILIES != dual ]] || ips+=,$ip6
  ((MINOR >= 24)) || flags+=(--container-runtime=remote)
  ((CONTROL_PLANE == 0)) || flags+=(--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf)
  # shellcheck disable=SC2086 # a list of flags
  exec "$CACHE/$VERSION/kubelet" --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS \
    "${flags[@]}" --node-ip="$ips" --enforce-node-allocatable= --housekeeping-interval=10m --v=1
}

run_kube-proxy() {
  local strict_arp=true pods=$PODS.0.0/16
  [[ ! -f /etc/strict-arp ]] || strict_arp=$(</etc/strict-arp)
  [[ $FAMILIES != dual ]] || pods+=,$PODS6::/48
  # A sync in IPVS mode starts a hundred processes for each IP family, which takes a guest seconds. Without ip6tables, there is one family.
  [[ $PROXY != ipvs ]] || rm -f /etc/alternatives/ip6tables
  # The size of the conntrack table belongs to the machine, not to a node.
  exec kube-proxy --kubeconfig /etc/kubernetes/kubelet.conf --proxy-mode="$PROXY" --ipvs-strict-arp="$strict_arp" \
    --ipvs-sync-period=1h --cluster-cidr="$pods" --conntrack-max-per-core=0
}
