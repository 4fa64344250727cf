# Sourced by `up`: what each stack consists of. `up` stores the result in $LAB_RUN/stack, where the other scripts and the tests read it.
# shellcheck shell=bash

describe_stack() { # NAME [NODES]
  # control_plane: how many nodes kubeadm makes control plane nodes. With 0, the control plane runs beside the LAN's router, on no node.
  # guests: how many of the nodes, counted from the last one, run Debian's kernel, with a bond and with kube-proxy in IPVS mode.
  # init: process 1 of the nodes, which is the script `boot` or Debian's systemd.
  # proxy_as: whether kube-proxy is a process of each node, or kubeadm's DaemonSet.
  local nodes=3 control_plane=0 guests=0 cni=bridge proxy=iptables proxy_as=process families=ipv4 init=boot
  case $1 in
  basic)
    # The nftables mode is an alpha feature before 1.31.
    proxy=${LAB_PROXY:-nftables}
    ((MINOR >= 31)) || proxy=iptables
    [[ ${LAB_IPV4:-} ]] || families=dual
    ;;
  kubeadm) nodes=4 control_plane=3 ;;
  ipvs)
    # Each guest needs most of a CPU core.
    guests=${LAB_GUESTS:-1}
    ;;
  systemd) init=systemd ;;
  flannel) control_plane=1 cni=flannel ;;
  calico | calico-bgp) control_plane=1 cni=calico ;;
  calico-ipvs) nodes=2 guests=${2:-2} cni=calico proxy=ipvs proxy_as=daemonset ;;
  cilium) control_plane=1 cni=cilium proxy=none ;;
  *)
    echo "unknown stack \"$1\": choose basic, kubeadm, ipvs, systemd, flannel, calico, calico-bgp, calico-ipvs or cilium" >&2
    return 2
    ;;
  esac
  ((control_plane == 0)) || proxy_as=daemonset
  printf '%s\n' "STACK=$1" "VERSION=$VERSION" "NODES=${2:-$nodes}" "CONTROL_PLANE=$control_plane" "GUESTS=$guests" \
    "CNI=$cni" "PROXY=$proxy" "PROXY_AS=$proxy_as" "FAMILIES=$families" "INIT=$init"
}
