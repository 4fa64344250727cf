//! FRR

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::{Path, Peer, Router, community, folder, log, origin, spawn};
use crate::bgp::lan::{Host, Process, TIMEOUT, until};

pub(crate) struct Frr {
    // Dropped before the host.
    processes: Vec<Process>,
    folder: TempDir,
    host: Host,
}

impl Frr {
    /// With bfdd and a BFD profile `fast`.
    pub(crate) fn with_bfd(
        host: Host,
        router: &Router,
        [receive, transmit, multiplier]: [u32; 3],
    ) -> Self {
        let mut frr = Self::start(host, router);
        let profile = format!(
            "bfd\nprofile fast\nreceive-interval {receive}\ntransmit-interval {transmit}\ndetect-multiplier {multiplier}\nexit\nexit\n"
        );
        fs::write(frr.folder.path().join("bfdd.conf"), profile).unwrap();
        frr.daemon("bfdd");
        frr
    }

    /// With a complete `frr.conf`.
    pub(crate) fn with_file(host: Host, conf: &str) -> Self {
        let mut frr = Self::empty(host);
        for daemon in ["zebra", "bgpd", "bfdd"] {
            frr.daemon(daemon);
        }
        let file = frr.folder.path().join("frr.conf");
        fs::write(&file, conf).unwrap();
        let directory = frr.folder.path().to_str().unwrap();
        let arguments = ["--vty_socket", directory, "-f", file.to_str().unwrap()];
        let output = frr.host.namespace.output("vtysh", &arguments);
        assert!(!output.contains('%'), "{output}");
        frr
    }

    /// Starts a bfdd without sessions, which runs until the processes are dropped.
    pub(crate) fn with_idle_bfdd(host: Host) -> (Host, Vec<Process>) {
        let mut frr = Self::empty(host);
        frr.daemon("zebra");
        frr.daemon("bfdd");
        (frr.host, frr.processes)
    }

    fn empty(host: Host) -> Self {
        let folder = folder();
        for name in ["zebra", "bgpd", "bfdd"] {
            fs::write(folder.path().join(format!("{name}.conf")), "").unwrap();
        }
        Self {
            processes: Vec::new(),
            folder,
            host,
        }
    }

    fn daemon(&mut self, name: &str) {
        let path = |ending: &str| {
            let path = self.folder.path().join(format!("{name}.{ending}"));
            path.to_str().unwrap().to_owned()
        };
        let (vty, pid, conf) = (path("vty"), path("pid"), path("conf"));
        let directory = self.folder.path().to_str().unwrap();
        let zapi = format!("{directory}/zserv.api");
        let program = format!("/usr/lib/frr/{name}");
        let arguments = [
            "--vty_socket",
            directory,
            "-z",
            &zapi,
            "-i",
            &pid,
            "-f",
            &conf,
            // no TCP
            "-P",
            "0",
            "--log",
            "stdout",
            "--log-level",
            "informational",
        ];
        let control = format!("{directory}/bfdd.sock");
        let mut arguments = arguments.to_vec();
        // FRR 10 has no such socket.
        if name == "bfdd"
            && self
                .host
                .namespace
                .output(&program, &["--help"])
                .contains("--bfdctl")
        {
            arguments.extend(["--bfdctl", &control]);
        }
        let process = spawn(&self.host, &self.folder, &program, &arguments);
        self.processes.push(process);
        until(
            &program,
            || PathBuf::from(&vty).exists(),
            || log(&self.folder),
        );
    }

    /// Stops bgpd in order, and starts it again after `downtime`. Only for a router without bfdd, whose last process is bgpd.
    pub(crate) fn restart_bgpd(&mut self, downtime: Duration) {
        self.processes.pop().unwrap().end(libc::SIGTERM);
        thread::sleep(downtime);
        self.daemon("bgpd");
    }

    pub(crate) fn vtysh(&self, commands: &[&str]) -> String {
        let directory = self.folder.path().to_str().unwrap();
        let mut arguments = vec!["--vty_socket", directory];
        for command in commands {
            arguments.extend(["-c", command]);
        }
        self.host.namespace.output("vtysh", &arguments)
    }

    pub(crate) fn configure(&self, commands: &[&str]) {
        let output = self.vtysh(&[&["configure terminal"], commands].concat());
        assert!(!output.contains('%'), "{commands:?}: {output}");
    }

    /// The output of a `show bgp` or `show bfd` command, or null if the daemon does not reply.
    pub(crate) fn json(&self, command: &str) -> Value {
        let daemon = if command.starts_with("show bfd") {
            "bfdd"
        } else {
            "bgpd"
        };
        let output = self.query(daemon, &format!("{command} json"));
        serde_json::from_slice(&output.unwrap_or_default()).unwrap_or(Value::Null)
    }

    /// Sends a command to a daemon's vty socket. Tests poll with such commands, and each start of vtysh would take about 0.1 s of CPU.
    fn query(&self, daemon: &str, command: &str) -> io::Result<Vec<u8>> {
        let mut socket = UnixStream::connect(self.folder.path().join(format!("{daemon}.vty")))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        // A command ends with a NUL byte. Its output ends with three NUL bytes and a status.
        socket.write_all(format!("enable\0{command}\0").as_bytes())?;
        let mut replies = BufReader::new(socket);
        replies.read_exact(&mut [0; 4])?;
        let mut output = Vec::new();
        replies.read_until(0, &mut output)?;
        output.pop();
        Ok(output)
    }

    pub(crate) fn neighbour(&self, address: &str) -> Value {
        let mut output = self.json(&format!("show bgp neighbors {address}"));
        output
            .as_object_mut()
            .and_then(|peers| peers.values_mut().next())
            .map(Value::take)
            .unwrap_or_default()
    }

