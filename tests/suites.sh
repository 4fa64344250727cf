# Sourced by run: tests for load balancers that others wrote. FOCUS=EXPRESSION selects cases by name.

# Runs cases of a suite that uses Ginkgo, and lists them.
run_cases() { # PROGRAM OPTION...
  local report=$LOG/$BASHPID.json status
  "$@" --ginkgo.no-color --ginkgo.silence-skips --ginkgo.timeout=3h --ginkgo.json-report="$report"
  status=$?
  jq -r '.[].SpecReports[] | select(.LeafNodeType == "It" and .State != "skipped") |
    "\(.State) after \(.RunTime / 1e9 | floor) s: \(.ContainerHierarchyTexts + [.LeafNodeText] | join(" "))"' "$report"
  return "$status"
}

# Reads the cases that cannot pass, and why. Adds options to the variable `without`.
skip_cases() { # SUITE
  local name reason
  while IFS='|' read -r name reason; do
    without+=("--ginkgo.skip=$name")
    skip "$1: $name" "$reason"
  done
}

# The image that both suites run in their pods, under all names that these files contain.
load_agnhost() { # FILE...
  local files=(/bin/dash=/bin/sh /bin/nc.openbsd=/bin/nc /usr/bin/curl=/usr/bin/curl /usr/bin/wget=/usr/bin/wget) names tool
  names=$(grep -aoh 'registry.k8s.io/e2e-test-images/agnhost:[0-9.]*' "$@" | sort -u | paste -sd,)
  for tool in cat date hostname ifconfig ip sleep; do files+=("/bin/busybox=/bin/$tool"); done
  # The original has the wget of busybox, which tries once.
  echo "tries = 1" >"$LAB_RUN/wgetrc"
  # Without arguments, it waits.
  printf '#!/bin/sh\n[ $# = 0 ] && set -- pause\nexec /agnhost "$@"\n' >"$LAB_RUN/agnhost"
  chmod +x "$LAB_RUN/agnhost"
  lab/image "$names" /start "$LAB_RUN/agnhost=/start" "$LAB_RUN/wgetrc=/etc/wgetrc" "$(lab/build)/agnhost=/agnhost" "${files[@]}"
}

install_ferrolb() {
  kubectl apply -f manifests/metallb-native.yaml
  kubectl rollout status -n metallb-system deployment/controller --timeout=3m
  kubectl rollout status -n metallb-system daemonset/speaker --timeout=3m
}

# Kubernetes' own, from its Go module.
kubernetes() {
  if ! can_use_namespaces || ! install bird2 curl dnsmasq-base netcat-openbsd wget; then
    skip "Kubernetes' tests" "need root, network namespaces, and packages that cannot be installed"
    return
  fi
  # On nodes with two addresses, the tests want an answer for an IPv4 Service from both.
  prepare_lab tests && LAB_DNS=yes LAB_IPV4=yes in_lab 3 kubernetes_tests
}

kubernetes_tests() {
  local -x KUBECONFIG=$LAB_RUN/kubeconfig
  step "Kubernetes' tests: preparation" prepare_kubernetes_tests || return
  local without=()
  skip_cases "Kubernetes' tests" <<'E'
should handle load balancer cleanup finalizer|Kubernetes' controller for clouds adds this finalizer
should be able to switch session affinity for LoadBalancer service with Local|wants one address on several nodes, and then one client always on the same node
E
  # Two cases wait for 15 minutes each.
  if [[ ${FOCUS:-} ]]; then kubernetes_cases "$FOCUS"; else together updates_with_policy_cluster updates_with_policy_local other_kubernetes_cases; fi
}

prepare_kubernetes_tests() {
  # The program contains some of the image's names, and builds others at run time.
  load_agnhost "$(command -v e2e.test)" <(e2e.test --list-images) || return
  lab/dns &>"$LAB_RUN/dns.log" &
  # The tests want a client outside the nodes' network.
  iptables -t nat -A POSTROUTING -d 172.30.0.128/26,198.51.100.0/24 -j SNAT --to-source 198.18.0.1
  # The router sends each connection another way.
  sysctl -qw net.ipv4.fib_multipath_hash_policy=1
  cat >"$LAB_RUN/bird.conf" <<'C'
router id 172.30.0.1;
protocol device {}
protocol kernel { merge paths; ipv4 { export all; }; }
protocol bgp { local 172.30.0.1 as 64513; neighbor range 172.30.0.0/24 as 64512; ipv4 { import all; export none; }; }
C
  bird -c "$LAB_RUN/bird.conf" -s "$LAB_RUN/bird.ctl" || return
  install_ferrolb || return
  # The group of cases that needs an address on several nodes is named "esipp". It uses BGP, the others layer 2.
  kubectl apply -n metallb-system -f - <<'C'
{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: lan}, spec: {addresses: [172.30.0.128/26]}}
---
{apiVersion: metallb.io/v1beta1, kind: L2Advertisement, metadata: {name: lan}, spec: {ipAddressPools: [lan]}}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: routed}
spec: {addresses: [198.51.100.0/24], avoidBuggyIPs: true, serviceAllocation: {namespaceSelectors: [{matchLabels: {e2e-framework: esipp}}]}}
---
{apiVersion: metallb.io/v1beta1, kind: BGPAdvertisement, metadata: {name: routed}, spec: {ipAddressPools: [routed]}}
---
{apiVersion: metallb.io/v1beta2, kind: BGPPeer, metadata: {name: router}, spec: {myASN: 64512, peerASN: 64513, peerAddress: 172.30.0.1}}
C
}

