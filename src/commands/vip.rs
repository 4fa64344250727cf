//! `ferrolb vip`: writes the static pod for control plane nodes, which runs `ferrolb vip run`.

#![expect(clippy::print_stderr, reason = "command line")]

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::json;
use tempfile::NamedTempFile;
use tracing_subscriber::filter::LevelFilter;

use crate::BUILD_VERSION;
use crate::kubernetes::shell_word;
use crate::run::{self, vip};
use crate::telemetry::logging::{self, Log};
use crate::terminal::output::println;

const POD: &str = include_str!("vip/pod.yaml");

/// Where the pod finds the key.
const KEY_FILE: &str = "/etc/kubernetes/vip.key";

/// Where the images of this build are published. `release/build` sets the variable, so that a fork's binary names the fork's images.
const REGISTRY: &str = match option_env!("FERROLB_REGISTRY") {
    Some(registry) => registry,
    None => "ghcr.io/ferrolb",
};

/// The port on which RKE2's nodes register with a server.
const RKE2_SUPERVISOR_PORT: u16 = 9345;

/// The kubelet's client certificate, which only works with its folder mounted: it is a symbolic link that changes with each rotation, and
/// the kubelet creates it only after it has reached the API server through the VIP.
const KUBELET_CERTIFICATE: &str = "kubelet-client-current.pem";

/// Give the API server one address that every control plane node can take over
///
/// Writes a static pod and a key for all control plane nodes.
#[derive(Debug, Clone, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(subcommand)]
    run: Option<Command>,
    /// A free address in the network of the control plane nodes
    #[arg(value_name = "ADDRESS", required = true)]
    address: Option<IpAddr>,
    /// Write vip.yaml and vip.key to this folder
    #[arg(long, value_name = "DIR", required = true)]
    output: Option<PathBuf>,
    /// Image of the speaker [default: that of this release]
    #[arg(long)]
    image: Option<String>,
    #[command(flatten)]
    network: vip::Options,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Command {
    /// Answer for the address on this node, as the static pod does
    Run {
        #[arg(long)]
        address: IpAddr,
        /// The key that all control plane nodes share
        #[arg(long, value_name = "FILE", default_value = KEY_FILE)]
        key_file: PathBuf,
        /// all, debug, info, warn, error or none
        #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = logging::parse_level)]
        log_level: LevelFilter,
        #[command(flatten)]
        network: vip::Options,
    },
}

pub fn run(args: Args) -> ExitCode {
    match args.run {
        Some(Command::Run {
            address,
            key_file,
            log_level,
            network,
        }) => run::program(Log::on_stdout(), logging::filter(log_level), async |stop| {
            network.check(address)?;
            vip::main(address, &key_file, network, stop).await
        }),
        None => match write(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("ferrolb vip: {error:#}");
                ExitCode::FAILURE
            }
        },
    }
}

fn write(args: &Args) -> anyhow::Result<()> {
    // clap requires both arguments.
    let (Some(address), Some(folder)) = (args.address, &args.output) else {
        return Ok(());
    };
    args.network.check(address)?;
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let (pod, key) = (folder.join("vip.yaml"), folder.join("vip.key"));
    let is_new = write_key(&key).with_context(|| format!("cannot write {}", key.display()))?;
    fs::write(&pod, manifest(address, args))
        .with_context(|| format!("cannot write {}", pod.display()))?;
    let [pod, key] = [pod, key].map(|path| shell_word(&path.to_string_lossy()));
    println!(
        "Wrote {pod}{}.",
        if is_new {
            format!(" and {key}")
        } else {
            format!(", and kept {key}")
        }
    );
    print_steps(address, &args.network, &pod, &key);
    Ok(())
}

