//! The real firewalld. `FIREWALLD` names a folder in which its Debian packages are unpacked.

use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::{VIP_V6, assert_does_not_start, assert_serves, dual_stack_lan};
use crate::vip::options::connects;
use crate::vip::{PORT, Running, VIP};
use crate::world::{Namespace, eventually};

/// Runs the rest of the command line with the variant `$0` of iptables, which firewalld calls by fixed paths, and with its own `/run`.
/// `ip netns exec` gives the command a mount namespace of its own.
const WITH_VARIANT: &str = r#"
    for variant in nft legacy; do mount --bind "/usr/sbin/xtables-$0-multi" "/usr/sbin/xtables-$variant-multi"; done
    mount -t tmpfs tmpfs /run
    exec "$@""#;

/// Runs with the default zone `public`, in which the API server's port is closed.
struct Firewalld {
    daemon: Running,
    _bus: Running,
    _folder: TempDir,
}

impl Firewalld {
    fn start(node: &Namespace, backend: &str, variant: &str) -> Self {
        let root = PathBuf::from(std::env::var_os("FIREWALLD").unwrap());
        let folder = tempfile::tempdir().unwrap();
        // The kernel's modules belong to the whole machine.
        let config =
            format!("DefaultZone=public\nFirewallBackend={backend}\nCleanupModulesOnExit=no\n");
        std::fs::write(folder.path().join("firewalld.conf"), config).unwrap();

        let socket = folder.path().join("bus");
        let address = format!("unix:path={}", socket.display());
        let bus = node
            .command("dbus-daemon")
            .args(["--session", "--nofork", "--address", &address])
            .spawn();
        let bus = Running(bus.unwrap());
        eventually("D-Bus listens", || socket.exists());

        let command = |program: &str| {
            let mut command = node.command("sh");
            command
                .args(["-ec", WITH_VARIANT, variant])
                .arg(root.join(program))
                .env("DBUS_SYSTEM_BUS_ADDRESS", &address)
                .env("PYTHONPATH", root.join("usr/lib/python3/dist-packages"));
            command
        };
        let daemon = command("usr/sbin/firewalld")
            .args(["--nofork", "--nopid", "--log-target=console"])
            .arg("--system-config")
            .arg(folder.path())
            .arg("--default-config")
            .arg(root.join("usr/lib/firewalld"))
            .spawn();
        let mut daemon = Running(daemon.unwrap());
        eventually("firewalld runs", || {
            assert_eq!(daemon.0.try_wait().unwrap(), None);
            let state = command("usr/bin/firewall-cmd").arg("--state").output();
            state.unwrap().status.success()
        });
        Self {
            daemon,
            _bus: bus,
            _folder: folder,
        }
    }

    /// As `systemctl stop` does, so that firewalld removes its rules.
    fn stop(mut self) {
        let process = Pid::from_raw(self.daemon.0.id().try_into().unwrap());
        kill(process, Signal::SIGTERM).unwrap();
        assert!(self.daemon.0.wait().unwrap().success());
    }
}

fn assert_needs_sources_only_while_firewalld_runs(backend: &str, variant: &str) {
    for (vip, node_ip) in [(VIP, "172.31.0.11"), (VIP_V6, "fd00::10")] {
        let lan = dual_stack_lan();
        let node = &lan.nodes[0].namespace;
        let firewalld = Firewalld::start(node, backend, variant);
        let option = assert_does_not_start(node, vip);
        assert_serves(&lan, vip, &[option]);
        assert!(!connects(&lan.client, node_ip, PORT));

        firewalld.stop();
        assert_serves(&lan, vip, &[]);
        eventually("the node's port is open", || {
            connects(&lan.client, node_ip, PORT)
        });
    }
}

#[test]
#[ignore = "needs root and firewalld: run `tests/run net`"]
fn with_nftables() {
    assert_needs_sources_only_while_firewalld_runs("nftables", "nft");
}

#[test]
#[ignore = "needs root and firewalld: run `tests/run net`"]
fn with_iptables_nft() {
    assert_needs_sources_only_while_firewalld_runs("iptables", "nft");
}

#[test]
#[ignore = "needs root and firewalld: run `tests/run net`"]
fn with_iptables_legacy() {
    assert_needs_sources_only_while_firewalld_runs("iptables", "legacy");
}
