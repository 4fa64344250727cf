//! No message shows a part of a BGP password.

use super::{INVALID, VALID, check};

#[test]
fn misplaced_password_is_rejected_and_not_shown() {
    let peers = |field: &str| {
        format!("peers: [{{my-asn: 1, {field}, peer-asn: 2, peer-address: 192.0.2.1}}]")
    };
    let resource = |field: &str| {
        format!(
            "apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {{name: router}}
spec: {{myASN: 1, {field}, peerASN: 2, peerAddress: 192.0.2.1}}"
        )
    };
    for (field, expected) in [
        ("password: a,hunter2", INVALID),
        ("password: a,b,hunter2", INVALID),
        ("passwordSecret: hunter2", INVALID),
        // Nothing else in the input is an error.
        ("password: 'a,hunter2'", VALID),
    ] {
        let values = format!("configInline:\n  {}", peers(field));
        for text in [peers(field), values, resource(field)] {
            for flags in [&[][..], &["--json"]] {
                let (code, output) = check(&text, flags);
                assert_eq!(code, expected, "{text}");
                assert!(!output.contains("hunter"), "{output}");
            }
        }
    }
    let (_, output) = check(&peers("password: a, hold-tiem: 9s"), &[]);
    assert!(output.contains("hold-tiem"), "{output}");
}
