//! The steps of both guides, with the checks that follow each of them.

use super::operator::Operator;
use crate::manual::{Section, code_blocks, printed_blocks};
use crate::metallb::ControllerPods;
use crate::{LATER, kubectl, ready_pods, stack, wait_for};

pub(super) const LEAVE: &str = "docs/leave.md";
pub(super) const RETURN: &str = "docs/replace-later-metallb.md";

pub(super) fn commands(page: &str, heading: &str) -> String {
    let blocks = Section::of(page, heading).blocks("sh");
    assert!(!blocks.is_empty(), "{page} has no commands below {heading}");
    // `bash -e` goes on after a failure in the middle of a chain of `&&`.
    blocks.join("test $? = 0\n")
}

/// The switch with manifests without its third and fourth line, which MetalLB 0.14 and later do not need.
pub(super) fn in_one_step(switch: &str) -> String {
    let mut lines: Vec<&str> = switch.split_inclusive('\n').collect();
    lines.drain(2..4);
    lines.concat()
}

/// `preflight` prints no commands in frr-k8s mode, so its block lacks the line for that mode.
fn without_frr_k8s(switch: &str) -> String {
    switch
        .split_inclusive('\n')
        .filter(|line| !line.contains("frr-k8s"))
        .collect()
}

impl Operator {
    pub(super) fn step(&self, heading: &str) -> Result<String, String> {
        self.paste(&commands(LEAVE, heading))
    }

    pub(super) fn switch_heading(&self) -> &'static str {
        if self.helm.is_some() {
            "With Helm"
        } else {
            "4. Switch"
        }
    }

    /// The steps of leaving from the verification on, which are the same for both formats.
    pub(super) fn change_to_metallb(&self) {
        let heading = self.switch_heading();
        let [verify, switch, remove] =
            ["3. Verify", heading, "5. Remove"].map(|heading| commands(LEAVE, heading));
        // The later steps stop by themselves if the operator overlooks the error.
        self.stop_at_obstacle(&[&verify, &switch, &remove]);
        assert!(leftovers().contains(&"secret/ferrolb-configuration".to_owned()));

        self.paste(&verify).unwrap();
        let output = self.paste(&switch).unwrap();
        assert!(!output.contains("[mixed-products]"), "{output}");
        self.end_hold();

        let configuration = || names("configmaps,ipaddresspools,l2advertisements");
        let before = configuration();
        self.paste(&remove).unwrap();
        assert_eq!(leftovers(), [""; 0]);
        assert_eq!(configuration(), before);
        self.assert_served_by_metallb();
    }

    pub(super) fn return_to_ferrolb(&self) {
        let mut controller_pods = ControllerPods::watch();
        let label = if self.helm.is_some() {
            let [switch, _] = self.prepare_switch_with_helm();
            self.paste(&switch).unwrap();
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
        self.change_a_setting();
    }

    /// The guide's block, with the option that its table names. `preflight` must print the same, or its short form.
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
        let expected = if self.has_unsafe_start() {
            switch.clone()
        } else {
            in_one_step(&switch)
        };
        assert_eq!(printed.replace(dead_nodes, ""), without_frr_k8s(&expected));
        self.paste(&switch).unwrap();
        if printed.contains(dead_nodes) {
            self.paste(&code_blocks("docs/dead-nodes.md")[0]).unwrap();
        }
    }

    /// Runs the steps before the upgrade, and returns the usual block that upgrades, and that for frr-k8s mode.
    pub(super) fn prepare_switch_with_helm(&self) -> [String; 2] {
        self.paste(&commands(RETURN, "Check")).unwrap();
        let patch = Section::of(RETURN, "Turn off the conversion").commands("kubectl patch");
        // The guide says to ignore this error of the later releases.
        if let Err(output) = self.paste(&patch) {
            let expected = r#""addresspools.metallb.io" not found"#;
            assert!(output.contains(expected), "{output}");
        }
        let section = Section::of(RETURN, "With Helm");
        self.paste(&section.commands("helm get values")).unwrap();
        section.all_commands("helm upgrade").try_into().unwrap()
    }

    /// The first edit after the switch, in the folder and with the files that the guide has left.
    fn change_a_setting(&self) {
        let page = |heading| Section::of("docs/configuration.md", heading);
        let name = if self.helm.is_some() {
            let blocks = Section::of("docs/helm.md", "Change the values").blocks("sh");
            let [save, change] = blocks.try_into().unwrap();
            let settings = page("With Helm").blocks("yaml").remove(0);
            self.paste(&format!("{save}echo '{settings}' >>values.yaml\n{change}"))
                .unwrap();
            "metallb"
        } else {
            let section = page("With manifests");
            let settings = section.blocks("yaml").remove(0);
            std::fs::write(self.dist().join("settings.yaml"), settings).unwrap();
            self.paste(&section.commands("kubectl apply")).unwrap();
            "config"
        };
        self.paste(&format!(
            "kubectl get -n metallb-system configmap/{name} -o yaml | grep layer2.ping"
        ))
        .unwrap();
        self.assert_served_by("FerroLB");
    }

    /// A way back of the guide for later releases.
    fn go_back(&self, commands: &str) {
        self.stop_at_obstacle(&[commands]);
        self.paste(commands).unwrap();
        self.wait_for_rollout();
        self.paste("ferrolb status --wait --ignore-applications --baseline announced.txt")
            .unwrap();
        self.end_hold();
        self.assert_served_by_metallb();
    }

    /// The last step of "Going back".
    pub(super) fn forget_the_saved_list(&self) {
        self.paste(&Section::of(LEAVE, "Going back").commands("rm "))
            .unwrap();
    }

    pub(super) fn replace_only_the_images(&self) {
        let section = Section::of(RETURN, "Only the images");
        let blocks = Section::of("docs/replace-metallb.md", "Alternative").blocks("sh");
        self.paste(&section.commands("kubectl delete")).unwrap();
        self.paste(&blocks[..2].concat()).unwrap();
    }

    pub(super) fn replace_only_the_images_and_go_back(&self) {
        self.replace_only_the_images();
        self.paste("cp metallb-$release/config/manifests/metallb-native.yaml metallb-before.yaml")
            .unwrap();
        self.go_back(&Section::of(RETURN, "Only the images").commands("kubectl apply"));
    }

    pub(super) fn roll_back_with_helm(&self) {
        let revision = r#"revision=$(helm history -n metallb-system metallb | awk '/ *metallb-0/ { last = $1 } END { print last }')"#;
        let rollback = Section::of(RETURN, "Going back with Helm").commands("helm rollback");
        self.go_back(&format!("{revision}\n{rollback}"));
    }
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
