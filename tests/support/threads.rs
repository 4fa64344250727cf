//! Takes the ability to start threads from a running process, as on a node without a free process ID.
//!
//! `RLIMIT_NPROC` works the same with cgroup v1 and v2. Root ignores that limit, so the process runs as another user.

use std::process::Command;
use std::time::Duration;

/// Runs the rest of the command line as `nobody`, with the capabilities of a speaker and access to the test's files.
pub(crate) const AS_NOBODY: [&str; 6] = [
    "setpriv",
    "--reuid=65534",
    "--regid=65534",
    "--clear-groups",
    "--inh-caps=+net_raw,+net_admin,+dac_override",
    "--ambient-caps=+net_raw,+net_admin,+dac_override",
];

/// By default, Tokio ends a blocking thread that has been idle for 10 s.
const IDLE: Duration = Duration::from_secs(12);

/// Lets the processes be idle, and then forbids further threads. They must have been started with [`AS_NOBODY`].
pub(crate) fn forbid_new(processes: &[u32]) {
    let prlimit = |arguments: &[&str]| {
        let output = Command::new(AS_NOBODY[0])
            .args(&AS_NOBODY[1..])
            .args(["prlimit", "--nproc=1"])
            .args(arguments)
            .output();
        output.unwrap().status.success()
    };
    assert!(prlimit(&["true"]));
    assert!(!prlimit(&["sh", "-c", "true & wait"]), "no effect");
    std::thread::sleep(IDLE);
    for process in processes {
        assert!(prlimit(&[&format!("--pid={process}")]));
    }
}
