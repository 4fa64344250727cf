//! `ferrolb standalone`: controller and speaker in one process, with a folder of manifests in place of Kubernetes. By default, they announce
//! in a private network.

#![expect(clippy::print_stderr, reason = "command line")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nix::net::if_::if_nametoindex;
use nix::unistd::geteuid;
use tracing_subscriber::filter::LevelFilter;

use self::components::{Network, Options};
use crate::kubernetes::shell_word;
use crate::net::namespace;
use crate::run;
use crate::telemetry::logging::{self, Format, Log};
use crate::terminal::output::println;

mod components;
mod demo;
mod differences;
mod folder;
mod manifests;
mod responses;

/// Try FerroLB without Kubernetes, on a folder of manifests
///
/// Reads the ConfigMap `config` and the Services in DIR, assigns addresses, and announces them in a private network on this
/// machine, where a client connects to each of them. Use --interface to announce on a real interface instead. Where the user may not
/// create network namespaces, it only assigns addresses. Changes in DIR take effect at once.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Folder with manifests (*.yaml, *.yml, *.json)
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Announce on this interface of the host; can be repeated
    #[arg(long = "interface", value_name = "NAME")]
    interfaces: Vec<String>,
    /// Name of this host in Nodes and Endpoints [default: host name]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// all, debug, info, warn, error or none [default: warn; info with --interface]
    #[arg(long, value_name = "LEVEL", value_parser = logging::parse_level)]
    log_level: Option<LevelFilter>,
}

pub fn run(args: Args) -> ExitCode {
    let node_name = args.node_name.unwrap_or_else(|| {
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        name.trim().to_owned()
    });
    let folder = args.folder;
    if let Err(error) = std::fs::read_dir(&folder) {
        eprintln!(
            "ferrolb standalone: cannot read {}: {error}",
            folder.display()
        );
        return ExitCode::FAILURE;
    }
    for name in &args.interfaces {
        if if_nametoindex(name.as_str()).is_err() {
            eprintln!("ferrolb standalone: no interface {name:?} found");
            return ExitCode::FAILURE;
        }
    }
    let (network, log, filter) = if args.interfaces.is_empty() {
        let network = create_network(&folder);
        println!("Edit a manifest there, for example a pool or a port. Press Ctrl-C to stop.");
        let filter = match args.log_level {
            Some(level) => logging::filter(level),
            None => logging::filter(LevelFilter::WARN)
                .with_targets(components::DETAILS.map(|target| (target, LevelFilter::OFF))),
        };
        let stderr = std::io::stderr();
        (network, Log::start(Format::text(&stderr), stderr), filter)
    } else {
        let filter = logging::filter(args.log_level.unwrap_or(LevelFilter::INFO));
        let network = Network::Interfaces(args.interfaces);
        (network, Log::on_stdout(), filter)
    };
    let options = Options {
        folder,
        node_name,
        network,
    };
    run::program(log, filter, async |stop| {
        components::run(options, stop).await
    })
}

/// Creates the private network. This must run before any thread starts, because the kernel moves only single-threaded processes into a user
/// namespace.
fn create_network(folder: &Path) -> Network {
    let folder = folder.display();
    match namespace::create() {
        Ok(client) => {
            println!(
                "Announcing the Services in {folder} in a private network.\n\
                 Nothing is sent on this machine's interfaces. Use --interface for that."
            );
            Network::Private(client)
        }
        Err(error) => {
            println!(
                "Assigning addresses to the Services in {folder}.\n\
                 Nothing is announced, because this user cannot create a private network here: {error:#}"
            );
            print_alternatives(&folder.to_string());
            Network::None
        }
    }
}

/// For systems where users cannot create namespaces: Ubuntu 24.04, most containers.
fn print_alternatives(folder: &str) {
    // After `cargo run` or `cargo install`, the program is not in the PATH of sudo.
    let program = std::env::current_exe().unwrap_or_else(|_| "ferrolb".into());
    let program = shell_word(&program.to_string_lossy());
    let mut command = format!("{program} standalone {}", shell_word(folder));
    println!("To see a client find and open each address in a private network, run the demo");
    if !geteuid().is_root() {
        command.insert_str(0, "sudo ");
        println!("  as root:         {command}");
    }
    println!("  in a container:  docker run --cap-add SYS_ADMIN --cap-add NET_ADMIN ...");
    println!("To announce on a real network: {command} --interface eth0");
}
