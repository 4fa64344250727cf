//! `kubectl apply` accepts a key that occurs twice, and uses its last value.

use super::folder::Folder;
use super::{INVALID, VALID, check};

const CONFIG_MAP: &str = "apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.1-192.0.2.9]}]
";

#[test]
fn duplicate_in_a_workload_is_a_warning() {
    let speaker = "kind: DaemonSet
metadata: {name: speaker, namespace: metallb-system}
spec: {template: {spec: {tolerations: [], tolerations: []}}}
";
    for folder in [
        Folder::new(&[("config.yaml", CONFIG_MAP), ("speaker.yaml", speaker)]),
        Folder::new(&[("all.yaml", format!("{speaker}---\n{CONFIG_MAP}"))]),
    ] {
        let (code, output) = folder.check("", &[]);
        assert!(
            code == VALID && output.contains("[duplicate-key]"),
            "{output}"
        );
        let (code, output) = folder.convert("");
        assert!(
            code == VALID && output.contains("IPAddressPool"),
            "{output}"
        );
    }
}

#[test]
fn last_value_of_a_service_is_checked() {
    let (inside, outside) = ("192.0.2.1", "198.51.100.1");
    for (first, last, expected) in [(outside, inside, VALID), (inside, outside, INVALID)] {
        let text = format!("{CONFIG_MAP}---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{loadBalancerIP: {first}, loadBalancerIP: {last}, type: LoadBalancer, ports: [{{port: 80}}]}}");
        let (code, output) = check(&text, &[]);
        assert_eq!(code, expected, "{output}");
        assert_eq!(
            output.contains("spec.loadBalancerIP"),
            code == INVALID,
            "{output}"
        );
    }
}

#[test]
fn duplicate_in_a_custom_resource_is_an_error() {
    let pool = "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec: {addresses: [192.0.2.1/32], addresses: [192.0.2.2/32]}";
    assert_eq!(check(pool, &[]).0, INVALID);
}
