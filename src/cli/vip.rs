//! `ferrolb vip`: writes the static pod for control plane nodes, which runs `ferrolb vip run`.

#![expect(clippy::print_stderr, reason = "command line")]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::json;
use tracing_subscriber::filter::LevelFilter;

use crate::telemetry::logging::{self, Log};
use crate::terminal::output::println;
use crate::{VERSION, run, vip};

const POD: &str = include_str!("vip.yaml");

/// Where the pod finds the key.
const KEY_FILE: &str = "/etc/kubernetes/vip.key";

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

pub(super) fn run(args: Args) -> ExitCode {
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
    let (pod, key) = (pod.display(), key.display());
    println!(
        "Wrote {pod}{}.",
        if is_new {
            format!(" and {key}")
        } else {
            format!(", and kept {key}")
        }
    );
    println!("On each control plane node, before kubeadm init and join:");
    println!("  sudo install -m 0600 -D {key} {KEY_FILE}");
    println!("  sudo install -m 0644 -D {pod} /etc/kubernetes/manifests/vip.yaml");
    println!(
        "Then: kubeadm init --control-plane-endpoint {} --upload-certs",
        SocketAddr::new(address, args.network.api_server_port)
    );
    Ok(())
}

/// Writes a new key, but keeps an existing one, which nodes may already use. Returns whether the key is new.
fn write_key(path: &Path) -> std::io::Result<bool> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let mut file = match file {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(false),
        file => file?,
    };
    writeln!(file, "{}", Alphanumeric.sample_string(&mut rand::rng(), 32))?;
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
    let image = image.unwrap_or_else(|| format!("ghcr.io/ferrolb/speaker:v{VERSION}"));
    // Mount whole folders, because a certificate may not exist before `kubeadm init`, and is replaced when it is renewed.
    let files = args.network.client_files().into_iter().flatten();
    let folders: BTreeSet<&Path> = files.filter_map(|file| file.parent()).collect();
    let (mut mounts, mut volumes) = (String::new(), String::new());
    for (number, folder) in folders.into_iter().enumerate() {
        let name = format!("client-{number}");
        let mount = json!({"name": name, "mountPath": folder, "readOnly": true});
        let volume =
            json!({"name": name, "hostPath": {"path": folder, "type": "DirectoryOrCreate"}});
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
