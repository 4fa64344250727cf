//! Runs the blocks of `docs/leave.md` up to a real MetalLB 0.13.7, with a full pool and a pending Service, and returns by
//! `docs/replace-later-metallb.md`.

use tempfile::TempDir;

use super::operator::{REGISTRY, WRONG_REGISTRY, ready_images};
use super::uninstalling::assert_both_blocks_stop;
use crate::manual::{Section, helm_3_folder, paste, printed_blocks};
use crate::metallb::{ControllerPods, load_programs};
use crate::{
    LATER, NATIVE, addresses, apply, apply_file, curl, ingress, kubectl, lab, layer2_pool,
    ready_pods, service, stack, wait_for, wait_for_rollout,
};

const LEAVE: &str = "docs/leave.md";
const RETURN: &str = "docs/replace-later-metallb.md";

const RELEASE: &str = "0.13.7";

const POOL: &str = "172.30.0.128/30";

/// These Services fill the pool.
const WORKING: [&str; 4] = ["nginx", "mail", "shop", "wiki"];

fn commands(page: &str, heading: &str) -> String {
    let blocks = Section::of(page, heading).blocks("sh");
    assert!(!blocks.is_empty(), "{page} has no commands below {heading}");
    // `bash -e` goes on after a failure in the middle of a chain of `&&`.
    blocks.join("test $? = 0\n")
}

/// The operator's working folder, and the IPs that the Services have to keep.
struct Operator {
    folder: TempDir,
    addresses: Vec<Vec<String>>,
    /// The folder of the Helm that manages the release, or `None` for manifests. An empty one means the Helm in `PATH`.
    helm: Option<String>,
}

impl Operator {
    /// Installs FerroLB with the ConfigMap, and fills its pool.
    fn start(helm: Option<String>) -> Self {
        let metallb = std::env::var("METALLB_0_13").expect("METALLB_0_13: see tests/run");
        load_programs(&metallb, "quay.io/metallb", &format!("v{RELEASE}"));
        let mut operator = Self {
            folder: tempfile::tempdir().unwrap(),
            addresses: Vec::new(),
            helm,
        };
        operator.install();
        apply_file("manifests/tutorial-2.yaml");
        for name in WORKING {
            apply(&service(name));
            wait_for("the Service replies", LATER, || {
                curl(&ingress("default", name).pop()?)
            });
        }
        // This Service stays pending.
        apply(&service("admin"));
        operator.addresses = addresses();
        operator
    }

    fn install(&self) {
        let root = lab::root();
        let root = root.display();
        if self.helm.is_some() {
            // Helm takes `metallb/metallb` for a folder if there is one.
            self.paste(&format!(
                r#"ln -s "$METALLB_0_13/charts" metallb
                helm package '{root}/charts/ferrolb'
                echo 'configInline: {{address-pools: [{{name: lan, protocol: layer2, addresses: [{POOL}]}}]}}' >first.yaml
                helm install -n metallb-system --create-namespace metallb ferrolb-$VERSION.tgz -f first.yaml --wait
                touch values-metallb.yaml"#
            ))
            .unwrap();
            return;
        }
        self.paste(&format!("ln -s '{root}/manifests' .")).unwrap();
        if stack::minor_version() < 25 {
            apply_file("manifests/namespace.yaml");
            apply_file("manifests/metallb.yaml");
        } else {
            apply_file(NATIVE);
            apply_file("manifests/dead-nodes.yaml");
        }
        apply(&layer2_pool(POOL));
        wait_for_rollout();
    }

    /// Returns the output, as an error if the commands fail. The given folder stands in for the download of MetalLB.
    fn paste(&self, commands: &str) -> Result<String, String> {
        let git = r#"git() { ln -sfn "$METALLB_0_13" "${@: -1}"; }"#;
        let path = match self.helm.as_deref() {
            None | Some("") => String::new(),
            Some(folder) => format!("PATH='{folder}':$PATH"),
        };
        let version = ferrolb::VERSION;
        let script = format!("{git}; release={RELEASE} VERSION={version} {path}\n{commands}");
        paste(self.folder.path(), &script)
    }

    fn step(&self, heading: &str) -> Result<String, String> {
        self.paste(&commands(LEAVE, heading))
    }

    fn assert_served_by(&self, product: &str) {
        let status = self
            .paste("ferrolb status --ignore-applications\n")
            .unwrap();
        assert!(status.starts_with(product), "{status}");
        assert_eq!(addresses(), self.addresses);
        for ip in self.addresses.iter().flatten() {
            wait_for("the Service replies", LATER, || curl(ip));
        }
    }

