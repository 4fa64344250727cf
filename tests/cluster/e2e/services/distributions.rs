//! FerroLB's images in installations like those of distributions.

use serde_json::json;

use crate::lab::FERROLB;
use crate::problems::{assert_healthy, assert_status, ferrolb};
use crate::{
    ADDRESS, LATER, NATIVE, SOON, apply, apply_file, curl, fresh, get, ingress, install_manifest,
    kubectl, lab, ready_pods, service, stack, wait_for,
};

/// Applies the objects of a file, and deletes them when it is dropped.
struct Applied(&'static str);

impl Applied {
    fn new(path: &'static str) -> Self {
        apply_file(path);
        Self(path)
    }
}

impl Drop for Applied {
    fn drop(&mut self) {
        let _ = lab::try_run(
            "kubectl",
            &[
                "delete",
                "--ignore-not-found",
                "--cascade=foreground",
                "-f",
                self.0,
            ],
        );
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn advice_on_a_leftover_webhook_makes_pools_editable() {
    fresh();
    install_manifest(NATIVE);
    let _webhooks = Applied::new("tests/cluster/e2e/services/distributions/webhooks.yaml");
    let pool = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: new, namespace: metallb-system}
spec: {addresses: [172.30.0.195/32]}
";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pool).unwrap();
    let create = || {
        let path = file.path().to_str().unwrap();
        lab::try_run("kubectl", &["create", "--dry-run=server", "-f", path])
    };
    let names = || {
        let configuration = get(&[
            "validatingwebhookconfiguration",
            "validating-webhook-configuration",
        ]);
        let webhooks = configuration["webhooks"].as_array().unwrap().iter();
        webhooks
            .map(|webhook| webhook["name"].clone())
            .collect::<Vec<_>>()
    };
    let follow_advice = || {
        wait_for("the webhook blocks pools", SOON, || {
            create()
                .err()
                .filter(|error| error.contains("failed calling webhook"))
        });
        assert_status("leftover-webhook");
        let preflight = lab::try_run(FERROLB, &["preflight"]).unwrap_err();
        let status = ferrolb(&["status", "-o", "json"]);
        let mut problems = status["problems"].as_array().unwrap().iter();
        let problem = problems.find(|problem| problem["code"] == "leftover-webhook");
        let (_, command) = problem.unwrap()["fix"]
            .as_str()
            .unwrap()
            .split_once(": ")
            .unwrap();
        assert!(preflight.contains(command), "{preflight}");
        lab::run("sh", &["-c", command]);
        wait_for("pools can be created", SOON, || create().ok());
        assert_healthy();
    };
    follow_advice();
    assert_eq!(names(), ["widgets.example.com"]);

    // As MetalLB has left it, without the webhook of another controller.
    apply_file("tests/cluster/e2e/services/distributions/webhooks.yaml");
    let patch = json!({"webhooks": [{"name": "widgets.example.com", "$patch": "delete"}]});
    kubectl(&[
        "patch",
        "validatingwebhookconfiguration",
        "validating-webhook-configuration",
        "-p",
        &patch.to_string(),
    ]);
    follow_advice();
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn add_on_without_memberlist_is_ready_and_gets_no_advice_on_it() {
    fresh();
    kubectl(&[
        "delete",
        "-n",
        "metallb-system",
        "--cascade=foreground",
        "deployment/controller",
        "daemonset/speaker",
    ]);
    let _add_on = Applied::new("tests/cluster/e2e/services/distributions/add-on.yaml");
    wait_for("the add-on is ready", LATER, || {
        (ready_pods("app=add-on") == stack::nodes().count() + 1).then_some(())
    });
    apply(&service("next"));
    wait_for("a new Service gets an IP", SOON, || {
        ingress("default", "next").pop()
    });
    wait_for("the client is served", LATER, || curl(ADDRESS));
    assert_healthy();
    for command in ["preflight", "status"] {
        let output = wait_for(command, SOON, || lab::try_run(FERROLB, &[command]).ok());
        for advice in [
            "no-permission",
            "5 to 8 s",
            "fast-detection",
            "dead-nodes.yaml",
        ] {
            assert!(!output.contains(advice), "{output}");
        }
    }
}
