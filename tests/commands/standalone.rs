//! `ferrolb standalone`, run as described in the README.

use std::fs::{self, Permissions};
use std::io::{BufRead as _, BufReader, Read};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

mod edits;
mod readme;

const FERROLB: &str = env!("CARGO_BIN_EXE_ferrolb");
const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/manifests/examples/standalone");

/// Runs a command as an unprivileged user.
const UNPRIVILEGED: [&str; 4] = [
    "setpriv",
    "--reuid=65534",
    "--regid=65534",
    "--clear-groups",
];

struct Running {
    child: Child,
    lines: Receiver<String>,
    /// The lines that `line` has not returned yet.
    left: Vec<String>,
}

impl Running {
    fn start(wrapper: &[&str], folder: &Path) -> Self {
        let words = [wrapper, &[FERROLB, "standalone"]].concat();
        Self::spawn(Command::new(words[0]).args(&words[1..]).arg(folder))
    }

    fn spawn(command: &mut Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = channel();
        read(child.stdout.take().unwrap(), sender.clone());
        read(child.stderr.take().unwrap(), sender);
        Self {
            child,
            lines,
            left: Vec::new(),
        }
    }

    /// Waits for a line with all these words. Services get their addresses in any order.
    fn line(&mut self, words: &[&str]) -> String {
        let is_it = |line: &String| words.iter().all(|word| line.contains(word));
        loop {
            if let Some(index) = self.left.iter().position(is_it) {
                return self.left.remove(index);
            }
            let line = self.lines.recv_timeout(Duration::from_secs(30));
            let line =
                line.unwrap_or_else(|_| panic!("no line with {words:?} in {:#?}", self.left));
            self.left.push(line);
        }
    }

    fn interrupt(mut self) {
        let id = Pid::from_raw(self.child.id().try_into().unwrap());
        kill(id, Signal::SIGINT).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(output: impl Read + Send + 'static, lines: Sender<String>) {
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            let _ = lines.send(line);
        }
    });
}

/// A copy of the example that every user can write.
fn example() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).unwrap();
    let services = Path::new(EXAMPLE).join("web.yaml");
    fs::copy(services, folder.path().join("web.yaml")).unwrap();
    // Readers of the README edit the example's own ConfigMap before they run the tests.
    let config = readme::block("kind: ConfigMap");
    fs::write(folder.path().join("config.yaml"), config).unwrap();
    folder
}

fn network_of(process: &str) -> u64 {
    fs::metadata(format!("/proc/{process}/ns/net"))
        .unwrap()
        .ino()
}

fn try_example(wrapper: &[&str]) {
    let folder = example();
    let mut running = Running::start(wrapper, folder.path());
    let client = running.line(&["nsenter"]);
    running.line(&["default/dns", "192.168.1.245"]);
    let mac = running.line(&["192.168.1.245 is at "]);
    running.line(&["default/web", "192.168.1.240"]);
    running.line(&["192.168.1.240 is at ", mac.rsplit(' ').next().unwrap()]);
    running.line(&["http://192.168.1.240:80/", "Hello"]);
    assert_ne!(
        network_of(&running.child.id().to_string()),
        network_of("self")
    );

    // The printed command works for the same user.
    let command = client.split_once(": ").unwrap().1;
    let command = command.replace("COMMAND", "curl -s -m 5 http://192.168.1.240/");
    let words: Vec<&str> = wrapper.iter().copied().chain(command.split(' ')).collect();
    let curl = Command::new(words[0]).args(&words[1..]).output().unwrap();
    assert!(
        String::from_utf8_lossy(&curl.stdout).contains("Hello"),
        "{curl:?}"
    );

    // An invalid manifest changes nothing.
    let web = folder.path().join("web.yaml");
    let manifests = fs::read_to_string(&web).unwrap();
    fs::write(&web, manifests.replace("port: 80", "port: http")).unwrap();
    running.line(&["web.yaml", "line 8"]);
    fs::write(
        &web,
        manifests
            .replace(".245", ".246")
            .replace("port: 80", "port: 8080"),
    )
    .unwrap();
    running.line(&["default/dns", "192.168.1.245"]);
    running.line(&["192.168.1.246 is at "]);
    running.line(&["http://192.168.1.240:8080/", "Hello"]);
    assert!(!running.left.concat().contains("192.168.1.240 is no longer"));
    running.interrupt();

    keeps_addresses_after_restart(wrapper, folder.path());
}

/// Services keep their addresses even if others are free.
fn keeps_addresses_after_restart(wrapper: &[&str], folder: &Path) {
    let web = folder.join("web.yaml");
    let manifests = fs::read_to_string(&web).unwrap();
    let any_address = manifests.replace("  loadBalancerIP: 192.168.1.246\n", "");
    assert_ne!(any_address, manifests);
    fs::write(&web, any_address).unwrap();
    let mut running = Running::start(wrapper, folder);
    running.line(&["default/dns", "192.168.1.246"]);
    running.interrupt();
}

#[test]
#[ignore = "needs root, to create network namespaces"]
fn example_works_as_root() {
    try_example(&["env"]);
}

mod needs_user_namespaces {
    use super::*;

    #[test]
    #[ignore = "needs root, to become an unprivileged user"]
    fn example_works_without_privileges() {
        try_example(&UNPRIVILEGED);
    }

    #[test]
    #[ignore = "needs root, to drop capabilities"]
    fn only_assigns_addresses_without_namespaces() {
        // As in a container: root in a user namespace that allows no further ones, without the capabilities for new networks and raw
        // sockets.
        let script = "echo 0 >/proc/sys/user/max_user_namespaces
        exec setpriv --bounding-set=-sys_admin,-net_admin,-net_raw --inh-caps=-all \"$@\"";
        let wrapper = [
            "unshare",
            "--user",
            "--map-root-user",
            "sh",
            "-c",
            script,
            "sh",
        ];
        let folder = example();
        let mut running = Running::start(&wrapper, folder.path());
        running.line(&["Nothing is announced"]);
        running.line(&["docker run --cap-add"]);
        running.line(&[FERROLB, folder.path().to_str().unwrap(), "--interface"]);
        assert!(!running.left.concat().contains("sudo"));
        running.line(&["default/dns", "192.168.1.245"]);
        running.line(&["default/web", "192.168.1.240"]);

        let web = folder.path().join("web.yaml");
        let manifests = fs::read_to_string(&web).unwrap();
        fs::write(&web, manifests.replace(".245", ".246")).unwrap();
        running.line(&["default/dns", "192.168.1.246"]);
        running.interrupt();
        keeps_addresses_after_restart(&wrapper, folder.path());
    }
}

#[test]
fn refuses_a_missing_folder() {
    let output = Command::new(FERROLB)
        .args(["standalone", "/nonexistent", "--interface", "lo"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("/nonexistent"));
}