    /// Runs the command that `verify` has printed for the pending Service.
    fn put_on_hold(&self, refusal: &str) {
        assert!(refusal.contains("[pending-services]"), "{refusal}");
        let repair = refusal.lines().find(|line| line.starts_with("    kubectl"));
        self.paste(repair.unwrap()).unwrap();
    }

    /// A way back of the guide for later releases, which has to stop while the Service is pending.
    fn go_back(&self, commands: &str) {
        let refusal = self.paste(commands).unwrap_err();
        self.assert_served_by("FerroLB");
        self.put_on_hold(&refusal);
        self.paste(commands).unwrap();
        self.paste(
            "kubectl get -n metallb-system deployments,daemonsets -o name | xargs -n 1 kubectl rollout status -n metallb-system
            ferrolb status --wait --ignore-applications --baseline announced.txt",
        )
        .unwrap();
        end_hold();
        self.assert_served_by(&format!("MetalLB {RELEASE}"));
    }

    fn replace_only_the_images_and_go_back(&self) {
        let section = Section::of(RETURN, "Only the images");
        let blocks = Section::of("docs/replace-metallb.md", "Alternative").blocks("sh");
        self.paste(&section.commands("kubectl delete")).unwrap();
        self.paste(&blocks[..2].concat()).unwrap();
        self.paste("cp metallb-$release/config/manifests/metallb-native.yaml metallb-before.yaml")
            .unwrap();
        self.go_back(&section.commands("kubectl apply"));
    }

    fn roll_back_with_helm(&self) {
        let revision = r#"revision=$(helm history -n metallb-system metallb | awk '/ *metallb-0/ { last = $1 } END { print last }')"#;
        let rollback = Section::of(RETURN, "Going back with Helm").commands("helm rollback");
        self.go_back(&format!("{revision}\n{rollback}"));
    }

    /// The steps from the verification on, which are the same for both formats.
    fn change_to_metallb(&self) {
        let switch = if self.helm.is_some() {
            "With Helm"
        } else {
            "4. Switch"
        };
        let refusal = self.step("3. Verify").unwrap_err();
        // The later steps stop by themselves if the operator overlooks the error.
        self.step(switch).unwrap_err();
        self.step("5. Remove").unwrap_err();
        self.assert_served_by("FerroLB");
        assert!(leftovers().contains(&"secret/ferrolb-configuration".to_owned()));

        self.put_on_hold(&refusal);
        self.step("3. Verify").unwrap();
        let output = self.step(switch).unwrap();
        assert!(!output.contains("[mixed-products]"), "{output}");
        end_hold();

        let configuration = || names("configmaps,ipaddresspools,l2advertisements");
        let before = configuration();
        self.step("5. Remove").unwrap();
        assert_eq!(leftovers(), [""; 0]);
        assert_eq!(configuration(), before);
        self.assert_served_by(&format!("MetalLB {RELEASE}"));
    }

    /// The guide's block, with the option that its table names. `preflight` must print the same.
    fn return_with_manifests(&self) {
        self.paste(&commands(RETURN, "Remove a leftover")).unwrap();
        self.paste("grep address-pools configmap-before.*\n")
            .unwrap();
        // The annotation of `kubectl apply` must not keep the configuration either.
        let config_map = self.paste("kubectl get configmap -n metallb-system config -o yaml\n");
        let config_map = config_map.unwrap();
        assert!(!config_map.contains("address-pools"), "{config_map}");
        let preflight = self.paste(&commands(RETURN, "Check")).unwrap();
        let mut switch = commands(RETURN, "With manifests");
        if stack::minor_version() < 23 {
            let option = Section::of(RETURN, "With manifests").command_in_row("your Kubernetes");
            for command in ["kubectl create", "kubectl apply"] {
                switch = switch.replace(command, &format!("{command} {option}"));
            }
        }
        let printed = printed_blocks(&preflight).pop().unwrap();
        let dead_nodes = "  kubectl apply -f manifests/dead-nodes.yaml &&\n";
        assert_eq!(printed.replace(dead_nodes, ""), switch);
        self.paste(&printed).unwrap();
    }

    fn return_with_helm(&self) {
        let section = Section::of(RETURN, "With Helm");
        std::fs::write(
            self.folder.path().join("severities.yaml"),
            section.blocks("yaml").remove(0),
        )
        .unwrap();
        for commands in [
            commands(RETURN, "Check"),
            Section::of(RETURN, "Turn off the conversion").commands("kubectl patch"),
            section.commands("helm get values"),
            section.commands("helm upgrade"),
        ] {
            self.paste(&commands).unwrap();
        }
    }

