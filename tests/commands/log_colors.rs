//! The log of a component on a terminal.

#![cfg(target_os = "linux")]

use std::process::Command;

#[test]
fn log_has_colors_only_where_the_commands_have() {
    for (variables, has_colors) in [
        ("TERM=xterm", true),
        ("TERM=xterm NO_COLOR=1", false),
        ("TERM=dumb", false),
    ] {
        // Without a namespace, the controller logs an error and exits.
        let line = format!(
            "env -i {variables} '{}' controller",
            env!("CARGO_BIN_EXE_ferrolb")
        );
        let output = Command::new("script")
            .args(["-qc", &line, "/dev/null"])
            .output()
            .unwrap();
        let log = String::from_utf8(output.stdout).unwrap();
        assert!(log.contains("no namespace"), "{log}");
        assert_eq!(log.contains('\x1b'), has_colors, "{variables}: {log}");
    }
}
