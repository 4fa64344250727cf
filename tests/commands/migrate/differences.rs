//! What works with FerroLB, and not with a release of MetalLB that accepts the custom resources.

use super::rejections::peer;
use super::services::{SERVICES, accept, service};
use super::*;

mod bgp;
mod cluster;

const EXTRAS: &str = "/api/v1/namespaces/metallb-system/configmaps/bgpextras";
const ROUTER: &str = "198.51.100.1";

const NATIVE: &str = "--target=0.16.2 --bgp-mode=native";
const FRR: &str = "--target=0.16.2 --bgp-mode=frr";
const FRR_K8S: &str = "--target=0.16.2 --bgp-mode=frr-k8s";
const ANY_MODE: &str = "--target=0.16.2";

const NODE_NAMES: [&str; 2] = ["near", "far"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Silent,
    Warning,
    Error,
}

fn web() -> Value {
    service(
        "web",
        "192.0.2.1",
        &json!({}),
        json!({"clusterIPs": ["10.96.0.1"]}),
    )
}

/// Both formats have the layer 2 pool, and the Service `web` has an IP. FerroLB's speakers run on the nodes `near` and `far`, and report
/// that both are connected to the pool and to [`ROUTER`].
fn with_config_map() -> Cluster {
    let nodes =
        NODE_NAMES.map(|name| json!({"metadata": {"name": name, "labels": {HOSTNAME: name}}}));
    let mut cluster = Cluster::new(&NODE_NAMES, &[])
        .with(NODES, json!({"items": nodes}))
        .with(SERVICES, json!({"items": [web()]}))
        .failing(EXTRAS, 404);
    for (index, name) in NODE_NAMES.into_iter().enumerate() {
        let metadata = json!({"namespace": "metallb-system", "name": name});
        let state = json!({
            "version": "0.1.0",
            "node": name,
            "connectedRanges": {"192.0.2.0/28": true},
            "connectedPeers": {format!("{ROUTER}:179"): true},
        });
        cluster = cluster
            .edit(PODS, |pods| pods["items"][index]["metadata"] = metadata)
            .with(&page(name, "state"), state);
    }
    cluster
}

/// The same after the migration to custom resources.
fn healthy() -> Cluster {
    with_config_map().failing(CONFIG_MAP, 404)
}

fn page(node: &str, name: &str) -> String {
    format!("{PODS}/{node}:7472/proxy/{name}")
}

impl Cluster {
    fn edit(mut self, path: &str, change: impl FnOnce(&mut Value)) -> Self {
        change(self.0.get_mut(path).unwrap());
        self
    }

    fn with_far_state(self, field: &str, value: Value) -> Self {
        self.edit(&page("far", "state"), |state| state[field] = value)
    }

    fn with_far_node(self, change: impl FnOnce(&mut Value)) -> Self {
        self.edit(NODES, |nodes| change(&mut nodes["items"][1]))
    }

    /// One eBGP peer at [`ROUTER`], with these further fields.
    fn with_router(self, fields: &Value) -> Self {
        self.with_peers(&[peer(ROUTER, fields)])
    }

    fn with_extras(self, text: &str) -> Self {
        self.with(EXTRAS, json!({"data": {"extras": text}}))
    }

    /// The speaker on `far` has this image, and serves no page, like that of MetalLB 0.16.
    fn with_far_image(self, image: &str) -> Self {
        self.edit(PODS, |pods| {
            pods["items"][1]["spec"]["containers"][0]["image"] = image.into()
        })
        .failing(&page("far", "state"), 400)
        .failing(&page("far", "metrics"), 400)
    }

    /// Checks the verdict of `verify`, that it reports nothing but `code`, and that `--allow` accepts an error. Returns standard error.
    #[track_caller]
    fn expect(&self, flags: &str, verdict: Verdict, code: &str) -> String {
        let args: Vec<&str> = ["verify", "--strict"]
            .into_iter()
            .chain(flags.split(' '))
            .collect();
        let (status, _, stderr) = self.migrate(&args);
        let problems: Vec<(Verdict, bool)> = stderr
            .lines()
            .filter_map(|line| {
                let verdict = match line.split(':').next()? {
                    "error" => Verdict::Error,
                    "warning" => Verdict::Warning,
                    _ => return None,
                };
                Some((verdict, line.ends_with(&format!("[{code}]"))))
            })
            .collect();
        let expected = Vec::from_iter((verdict != Verdict::Silent).then_some((verdict, true)));
        assert_eq!(problems, expected, "{flags}: {stderr}");
        assert_eq!(
            status,
            i32::from(verdict == Verdict::Error),
            "{flags}: {stderr}"
        );
        if code == "target-rejects" {
            assert!(!stderr.contains("--allow"), "{flags}: {stderr}");
        } else if verdict == Verdict::Error {
            assert_eq!(accept(self, &stderr).0, 0, "{flags}: {stderr}");
        }
        stderr
    }
}