/// Prints how to install the files `pod` and `key` with each distribution.
fn print_steps(address: IpAddr, options: &vip::Options, pod: &str, key: &str) {
    let api_server = SocketAddr::new(address, options.api_server_port);
    if options.allowed_sources.is_empty() {
        println!(
            "If a control plane node runs firewalld, do not install these files: the pod would not start there."
        );
        println!(
            "  Run this command again with --allowed-sources and the subnets of all nodes, pods and clients, or {} for all.",
            vip::all_sources(address)
        );
        println!();
    }
    println!("On each control plane node:");
    println!("  sudo install -m 0600 -D {key} {KEY_FILE}");
    for (path, kind) in client_mounts(options) {
        if kind == "File" {
            println!("  The pod starts only when {} exists.", path.display());
        }
    }
    println!();
    println!("With kubeadm, before kubeadm init and join:");
    println!("  sudo install -m 0644 -D {pod} /etc/kubernetes/manifests/vip.yaml");
    println!("  Then: kubeadm init --control-plane-endpoint {api_server} --upload-certs");
    for (name, join_port) in [("k3s", api_server.port()), ("RKE2", RKE2_SUPERVISOR_PORT)] {
        println!();
        if !options.has_port(join_port) {
            println!("With {name}, run this command again with --extra-ports {join_port}.");
            continue;
        }
        let folder = name.to_lowercase();
        let server = SocketAddr::new(address, join_port);
        println!("With {name}:");
        println!(
            "  sudo install -m 0644 -D {pod} /var/lib/rancher/{folder}/agent/pod-manifests/vip.yaml"
        );
        println!("  Then add to /etc/rancher/{folder}/config.yaml, and start or restart {name}:");
        println!("    tls-san: [\"{address}\"]  # on all servers");
        println!("    server: https://{server}  # on all nodes but the first server");
    }
}

/// The host paths that the pod needs for its client certificate, each with its `hostPath.type`.
///
/// Only the named files are mounted, because their folders hold other keys, such as that of the cluster's CA.
fn client_mounts(options: &vip::Options) -> BTreeSet<(&Path, &'static str)> {
    let files = options.client_files().into_iter().flatten();
    files
        .map(|file| match file.parent() {
            Some(folder) if file.ends_with(KUBELET_CERTIFICATE) => (folder, "DirectoryOrCreate"),
            _ => (file.as_path(), "File"),
        })
        .collect()
}

/// Writes a new key, but keeps an existing one, which nodes may already use. Returns whether the key is new.
fn write_key(path: &Path) -> std::io::Result<bool> {
    match fs::metadata(path) {
        // No node can use an empty key file, such as one that was written to a full disk.
        Ok(existing) if existing.is_file() && existing.len() == 0 => fs::remove_file(path)?,
        Ok(_) => return Ok(false),
        Err(_) => {}
    }
    // Only its owner can read a temporary file, and the key gets its name only when it is complete.
    let mut file = NamedTempFile::new_in(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
    writeln!(file, "{}", Alphanumeric.sample_string(&mut rand::rng(), 32))?;
    file.as_file().sync_all()?;
    file.persist_noclobber(path)?;
    Ok(true)
}

fn manifest(address: IpAddr, args: &Args) -> String {
    let mut flags = vec![
        "vip".to_owned(),
        "run".to_owned(),
        format!("--address={address}"),
        format!("--key-file={KEY_FILE}"),
    ];
    flags.extend(args.network.to_args());
    let image = args.image.clone();
    let image = image.unwrap_or_else(|| format!("{REGISTRY}/speaker:v{BUILD_VERSION}"));
    let (mut mounts, mut volumes) = (String::new(), String::new());
    for (number, (path, kind)) in client_mounts(&args.network).into_iter().enumerate() {
        let name = format!("client-{number}");
        let mount = json!({"name": name, "mountPath": path, "readOnly": true});
        let volume = json!({"name": name, "hostPath": {"path": path, "type": kind}});
        mounts += &format!("        - {mount}\n");
        volumes += &format!("    - {volume}\n");
    }
    // Replace line by line, so that no placeholder is replaced inside a value. JSON is valid YAML.
    let lines = POD.split_inclusive('\n').map(|line| match line.trim() {
        "image: IMAGE" => line.replace("IMAGE", &json!(image).to_string()),
        "args: ARGS" => line.replace("ARGS", &json!(flags).to_string()),
        "# MOUNTS" => mounts.clone(),
        "# VOLUMES" => volumes.clone(),
        _ => line.to_owned(),
    });
    lines.collect()
}
