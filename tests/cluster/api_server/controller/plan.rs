//! `ferrolb plan` with an account that may only read, and the manual's recipes for pools.

use super::*;
use crate::edits::{Generator, Observation, Seen, contradiction};
use crate::manual::{Section, paste, run_commands};

mod previews;

const KINDS: &str = "ipaddresspools,l2advertisements,bgpadvertisements,bgppeers";

const READER: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: planner, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: planner}
rules:
- {apiGroups: ['', apps], resources: [services, nodes, pods, daemonsets], verbs: [list]}
- {apiGroups: [''], resources: [configmaps], verbs: [get, list, watch]}
- {apiGroups: [metallb.io], resources: ['*'], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: planner}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: planner}
subjects: [{kind: ServiceAccount, name: planner, namespace: default}]
";

/// A running controller, without a configuration and without Services.
struct Scene {
    api: Api,
    folder: tempfile::TempDir,
    controller: Option<Component>,
}

impl Scene {
    fn start() -> Self {
        manifests();
        lab::apply_custom_resources();
        kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
        lab::apply(READER);
        let mut scene = Self {
            api: Api::start(),
            folder: tempfile::tempdir().unwrap(),
            controller: None,
        };
        scene.clear();
        scene.controller = Some(Component::controller(scene.folder.path(), 17490));
        let token = lab_command("token", &["default", "planner"]);
        scene.run(&format!(
            "cp controller.kubeconfig reader && kubectl --kubeconfig=reader config set-credentials controller --token={token}"
        ));
        scene
    }

    fn clear(&self) {
        clear(&self.api);
        self.run(&format!("kubectl delete -n metallb-system {KINDS} --all"));
        self.run(
            "kubectl delete -n metallb-system secret ferrolb-configuration --ignore-not-found",
        );
    }

