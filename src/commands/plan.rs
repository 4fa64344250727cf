//! `ferrolb plan`: what would change in a cluster if some files were applied.
//!
//! The command reads the cluster's state. Its [`preview`] makes a copy with the files' objects ([`edit`]) and Helm [`values`], and judges
//! the prediction ([`verdict`]). The command then prints the result ([`output`]).

use std::io::{Read, Write};
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail};
use clap::ArgAction;
use ferrolb_core::prediction::Subject;

pub use self::namespace::DefaultNamespaces;
use self::preview::Preview;
use self::verdict::{Plan, Verdict};
use crate::commands::check::Format;
use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::reader::{ClusterReader, Wanted};
use crate::commands::shared::files::repository::{self, Group};
use crate::commands::shared::helm::instances::{Choice, Target, choose};
use crate::commands::shared::predictor::Subnets;
use crate::kubernetes::Observer;
use crate::terminal::output::ErrorOutput;
use crate::terminal::plain::{Plain, write_json};

mod configuration;
mod edit;
mod flux;
mod instances;
mod namespace;
mod output;
mod pods;
mod preview;
mod releases;
mod remarks;
mod services;
mod values;
mod verdict;

const ABOUT: &str = "Show what would change in the cluster if these files were applied";

const DETAILS: &str = "\
Preview Services according to the tool that applies them.

With kubectl apply, use its dry run with the same options, such as -n, -k or --server-side:

  kubectl apply --dry-run=server -o yaml -f FILE | ferrolb plan - && kubectl apply -f FILE

That dry run fails in a Namespace that does not exist yet, so create the Namespace first.

With Helm, Flux or Argo CD, give `plan` the rendered objects and their namespace. The dry run would keep fields that these tools remove:

  helm template -n NAMESPACE RELEASE CHART -f VALUES_FILE | ferrolb plan -n NAMESPACE -

For a Kustomization of Flux, include its patches and its targetNamespace:

  flux build kustomization NAME --path FOLDER --kustomization-file FILE | ferrolb plan -

That command reads the variables of `substituteFrom` from the cluster. To preview an edit of one, use as FILE a copy of the Kustomization \
that has the new value in `spec.postBuild.substitute`.

With rendered objects, `plan` misses fields that were set only in the cluster, and may not know whether the cluster has a second IP family. It renders no \
HelmRelease, HelmChart, Application or ApplicationSet itself, and does not see the Services that other controllers create.

For FerroLB's own chart, name the values. That covers pools, settings, classes, the speakers' nodes, and objects in use that the \
upgrade would delete. An absent key has the effect that it has in Helm, so name all values files of the release:

  ferrolb plan values.yaml

If a parent chart's own templates make the pools, render only those, with the option --show-only of `helm template`.

`plan` also reads what `ferrolb check` reads, and changes nothing. Each object replaces the one of its name in the cluster. Absent objects \
are assumed to stay, although Helm, Flux and Argo CD can delete them: preview that with --delete. If a folder, Flux's build or an \
Application lacks custom resources that Flux or Argo CD would prune, and a Service needs them, they are `not checked`. So are files that \
a kustomization in or above their folder does not list, if the result is worse without them.

After a line `not checked`, take the step that it names, or give `plan` the rendered objects. If you have checked that part yourself, \
repeat the command with --strict=false.

Exit codes: 0 no harm was found, 1 a Service could lose its IP or its announcement, a request is malformed, the configuration would be \
rejected, ignored or missing, or a part was not checked, 2 the files, the cluster or its active configuration cannot be read, or the whole edit was skipped.";

#[derive(Debug, Clone, clap::Args)]
#[command(about = ABOUT, long_about = format!("{ABOUT}\n\n{DETAILS}"))]
#[command(mut_arg("namespace", |option| option.help("The namespace of the objects that name none, or of the load balancer")))]
pub struct Args {
    /// Files, or folders with their subfolders; `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// Remove the objects of the files instead
    #[arg(long)]
    pub delete: bool,
    /// Whether to fail if a part was not checked
    // `require_equals` keeps `--strict FILE` from taking the file as its value.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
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
/// The files or the cluster cannot be read, the effect of the edit is unknown, or the output cannot be written.
pub fn run(args: &Args, stdin: &mut dyn Read, out: &mut dyn Write) -> anyhow::Result<bool> {
    let groups = repository::read_all_with(&args.files, stdin, releases::may_be_in)
        .map_err(|error| anyhow!("cannot read {error}"))?;
    block_on(async {
        let (observer, defaults) = namespace::locate(&args.cluster).await?;
        run_with(args, &groups, observer, &defaults, out).await
    })
}

/// Like [`run`], with files that have been read and a load balancer that has been found.
///
/// # Errors
/// As for [`run`].
pub async fn run_with(
    args: &Args,
    groups: &[Group],
    observer: Observer,
    defaults: &DefaultNamespaces,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let mut pods = observer.pods().await;
    let choice = pods
        .as_mut()
        .ok()
        .and_then(|pods| choose(pods, || Target::of(groups)));
    let cluster = ClusterReader::with_pods(observer, None, pods).await;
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

    let preview = Preview {
        args,
        defaults,
        cluster: &cluster,
        choice: choice.as_ref(),
        before,
        subnets: Subnets::new(&cluster),
        config_map,
        namespaces_error: namespaces.err(),
    };
    let plan = preview.of_input(groups).await?;
    if let Some(note) = choice.as_ref().and_then(Choice::note) {
        match args.output {
            Format::Text => writeln!(out, "note: {note}")?,
            // The note must not get into the JSON on standard output.
            Format::Json => _ = writeln!(Plain(&mut ErrorOutput), "note: {note}"),
        }
    }
    write_verdict(&plan, args, out)
}

/// Returns whether the edit is safe.
fn write_verdict(plan: &Plan, args: &Args, out: &mut dyn Write) -> anyhow::Result<bool> {
    let verdict = plan.verdict(args.strict);
    let is_safe = matches!(verdict, Verdict::Safe);
    match args.output {
        Format::Text => plan.write(out)?,
        Format::Json => write_json(out, &plan.to_json(is_safe))?,
    }
    if let Verdict::Unknown(why) = verdict {
        bail!("cannot tell whether the edit is safe: {why}");
    }
    if args.output == Format::Text {
        if matches!(verdict, Verdict::PartlyChecked) {
            writeln!(
                out,
                "note: if you have checked that yourself, repeat the command with --strict=false"
            )?;
        }
        writeln!(out, "{}", plan.summary())?;
    }
    Ok(is_safe)
}
