# Sourced by tests/run: the manual's recipes, with the real programs.
# shellcheck shell=bash

recipes() {
  if ! can_use_namespaces || ! install arping; then
    skip "recipes" "need root, network namespaces and arping"
    return
  fi
  local -x PATH=$PATH BUILDS=$IMAGES/builds
  prepare_lab && step "Helm" build_helm || return
  PATH=$(build_helm):$PATH
  local names
  read -ra names <<<"${RECIPES:-install upgrade backup gossip_key ansible argocd flux replacement pending single_node leave}"
  # A build replaces the binary that the other tests run.
  [[ " ${names[*]} " != *" upgrade "* ]] || step "builds of two commits" build_two_commits || return
  together "${names[@]/#/recipe_}"
}

# The second commit is empty, and only exists in a copy of the repository's history.
build_two_commits() (
  set -e
  git clone --quiet --bare --shared . "$BUILDS/git"
  export GIT_DIR=$BUILDS/git GIT_WORK_TREE=$PWD PROFILE=dev
  git read-tree HEAD
  for name in older newer; do
    mkdir "$BUILDS/$name"
    OUT=$BUILDS/$name/dist release/build binary images files | tee "$BUILDS/$name/output"
    git -c user.name=test -c user.email=test@example.com commit --quiet --allow-empty --no-verify --message next
  done
)

recipe_install() { in_lab 2 with_old_ip; }
with_old_ip() { test_modules "first installation with an old IP" e2e --test-threads=1 --nocapture recipes::install; }

recipe_upgrade() { in_lab 3 with_upgrade; }
with_upgrade() { test_modules "upgrade between two builds" e2e --test-threads=1 --nocapture recipes::upgrade; }

recipe_replacement() { step "Helm 3" build_helm_3 && HELM_3=$(build_helm_3) in_lab 0 with_replacement; }
with_replacement() { test_modules "replacement with Helm 3 and 4, and in another namespace" e2e --test-threads=1 --nocapture recipes::replacement; }

recipe_pending() {
  if [[ ! ${METALLB:-} ]]; then
    skip "replacement with a pending Service" "METALLB does not name a folder with MetalLB 0.12.1"
    return
  fi
  step "Helm 3" build_helm_3 && step "registry" install docker-registry || return
  local -x HELM_3 METALLB=$METALLB
  HELM_3=$(build_helm_3) METALLB=$(realpath "$METALLB")
  together "on_release 1.24.3 2 pending_with_manifests" "on_release 1.24.3 2 speakers_keep_running" "on_release 1.25.3 2 pending_with_helm" \
    "on_release 1.24.3 2 second_speakers" "on_release 1.24.3 2 giving_up"
}
giving_up() { test_modules "replacement: no uninstall after a stall, but a way back" e2e --test-threads=1 --nocapture recipes::pending::giving_up; }
pending_with_manifests() { test_modules "replacement with a pending Service: manifests" e2e --test-threads=1 --nocapture recipes::pending::manifests; }
speakers_keep_running() {
  test_modules "replacement: stalled Helm upgrades, and taints" e2e --test-threads=1 --nocapture recipes::pending::stalled_helm recipes::pending::taints
}
pending_with_helm() { test_modules "replacement with a pending Service: Helm" e2e --test-threads=1 --nocapture recipes::pending::helm; }
second_speakers() {
  test_modules "replacement: no second set of speakers" e2e --test-threads=1 --nocapture recipes::pending::second_speakers
  test_modules "replacement: a registry with a login" e2e --nocapture recipes::pending::private_registry
}

recipe_single_node() {
  if [[ ! ${METALLB:-} ]]; then
    skip "replacement on a single node" "METALLB does not name a folder with MetalLB 0.12.1"
    return
  fi
  local -x METALLB=$METALLB
  METALLB=$(realpath "$METALLB")
  together "on_release 1.24.3 1 with_single_node" "on_release 1.24.3 1 without_speakers"
  if [[ -d $METALLB/chart ]]; then
    on_release 1.24.3 1 helm_without_speakers
  else
    skip "replacement with Helm without speakers" "$METALLB/chart is missing"
  fi
}
with_single_node() { test_modules "replacement on a single node whose IP is the pool" e2e --nocapture recipes::single_node; }
without_speakers() { test_modules "replacement without speakers" e2e --nocapture recipes::without_speakers; }
helm_without_speakers() { test_modules "replacement with Helm without speakers" e2e --test-threads=1 --nocapture recipes::helm_without_speakers; }

on_release() { # KUBERNETES NODES FUNCTION
  local -x KUBERNETES=$1 PATH=$PATH
  step "Kubernetes $KUBERNETES" lab/build || return
  PATH=$(lab/build):$PATH
  in_lab "$2" "$3"
}

