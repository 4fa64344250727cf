//! The block "Check layer 2", pasted into the interactive shell of a client. The tests here need only network namespaces.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::guides::{LEAVE, commands};
use crate::namespace::Namespace;

/// Neither shell reads the machine's startup files.
pub(super) const SHELLS: [&str; 2] = ["bash --norc --noediting -i", "zsh -f +Z -is"];

const BEFORE: &str = "replies-before.txt";

/// A shell in a network namespace, with a folder that has `announced.txt`.
pub(super) struct Client {
    namespace: String,
    shell: String,
    folder: TempDir,
}

/// What one run of the block has printed.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Outcome {
    pub(super) replying: Vec<String>,
    pub(super) not_checked: Vec<String>,
    pub(super) lost: Vec<String>,
    pub(super) verdict: Verdict,
}

#[derive(Debug, Default, PartialEq)]
pub(super) enum Verdict {
    Saved,
    Passed,
    #[default]
    Failed,
}

impl Outcome {
    pub(super) fn new(verdict: Verdict, [replying, not_checked, lost]: [&[&str]; 3]) -> Self {
        let owned = |entries: &[&str]| entries.iter().map(ToString::to_string).collect();
        Self {
            replying: owned(replying),
            not_checked: owned(not_checked),
            lost: owned(lost),
            verdict,
        }
    }

    fn parse(output: &str) -> Self {
        let after = |prefix: &str| {
            output
                .lines()
                .filter_map(|line| line.strip_prefix(prefix))
                .map(str::to_owned)
                .collect()
        };
        let verdict = match output.lines().rev().collect::<Vec<_>>()[..] {
            ["exit code 0", last, ..] if last.starts_with("Saved") => Verdict::Saved,
            ["exit code 0", last, ..] if last.starts_with("OK") => Verdict::Passed,
            [code, ..] if code.starts_with("exit code ") && code != "exit code 0" => {
                Verdict::Failed
            }
            _ => panic!("the block has no verdict, or has closed the shell: {output}"),
        };
        Self {
            replying: output
                .lines()
                .filter(|line| line.starts_with("default/"))
                .map(str::to_owned)
                .collect(),
            not_checked: after("not checked: "),
            lost: after("error: no longer replies: "),
            verdict,
        }
    }
}

