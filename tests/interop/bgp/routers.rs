//! FRR, BIRD and GoBGP: configuration, start, and a common form of their tables.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;

use crate::bgp::lan::{Host, Process, until};

mod bird;
mod frr;
mod gobgp;

pub(crate) use bird::Bird;
pub(crate) use frr::Frr;
pub(crate) use gobgp::GoBgp;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Path {
    /// The neighbour's address.
    pub(crate) peer: String,
    pub(crate) as_path: Vec<u32>,
    pub(crate) origin: String,
    pub(crate) local_pref: Option<u32>,
    /// As `a:b`, sorted.
    pub(crate) communities: Vec<String>,
    pub(crate) next_hop: String,
}

/// The configuration of one neighbour.
#[derive(Debug, Clone)]
pub(crate) struct Neighbour {
    pub(crate) address: String,
    pub(crate) asn: u32,
    pub(crate) password: Option<String>,
    /// Seconds.
    pub(crate) hold_time: u16,
    /// Lines for the neighbour's section; in FRR they follow `neighbor ADDRESS`.
    pub(crate) more: Vec<String>,
}

impl Neighbour {
    pub(crate) fn new(address: impl Into<String>, asn: u32) -> Self {
        Self {
            address: address.into(),
            asn,
            password: None,
            hold_time: 90,
            more: Vec::new(),
        }
    }

    pub(crate) fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }

    pub(crate) fn hold_time(mut self, seconds: u16) -> Self {
        self.hold_time = seconds;
        self
    }

    pub(crate) fn more(mut self, line: &str) -> Self {
        self.more.push(line.to_owned());
        self
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Router {
    pub(crate) asn: u32,
    pub(crate) neighbours: Vec<Neighbour>,
    /// Lines for the router's section.
    pub(crate) more: Vec<String>,
}

impl Router {
    pub(crate) fn new(asn: u32) -> Self {
        Self {
            asn,
            ..Self::default()
        }
    }

    pub(crate) fn neighbour(mut self, neighbour: Neighbour) -> Self {
        self.neighbours.push(neighbour);
        self
    }

    pub(crate) fn more(mut self, line: &str) -> Self {
        self.more.push(line.to_owned());
        self
    }
}

pub(crate) trait Peer: Sized {
    /// Whether the router listens again after each session before it sets its MD5 key, and accepts an unsigned connection in between.
    const LISTENS_BEFORE_SETTING_KEY: bool = false;

    fn start(host: Host, router: &Router) -> Self;
    fn host(&self) -> &Host;
    fn is_established(&self, neighbour: &str) -> bool;
    /// Sorted.
    fn paths(&self, prefix: &str) -> Vec<Path>;
    /// For the output of a failed test.
    fn state(&self) -> String;
    /// Sends ROUTE-REFRESH.
    fn request_refresh(&self, neighbour: &str);
    /// Shuts down the session with a message.
    fn shut_down(&self, neighbour: &str, message: &str);
    /// Sends SIGSTOP or SIGCONT to its processes.
    fn freeze(&self, frozen: bool);

    fn established(&self, neighbour: &str) {
        until(
            &format!("the router has a session with {neighbour}"),
            || self.is_established(neighbour),
            || self.state(),
        );
    }

    fn down(&self, neighbour: &str) {
        until(
            &format!("the router has no session with {neighbour}"),
            || !self.is_established(neighbour),
            || self.state(),
        );
    }

    /// Waits until the prefix has paths from exactly these neighbours.
    fn knows(&self, prefix: &str, from: &[&str]) -> Vec<Path> {
        let mut paths = Vec::new();
        until(
            &format!("the router knows {prefix} from {from:?}"),
            || {
                paths = self.paths(prefix);
                paths
                    .iter()
                    .map(|path| &*path.peer)
                    .eq(from.iter().copied())
            },
            || self.state(),
        );
        paths
    }

    /// Waits until the paths to the prefix are exactly these.
    fn shows(&self, prefix: &str, want: &[Path]) {
        until(
            &format!("the router has {want:?} to {prefix}"),
            || self.paths(prefix) == want,
            || format!("{:?}\n{}", self.paths(prefix), self.state()),
        );
    }
}

fn folder() -> TempDir {
    let folder = tempfile::Builder::new()
        .prefix("ferrolb-bgp-")
        .tempdir()
        .unwrap();
    // FRR's daemons run as another user.
    fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).unwrap();
    folder
}

fn spawn(host: &Host, folder: &TempDir, program: &str, arguments: &[&str]) -> Process {
    let log = File::options()
        .create(true)
        .append(true)
        .open(folder.path().join("log"))
        .unwrap();
    let mut command = host.namespace.command(program);
    command
        .args(arguments)
        .stdout(log.try_clone().unwrap())
        .stderr(log);
    Process::new(command)
}

fn log(folder: &TempDir) -> String {
    fs::read_to_string(folder.path().join("log")).unwrap_or_default()
}

fn origin(text: &str) -> String {
    match text {
        "IGP" | "i" | "Igp" => "igp".to_owned(),
        "Incomplete" | "?" | "incomplete" => "incomplete".to_owned(),
        other => other.to_lowercase(),
    }
}

fn community(text: &str) -> String {
    match text {
        "no-export" | "noExport" => "65535:65281",
        "no-advertise" | "noAdvertise" => "65535:65282",
        "graceful-shutdown" | "gracefulShutdown" | "planned-shut" => "65535:0",
        other => other,
    }
    .to_owned()
}
