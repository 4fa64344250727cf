//! `ferrolb check` does not approve input in which it has checked neither a configuration nor a Service.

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

const PEERS: &str = "peers: [{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1}]\n";

const BGP_PEER: &str = "\
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: router}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1}
";

const POOL: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec: {addresses: [192.0.2.64/27]}
";

const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: other}}\n";

/// Files for the load balancer whose configuration is absent or cannot be read.
fn without_checked_configuration() -> [String; 6] {
    [
        VALUES.replace("configInline", "configinline"),
        VALUES.replace("192.0.2.64/27", "$RANGE"),
        VALUES.replace("192.0.2.64/27", "'{{ .Values.range }}'"),
        "speaker: {logLevel: warn}\n".to_owned(),
        "configInline: {}\nspeaker: {logLevel: warn}\n".to_owned(),
        format!("{}---\n{SECRET}", POOL.replace("192.0.2.64/27", "$RANGE")),
    ]
}

#[test]
fn input_without_checked_configuration_and_services_fails() {
    for text in without_checked_configuration() {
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
fn valid_configuration_without_pools_passes_without_strict() {
    for text in [
        PEERS,
        BGP_PEER,
        "address-pools: []\n",
        "configInline: {address-pools: []}\n",
    ] {
        let folder = Folder::new(&[("lb.yaml", text)]);
        for input in ["lb.yaml", ".", "- < lb.yaml"] {
            let (code, output) = folder.run(&format!("check {input}"));
            assert_eq!((code, output.contains("not checked")), (0, true), "{text}");
            assert_eq!(folder.run(&format!("check --strict {input}")).0, 1);
        }
        let (_, json) = folder.run("check -o json lb.yaml");
        let report: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(report["valid"], true, "{text}");
    }
}

#[test]
fn valid_custom_resource_beside_a_skipped_one_passes_without_strict() {
    // Repositories rarely contain plain Secrets.
    let with_secret = BGP_PEER.replace("myASN", "passwordSecret: {name: sealed}, myASN");
    let with_variable = POOL.replace("192.0.2.64/27", "$RANGE");
    for (pool, peer) in [(POOL, &*with_secret), (&*with_variable, BGP_PEER)] {
        let folder = Folder::new(&[("pool.yaml", pool), ("peer.yaml", peer)]);
        let (code, output) = folder.run("check .");
        assert_eq!((code, output.contains("[not-checked]")), (0, true));
        assert_eq!(folder.run("check --strict .").0, 1);
    }
}

#[test]
fn partly_checked_repository_passes_without_strict() {
    for text in without_checked_configuration() {
        for checked in [VALUES, SERVICE] {
            let folder = Folder::new(&[("a/values.yaml", &text), ("b/lb.yaml", checked)]);
            assert_eq!(folder.run("check .").0, 0, "{text}{checked}");
        }
    }
}
