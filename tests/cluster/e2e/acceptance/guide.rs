//! Runs the commands of `docs/replace-*.md`, from MetalLB 0.12 on Kubernetes 1.24 to custom resources on 1.25, with open connections
//! and with applications that are parked or broken. Then it begins again with MetalLB on 1.25, and goes back from a failed migration.
//!
//! Helm 3 installs MetalLB's chart, and Helm 4 runs the guide.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

pub(crate) mod applications;
mod backup;
mod edits;
mod metallb;
mod migration;
mod page;
mod second_switch;
mod untidy;

use std::path::Path;

use tempfile::TempDir;

use self::metallb::{StoredRelease, install_metallb, install_metallb_0_9, uninstall};
use self::page::{CHECK_EXIT_CODE, Method, SPECIAL_CASES, UPGRADE, blocks_of, in_one_step};
use super::long_lived::Load;
use super::{echo, ips_announced_by, long_lived};
use crate::manual::{run_commands, shell};
use crate::metallb::ControllerPods;
use crate::routers::{NODES, Router};
use crate::{
    LATER, addresses, apply, ingress, kubectl, lab, lab_command, ready_pods, service, stack,
    wait_for,
};

const CHECK: &str = "1. Check";
const SWITCH: &str = "2. Switch";
const BACK: &str = "Going back";

const BGP_IP: &str = "198.51.100.1";

/// The open connections that survive a step, according to the manual.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keeps {
    Nothing,
    Layer2,
    All,
}

/// After an upgrade, kube-controller-manager is Ready before it leads again, and an evicted pod stays an endpoint until then.
fn wait_for_controller_manager() {
    // This Deployment has no pods, so the rollout ends as soon as the change is observed.
    kubectl(&["rollout", "restart", "deployment/parked"]);
    kubectl(&["rollout", "status", "deployment/parked", "--timeout=300s"]);
}

/// A cluster with Services, and the operator's working folder.
struct Journey {
    method: Method,
    folder: TempDir,
    layer2_ips: Vec<String>,
    addresses: Vec<Vec<String>>,
}

impl Journey {
    /// `install` gets the working folder.
    fn start(method: Method, install: impl FnOnce(&Path)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let manifests = lab::root().join("manifests");
        std::os::unix::fs::symlink(manifests, folder.path().join("manifests")).unwrap();
        install(folder.path());
        echo::start_servers();
        // A controller that assigned the IP of `automatic` again would choose the lower one, which `deleted` has left.
        for name in ["deleted", "automatic"] {
            apply(&service(name).replace("nginx", "echo").replace("80", "7"));
            wait_for("the Service has an IP", LATER, || {
                ingress("default", name).pop()
            });
        }
        kubectl(&["delete", "service", "deleted"]);
        let layer2_ips: Vec<String> = stack::nodes()
            .map(|node| ips_announced_by(node).next().unwrap())
            .collect();
        for ip in layer2_ips.iter().map(String::as_str).chain([BGP_IP]) {
            echo::serve(ip, "Cluster");
        }
        applications::create();
        untidy::create();
        Self {
            method,
            folder,
            layer2_ips,
            addresses: addresses(),
        }
    }

    fn run(&self, commands: &str) {
        run_commands(self.folder.path(), commands);
    }

    /// Runs commands as a terminal does, which goes on after a failure. Returns their output, as an error if the last one fails.
    fn paste(&self, commands: &str) -> Result<String, String> {
        let script = format!("set +e; exec 2>&1\n{commands}");
        let result = shell(self.folder.path(), &script).output().unwrap();
        let output = String::from_utf8_lossy(&result.stdout).into_owned();
        print!("{output}");
        if result.status.success() {
            Ok(output)
        } else {
            Err(output)
        }
    }

