//! `ferrolb plan`: what would change in a cluster if some files were applied.
//!
//! The command reads the cluster's state, makes a copy with the files' objects ([`edit`]), and prints the prediction ([`output`]).

use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, anyhow, bail};
use ferrolb_core::prediction::{Subject, predict};

use self::edit::Edit;
use self::output::Plan;
use crate::commands::check::Format;
use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::reader::{ClusterReader, Wanted};
use crate::commands::shared::files::repository::{self, Group};
use crate::kubernetes::Observer;
use crate::terminal::plain::write_json;

mod configuration;
mod edit;
mod output;
mod services;

/// Show what would change in the cluster if these files were applied
///
/// Reads what `ferrolb check` reads, and changes nothing. Each object replaces the one of its name in the cluster. For patches and partial
/// files, use `kubectl apply --dry-run=server -o yaml -f FILE | ferrolb plan -`.
///
/// Exit codes: 0 safe, 1 a Service could lose its IP or its announcement, or the configuration would be rejected, ignored or missing, 2 the
/// files or the cluster cannot be read.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Args {
    /// Files, or folders with their subfolders; `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// Remove the objects of the files instead
    #[arg(long)]
    pub delete: bool,
    /// Also fail if input was not checked
    #[arg(long)]
    pub strict: bool,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    pub output: Format,
    #[command(flatten)]
    pub cluster: ClusterOptions,
}

/// Returns whether the edit is safe.
///
/// # Errors
/// The files or the cluster cannot be read, or the output cannot be written.
pub fn run(args: &Args, stdin: &mut dyn Read, out: &mut dyn Write) -> anyhow::Result<bool> {
    let groups =
        repository::read_all(&args.files, stdin).map_err(|error| anyhow!("cannot read {error}"))?;
    block_on(async {
        let (observer, default_namespace) = args.cluster.find_with_context_namespace().await?;
        run_with(args, &groups, observer, &default_namespace, out).await
    })
}

/// Like [`run`]. `default_namespace` is where kubectl puts a Service that names none.
///
/// # Errors
/// As for [`run`].
pub async fn run_with(
    args: &Args,
    groups: &[Group],
    observer: Observer,
    default_namespace: &str,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let cluster = ClusterReader::new(observer, None).await;
    let mut before = cluster
        .state(Wanted {
            services: true,
            namespaces: false,
        })
        .await;
    let mut unchecked = before.unchecked.iter();
    if let Some(denial) = unchecked.find(|input| input.subject == Subject::AllServices) {
        bail!(
            "cannot tell what happens to the Services: {}",
            denial.message
        );
    }
    let config_map = cluster
        .add_configuration(&mut before)
        .await
        .context("cannot read the configuration")?;
    let namespaces = cluster.namespaces().await;
    before
        .other_objects
        .extend(namespaces.iter().flatten().cloned());
    if before.speaker_nodes.is_empty() {
        before.speaker_nodes = before.all_nodes();
    }

    let mut edit = Edit::new(&before, config_map, args.delete);
    edit.read(groups, default_namespace)?;
    cluster
        .add_secrets(
            &mut edit.source,
            &edit.deleted_secrets,
            &mut edit.state.unchecked,
        )
        .await?;
    let (after, remarks) = edit.finish();
    // If the newest configuration stays as it is, the IPs that it lacks are a fault that exists already.
    before.has_earlier_config &= before.newest_config() != after.newest_config();

    let prediction = predict(Instant::now(), &before, &after);
    if prediction
        .after
        .controller
        .config()
        .is_some_and(|config| config.needs_namespaces())
    {
        namespaces.context("a pool selects namespaces by their labels")?;
    }
    let plan = Plan::new(prediction, &after, remarks, cluster.runs_metallb());
    let is_safe = plan.is_safe(args.strict);
    match args.output {
        Format::Text => plan.write(out)?,
        Format::Json => write_json(out, &plan.to_json(is_safe))?,
    }
    Ok(is_safe)
}