recipe_leave() { together check_of_layer2 leave_for_metallb; }
check_of_layer2() {
  step "ping and zsh" install iputils-ping zsh && test_modules "the guide's check of layer 2" e2e --nocapture recipes::leave::client
}
leave_for_metallb() {
  if [[ ! ${METALLB_LATER:-} ]]; then
    skip "leave for MetalLB" "METALLB_LATER does not name a folder with MetalLB 0.13.7 or 0.16.2"
    return
  fi
  step "Helm 3" build_helm_3 && step "FRR, ping and zsh" install frr iputils-ping zsh || return
  local -x HELM_3 METALLB_LATER=$METALLB_LATER
  HELM_3=$(build_helm_3) METALLB_LATER=$(realpath "$METALLB_LATER")
  # Only 0.13 has to run on old Kubernetes, and only the later release has all that the tests of restarts and of the network need, such as
  # frr-k8s mode and excluded interfaces.
  local of_this_release=("in_lab 2 restarts_in_a_stall" "in_lab 2 leave_with_silent_ips" "in_lab 2 ways_back_with_old_files")
  ! grep -q '^version: 0\.13\.' "$METALLB_LATER/charts/metallb/Chart.yaml" || of_this_release=("on_release 1.22.4 1 leave_on_1_22")
  together "in_lab 1 with_leave" "in_lab 1 leave_with_helm" "in_lab 1 leave_in_each_mode" "in_lab 2 leave_after_stalls" "${of_this_release[@]}"
}
with_leave() { test_modules "leave for MetalLB, and return${1:-}" e2e --nocapture recipes::leave::services_keep_their_ips_from_both_formats; }
leave_on_1_22() { with_leave " on Kubernetes 1.22"; }
leave_after_stalls() { test_modules "the way back to MetalLB after a stalled switch" e2e --nocapture recipes::leave::stalled_switch_stops_uninstalling_and_has_a_way_back; }
leave_with_helm() { test_modules "leave and return with Helm" e2e --nocapture recipes::leave::services_keep_their_ips_with_each_helm; }
leave_in_each_mode() { test_modules "the guides verify the BGP mode that they install" e2e --test-threads=1 --nocapture recipes::leave::modes; }
leave_with_silent_ips() { test_modules "IPs that are silent with MetalLB, and the way back" e2e --test-threads=1 --nocapture recipes::leave::network; }
ways_back_with_old_files() { test_modules "ways back with the files of earlier steps" e2e --test-threads=1 --nocapture recipes::leave::ways_back; }
restarts_in_a_stall() { test_modules "restarts of MetalLB's speakers in a stalled switch" e2e --test-threads=1 --nocapture recipes::leave::restarts; }

recipe_backup() {
  local -x KUBERNETES=1.24.3
  step "Kubernetes $KUBERNETES" lab/build && in_lab 1 with_backup
}
with_backup() { test_modules "backup, uninstall and restore" e2e --test-threads=1 --nocapture recipes::backup; }

recipe_gossip_key() { in_lab 2 with_gossip_key; }
with_gossip_key() { test_modules "a new gossip key" e2e --test-threads=1 --nocapture recipes::gossip_key; }

recipe_ansible() {
  step "Ansible" install ansible-core && step "Debian's root file system" lab/host build || return
  STACK=systemd in_lab "" with_ansible
}
with_ansible() { test_modules "the Ansible play" e2e --nocapture recipes::ansible; }

recipe_argocd() {
  if ! has micromamba; then
    skip "Argo CD" "needs micromamba"
    return
  fi
  step "Argo CD" lab/argocd build || return
  in_lab 2 with_argocd
  if [[ ! ${METALLB:-} ]]; then
    skip "Argo CD: replace MetalLB's manifests" "METALLB does not name a folder with MetalLB 0.12.1"
    return
  fi
  local -x METALLB=$METALLB
  METALLB=$(realpath "$METALLB")
  on_release 1.24.3 2 argocd_with_a_folder
}
argocd_with_a_folder() {
  step "Argo CD: start" lab/argocd start || return
  test_modules "Argo CD with a folder of manifests" e2e --test-threads=1 --nocapture recipes::argocd::folder
}
with_argocd() {
  local without=(-recipes::argocd::folder)
  if [[ ! -d ${METALLB_NATIVE:-}/chart ]]; then
    without+=(-::needs_metallb_chart)
    skip "Argo CD: replace MetalLB" "METALLB_NATIVE does not name a folder with MetalLB's chart"
  fi
  step "Argo CD: start" lab/argocd start || return
  test_modules "the recipes for Argo CD" e2e --test-threads=1 --nocapture recipes::argocd "${without[@]}"
}

recipe_flux() {
  if [[ ! ${FLUX:-} ]]; then
    skip "Flux" "FLUX does not name a folder with Flux's controllers"
    return
  fi
  local -x METALLB=${METALLB:+$(realpath "$METALLB")} METALLB_NATIVE=${METALLB_NATIVE:+$(realpath "$METALLB_NATIVE")}
  step "registry" install docker-registry && in_lab 2 with_flux
}
with_flux() {
  local without=()
  if [[ ! -d $METALLB/chart ]]; then
    without+=(-recipes::flux::helm_release -recipes::flux::kustomization)
    skip "Flux: replace MetalLB" "METALLB does not name a folder with MetalLB 0.12.1 and its chart"
  elif [[ ! -d $METALLB_NATIVE/chart ]]; then
    without+=(-::needs_later_metallb)
    skip "Flux: replace a later MetalLB" "METALLB_NATIVE does not name a folder with MetalLB's programs and chart"
  fi
  step "Flux: start" lab/flux || return
  test_modules "the recipes for Flux" e2e --test-threads=1 --nocapture recipes::flux "${without[@]}"
}