    /// FRR 10.3 ignores a BFD failure within the second in which the BGP session came up, because it compares whole seconds.
    pub(crate) fn wait_until_bfd_can_close_the_session(&self) {
        let is_old = |neighbour: &Value| neighbour["bgpTimerUpMsec"].as_u64() >= Some(1000);
        until(
            "the BGP session is a second old",
            || {
                let neighbours = self.json("show bgp neighbors");
                neighbours
                    .as_object()
                    .is_some_and(|all| all.values().any(is_old))
            },
            || self.state(),
        );
    }

    pub(crate) fn prefixes(&self, family: &str) -> Vec<String> {
        let output = self.json(&format!("show bgp {family} unicast"));
        output["routes"]
            .as_object()
            .map(|routes| routes.keys().cloned().collect())
            .unwrap_or_default()
    }

    /// A message counter, such as `updatesRecv`.
    pub(crate) fn received(&self, neighbour: &str, counter: &str) -> u64 {
        self.neighbour(neighbour)["messageStats"][counter]
            .as_u64()
            .unwrap_or_default()
    }

    fn conf(router: &Router, host: &Host) -> String {
        let mut lines = vec![
            format!("router bgp {}", router.asn),
            format!("bgp router-id {}", host.ip4()),
            "no bgp ebgp-requires-policy".to_owned(),
            "no bgp network import-check".to_owned(),
            "no bgp default ipv4-unicast".to_owned(),
            "bgp log-neighbor-changes".to_owned(),
            "bgp bestpath as-path multipath-relax".to_owned(),
        ];
        let own = |line: &&String| !line.starts_with('!');
        lines.extend(router.more.iter().filter(own).cloned());
        for neighbour in &router.neighbours {
            let peer = format!("neighbor {}", neighbour.address);
            let is_interface = neighbour.address.parse::<IpAddr>().is_err();
            let interface = if is_interface { " interface" } else { "" };
            lines.push(format!("{peer}{interface} remote-as {}", neighbour.asn));
            let hold = neighbour.hold_time;
            lines.push(format!("{peer} timers {} {hold}", hold / 3));
            lines.push(format!("{peer} timers connect 1"));
            if let Some(password) = &neighbour.password {
                lines.push(format!("{peer} password {password}"));
            }
            lines.extend(neighbour.more.iter().map(|line| format!("{peer} {line}")));
        }
        for family in ["ipv4", "ipv6"] {
            lines.push(format!("address-family {family} unicast"));
            lines.push("maximum-paths 16".to_owned());
            lines.push("maximum-paths ibgp 16".to_owned());
            for neighbour in &router.neighbours {
                lines.push(format!("neighbor {} activate", neighbour.address));
            }
            lines.push("exit-address-family".to_owned());
        }
        lines.push("exit".to_owned());
        // Lines that start with `!` are on the top level.
        lines.extend(
            router
                .more
                .iter()
                .filter_map(|line| line.strip_prefix('!').map(str::to_owned)),
        );
        lines.join("\n") + "\n"
    }
}

impl Peer for Frr {
    fn start(host: Host, router: &Router) -> Self {
        let mut frr = Self::empty(host);
        let conf = Self::conf(router, &frr.host);
        fs::write(frr.folder.path().join("bgpd.conf"), conf).unwrap();
        frr.daemon("zebra");
        frr.daemon("bgpd");
        frr
    }

    fn host(&self) -> &Host {
        &self.host
    }

    fn is_established(&self, neighbour: &str) -> bool {
        self.neighbour(neighbour)["bgpState"] == "Established"
    }

    fn paths(&self, prefix: &str) -> Vec<Path> {
        let family = if prefix.contains(':') { "ipv6" } else { "ipv4" };
        let output = self.json(&format!("show bgp {family} unicast {prefix}"));
        let mut paths: Vec<Path> = output["paths"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|path| Path {
                peer: path["peer"]["peerId"].as_str().unwrap().to_owned(),
                as_path: path["aspath"]["string"]
                    .as_str()
                    .unwrap()
                    .split_whitespace()
                    .filter_map(|asn| asn.parse().ok())
                    .collect(),
                origin: origin(path["origin"].as_str().unwrap()),
                local_pref: path["locPrf"]
                    .as_u64()
                    .map(|value| u32::try_from(value).unwrap()),
                communities: path["community"]["list"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|value| community(value.as_str().unwrap()))
                    .collect(),
                next_hop: path["nexthops"][0]["ip"].as_str().unwrap().to_owned(),
            })
            .collect();
        paths.sort();
        paths
    }

    fn state(&self) -> String {
        let output = self.vtysh(&[
            "show bgp summary",
            "show bgp neighbors",
            "show bgp ipv4 unicast",
            "show bgp ipv6 unicast",
            "show bfd peers",
        ]);
        format!("{output}\n{}", log(&self.folder))
    }

    fn request_refresh(&self, neighbour: &str) {
        self.vtysh(&[
            &format!("clear bgp ipv4 unicast {neighbour} in"),
            &format!("clear bgp ipv6 unicast {neighbour} in"),
        ]);
    }

    fn shut_down(&self, neighbour: &str, message: &str) {
        let asn = self.json("show bgp summary")["ipv4Unicast"]["as"].to_string();
        self.configure(&[
            &format!("router bgp {asn}"),
            &format!("neighbor {neighbour} shutdown message {message}"),
        ]);
    }

    fn freeze(&self, frozen: bool) {
        for process in &self.processes {
            process.signal(if frozen { libc::SIGSTOP } else { libc::SIGCONT });
        }
    }
}
