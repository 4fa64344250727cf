//! `ferrolb status`: reads the cluster once, or with `--wait` until the load balancer works.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::commands::shared::cluster::options::{ClusterOptions, Format, block_on};
use crate::commands::shared::cluster::vip::Vips;
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, applications, installation};
use crate::kubernetes::Observer;
use crate::terminal::plain::write_json;

mod baseline;
mod ignored_nodes;
mod output;
mod products;
mod wait;

use baseline::Baseline;
pub use output::{status_json, write_status};

/// Show whether the load balancer works, and what is wrong
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    output: Format,
    /// Wait until there is no error, no node is down, no speaker is being deleted and all BGP sessions are up, at most for TIMEOUT, which is 5m if it is left out
    #[arg(long, value_name = "TIMEOUT", num_args = 0..=1, require_equals = true, default_missing_value = "5m", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Report the faults of applications as warnings, such as pods that are not ready or a request for an IP that is in use
    #[arg(long)]
    ignore_applications: bool,
    /// Only warn if these nodes are off, and do not wait for them
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    ignore_nodes: Vec<String>,
    /// Save which IPs are announced for which Services. An existing baseline keeps its entries, and gets the Services that it lacks
    #[arg(long, value_name = "FILE")]
    save_baseline: Option<PathBuf>,
    /// Report each IP in this saved file that is no longer announced for its Service, even with --ignore-applications
    #[arg(long, value_name = "FILE", value_parser = Baseline::read)]
    baseline: Option<Baseline>,
    #[command(flatten)]
    cluster: ClusterOptions,
}

enum Status {
    LoadBalancer {
        cluster: Box<ClusterSnapshot>,
        /// The reason to wait for a speaker that is being deleted. It is not part of the output.
        terminating_speaker: Option<String>,
        /// What `--baseline` could not see.
        unknown: Vec<&'static str>,
    },
    /// The cluster runs only `ferrolb vip`.
    Vips(Vips),
}

impl Status {
    async fn read(args: &Args, observer: &mut Observer) -> anyhow::Result<Self> {
        let uses_baseline = args.baseline.is_some() || args.save_baseline.is_some();
        if args.cluster.finds_nothing(observer).await?
            && !uses_baseline
            && let vips = Vips::read(observer).await
            && !vips.is_empty()
        {
            return Ok(Self::Vips(vips));
        }
        let mut cluster = ClusterSnapshot::read(observer, None).await?;
        cluster.ensure_resource_access(observer).await?;
        if uses_baseline {
            cluster.read_metallb_status(observer).await?;
        }
        if args.ignore_applications {
            applications::tolerate_faults(&mut cluster.findings);
        }
        if args.save_baseline.is_some() {
            installation::tolerate_stopped_metallb(&mut cluster.findings);
        }
        ignored_nodes::tolerate(&mut cluster, &args.ignore_nodes);
        let mut unknown = Vec::new();
        if let Some(baseline) = &args.baseline {
            let findings = baseline.findings(&cluster, &observer.namespace);
            cluster.findings.extend(findings);
            unknown = baseline::unknown::facts(&cluster);
        }
        cluster
            .findings
            .extend(products::finding(&cluster.components, &observer.namespace));
        cluster.port_conflicts.correct_advice(&mut cluster.findings);
        cluster.findings.sort_by_key(Finding::weight);
        Ok(Self::LoadBalancer {
            terminating_speaker: wait::terminating_speaker(observer, &cluster, &args.ignore_nodes)
                .await,
            cluster: Box::new(cluster),
            unknown,
        })
    }

    fn save_baseline(&self, args: &Args, stderr: &mut dyn Write) -> anyhow::Result<()> {
        match (self, &args.save_baseline) {
            (Self::LoadBalancer { cluster, .. }, Some(path)) => {
                baseline::save(cluster, path, stderr)
            }
            _ => Ok(()),
        }
    }

    fn reason_to_wait(&self, args: &Args) -> Option<String> {
        match self {
            Self::LoadBalancer {
                cluster,
                terminating_speaker,
                ..
            } => wait::reason_to_wait(cluster, &args.ignore_nodes)
                .or_else(|| terminating_speaker.clone()),
            Self::Vips(_) => None,
        }
    }

    /// Returns whether there is no error.
    fn write(&self, format: Format, out: &mut dyn Write) -> io::Result<bool> {
        match (self, format) {
            (Self::Vips(vips), Format::Json) => write_json(out, &vips.status_json()).map(|()| true),
            (Self::Vips(vips), _) => vips.write_status(out).map(|()| true),
            (
                Self::LoadBalancer {
                    cluster, unknown, ..
                },
                Format::Json,
            ) => {
                let mut status = status_json(cluster);
                if let Some(not_known) = status["notKnown"].as_array_mut() {
                    not_known.extend(unknown.iter().copied().map(Value::from));
                }
                write_json(out, &status)?;
                Ok(status["healthy"] == true)
            }
            (
                Self::LoadBalancer {
                    cluster, unknown, ..
                },
                _,
            ) => {
                let is_healthy = write_status(cluster, out, format == Format::Wide)?;
                if !unknown.is_empty() {
                    writeln!(out, "Not known: {}", unknown.join(", and "))?;
                }
                Ok(is_healthy)
            }
        }
    }
}

/// Returns whether there is no error, and `--wait` has not timed out.
pub fn run(args: &Args, out: &mut dyn Write, stderr: &mut dyn Write) -> anyhow::Result<bool> {
    block_on(async {
        // As with `kubectl wait`, a timeout of zero means to check once.
        let Some(limit) = args.wait.filter(|limit| !limit.is_zero()) else {
            let status = Status::read(args, &mut args.cluster.connect().await?).await?;
            status.save_baseline(args, stderr)?;
            return Ok(status.write(args.output, out)?);
        };
        let status = wait::until_ready(args, limit).await?;
        status.save_baseline(args, stderr)?;
        status.write(args.output, out)?;
        let Some(reason) = status.reason_to_wait(args) else {
            return Ok(true);
        };
        writeln!(stderr, "error: {}: {reason}", wait::timed_out(limit))?;
        Ok(false)
    })
}