    fn return_to_ferrolb(&self) {
        let mut controller_pods = ControllerPods::watch();
        let label = if self.helm.is_some() {
            self.return_with_helm();
            "app.kubernetes.io/component=controller"
        } else {
            self.return_with_manifests();
            "component=controller"
        };
        self.assert_served_by("FerroLB");
        controller_pods.assert_none_created();
        wait_for("two controllers are ready", LATER, || {
            (ready_pods(label) == 2).then_some(())
        });
        self.paste("ferrolb status | grep '^configuration *custom resources'\n")
            .unwrap();
        wait_for("the configuration is stored", LATER, || {
            names("secrets")
                .contains("ferrolb-configuration")
                .then_some(())
        });
    }
}

fn end_hold() {
    let annotation = "metallb.universe.tf/loadBalancerIPs-";
    kubectl(&["annotate", "service/admin", annotation]);
}

fn names(kinds: &str) -> String {
    kubectl(&["get", "-n", "metallb-system", kinds, "-o", "name"])
}

/// The Secrets and the RBAC that only FerroLB needs.
fn leftovers() -> Vec<String> {
    names("secrets,roles,rolebindings,clusterroles,clusterrolebindings")
        .lines()
        .filter(|name| {
            ["ferrolb", "dead-nodes", "config-watcher"]
                .iter()
                .any(|part| name.contains(part))
        })
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "needs the lab and METALLB_0_13: tests/run recipes leave"]
fn services_keep_their_ips_from_both_formats() {
    let operator = Operator::start(None);
    operator.step("1. Prepare").unwrap();
    operator.step("2. Create").unwrap();
    operator.change_to_metallb();

    operator.return_to_ferrolb();
    operator.step("1. Prepare").unwrap();
    operator.change_to_metallb();
    operator.replace_only_the_images_and_go_back();
}

#[test]
#[ignore = "needs the lab, Helm 3, Helm 4 and METALLB_0_13: tests/run recipes leave"]
fn services_keep_their_ips_with_each_helm() {
    for helm in [String::new(), helm_3_folder()] {
        let operator = Operator::start(Some(helm));
        operator.step("1. Prepare").unwrap();
        operator.step("2. Create").unwrap();
        operator.change_to_metallb();
        operator.return_to_ferrolb();
        operator.roll_back_with_helm();
        operator
            .paste(
                "helm uninstall -n metallb-system metallb --wait
                kubectl delete services -l '!component'
                kubectl delete namespace/metallb-system $(kubectl get crd -o name)",
            )
            .unwrap();
    }
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_0_13: tests/run recipes leave"]
fn stalled_switch_stops_uninstalling_and_has_a_way_back() {
    let mut operator = Operator::start(None);
    operator.step("1. Prepare").unwrap();
    operator.step("2. Create").unwrap();
    operator.change_to_metallb();
    // Without a pending Service, a single apply is as safe as with MetalLB 0.14.
    kubectl(&["delete", "service/admin"]);
    operator.addresses = addresses();
    for heading in ["Remove a leftover", "Check"] {
        operator.paste(&commands(RETURN, heading)).unwrap();
    }

    let switch = commands(RETURN, "With manifests");
    let mut lines: Vec<&str> = switch.lines().collect();
    lines.drain(1..3);
    let single_apply = lines.join("\n");
    let prepare = commands(LEAVE, "1. Prepare");
    let download = prepare.lines().last().unwrap();
    let root = lab::root();
    // With the images that are missing, the rollout that stalls, and the number of speakers that keep running.
    for (block, images, rollout, speakers) in [
        (&switch, "", "deployment/controller", 2),
        (&single_apply, "", "deployment/controller", 1),
        (&switch, "speaker", "daemonset/speaker", 1),
    ] {
        operator
            .paste(&format!(
                "rm -r manifests metallb-$release && cp -rL '{}/manifests' .
                sed -i 's|{REGISTRY}/{images}|{WRONG_REGISTRY}/{images}|' manifests/*.yaml",
                root.display()
            ))
            .unwrap();
        let impatient = block
            .replace(" --timeout=5m", "")
            .replace(rollout, &format!("{rollout} --timeout=20s"));
        let output = operator.paste(&impatient).unwrap_err();
        assert!(output.contains("timed out"), "{output}");
        assert_eq!(ready_images("speaker").len(), speakers);
        assert_both_blocks_stop(operator.folder.path());

        operator.paste(download).unwrap();
        for heading in ["3. Verify", "4. Switch", "5. Remove"] {
            operator.step(heading).unwrap();
        }
        operator.assert_served_by(&format!("MetalLB {RELEASE}"));
    }
}