updates_with_policy_cluster() { kubernetes_cases "rolling update .*=Cluster"; }
updates_with_policy_local() { kubernetes_cases "rolling update .*=Local"; }
other_kubernetes_cases() { kubernetes_cases "Feature:LoadBalancer|Type LoadBalancer" --ginkgo.skip="rolling update"; }
kubernetes_cases() { # FOCUS OPTION...
  step "Kubernetes' tests: $1" run_cases e2e.test --provider=skeleton "${without[@]}" --ginkgo.focus="$@"
}

# MetalLB's, which is built outside of this project.
metallb() {
  if [[ ! -x ${METALLB_SUITE:-}/e2e.test ]]; then skip "MetalLB's tests" "METALLB_SUITE does not name a folder with their program e2e.test"; return; fi
  if ! can_use_namespaces || ! install arping curl frr frr-pythontools iputils-ping ndisc6 netcat-openbsd wget; then
    skip "MetalLB's tests" "need root, network namespaces, and packages that cannot be installed"
    return
  fi
  prepare_lab agnhost || return
  if [[ ${FOCUS:-} ]]; then in_lab 3 metallb_focus; else together metallb_bgp metallb_others; fi
}

metallb_bgp() { in_lab 3 metallb_bgp_cases; }
metallb_bgp_cases() { metallb_cases "E2E Suite BGP"; }
metallb_others() { in_lab 3 metallb_other_cases; }
metallb_other_cases() { metallb_cases "E2E Suite" --ginkgo.skip="E2E Suite BGP"; }
metallb_focus() { metallb_cases "$FOCUS"; }

metallb_cases() { # FOCUS OPTION...
  local -x KUBECONFIG=$LAB_RUN/kubeconfig CONTAINER_RUNTIME=$PWD/tests/containers
  step "MetalLB's tests: preparation" prepare_metallb_tests || return
  local without=()
  skip_cases "MetalLB's tests" <<'E'
IPV6|the first IP family of the cluster is IPv4
metrics|needs a Prometheus in the cluster
VRF|needs VRF devices on all nodes, and Docker networks for their routers; tests/run guest covers VRFs
FRRK8S-MODE|about the FRR that MetalLB uses
FRR must be deployed|about the FRR that MetalLB uses
MetalLB FRR rejects|about the FRR that MetalLB uses
extra FRR configuration|about the FRR that MetalLB uses
reload feedback|about the FRR that MetalLB uses
FRR running configuration|about the FRR that MetalLB uses
Unnumbered|needs a cable between two containers, which tests/containers has not
when GR disabled dataplane should have a downtime|FerroLB has none
should work with two protocols|wants a deletion to take effect within 5 s; it takes 45 s, because tools delete objects and create them again
BFD should work with the given bfd profile|wants an echo interval, and FerroLB offers no echo packets
ConfigurationState FRR|compares the texts of errors
speaker should have invalid result|compares the texts of errors
speaker should recover when missing community|compares the texts of errors
Networkpolicies|the lab has no network policies
Webhooks|FerroLB has none
E
  step "MetalLB's tests: $1" run_cases env --chdir="$METALLB_SUITE" "$METALLB_SUITE/e2e.test" -test.timeout=3h "${without[@]}" --bgp-mode=native \
    --report-path="$LAB_RUN" --ipv4-service-range=172.30.0.150-172.30.0.160 --ipv6-service-range=fd30::1000-fd30::100a --node-nics=eth0,eth1 --local-nics=lan0,lan1 --ginkgo.focus="$@"
}

prepare_metallb_tests() {
  load_agnhost "$METALLB_SUITE/e2e.test" || return
  # Some cases choose between two networks.
  ip link add lan1 type bridge
  ip address add 172.29.79.1/24 dev lan1
  ip link set lan1 up
  local node
  for node in 1 2 3; do
    ip link add "lan1-n$node" type veth peer name eth1 netns "labn$node"
    ip link set "lan1-n$node" master lan1 up
    ip -n "labn$node" address add "172.29.79.$((10 + node))/24" dev eth1
    ip -n "labn$node" link set eth1 up
  done
  install_ferrolb || return
  # They look for one controller.
  kubectl scale -n metallb-system deployment/controller --replicas=1
}
