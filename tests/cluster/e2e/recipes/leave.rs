//! Runs the blocks of `docs/leave.md` up to a real MetalLB 0.13.7, with a full pool and a pending Service: first from the ConfigMap, and
//! after a return by `docs/replace-later-metallb.md` from custom resources.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use tempfile::TempDir;

use crate::manual::{Section, shell};
use crate::metallb::load_programs;
use crate::{
    LATER, NATIVE, addresses, apply, apply_file, curl, ingress, kubectl, lab, layer2_pool, service,
    wait_for, wait_for_rollout,
};

const LEAVE: &str = "docs/leave.md";
const RETURN: &str = "docs/replace-later-metallb.md";

const RELEASE: &str = "0.13.7";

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
}

impl Operator {
    fn with_full_pool() -> Self {
        apply_file(NATIVE);
        apply_file("manifests/dead-nodes.yaml");
        apply(&layer2_pool("172.30.0.128/30"));
        wait_for_rollout();
        apply_file("manifests/tutorial-2.yaml");
        for name in WORKING {
            apply(&service(name));
            wait_for("the Service replies", LATER, || {
                curl(&ingress("default", name).pop()?)
            });
        }
        // This Service stays pending.
        apply(&service("admin"));
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(
            lab::root().join("manifests"),
            folder.path().join("manifests"),
        )
        .unwrap();
        Self {
            folder,
            addresses: addresses(),
        }
    }

    /// Returns the output, as an error if the commands fail. The given folder stands in for the download of MetalLB.
    fn paste(&self, commands: &str) -> Result<String, String> {
        let git = r#"git() { ln -sfn "$METALLB_0_13" "${@: -1}"; }"#;
        let script = format!("exec 2>&1\n{git}\nrelease={RELEASE}\n{commands}");
        let result = shell(self.folder.path(), &script).output().unwrap();
        let output = String::from_utf8_lossy(&result.stdout).into_owned();
        print!("{commands}{output}");
        if result.status.success() {
            Ok(output)
        } else {
            Err(output)
        }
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

    /// The steps from the verification on, which are the same for both formats.
    fn change_to_metallb(&self) {
        let refusal = self.step("3. Verify").unwrap_err();
        assert!(refusal.contains("[pending-services]"), "{refusal}");
        // The later steps stop by themselves if the operator overlooks the error.
        self.step("4. Switch").unwrap_err();
        self.step("5. Remove").unwrap_err();
        self.assert_served_by("FerroLB");
        assert!(leftovers().contains(&"secret/ferrolb-configuration".to_owned()));

        let repair = refusal.lines().find(|line| line.starts_with("    kubectl"));
        self.paste(repair.unwrap()).unwrap();
        self.step("3. Verify").unwrap();
        let output = self.step("4. Switch").unwrap();
        assert!(!output.contains("[mixed-products]"), "{output}");
        kubectl(&[
            "annotate",
            "service/admin",
            "metallb.universe.tf/loadBalancerIPs-",
        ]);

        let configuration = || names("configmaps,ipaddresspools,l2advertisements");
        let before = configuration();
        self.step("5. Remove").unwrap();
        assert_eq!(leftovers(), [""; 0]);
        assert_eq!(configuration(), before);
        self.assert_served_by(&format!("MetalLB {RELEASE}"));
    }

    fn return_to_ferrolb(&self) {
        self.paste(&commands(RETURN, "Remove a leftover")).unwrap();
        self.paste("grep address-pools configmap-before.*\n")
            .unwrap();
        self.paste(&commands(RETURN, "Check")).unwrap();
        self.paste(&commands(RETURN, "Stop the controller"))
            .unwrap();
        self.paste(&Section::of(RETURN, "With manifests").commands("kubectl apply"))
            .unwrap();
        self.assert_served_by("FerroLB");
        // Whether a second controller of MetalLB takes an IP depends on the order in which it reads the Services.
        let starts = kubectl(&["get", "events", "-A", "--field-selector=reason=Pulled"]);
        assert_eq!(starts.matches("metallb/controller:").count(), 1, "{starts}");
        self.paste("ferrolb status | grep '^configuration *custom resources'\n")
            .unwrap();
        wait_for("the configuration is stored", LATER, || {
            names("secrets")
                .contains("ferrolb-configuration")
                .then_some(())
        });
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

#[test]
#[ignore = "needs the lab and METALLB_0_13: tests/run recipes leave"]
fn services_keep_their_ips_from_both_formats() {
    let folder = std::env::var("METALLB_0_13").expect("METALLB_0_13: see tests/run");
    load_programs(&folder, "quay.io/metallb", &format!("v{RELEASE}"));
    let operator = Operator::with_full_pool();

    operator.step("1. Prepare").unwrap();
    operator.step("2. Create").unwrap();
    operator.change_to_metallb();

    operator.return_to_ferrolb();
    operator.step("1. Prepare").unwrap();
    operator.change_to_metallb();
}
