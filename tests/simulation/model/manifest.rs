//! The manifests that a cluster can use: the RBAC, arguments and environment of controller and speaker.

use std::sync::LazyLock;

use serde_json::Value;

use super::api::Account;

/// Which manifest the cluster uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manifest {
    /// Of MetalLB 0.12.1, whose roles permit no Lease, custom resource or stored configuration, and whose speakers lack `NET_ADMIN`.
    Metallb,
    /// Ours for the ConfigMap.
    ConfigMap,
    /// Ours for custom resources.
    Resources,
}

impl Manifest {
    /// The speaker's container for a pod that has a `node`, and otherwise the controller's.
    pub(super) fn container(self, node: Option<usize>) -> &'static Container {
        &CONTAINERS[self as usize][usize::from(node.is_some())]
    }
}

/// What a manifest contains for a component.
pub(super) struct Container {
    pub(super) account: Account,
    pub(super) args: Vec<String>,
    /// The variables, whose value can depend on the pod.
    pub(super) env: Vec<(String, Option<String>)>,
}

impl Container {
    fn read(name: &str, manifest: &str, roles: &str) -> Self {
        let documents = manifest.split("\n---\n");
        let workload = documents.filter(|document| document.contains("serviceAccountName: "));
        let mut workloads =
            workload.map(|document| serde_yaml::from_str::<Value>(document).unwrap());
        let workload = workloads
            .find(|workload| workload["metadata"]["name"] == name)
            .unwrap();
        let container = &workload["spec"]["template"]["spec"]["containers"][0];
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let env = container["env"].as_array().unwrap().iter();
        Self {
            account: Account::of(name, roles),
            args: container["args"]
                .as_array()
                .unwrap()
                .iter()
                .map(text)
                .collect(),
            env: env
                .map(|variable| {
                    (
                        text(&variable["name"]),
                        variable["value"].as_str().map(str::to_owned),
                    )
                })
                .collect(),
        }
    }
}

/// Controller and speaker, in the order of [`Manifest`].
static CONTAINERS: LazyLock<[[Container; 2]; 3]> = LazyLock::new(|| {
    let config_map = include_str!("../../../manifests/metallb.yaml");
    let resources = include_str!("../../../manifests/metallb-native.yaml");
    let dead_nodes = include_str!("../../../manifests/dead-nodes.yaml");
    [
        (config_map, roles_of_metallb()),
        (config_map, format!("{config_map}\n---\n{dead_nodes}")),
        (resources, format!("{resources}\n---\n{dead_nodes}")),
    ]
    .map(|(manifest, roles)| {
        ["controller", "speaker"].map(|name| Container::read(name, manifest, &roles))
    })
});

/// The recorded objects of MetalLB's chart 0.12.1. The manifest has the same roles, without the release's name as a prefix.
fn roles_of_metallb() -> String {
    let mut objects = include_str!("../../golden/helm/default.yaml").to_owned();
    for name in ["controller", "speaker", "memberlist"] {
        objects = objects.replace(&format!("metallb-{name}"), name);
    }
    objects
}

#[test]
fn accounts_of_metallb_have_exactly_the_permissions_of_its_manifest() {
    let permissions =
        |node| Vec::from_iter(Manifest::Metallb.container(node).account.permissions());
    assert_eq!(
        permissions(None),
        [
            "create secrets in metallb-system",
            "create,patch events in the cluster",
            "get deployments/controller in metallb-system",
            "get,list,watch configmaps in metallb-system",
            "get,list,watch services in the cluster",
            "list secrets/memberlist in metallb-system",
            "update services/status in the cluster",
            "use podsecuritypolicies/controller in the cluster",
        ]
    );
    assert_eq!(
        permissions(Some(0)),
        [
            "create,patch events in the cluster",
            "get,list,watch configmaps in metallb-system",
            "get,list,watch endpoints in the cluster",
            "get,list,watch endpointslices in the cluster",
            "get,list,watch nodes in the cluster",
            "get,list,watch services in the cluster",
            "list pods in metallb-system",
            "use podsecuritypolicies/speaker in the cluster",
        ]
    );
}
