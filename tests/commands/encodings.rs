//! Files that are not in plain UTF-8.

use std::fs;

use crate::folder::Folder;

const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]\n";

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, ports: [{port: 80}]}
";

const RELEASE: &str = "\
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: lb}
spec: {chart: {spec: {chart: ferrolb}}}
";

/// The header of a file that git-crypt has locked, and some ciphertext.
const LOCKED: &[u8] = b"\0GITCRYPT\0\xd9\xa1\x12\x67\x0c\x96\x83\x13\xae\x2b\0\x40\xcf";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// A repository with valid pools, and this file in a subfolder.
fn repository(bytes: &[u8]) -> Folder {
    let folder = Folder::new(&[("a/pools.yaml", POOLS), ("b/other.yaml", "")]);
    fs::write(folder.path("b/other.yaml"), bytes).unwrap();
    folder
}

#[test]
fn undecodable_manifest_is_named_with_the_cause() {
    let with_mark = utf16(&format!("\u{feff}{POOLS}"), u16::to_le_bytes);
    for (bytes, cause) in [
        (utf16(POOLS, u16::to_le_bytes), "NUL"),
        (utf16(POOLS, u16::to_be_bytes), "NUL"),
        (utf16(SERVICE, u16::to_le_bytes), "NUL"),
        (utf16(RELEASE, u16::to_le_bytes), "NUL"),
        ([&with_mark[..], b"a"].concat(), "not UTF-16LE"),
        ([POOLS.as_bytes(), b"# \xe9\n"].concat(), "not UTF-8"),
    ] {
        let folder = repository(&bytes);
        for input in [".", "b", "b/other.yaml"] {
            let (code, output) = folder.run(&format!("check {input}"));
            assert_eq!(code, 2);
            for part in ["other.yaml", cause, "save it as UTF-8"] {
                assert!(output.contains(part), "{part}");
            }
        }
    }
}

#[test]
fn unrelated_file_with_nuls_is_an_error_only_if_it_is_named() {
    for bytes in [LOCKED, &utf16("kind: Other\n", u16::to_le_bytes)] {
        let folder = repository(bytes);
        fs::write(folder.path("a/beside-the-pools.yaml"), bytes).unwrap();
        for command in ["check --strict", "migrate convert"] {
            for input in [".", "a"] {
                let (code, output) = folder.run(&format!("{command} {input}"));
                assert_eq!((code, output.contains("UTF-8")), (0, false));
            }
        }
        for line in [
            "check b/other.yaml",
            "check . b/other.yaml",
            "migrate convert b/other.yaml",
        ] {
            let (code, output) = folder.run(line);
            assert!(code != 0 && output.contains("save it as UTF-8"));
        }
    }
}

#[test]
fn byte_order_mark_selects_the_encoding_and_binaries_are_skipped() {
    let text = format!("\u{feff}{POOLS}");
    for bytes in [
        text.clone().into_bytes(),
        utf16(&text, u16::to_le_bytes),
        utf16(&text, u16::to_be_bytes),
    ] {
        let folder = repository(&bytes);
        fs::write(folder.path("b/image.png"), b"PNG\0\0").unwrap();
        let (code, output) = folder.run("check --strict .");
        assert_eq!((code, output.matches(": valid").count()), (0, 2));
    }
}
