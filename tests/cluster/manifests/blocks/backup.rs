//! What the blocks that save and delete custom resources do to those of other namespaces and other projects.

use super::clusters::{Cluster, Terminal, objects, workloads};
use super::table::block;
use crate::lab::{apply, kubectl};

const POOLS: &str = "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: own, namespace: metallb-system}
spec: {addresses: [192.0.2.0/28]}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: elsewhere, namespace: lb}
spec: {addresses: [198.51.100.0/28]}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: router, namespace: metallb-system}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 203.0.113.1}
";

/// Calico's group sorts before `metallb.io`, so kubectl takes `bgppeers` for this kind.
const CALICO_CRD: &str = "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: bgppeers.crd.projectcalico.org}
spec:
  group: crd.projectcalico.org
  scope: Cluster
  names: {kind: BGPPeer, plural: bgppeers}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

const CALICO_PEER: &str = "bgppeer.crd.projectcalico.org/rack\n";

/// Installs FerroLB and its custom resources beside Calico.
fn open_beside_calico() -> Terminal {
    let terminal = Terminal::open(Cluster::FerroLb);
    apply(CALICO_CRD);
    kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
    apply("apiVersion: crd.projectcalico.org/v1\nkind: BGPPeer\nmetadata: {name: rack}");
    apply(POOLS);
    // The operator's kubectl has to learn of the new kind.
    terminal.paste("kubectl api-resources >/dev/null").unwrap();
    terminal
}

fn names(kinds: &str) -> String {
    kubectl(&["get", "-A", kinds, "-o", "name"])
}

fn own_resources() -> String {
    names("ipaddresspools.metallb.io,bgppeers.metallb.io")
}

/// This test has the real `ferrolb`.
#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn ferrolb_without_pods_is_uninstalled_and_restored_with_all_pools() {
    let terminal = open_beside_calico();
    let before = own_resources();
    let uninstall = block("docs/install.md", "Uninstalling", "# Manifests");
    let refusal = terminal.paste(&uninstall).unwrap_err();
    assert!(refusal.contains("SAVE_ANYWAY=yes"), "{refusal}");

    let uninstall = format!("SAVE_ANYWAY=yes\n{uninstall}");
    terminal.paste(&uninstall).unwrap();
    assert_eq!(workloads(), [""; 0]);
    let backup = terminal.paste("cat ferrolb-backup/*").unwrap();
    assert!(!backup.contains("projectcalico"), "{backup}");
    terminal.paste(&uninstall).unwrap_err();
    assert_eq!(terminal.paste("cat ferrolb-backup/*").unwrap(), backup);

    let empty = Terminal::open(Cluster::Empty);
    let restore = block("docs/install.md", "Restore the backup", "# Manifests");
    terminal.paste(&restore).unwrap();
    assert_eq!(own_resources(), before);

    let restored = objects();
    empty.paste(&restore).unwrap_err();
    assert_eq!(objects(), restored);
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn deleting_the_custom_resources_spares_the_peers_of_calico() {
    let status = "ferrolb() { echo 'MetalLB 0.12.1'; echo 'configuration ConfigMap'; }";
    for (page, heading) in [
        ("docs/migration.md", "2. Delete the custom resources"),
        ("docs/replace-with-manifests.md", "Remove leftovers"),
        ("docs/replace-with-helm.md", "Remove leftovers"),
    ] {
        let terminal = open_beside_calico();
        let commands = block(page, heading, "kubectl delete");
        terminal.paste(&format!("{status}\n{commands}")).unwrap();
        assert_eq!(names("bgppeers.crd.projectcalico.org"), CALICO_PEER);
        assert_eq!(own_resources(), "ipaddresspool.metallb.io/elsewhere\n");
    }
}
