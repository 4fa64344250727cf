# Sourced by the scripts that install a CNI plugin. Each of them has the commands `build` and `install`.
# shellcheck shell=bash source=lab/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../common.sh"

# Writes the CNI configuration of every node. It stays on the node's disk, so a rebooted node is Ready before its agent runs.
write_cni_config() { # PLUGIN: a JSON object, in which NODE_NAME stands for the name of the node
  local node
  for node in $(nodes); do
    # A command on a guest has no standard input.
    echo "{\"cniVersion\": \"0.4.0\", \"name\": \"pods\", \"plugins\": [${1//NODE_NAME/node-$node}]}" >"$RUN/node-$node.conflist"
    "$LAB/node" run "$node" cp "$RUN/node-$node.conflist" /etc/cni/net.d/10-pods.conflist
  done
}

# Runs the script on standard input as a DaemonSet with the label `role=cni`, so that the kubelet starts and stops it like the real agent.
# The script runs with the node's files, which saves building an image for each agent.
agent() { # NAME [PRE-STOP-SCRIPT]
  # With this file, a test keeps the agent from starting, as the download of a new image would.
  local hold='while [[ -f /run/cni-on-hold ]]; do sleep 0.5; done; '
  jq --null-input --arg name "$1" --arg script "$hold$(cat)" --arg preStop "${2:-}" --arg image "$NSENTER_IMAGE" '
    def on_node(script): ["/bin/nsenter", "-t", "1", "-m", "--", "/bin/bash", "-ec", script];
    {
      apiVersion: "apps/v1", kind: "DaemonSet", metadata: {name: $name, namespace: "kube-system", labels: {role: "cni"}},
      spec: {selector: {matchLabels: {app: $name}}, template: {
        metadata: {labels: {app: $name, role: "cni"}},
        spec: {
          hostNetwork: true, hostPID: true, tolerations: [{operator: "Exists"}], terminationGracePeriodSeconds: 5,
          containers: [{
            name: $name, image: $image, command: on_node($script), securityContext: {privileged: true},
            lifecycle: {preStop: {exec: {command: on_node($preStop)}}},
            env: [{name: "NODE_NAME", valueFrom: {fieldRef: {fieldPath: "spec.nodeName"}}}]
          }]
        }
      }}
    }' | kubectl apply -f -
}
