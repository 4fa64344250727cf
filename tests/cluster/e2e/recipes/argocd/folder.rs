//! An Application that prunes has installed MetalLB 0.12.1 from a folder in Git with `namespace.yaml` and `metallb.yaml`.
//! Those files need Kubernetes 1.24.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{APPLICATION, GUIDE, objects_out_of_sync, status};
use crate::manual::{Section, paste, run_commands};
use crate::recipes::operator::{METALLB_REGISTRY, Operator, POOL, block};
use crate::{LATER, apply, get, kubectl, lab, layer2_pool};

/// The Application's repository, and the namespace of the load balancer.
struct Folder {
    name: &'static str,
    namespace: &'static str,
}

impl Folder {
    fn path(&self) -> PathBuf {
        lab::run_dir().join("argocd/git").join(self.name)
    }

    /// The manual's commands, with this namespace.
    fn adapt(&self, commands: &str) -> String {
        commands.replace("-n metallb-system", &format!("-n {}", self.namespace))
    }

    fn install_metallb(&self) -> Operator {
        kubectl(&[&["delete", "--ignore-not-found"], &APPLICATION[..]].concat());
        Operator::start(|_| {
            let (name, namespace) = (self.name, self.namespace);
            std::fs::create_dir(self.path()).unwrap();
            std::fs::write(self.path().join("pools.yaml"), layer2_pool(POOL)).unwrap();
            run_commands(
                &self.path(),
                &format!(
                    r#"git init --quiet --initial-branch=main
                    cp "$METALLB/namespace.yaml" "$METALLB/metallb.yaml" .
                    sed -i -E 's|quay.io/metallb|{METALLB_REGISTRY}|; s/: metallb-system(,|$)/: {namespace}\1/' *.yaml"#
                ),
            );
            let application = json!({
                "apiVersion": "argoproj.io/v1alpha1", "kind": "Application", "metadata": {"name": "metallb", "namespace": "argocd"},
                "spec": {
                    "project": "default",
                    "source": {"repoURL": format!("git://127.0.0.1/{name}"), "path": ".", "targetRevision": "main"},
                    "destination": {"server": "https://kubernetes.default.svc", "namespace": namespace},
                    "syncPolicy": {"automated": {"prune": true, "selfHeal": true}},
                },
            });
            apply(&application.to_string());
            self.commit_and_roll_out();
        })
    }

    /// Commits all files, and returns the commit once Argo CD has seen it.
    fn commit(&self) -> String {
        let script = "git add --all
            git -c user.name=test -c user.email=test@example.com commit --quiet --message change
            git rev-parse HEAD";
        let commit = paste(&self.path(), script).unwrap();
        objects_out_of_sync();
        commit.trim().to_owned()
    }

    fn commit_and_roll_out(&self) {
        let commit = self.commit();
        let has_synced = || {
            let operation = status()["operationState"].take();
            (operation["phase"] == "Succeeded" && operation["syncResult"]["revision"] == *commit)
                .then_some(())
        };
        lab::wait_or_show("Argo CD has synced", 2 * LATER, has_synced, || {
            format!("{:#}", status())
        });
        for workload in ["deployment/controller", "daemonset/speaker"] {
            let rollout = ["rollout", "status", "--timeout=180s", "-n", self.namespace];
            kubectl(&[&rollout[..], &[workload]].concat());
        }
    }

    /// Puts FerroLB's `metallb.yaml` in place of MetalLB's, with the override for the replicas.
    fn write_first_change(&self, operator: &Operator) {
        let adapt_manifests = block("docs/replace-metallb.md", "In another namespace");
        let section = Section::of(GUIDE, "With manifests");
        let (namespace, folder) = (self.namespace, self.path());
        operator
            .paste(&format!(
                "namespace={namespace}\n{adapt_manifests}sed 's/replicas: 2/{}/' manifests/metallb.yaml >'{}/metallb.yaml'",
                section.command_in_row("a plain manifest"),
                folder.display(),
            ))
            .unwrap();
        let check = section.commands("--dry-run");
        paste(&folder, &check.replace("-k .", "-f metallb.yaml")).unwrap();
    }

    /// A namespace keeps its UID while it is being deleted.
    fn identities(&self) -> Vec<[Value; 2]> {
        let namespace = format!("namespace/{}", self.namespace);
        let objects = [
            &namespace,
            "configmap/config",
            "deployment/controller",
            "daemonset/speaker",
        ];
        objects
            .iter()
            .map(|object| {
                let metadata = get(&["-n", self.namespace, object])["metadata"].take();
                ["uid", "deletionTimestamp"].map(|field| metadata[field].clone())
            })
            .collect()
    }

    fn switch_and_go_back(&self) {
        let mut operator = self.install_metallb();
        let before = self.identities();
        operator.paste(&block(GUIDE, "1. Check")).unwrap();

        self.write_first_change(&operator);
        self.commit_and_roll_out();
        let second_change = Section::of(GUIDE, "4. Make the second change");
        operator
            .paste(&self.adapt(&second_change.commands("rollout status")))
            .unwrap();
        let remove_override = format!("cp manifests/metallb.yaml '{}'", self.path().display());
        operator.paste(&remove_override).unwrap();
        self.commit_and_roll_out();
        operator.paste(&second_change.blocks("sh")[0]).unwrap();
        operator.assert_switched(2);
        assert_eq!(self.identities(), before);

        operator.delete_pending_service();
        let going_back = Section::of(GUIDE, "Going back").blocks("sh");
        operator.paste(&going_back[0]).unwrap();
        run_commands(&self.path(), "git checkout HEAD~2 metallb.yaml");
        self.commit_and_roll_out();
        operator.paste(&going_back[1]).unwrap();
        operator.assert_metallb_runs();
        assert_eq!(self.identities(), before);
    }
}

#[test]
#[ignore = "needs the lab, Argo CD and METALLB: tests/run recipes argocd"]
fn own_namespace_file_keeps_the_namespace() {
    for namespace in ["metallb-system", "lb"] {
        let name = namespace;
        Folder { name, namespace }.switch_and_go_back();
    }
}

/// The control: against the guide's advice, the files lose their Namespace.
#[test]
#[ignore = "needs the lab, Argo CD and METALLB: tests/run recipes argocd"]
fn without_that_file_the_namespace_is_pruned() {
    let folder = Folder {
        name: "control",
        namespace: "metallb-system",
    };
    let operator = folder.install_metallb();
    folder.write_first_change(&operator);
    std::fs::remove_file(folder.path().join("namespace.yaml")).unwrap();
    folder.commit();
    lab::wait_for("the namespace is gone", 2 * LATER, || {
        lab::try_get(&["namespace", folder.namespace])
            .err()
            .filter(|error| error.contains("NotFound"))
    });
}
