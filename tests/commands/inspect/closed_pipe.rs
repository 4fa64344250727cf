//! A reader that closes the pipe, as `head` does, changes neither the work of a command nor its exit code.

use std::io::PipeWriter;

use super::drain::{ANNOTATION, announced_by, draining, leaving_connections};
use super::*;

fn closed_pipe() -> PipeWriter {
    std::io::pipe().unwrap().1
}

/// Runs a command whose standard output and standard error are both closed.
fn exit_code(cluster: &Cluster, args: &[&str]) -> Option<i32> {
    let (mut command, _folder) = cluster.command("default", args);
    command.stdout(closed_pipe()).stderr(closed_pipe());
    command.status().unwrap().code()
}

#[test]
fn exit_code_and_standard_error_stay_the_same() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("198.51.100.1"));
    cluster.report_error("speaker", "default/web", "address-outside-pools");
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    };
    let valid = file("valid", CONFIG);
    let invalid = file("invalid", &CONFIG.replace("layer2", "layer3"));
    let without_peers = file("without-peers", &CONFIG.replace("layer2", "bgp"));
    for (args, code) in [
        (&["status"][..], 1),
        (&["explain", "web"], 1),
        (&["preflight"], 1),
        (&["check", &valid], 0),
        (&["check", &invalid], 1),
        (&["check", "--strict", &without_peers], 1),
        (&["migrate", "convert", "-n", NAMESPACE, &valid], 0),
        (&["version"], 0),
    ] {
        let (mut command, _folder) = cluster.command("default", args);
        let output = command.stdout(closed_pipe()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}");
        assert_eq!(text(&output.stderr), text(&cluster.run(args).stderr));
        assert_eq!(exit_code(&cluster, args), Some(code), "{args:?}");
    }
}

#[test]
fn drain_still_waits_for_connections() {
    let cluster = leaving_connections(&[6]);
    assert_eq!(
        exit_code(&cluster, &["drain", "node-1", "--wait=1s"]),
        Some(1)
    );
}

#[test]
fn drain_that_loses_an_ip_is_still_undone() {
    let before = announced_by("layer2", &[1]);
    let mut after = announced_by("layer2", &[]);
    after.change_after(ANNOTATION, before.clone());
    let undo = after.successor.clone().unwrap();
    assert_eq!(
        exit_code(&draining(before, after), &["drain", "node-1"]),
        Some(2)
    );
    assert!(undo.is_active.load(Ordering::Relaxed));
}