    fn run(&self, commands: &str) {
        run_commands(self.folder.path(), commands);
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    fn observe(&self) -> Observation {
        let all = self.api.get("/api/v1/services");
        let seen = |service| Seen {
            ips: lab::ingress_of(service),
            ..Seen::default()
        };
        all["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|service| (name_of(service), seen(service)))
            .collect()
    }

    fn plan(&self, is_deletion: bool) -> Value {
        let output = Command::new(FERROLB)
            .args(["plan", "edit.json", "-ojson", "--kubeconfig=reader"])
            .args(is_deletion.then_some("--delete"))
            .current_dir(&self.folder)
            .output()
            .unwrap();
        let plan: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(plan["safe"], output.status.success());
        plan
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        self.controller = None;
        if !std::thread::panicking() {
            self.clear();
        }
    }
}

mod slow {
    use super::*;

    /// Longer than the controller's delay after an edit, to show that nothing else changes.
    const SETTLED: Duration = Duration::from_secs(14);

    #[test]
    #[ignore = "needs the lab"]
    fn predictions_of_a_read_only_account_come_true() {
        for uses_resources in [false, true] {
            let scene = Scene::start();
            let mut generator = Generator::new(1, uses_resources, "192.0.2.1");
            lab::apply(&generator.setup().manifests());
            wait_for("an IP", TIMEOUT, || {
                scene
                    .observe()
                    .values()
                    .any(|seen| !seen.ips.is_empty())
                    .then_some(())
            });
            std::thread::sleep(SETTLED);
            let mut changes = 0;
            while changes < 4 {
                let (edit, before) = (generator.edit(), scene.observe());
                scene.write("edit.json", &edit.manifests());
                let plan = scene.plan(edit.is_deletion);
                // Without a pod to ask, this account could not tell afterwards which configuration is active.
                if plan["errors"] != json!([]) {
                    assert_eq!(plan["errors"][0]["code"], "config-refused");
                    continue;
                }
                scene.run(match edit.is_deletion {
                    true => "kubectl delete --ignore-not-found -f edit.json && sleep 40",
                    false => "kubectl apply -f edit.json",
                });
                std::thread::sleep(SETTLED);
                wait_for(&format!("{plan} comes true"), TIMEOUT, || {
                    contradiction(&plan, &before, &scene.observe())
                        .is_none()
                        .then_some(())
                });
                changes += usize::from(before != scene.observe());
            }
        }
    }

    #[test]
    #[ignore = "needs the lab"]
    fn recipe_for_services_applies_only_a_harmless_edit() {
        let recipe = Section::of("docs/check.md", "Preview an edit")
            .blocks("sh")
            .remove(0);
        let scene = Scene::start();
        scene.write(
            "pools.yaml",
            &pools(false, "dmz", &["192.0.2.70-192.0.2.79"]),
        );
        scene.run("kubectl apply -n metallb-system -f pools.yaml");
        let web = "---\n{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, ports: [{port: 80}]}}\n";
        let has_ip = || lab::ingress("default", "web") == ["192.0.2.70"];
        scene.write("web.yaml", web);
        scene.run(&recipe);
        wait_for("an IP", TIMEOUT, || has_ip().then_some(()));

        let namespace = "---\n{apiVersion: v1, kind: Namespace, metadata: {name: absent}}\n";
        for edit in [
            web.replace("type: LoadBalancer, ", ""),
            web.replace("ports", "ipFamilyPolicy: PreferDualStack, ports"),
            [
                web,
                namespace,
                &web.replace("web", "web, namespace: absent"),
            ]
            .concat(),
        ] {
            scene.write("web.yaml", &edit);
            scene.run(&format!("! ({recipe})"));
        }
        scene.write("web.yaml", &web.replace("80", "81"));
        scene.write(
            "kustomization.yaml",
            "resources: [web.yaml]\ncommonAnnotations: {team: shop}\n",
        );
        scene.run(&recipe.replace("-f web.yaml", "-k ."));
        assert!(has_ip());
    }

    /// A whole configuration, with this pool and the pool `other`. It names no namespace, as if Kustomize usually added that.
    fn pools(uses_resources: bool, name: &str, ranges: &[&str]) -> String {
        let metadata = |name| json!({"name": name});
        let other = ["203.0.113.1/32"];
        if !uses_resources {
            let config = json!({"address-pools": [
                {"name": name, "protocol": "layer2", "addresses": ranges},
                {"name": "other", "protocol": "layer2", "addresses": other, "auto-assign": false},
            ]});
            return json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata("config"), "data": {"config": config.to_string()}}).to_string();
        }
        let items = [
            ("IPAddressPool", name, json!({"addresses": ranges})),
            ("IPAddressPool", "other", json!({"addresses": other, "autoAssign": false})),
            ("L2Advertisement", "all", json!({})),
        ]
        .map(|(kind, name, spec)| json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": metadata(name), "spec": spec}));
        json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
    }

    #[test]
    #[ignore = "needs the lab"]
    fn recipes_rename_and_renumber_a_pool() {
        let blocks = |heading| Section::of("docs/configuration.md", heading).blocks("sh");
        let (apply, rename) = (
            blocks("Change or remove a pool").remove(0),
            blocks("Rename a pool"),
        );
        let request = rename[1].replace("-n shop", "-n default");
        let (old, new) = ("192.0.2.70-192.0.2.79", "198.51.100.0/28");
        for uses_resources in [false, true] {
            let scene = Scene::start();
            let write = |name, ranges: &[&str]| {
                scene.write("pools.yaml", &pools(uses_resources, name, ranges))
            };
            let keeps = |ip: &str| {
                wait_for(ip, TIMEOUT, || {
                    (lab::ingress("default", "web") == [ip]).then_some(())
                });
                std::thread::sleep(SETTLED);
                assert_eq!(lab::ingress("default", "web"), [ip]);
            };
            write("dmz", &[old]);
            scene.run(&apply);
            scene.run("kubectl create service loadbalancer web --tcp=80 && kubectl annotate service web metallb.universe.tf/address-pool=dmz");
            lab::apply(
                "kind: Service\napiVersion: v1\nmetadata: {name: mail}\nspec: {type: LoadBalancer, loadBalancerIP: 203.0.113.1, ports: [{port: 25}]}",
            );
            keeps("192.0.2.70");

            // Without nodes, there are no pods that `status` could read.
            let recreate = rename[2].replace("ferrolb status", ": status");
            let replace = if uses_resources { &recreate } else { &apply };
            write("public", &[old]);
            // The Service still requests the old name.
            scene.run(&format!("! ({replace})"));
            scene.run(&request);
            if uses_resources {
                let failing_export = r#"kubectl() { [ "$1" != get ] && command kubectl "$@"; }"#;
                scene.run(&format!("{failing_export}; ! ({replace})"));
                scene.run("sed -i s/203.0.113.1/203.0.113.2/ pools.yaml");
                scene.run(&format!("! ({replace})"));
                // kubectl rejects objects of another namespace, and must do so before the pool is deleted.
                write("public", &[old]);
                scene.run(r#"sed -i 's/"metadata":{/&"namespace":"lb",/g' pools.yaml"#);
                scene.run(&format!("! ({replace})"));
                scene.run("kubectl get -n metallb-system ipaddresspool/dmz");
                write("public", &[old]);
            }
            scene.run(replace);
            keeps("192.0.2.70");
            assert!(!kubectl(&["get", "events"]).contains("IPChanged"));

            write("public", &[new]);
            scene.run("! ferrolb plan pools.yaml");
            write("public", &[new, old]);
            scene.run(&apply);
            keeps("192.0.2.70");
            scene.run("kubectl create service loadbalancer later --tcp=80");
            wait_for("a new Service gets an IP of the new range", TIMEOUT, || {
                (lab::ingress("default", "later") == ["198.51.100.0"]).then_some(())
            });
            scene.run(&request.replace("192.0.2.70", "198.51.100.7"));
            keeps("198.51.100.7");
            write("public", &[new]);
            scene.run(&apply);
            keeps("198.51.100.7");
        }
    }
}
