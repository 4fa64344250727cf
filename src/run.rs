//! What runs in pods: flags, logging, runtime, signals, and the tasks of controller, speaker and VIP.
//!
//! A panic in any thread stops the process. Otherwise a speaker without one of its threads could announce addresses that it does not serve.

use std::future::Future;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::filter::Targets;

use crate::http::health::Health;
use crate::http::{routes, server};
use crate::kubernetes::{self, chain};
use crate::process::options::Common;
use crate::process::runtime;
use crate::telemetry::logging::{self, Log};
use crate::telemetry::metrics::{self, Exposition, Registry, Type};

pub mod controller;
pub mod cp_tool;
pub mod flags;
pub mod frr_metrics;
pub mod speaker;
pub mod vip;

/// The number of tokio worker threads. The component's main task never blocks for long, and the other tasks are mostly idle.
const WORKERS: usize = 2;

/// How long to wait at exit until the log is written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Shared by a task and the rest of its process.
#[derive(Debug, Clone)]
pub struct TaskContext<M> {
    pub metrics: M,
    pub health: Arc<Health>,
    pub stop: CancellationToken,
}

/// Runs a component's `main` until it returns. The first SIGTERM or SIGINT cancels the token that `main` gets, and the second terminates
/// the process. An error is logged and results in exit code 1.
pub fn program<F, M>(log: std::io::Result<Log>, filter: Targets, main: F) -> ExitCode
where
    F: FnOnce(CancellationToken) -> M,
    M: Future<Output = anyhow::Result<()>>,
{
    match log {
        Ok(log) => logging::init(log, filter),
        // The thread of the log did not start, so the error cannot be logged.
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "cannot start a thread: {error}");
            return ExitCode::FAILURE;
        }
    }
    exit_on_panic();
    raise_file_limit();
    crate::process::system::fix_mmap_threshold();
    let run = || {
        let runtime = runtime::build(
            Builder::new_multi_thread()
                .worker_threads(WORKERS)
                .thread_name("worker"),
        )?;
        let stop = CancellationToken::new();
        let ended = runtime.block_on(async {
            watch_signals(stop.clone())?;
            main(stop).await
        });
        runtime.shutdown_background();
        ended
    };
    let result = run();
    if let Err(error) = &result {
        let error = chain(error.as_ref());
        tracing::error!(op = "startup", error, "fatal error, exiting");
    }
    logging::flush(FLUSH_TIMEOUT);
    ExitCode::from(u8::from(result.is_err()))
}

/// Allows as many open files as the hard limit. containerd starts containers with a soft limit of 1,024, for programs that use select(2),
/// and a speaker needs several file descriptors for each interface.
fn raise_file_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        tracing::warn!(op = "raiseFileLimit", %error, "cannot raise the limit of open files");
    }
}

fn watch_signals(stop: CancellationToken) -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        let mut next = async || {
            tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = interrupt.recv() => "SIGINT",
            }
        };
        let signal = next().await;
        tracing::info!(event = "shutdown", signal, "received signal, shutting down");
        stop.cancel();
        let signal = next().await;
        tracing::warn!(
            event = "shutdown",
            signal,
            "received second signal, exiting"
        );
        logging::flush(Duration::from_millis(50));
        std::process::exit(1);
    });
    Ok(())
}

/// Logs a panic in any thread and exits.
fn exit_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string);
        let error = panic.payload_as_str().unwrap_or("no message");
        tracing::error!(op = "panic", error, place, "bug in FerroLB, exiting");
        logging::flush(FLUSH_TIMEOUT);
        std::process::exit(101);
    }));
}

fn log_start(program: &str, common: &Common) {
    tracing::info!(
        event = "startup",
        version = crate::VERSION,
        commit = crate::COMMIT,
        namespace = common.namespace,
        configmap = format!("{}/{}", common.namespace, common.config_map),
        "starting FerroLB {program}"
    );
    warn_ignored(&common.ignored);
}

fn warn_ignored(arguments: &[String]) {
    if !arguments.is_empty() {
        tracing::warn!(
            event = "argumentsIgnored",
            arguments = arguments.join(" "),
            "ignoring arguments without effect in FerroLB"
        );
    }
    if arguments
        .iter()
        .any(|argument| argument == "-ml-wan-config")
    {
        tracing::warn!(
            event = "wanTimeoutsIgnored",
            "memberlist uses its LAN timeouts, a dead node is detected in at most 8 s instead of 30 s or more"
        );
    }
}

/// Metrics of the Kubernetes client.
fn kubernetes_metrics(out: &mut Exposition) {
    let help = "Number of Kubernetes Events dropped because there were too many.";
    let family = out.family("ferrolb_events_dropped_total", Type::Counter, help);
    family.sample(&[], metrics::float(kubernetes::events_dropped()));
}

/// Serves metrics and probes on the first of these ports that is not 0, and on the others if they are free. An empty host name means all
/// addresses.
pub(crate) fn serve_http(
    ports: &[(&str, u16)],
    registry: Registry,
    health: Arc<Health>,
) -> anyhow::Result<()> {
    let pages = routes::pages(registry, health);
    let mut ports = ports.iter().filter(|(_, port)| *port != 0);
    if let Some((host, port)) = ports.next() {
        let address = server::start(host, *port, pages.clone())?;
        tracing::debug!(
            event = "httpListening",
            %address,
            "serving /metrics, /problems, /healthz and /readyz"
        );
    }
    for (host, port) in ports {
        if let Err(error) = server::start(host, *port, pages.clone()) {
            tracing::warn!(
                op = "httpListening",
                %error,
                "not serving metrics and probes on a second port"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