#[track_caller]
fn assert_has(stderr: &str, parts: &[&str]) {
    for part in parts {
        assert!(stderr.contains(part), "{part}: {stderr}");
    }
}

#[test]
fn all_differences_are_warnings_while_a_later_metallb_runs() {
    let flags = json!(["--lb-class=a.b/c", "--watch-services-without-class"]);
    let cluster = healthy()
        .with_router(&json!({"sourceAddress": "198.51.100.9", "password": "two words"}))
        .with_extras("log stdout")
        .edit(PODS, |pods| {
            pods["items"][0]["spec"]["containers"][0]["args"] = flags
        });
    let command = [
        "verify",
        "--strict",
        "--target=0.16.2",
        "--bgp-mode=frr-k8s",
    ];
    for (image, is_ready, expected) in [
        ("quay.io/metallb/speaker:v0.16.2", true, 0),
        ("quay.io/metallb/speaker:v0.13.7", true, 0),
        ("quay.io/metallb/speaker@sha256:0123", true, 0),
        ("quay.io/metallb/speaker:v0.16.2", false, 1),
        ("quay.io/metallb/speaker:v0.12.1", true, 1),
        ("registry.example/metallb/speaker:v0.1.0", true, 1),
        ("registry.example/metallb/speaker:v0.2.0", true, 1),
        ("registry.example/ferrolb/metallb-speaker:stable", true, 1),
        ("registry.example/mirror/speaker:stable", true, 1),
    ] {
        let mut cluster = cluster.clone().with_far_image(image);
        if !is_ready {
            cluster = cluster.edit(PODS, |pods| pods["items"][1]["status"] = json!({}));
        }
        let (status, _, stderr) = cluster.migrate(&command);
        assert_eq!(status, expected, "{image}: {stderr}");
        assert_has(
            &stderr,
            &["sourceAddress", "white space", "bgpextras", "--lb-class"],
        );
    }
}

#[test]
fn advice_offers_no_target_that_has_a_difference() {
    let with_bfd = |cluster: Cluster| cluster.with_specs("bfdprofiles", &[json!({})]);
    let distant = healthy()
        .with_router(&json!({}))
        .with_far_state("connectedPeers", json!({format!("{ROUTER}:179"): false}));
    for (cluster, offer) in [
        (with_bfd(healthy()), Some("in frr or frr-k8s mode")),
        (
            healthy().with_router(&json!({"localASN": 3})),
            Some("in frr mode"),
        ),
        (
            with_bfd(healthy().with_extras("log stdout")),
            Some("in frr mode"),
        ),
        (with_bfd(distant), None),
    ] {
        let (status, _, stderr) =
            cluster.migrate(&["verify", "--target=0.16.2", "--bgp-mode=native"]);
        let offered = stderr
            .split_once("fix: choose MetalLB 0.16.2 ")
            .and_then(|(_, advice)| Some(advice.split_once(" (")?.0));
        assert_eq!((status, offered), (1, offer), "{stderr}");
        if offer.is_some() {
            cluster.expect(FRR, Verdict::Silent, "");
        }
    }
}

#[test]
fn advice_for_an_ignored_field_says_that_the_later_release_needs_a_change() {
    let prepending = healthy().with_specs("bgpadvertisements", &[json!({"asPathPrepend": 2})]);
    for (fields, needs_change) in [
        (json!({}), false),
        (json!({"sourceAddress": "198.51.100.9"}), true),
    ] {
        let stderr = prepending.clone().with_router(&fields).expect(
            "--target=0.16.1 --bgp-mode=frr",
            Verdict::Warning,
            "newer-field",
        );
        assert_eq!(
            stderr.contains("spec.sourceAddress"),
            needs_change,
            "{stderr}"
        );
    }
}

#[test]
fn convert_reports_no_difference() {
    let cluster = with_config_map()
        .with_extras("log stdout")
        .with_far_state("connectedRanges", json!({"192.0.2.0/28": false}));
    let command = ["convert", "--target=0.16.2", "--bgp-mode=native"];
    assert_eq!(
        cluster.migrate(&command),
        with_config_map().migrate(&command)
    );
}
