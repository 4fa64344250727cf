//! A Secret that SOPS has encrypted is not checked only if a BGP peer names it. Any other belongs to an application.

use crate::folder::Folder;

const RESOURCES: &str = "apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec: {addresses: [192.0.2.0/28]}
";

pub(crate) const ENCRYPTED_SECRET: &str = "---
apiVersion: v1
kind: Secret
metadata: {name: admin, namespace: metallb-system}
type: kubernetes.io/basic-auth
stringData: {password: 'ENC[AES256_GCM,data:AA==,type:str]'}
sops: {version: 3.9.0}
";

/// A peer with this Secret, and a Secret `router` that is not encrypted.
fn peer(secret: &str) -> String {
    format!(
        "---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {{name: router}}
spec: {{myASN: 1, peerASN: 2, peerAddress: 192.0.2.99, passwordSecret: {{name: {secret}}}}}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {{name: all}}
---
apiVersion: v1
kind: Secret
metadata: {{name: router}}
type: kubernetes.io/basic-auth
stringData: {{password: example}}
"
    )
}

#[test]
fn encrypted_secret_fails_the_strict_check_only_if_a_peer_names_it() {
    for (peers, is_named) in [
        (peer("admin"), true),
        (String::new(), false),
        (peer("router"), false),
    ] {
        for secret in ["database/secret.yaml", "lb/secret.yaml", "secret.yaml"] {
            let folder = Folder::new(&[
                ("lb/resources.yaml", &format!("{RESOURCES}{peers}")),
                (secret, ENCRYPTED_SECRET),
            ]);
            for files in [".", &format!("lb/resources.yaml {secret}")] {
                let (code, output) = folder.run(&format!("check --strict {files}"));
                assert_eq!(
                    (code, output.contains("[not-checked]")),
                    (i32::from(is_named), is_named),
                    "{secret}"
                );
            }
        }
    }
}