impl Client {
    pub(super) fn new(namespace: &str, shell: &str, announced: &str) -> Self {
        let client = Self {
            namespace: namespace.to_owned(),
            shell: shell.to_owned(),
            folder: tempfile::tempdir().unwrap(),
        };
        fs::write(client.file("announced.txt"), announced).unwrap();
        client
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    #[expect(clippy::print_stdout, reason = "the block's output is of interest")]
    pub(super) fn check(&self) -> Outcome {
        // In a session of its own, the shell does not take over the terminal of the tests.
        let mut shell = Command::new("setsid")
            .args(["--wait", "ip", "netns", "exec", &self.namespace])
            .args(self.shell.split(' '))
            .current_dir(self.folder.path())
            .env("HISTFILE", "/dev/null")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let input = commands(LEAVE, "Check layer 2") + "echo exit code $?\n";
        let mut stdin = shell.stdin.take().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        drop(stdin);
        let output = String::from_utf8(shell.wait_with_output().unwrap().stdout).unwrap();
        println!("Check layer 2, in {}:\n{output}", self.shell);
        Outcome::parse(&output)
    }
}

const IPV4: &str = "default/web 192.0.2.10";
const IPV6: &str = "default/web 2001:db8::10";
/// Its line begins with that of [`IPV4`].
const STABLE: &str = "default/web 192.0.2.100";
const ROUTED: &str = "default/routed 198.51.100.1";

/// A client, and a server that has the IPs of all entries and ignores ping. The server is also the client's router.
fn link() -> [Namespace; 2] {
    let [client, server] = ["client", "server"].map(Namespace::new);
    let peer = &server.name;
    client.ip(&format!("link add eth0 type veth peer eth0 netns {peer}"));
    for (host, addresses) in [
        (&client, "192.0.2.200/24 2001:db8::200/64"),
        (
            &server,
            "192.0.2.1/24 2001:db8::1/64 192.0.2.10 192.0.2.100 2001:db8::10 198.51.100.1",
        ),
    ] {
        host.ip("link set eth0 up");
        for address in addresses.split(' ') {
            host.ip(&format!("address add {address} dev eth0"));
        }
    }
    client.ip("route add default via 192.0.2.1");
    // Entries stay REACHABLE until the test ends.
    for family in ["ipv4", "ipv6"] {
        let sysctl = format!("net/{family}/neigh/eth0/base_reachable_time_ms");
        client.write(&sysctl, "3600000");
    }
    server.write("net/ipv4/icmp_echo_ignore_all", "1");
    server.write("net/ipv6/icmp/echo_ignore_all", "1");
    [client, server]
}

fn announced() -> String {
    [IPV4, IPV6, STABLE, ROUTED].join("\n")
}

#[test]
#[ignore = "needs root and zsh: tests/run recipes leave"]
fn silent_ip_fails_each_later_run_although_it_is_cached() {
    for shell in SHELLS {
        let [host, server] = link();
        let client = Client::new(&host.name, shell, &announced());
        let healthy = |verdict| Outcome::new(verdict, [&[IPV4, IPV6, STABLE], &[ROUTED], &[]]);
        assert_eq!(client.check(), healthy(Verdict::Saved));
        assert_eq!(client.check(), healthy(Verdict::Passed));

        for address in ["192.0.2.10/32", "2001:db8::10/128"] {
            server.ip(&format!("address del {address} dev eth0"));
        }
        let silent = Outcome::new(Verdict::Failed, [&[STABLE], &[ROUTED], &[IPV4, IPV6]]);
        assert_eq!(client.check(), silent);
        // A flush leaves a static entry in place.
        host.ip("neigh replace 192.0.2.10 dev eth0 lladdr 02:00:00:00:00:01 nud permanent");
        assert_eq!(client.check(), silent);
    }
}

#[test]
#[ignore = "needs root and zsh: tests/run recipes leave"]
fn first_run_saves_nothing_until_an_ip_replies() {
    for shell in SHELLS {
        let [host, _server] = link();
        let client = Client::new(&host.name, shell, ROUTED);
        let nothing = Outcome::new(Verdict::Failed, [&[], &[ROUTED], &[]]);
        assert_eq!(client.check(), nothing);

        // As for a subnet in `on-link-subnets`.
        host.ip("route add 198.51.100.0/24 dev eth0");
        let saved = Outcome::new(Verdict::Saved, [&[ROUTED], &[], &[]]);
        assert_eq!(client.check(), saved);

        fs::remove_file(client.file("announced.txt")).unwrap();
        assert_eq!(client.check(), Outcome::default());
    }
}

#[test]
#[ignore = "needs root and zsh: tests/run recipes leave"]
fn ip_that_first_replies_in_a_later_run_has_to_go_on_replying() {
    for shell in SHELLS {
        let [host, server] = link();
        let client = Client::new(&host.name, shell, &[IPV4, ROUTED].join("\n"));
        let saved = Outcome::new(Verdict::Saved, [&[IPV4], &[ROUTED], &[]]);
        assert_eq!(client.check(), saved);

        host.ip("route add 198.51.100.0/24 dev eth0");
        let passed = Outcome::new(Verdict::Passed, [&[IPV4, ROUTED], &[], &[]]);
        assert_eq!(client.check(), passed);

        server.ip("address del 198.51.100.1/32 dev eth0");
        let silent = Outcome::new(Verdict::Failed, [&[IPV4], &[], &[ROUTED]]);
        assert_eq!(client.check(), silent);
    }
}

#[test]
#[ignore = "needs root and zsh: tests/run recipes leave"]
fn block_stops_if_it_cannot_flush_the_cache() {
    for shell in SHELLS {
        let [host, _server] = link();
        let mut client = Client::new(&host.name, shell, &announced());
        assert_eq!(client.check().verdict, Verdict::Saved);

        // Only the flush lacks a permission.
        for name in ["", BEFORE, "replies-now.txt"] {
            fs::set_permissions(client.file(name), fs::Permissions::from_mode(0o777)).unwrap();
        }
        client.shell = format!("setpriv --reuid=65534 --regid=65534 --clear-groups {shell}");
        assert_eq!(client.check(), Outcome::default());
    }
}
