//! `ferrolb status`: reads the cluster once, or with `--wait` until the load balancer works.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{sleep, timeout};

use crate::commands::shared::cluster::ClusterSnapshot;
use crate::commands::shared::cluster::options::{ClusterOptions, Format, block_on};
use crate::commands::shared::cluster::vip::Vips;
use crate::kubernetes::Observer;
use crate::terminal::plain::write_json;
use crate::terminal::progress::Progress;

mod output;

pub use output::{status_json, write_status};

/// The delay between two readings. Each of them lists all Services and queries every pod.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Show whether the load balancer works, and what is wrong
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    output: Format,
    /// Wait until there is no error, at most for TIMEOUT, which is 5m if it is left out
    #[arg(long, value_name = "TIMEOUT", num_args = 0..=1, require_equals = true, default_missing_value = "5m", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    cluster: ClusterOptions,
}

enum Status {
    LoadBalancer(Box<ClusterSnapshot>),
    /// The cluster runs only `ferrolb vip`.
    Vips(Vips),
}

impl Status {
    async fn read(options: &ClusterOptions, observer: &mut Observer) -> anyhow::Result<Self> {
        if options.finds_nothing(observer).await?
            && let vips = Vips::read(observer).await
            && !vips.is_empty()
        {
            return Ok(Self::Vips(vips));
        }
        let cluster = ClusterSnapshot::read(observer, None).await?;
        Ok(Self::LoadBalancer(Box::new(cluster)))
    }

    fn reason_to_wait(&self) -> Option<String> {
        match self {
            Self::LoadBalancer(cluster) => output::reason_to_wait(cluster),
            Self::Vips(_) => None,
        }
    }

    /// Returns whether there is no error.
    fn write(&self, format: Format, out: &mut dyn Write) -> io::Result<bool> {
        match (self, format) {
            (Self::Vips(vips), Format::Json) => write_json(out, &vips.status_json()).map(|()| true),
            (Self::Vips(vips), _) => vips.write_status(out).map(|()| true),
            (Self::LoadBalancer(cluster), Format::Json) => {
                let status = status_json(cluster);
                write_json(out, &status)?;
                Ok(status["healthy"] == true)
            }
            (Self::LoadBalancer(cluster), _) => write_status(cluster, out, format == Format::Wide),
        }
    }
}

/// Returns whether there is no error, and `--wait` has not timed out.
pub fn run(args: &Args, out: &mut dyn Write, stderr: &mut dyn Write) -> anyhow::Result<bool> {
    block_on(async {
        let mut observer = args.cluster.connect().await?;
        // As with `kubectl wait`, a timeout of zero means to check once.
        let Some(limit) = args.wait.filter(|limit| !limit.is_zero()) else {
            let status = Status::read(&args.cluster, &mut observer).await?;
            return Ok(status.write(args.output, out)?);
        };
        let timed_out = format!("timed out after {}", humantime::format_duration(limit));
        let status = wait(&args.cluster, &mut observer, limit)
            .await
            .context(timed_out.clone())?;
        status.write(args.output, out)?;
        let is_done = status.reason_to_wait().is_none();
        if !is_done {
            writeln!(stderr, "error: {timed_out}")?;
        }
        Ok(is_done)
    })
}

/// Returns the first status that gives no reason to wait, or the last result within `limit`. A failed reading is repeated too: the pods
/// of a new installation may not exist yet, and API servers restart during an upgrade.
async fn wait(
    options: &ClusterOptions,
    observer: &mut Observer,
    limit: Duration,
) -> anyhow::Result<Status> {
    let mut progress = Progress::start();
    let mut last = Err(anyhow::anyhow!(
        "reading the cluster takes longer; raise the timeout of --wait"
    ));
    let poll = async {
        loop {
            last = Status::read(options, observer).await;
            match last.as_ref().map(Status::reason_to_wait) {
                Ok(None) => return,
                Ok(Some(reason)) => progress.show(reason),
                Err(error) => progress.show(format!("{error:#}")),
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let _ = timeout(limit, poll).await;
    last
}
