//! `ferrolb check` does not approve input in which it has checked neither pools nor a Service.

use serde_json::Value;

use crate::folder::Folder;

const VALUES: &str = "\
configInline:
  address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]
speaker: {logLevel: warn}
";

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, ports: [{port: 80}]}
";

/// Files for the load balancer whose pools are absent or cannot be read.
fn without_checked_pools() -> [String; 5] {
    [
        VALUES.replace("configInline", "configinline"),
        VALUES.replace("192.0.2.64/27", "$RANGE"),
        VALUES.replace("192.0.2.64/27", "'{{ .Values.range }}'"),
        "speaker: {logLevel: warn}\n".to_owned(),
        "address-pools: []\n".to_owned(),
    ]
}

#[test]
fn input_without_checked_pools_and_services_fails() {
    for text in without_checked_pools() {
        let folder = Folder::new(&[("values.yaml", &text)]);
        for input in ["values.yaml", ".", "- < values.yaml"] {
            let (code, output) = folder.run(&format!("check {input}"));
            assert_eq!((code, output.contains("[no-config]")), (1, true), "{text}");
        }
        let (_, json) = folder.run("check -o json values.yaml");
        let report: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(report["valid"], false, "{text}");
    }
}

#[test]
fn partly_checked_repository_passes_without_strict() {
    for text in without_checked_pools() {
        for checked in [VALUES, SERVICE] {
            let folder = Folder::new(&[("a/values.yaml", &text), ("b/lb.yaml", checked)]);
            assert_eq!(folder.run("check .").0, 0, "{text}{checked}");
        }
    }
}
