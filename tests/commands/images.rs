//! The binary under the names that it has in the images.

#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

const COMPONENTS: [&str; 2] = ["controller", "speaker"];

/// The exit code, standard output and standard error of the binary when it is called `name`.
fn run_with(name: &str, args: &[&str], stdin: Stdio) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .arg0(format!("/{name}"))
        .args(args)
        .env_clear()
        .stdin(stdin)
        .output()
        .unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code(), stdout, stderr)
}

fn run(name: &str, args: &[&str]) -> (Option<i32>, String, String) {
    run_with(name, args, Stdio::null())
}

#[test]
fn each_command_runs_as_with_ferrolb() {
    let (_, help, _) = run("ferrolb", &["--help"]);
    let commands: Vec<&str> = help
        .lines()
        .skip_while(|line| *line != "Commands:")
        .skip(1)
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|command| !command.is_empty() && !COMPONENTS.contains(command))
        .collect();
    assert!(
        commands.contains(&"migrate") && commands.contains(&"help"),
        "{help}"
    );
    for name in COMPONENTS {
        for command in &commands {
            let args = [command, "--help"];
            assert_eq!(run(name, &args), run("ferrolb", &args), "{name} {command}");
        }
    }
}

#[test]
fn config_map_on_standard_input_is_converted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let pools = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]";
    fs::write(&file, pools).unwrap();
    for name in COMPONENTS {
        let stdin = File::open(&file).unwrap().into();
        let (code, stdout, stderr) = run_with(name, &["migrate", "convert", "-"], stdin);
        assert_eq!(code, Some(0), "{stdout}{stderr}");
        assert!(stdout.contains("kind: IPAddressPool"), "{stdout}");
    }
}

#[test]
fn other_arguments_start_the_program_of_that_name() {
    for (name, args) in [
        ("speaker", &["speaker", "--port=7472"][..]),
        ("speaker", &["controller"]),
        ("controller", &["controller"]),
    ] {
        // Without a namespace, a component logs an error and exits.
        let (code, log, _) = run(name, args);
        assert_eq!((code, log.starts_with('{')), (Some(1), true), "{log}");
    }
    for (name, args) in [
        ("controller", ["-namespace", "plan", "-h"]),
        ("controller", ["--namespace", "plan", "-h"]),
        ("speaker", ["-node-name", "vip", "-h"]),
    ] {
        let (_, _, usage) = run(name, &args);
        assert!(usage.starts_with(&format!("Usage of /{name}:")), "{usage}");
    }
    let (_, stdout, _) = run("cp-tool", &["version"]);
    assert!(!stdout.contains("ferrolb"), "{stdout}");
}
