//! Helm removes a value that is set to `null`, together with its default. An empty key in a values file, such as `nodeSelector:`, is `null`.

use serde_json::{Value, json};

use super::{Objects, template};

/// MetalLB's chart 0.12.1 rejects `null` for these values.
const REQUIRED_BY_METALLB: [&str; 21] = [
    "rbac",
    "psp",
    "prometheus",
    "prometheus.serviceAccount",
    "prometheus.namespace",
    "prometheus.podMonitor",
    "prometheus.prometheusRule",
    "prometheus.prometheusRule.staleConfig",
    "prometheus.prometheusRule.configNotLoaded",
    "prometheus.prometheusRule.addressPoolExhausted",
    "prometheus.prometheusRule.addressPoolUsage",
    "prometheus.prometheusRule.bgpSessionDown",
    "controller",
    "controller.image",
    "controller.serviceAccount",
    "speaker",
    "speaker.image",
    "speaker.serviceAccount",
    "speaker.memberlist",
    "speaker.frr",
    "speaker.frr.enabled",
];

/// For these, MetalLB's chart renders an image without a name, which no node can pull.
const REPOSITORIES: [&str; 2] = ["controller.image.repository", "speaker.image.repository"];

/// Turns on the templates that the defaults leave out.
const ALL_FEATURES: &str = "prometheus.scrapeAnnotations=true,prometheus.serviceAccount=prometheus,prometheus.namespace=monitoring,\
    prometheus.podMonitor.enabled=true,prometheus.prometheusRule.enabled=true,speaker.frr.enabled=true";

/// The paths of all values, also of those that hold other values.
fn paths(prefix: &str, values: &Value) -> Vec<String> {
    let entries = values.as_object().into_iter().flatten();
    entries
        .flat_map(|(key, value)| {
            let path = format!("{prefix}{key}");
            [paths(&format!("{path}."), value), vec![path]].concat()
        })
        .collect()
}

fn render_without(path: &str) -> Result<Objects, String> {
    template(&["--set", ALL_FEATURES, "--set", &format!("{path}=null")])
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn each_value_may_be_null_as_in_metallbs_chart() {
    let defaults = include_str!("../../../../charts/ferrolb/values.yaml");
    let paths = paths("", &serde_yaml::from_str(defaults).unwrap());
    assert!(paths.len() > 150, "{paths:?}");
    let failures: Vec<String> = paths
        .iter()
        .filter(|path| !REQUIRED_BY_METALLB.contains(&path.as_str()))
        .filter(|path| !REPOSITORIES.contains(&path.as_str()))
        .filter_map(|path| Some(format!("{path}: {}", render_without(path).err()?)))
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn null_is_an_empty_map_or_false() {
    for (path, equivalent) in [
        ("speaker.nodeSelector", json!({})),
        ("controller.podAnnotations", json!({})),
        ("speaker.securityContext", json!({})),
        ("rbac.create", json!(false)),
        ("speaker.serviceAccount.create", json!(false)),
    ] {
        let value = format!("--set-json={path}={equivalent}");
        let expected = template(&["--set", ALL_FEATURES, &value]).unwrap();
        assert_eq!(render_without(path).unwrap(), expected, "{path}");
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn missing_repository_is_named() {
    for path in REPOSITORIES {
        let error = render_without(path).unwrap_err();
        assert!(error.contains(&format!("{path} is empty")), "{error}");
    }
}
