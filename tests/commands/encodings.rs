//! Files that are not in plain UTF-8.

use std::fs;

use crate::folder::Folder;

const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]\n";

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
        (b"kind: Other\0\n".to_vec(), "NUL"),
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
