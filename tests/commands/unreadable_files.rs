//! `ferrolb check` on a folder with files that the user may not read.

#![cfg(target_os = "linux")]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

#[test]
fn only_an_unreadable_manifest_stops_the_check() {
    let folder = tempfile::tempdir().unwrap();
    let config = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.1/32]}]";
    fs::write(folder.path().join("config.yaml"), config).unwrap();
    for (name, code) in [("tls.key", 0), ("pools.yaml", 2)] {
        let path = folder.path().join(name);
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o000)).unwrap();
        let mut command = Command::new("setpriv");
        // root reads every file, unless it gives up its capabilities.
        if fs::read(&path).is_ok() {
            command.args(["--bounding-set=-all", "--inh-caps=-all"]);
        }
        let output = command
            .args([env!("CARGO_BIN_EXE_ferrolb"), "check"])
            .arg(folder.path())
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}