    /// The images and the configuration in the cluster, and the operator's saved files.
    fn configuration(&self) -> String {
        let script = r#"set +e
            show() { kubectl get -n metallb-system "${@:2}" -o "jsonpath={range .items[*]}{.metadata.name} $1{'\n'}{end}"; }
            show '{..image} {.spec.replicas} {.data.config}' deployments,daemonsets,configmaps
            show '{.spec} {.metadata.labels}' ipaddresspools,l2advertisements,bgpadvertisements,bgppeers
            show '{.data}' secrets --field-selector=type=kubernetes.io/basic-auth
            cat announced.txt values*.yaml configmap*.yaml resources.yaml"#;
        let output = shell(self.folder.path(), script).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Pastes commands that may fail. Returns their output if they do.
    fn assert_changes_nothing(&self, commands: &str) -> Option<String> {
        println!("== these commands must change nothing:\n{commands}");
        let before = (self.configuration(), addresses());
        let result = self.paste(commands);
        assert_eq!((self.configuration(), addresses()), before);
        result.err()
    }

    fn assert_stops(&self, commands: &str) -> String {
        self.assert_changes_nothing(commands)
            .expect("the commands fail")
    }

    /// The commands below a heading of the guide for this kind of installation.
    fn commands(&self, heading: &str) -> String {
        self.commands_on(self.method.guide(), heading)
    }

    fn commands_on(&self, page: &str, heading: &str) -> String {
        blocks_of(page, heading, self.method).concat()
    }

    fn blocks_for_going_back(&self) -> Vec<String> {
        let mut blocks = blocks_of(self.method.guide(), BACK, self.method);
        // The operator only reads the diff, whose exit code is 1.
        blocks.retain(|block| !block.starts_with("kubectl diff"));
        if stack::minor_version() >= 25 {
            blocks[0] = blocks[0].replace("helm upgrade", "helm upgrade --set psp.create=false");
        }
        blocks
    }

    /// Returns to MetalLB's images and RBAC, and stays there if the commands are repeated.
    fn go_back_to_metallb(&self) {
        let commands = self.blocks_for_going_back().concat();
        self.during(Keeps::Nothing, "to MetalLB", || self.run(&commands));
        assert_eq!(self.assert_changes_nothing(&commands), None);
        let configuration = self.configuration();
        for workload in ["/metallb/controller:v0.12.1 1", "/metallb/speaker:v0.12.1"] {
            assert!(configuration.contains(workload), "{configuration}");
        }
        let roles = kubectl(&["get", "roles", "-n", "metallb-system", "-o", "yaml"]);
        assert!(!roles.contains("ferrolb-"), "{roles}");
    }

    fn assert_served(&self) {
        assert_eq!(addresses(), self.addresses);
        for ip in &self.layer2_ips {
            echo::wait_until_reachable(ip);
        }
        applications::wait_until_single_pod_serves();
        untidy::wait_until_served();
    }

    /// Checks that no IP changes, that all Services accept connections afterwards, and that the open ones survive as promised.
    fn during(&self, keeps: Keeps, case: &str, action: impl FnOnce()) {
        println!("== {case}");
        let ips: Vec<&str> = self.layer2_ips.iter().map(String::as_str).collect();
        let mut bgp = None;
        let layer2 = long_lived::during_with(Load::Light, &ips, |_| {
            bgp = Some(long_lived::during_with(Load::Light, &[BGP_IP], |_| {
                action()
            }));
        });
        self.assert_served();
        let outcomes = [("layer 2", layer2), ("BGP", bgp.unwrap())];
        let promises = [keeps != Keeps::Nothing, keeps == Keeps::All];
        for ((protocol, outcome), is_promised) in outcomes.into_iter().zip(promises) {
            match outcome.all_survive() {
                Ok(()) => println!("{protocol}: all open connections have survived"),
                Err(loss) if is_promised => panic!("{case}: {protocol}: {loss}"),
                Err(loss) => println!("{protocol}: {loss}"),
            }
        }
    }

    fn take(&self, keeps: Keeps, case: &str, commands: &str) {
        self.during(keeps, case, || self.run(commands));
    }

    /// Step 1, whose `preflight` must end with the commands of `switch`. Returns the output.
    fn check(&self, switch: &str) -> String {
        let check = self.commands(CHECK);
        let mut output = String::new();
        self.during(Keeps::All, CHECK, || output = self.paste(&check).unwrap());
        let printed: String = output
            .split_inclusive('\n')
            .filter_map(|line| line.strip_prefix("    "))
            .chain([CHECK_EXIT_CODE])
            .collect();
        let switch = if metallb::is_real() {
            switch.to_owned()
        } else {
            in_one_step(switch)
        };
        let saves = printed.strip_suffix(&switch).expect(&output).trim_end();
        // With `--values`, `preflight` leaves out the command that saves the values.
        let expected: String = check
            .split_inclusive('\n')
            .filter(|line| !line.contains("helm get values"))
            .collect();
        assert!(!saves.is_empty() && expected.starts_with(saves), "{output}");
        output
    }

    /// Drains the node that is hardest to drain. The guide promises no open connection there.
    fn drain_and_undo(&self) {
        wait_for_controller_manager();
        let node = applications::node_of_single_pod();
        for heading in ["Drain each node", "Undo the drain"] {
            println!("== {heading}");
            let commands = self.commands_on(UPGRADE, heading);
            self.run(&format!("node={node}\n{commands}"));
            self.assert_served();
        }
    }

    /// Replaces a MetalLB that has stayed through the upgrade of Kubernetes, and goes back.
    fn begin_again_on_1_25(&self, release: Option<&StoredRelease>) {
        uninstall(self.method);
        install_metallb(self.method, self.folder.path());
        if let Some(release) = release {
            release.restore();
        }
        edits::add_pool(self, edits::FIRST_POOL);
        echo::wait_until_reachable(edits::FIRST_POOL.1);
        untidy::create();
        self.assert_served();
        let switch = self.commands(match self.method {
            Method::Manifests => SWITCH,
            Method::Helm => "If Helm names PodSecurityPolicy",
        });
        // These values belong to the former release.
        self.run("rm -f values.yaml");
        edits::update_values(self);
        if self.method == Method::Helm {
            let ordinary = self.commands(SWITCH);
            self.check(&(ordinary.replace(CHECK_EXIT_CODE, "") + &switch));
            let error = self.assert_stops(&ordinary);
            assert!(error.contains("PodSecurityPolicy"), "{error}");
        } else {
            self.check(&switch);
        }
        let steps = self.commands(CHECK) + &switch;
        if self.method == Method::Helm {
            self.assert_stops(&steps.replace(".tgz", "-not-built.tgz"));
            self.run("helm get values -n metallb-system metallb");
            // This attempt deletes the release's history, so that only the file has the values.
            let interrupted = steps.replace("helm upgrade", "false");
            self.assert_stops(&interrupted);
            self.assert_stops(&interrupted);
        }
        self.take(Keeps::Nothing, "switch on 1.25", &switch);
        assert_eq!(self.assert_changes_nothing(&steps), None);
        echo::wait_for_handover(true);
        backup::uninstall_and_restore(self);
        migration::break_services_and_go_back(self);
        self.go_back_to_metallb();
        second_switch::remove_leftovers(self);
    }

    /// Later upgrades must not bring the ConfigMap back, wherever they take the values from.
    fn upgrade_release_again(&self) {
        for values in [
            "--reuse-values",
            "--reset-then-reuse-values",
            "-f values.yaml",
        ] {
            self.run(&format!(
                "helm upgrade -n metallb-system metallb ferrolb-*.tgz {values}"
            ));
            assert_eq!(
                kubectl(&[
                    "get",
                    "configmap/metallb",
                    "-n",
                    "metallb-system",
                    "--ignore-not-found"
                ]),
                ""
            );
            self.run("ferrolb status | grep '^configuration *custom resources'");
        }
    }
}

#[test]
#[ignore = "needs the lab with Kubernetes 1.24, FRR and UPGRADE_TO: tests/run guide"]
fn works_with_manifests() {
    follow_guide(Method::Manifests);
}

#[test]
#[ignore = "needs the lab with Kubernetes 1.24, FRR, helm and UPGRADE_TO: tests/run guide"]
fn works_with_helm() {
    follow_guide(Method::Helm);
}

#[test]
#[ignore = "needs the lab with Kubernetes 1.24, FRR and METALLB_0_9"]
fn replaces_all_speakers_of_metallb_0_9_at_once() {
    let folder = std::env::var("METALLB_0_9")
        .expect("METALLB_0_9: a folder with controller, speaker and metallb.yaml of MetalLB 0.9");
    let _router = Router::start();
    let journey = Journey::start(Method::Manifests, |_| install_metallb_0_9(&folder));
    // `status` rightly warns of this annotation, which only the migration's repairs would remove.
    kubectl(&[
        "annotate",
        "service/new-prefix",
        "metallb.io/loadBalancerIPs-",
    ]);
    let switch = journey.commands_on(SPECIAL_CASES, "From MetalLB 0.10");
    let preflight = journey.check(&switch);
    assert!(preflight.contains("warning[older-election]"), "{preflight}");
    let mut controller_pods = ControllerPods::watch();
    journey.take(Keeps::Nothing, SWITCH, &switch);
    controller_pods.assert_none_created();
    assert_eq!(ready_pods("component=controller"), 2);
    applications::assert_only_broken_one_is_reported();
}

fn follow_guide(method: Method) {
    let later = std::env::var("UPGRADE_TO").expect("UPGRADE_TO: a release of Kubernetes 1.25");
    assert_eq!(stack::minor_version(), 24);
    lab_command("kubeadm", &["images", &later]);
    let router = Router::start();
    let mut journey = Journey::start(method, |folder| install_metallb(method, folder));
    let release = (method == Method::Helm).then(StoredRelease::read);

    edits::add_pool(&journey, edits::FIRST_POOL);
    edits::use_first_pool(&mut journey);
    edits::update_values(&journey);

    let switch = journey.commands(SWITCH);
    let preflight = journey.check(&switch);
    assert_eq!(
        preflight.contains("warning[class-not-handled]"),
        metallb::is_real()
    );
    let only_images = journey.commands_on(SPECIAL_CASES, "Alternative");
    let steps = [("only the images", only_images), (SWITCH, switch)];
    // Each of these steps can start from MetalLB.
    for (case, commands) in &steps {
        journey.take(Keeps::Nothing, case, commands);
        journey.go_back_to_metallb();
        second_switch::remove_leftovers(&journey);
    }
    for (case, commands) in &steps {
        journey.take(Keeps::Nothing, case, commands);
    }
    echo::wait_for_handover(true);

    journey.take(
        Keeps::Layer2,
        "before the upgrade",
        &journey.commands_on(UPGRADE, "Before"),
    );
    journey.during(Keeps::Layer2, "kubeadm upgrade", || {
        lab_command("kubeadm", &["upgrade", &later]);
    });
    journey.drain_and_undo();
    journey.take(
        Keeps::Layer2,
        "after the upgrade",
        &journey.commands_on(UPGRADE, "After"),
    );

    router.wait_for_next_hops(BGP_IP, LATER, &NODES);
    let (sessions, origins) = (router.sessions_opened(), router.origins(BGP_IP));
    journey.during(Keeps::All, "migration: repairs", || {
        migration::repair_services(&journey)
    });
    journey.during(Keeps::All, "migration: forward", || {
        migration::switch(&journey)
    });
    journey.during(Keeps::All, "migration: back", || {
        migration::go_back(&journey)
    });
    journey.during(Keeps::All, "migration: forward again", || {
        migration::switch(&journey)
    });
    if method == Method::Helm {
        journey.during(Keeps::All, "migration: later upgrades", || {
            journey.upgrade_release_again()
        });
    }
    assert_eq!(router.sessions_opened(), sessions);
    // Whether a change of ORIGIN resets the connections depends on the order in which the speakers make it.
    assert_eq!(router.origins(BGP_IP), origins);
    router.wait_for_next_hops(BGP_IP, LATER, &NODES);

    applications::assert_only_broken_one_is_reported();
    backup::uninstall_and_restore(&journey);
    second_switch::after_rollback_and_edit(&journey);
    router.wait_for_next_hops(BGP_IP, LATER, &NODES);

    journey.begin_again_on_1_25(release.as_ref());
}
