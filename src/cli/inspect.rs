//! The commands that read a cluster: `explain`, `preflight`, `drain` and `rebalance`, and what they share with `status`.

use std::io::Write;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use ferrolb_core::view::ObjectKey;

use crate::commands::inspect::preflight::{FirstInstallation, Preflight};
use crate::commands::inspect::{Cluster, drain, rebalance};
use crate::kubernetes::Observer;
use crate::terminal::plain::write_json;

/// kubectl's names for the kinds in `KIND/NAME`.
const SERVICE_KINDS: [&str; 3] = ["svc", "service", "services"];
const NODE_KINDS: [&str; 3] = ["no", "node", "nodes"];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    #[default]
    Text,
    /// Text with all Services and BGP sessions
    Wide,
    Json,
}

#[derive(Debug, Clone, clap::Args)]
pub struct PlaceArgs {
    /// The namespace of the load balancer [default: where it is found]
    #[arg(short, long, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// The kubeconfig file to use
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// Explain why a Service has its address, or none, and which node answers
#[derive(Debug, Clone, clap::Args)]
#[command(mut_arg("namespace", |option| option.help("The namespace of the Service, or of the load balancer")))]
pub struct ExplainArgs {
    /// `NAMESPACE/NAME`, or `NAME` or `svc/NAME` in the namespace that -n or the context selects
    #[arg(value_name = "SERVICE", value_parser = service_key)]
    service: ObjectKey,
    /// Also check the way back to this client. Works in the pod of the speaker that announces the Service
    #[arg(long, value_name = "ADDRESS")]
    client: Option<IpAddr>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    place: PlaceArgs,
}

/// Move the addresses of a node to others, before maintenance
#[derive(Debug, Clone, clap::Args)]
pub struct DrainArgs {
    /// `NAME` or `node/NAME`
    #[arg(value_name = "NODE", value_parser = node_name)]
    node: String,
    /// Let the node announce addresses again
    #[arg(long)]
    undo: bool,
    /// Wait until the open connections through the node have ended, at most for TIMEOUT, such as 10m
    #[arg(long, value_name = "TIMEOUT", num_args = 0..=1, require_equals = true, value_parser = humantime::parse_duration, conflicts_with = "undo")]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    place: PlaceArgs,
}

/// Move addresses from nodes that announce many to others
#[derive(Debug, Clone, clap::Args)]
pub struct RebalanceArgs {
    /// Only show which addresses would move
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    place: PlaceArgs,
}

/// Parses `NAMESPACE/NAME` or `NAME`. The namespace is empty if it is not given.
pub(super) fn service_key(text: &str) -> Result<ObjectKey, &'static str> {
    let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_valid = |part: &str| !part.is_empty() && part.chars().all(is_valid);
    match text.split_once('/') {
        Some((namespace, name)) if is_valid(namespace) && is_valid(name) => {
            Ok(ObjectKey::new(namespace, name))
        }
        None if is_valid(text) => Ok(ObjectKey::new("", text)),
        _ => Err("must be NAMESPACE/NAME or NAME, in lower case"),
    }
}

fn node_name(text: &str) -> Result<String, &'static str> {
    let (kind, name) = text.split_once('/').unwrap_or(("node", text));
    if !NODE_KINDS.contains(&kind) || name.is_empty() || name.contains('/') {
        return Err("must be NAME or node/NAME");
    }
    Ok(name.to_owned())
}

impl PlaceArgs {
    pub(super) async fn connect(&self) -> anyhow::Result<Observer> {
        let (kubeconfig, context) = (self.kubeconfig.as_deref(), self.context.as_deref());
        Observer::connect(kubeconfig, context, self.namespace.as_deref()).await
    }

    /// Connects, and finds the load balancer unless its namespace is given.
    async fn find(&self) -> anyhow::Result<Observer> {
        let mut observer = self.connect().await?;
        if self.namespace.is_none() {
            observer.find_load_balancer().await?;
        }
        Ok(observer)
    }

    /// Finds the load balancer unless its namespace is given. Returns whether the cluster is known to have none.
    pub(super) async fn finds_nothing(&self, observer: &mut Observer) -> anyhow::Result<bool> {
        Ok(self.namespace.is_none()
            && !observer.find_load_balancer().await?
            && observer.pods().await?.is_empty())
    }

    /// Finds the load balancer and the Service. As for kubectl, the namespace is that of the Service; commits before `54f30248` expected the
    /// load balancer's namespace.
    async fn find_service(&self, service: &ObjectKey) -> anyhow::Result<(Observer, ObjectKey)> {
        let mut observer = self.connect().await?;
        let given = observer.namespace.clone();
        observer.find_load_balancer().await?;
        let mut prefix = service.namespace();
        if SERVICE_KINDS.contains(&prefix) {
            // A namespace can have such a name too. Its Service has precedence, unless -n selects another namespace.
            let path = format!("/api/v1/namespaces/{prefix}/services/{}", service.name());
            let is_selected = self.namespace.is_some() && given != observer.namespace;
            if is_selected || observer.get(&path).await.is_err() {
                prefix = "";
            }
        }
        let namespace = match prefix {
            "" if given == observer.namespace => "default",
            "" => &given,
            namespace => namespace,
        };
        anyhow::ensure!(
            self.namespace.is_none() || [&observer.namespace, namespace].contains(&&*given),
            "-n {given} is neither the namespace of the Service nor that of the load balancer, which is {}",
            observer.namespace
        );
        let service = ObjectKey::new(namespace, service.name());
        Ok((observer, service))
    }
}

pub(super) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Runtime::new()?.block_on(work)
}

/// # Errors
/// There is no connection or no such Service, or the output is closed.
pub fn explain(args: &ExplainArgs, out: &mut dyn Write) -> anyhow::Result<bool> {
    let (mut cluster, key) = block_on(async {
        let (observer, key) = args.place.find_service(&args.service).await?;
        Ok((Cluster::read(&observer, Some(&key)).await?, key))
    })?;
    if let Some(client) = args.client {
        cluster.add_client(&key, client)?;
    }
    let Some(explanation) = cluster.explain(&key) else {
        anyhow::bail!(cluster.why_not_ours(&key));
    };
    if args.output == Format::Json {
        write_json(out, &explanation.to_json())?;
        return Ok(explanation.is_good());
    }
    Ok(explanation.write(out)?)
}

/// # Errors
/// There is no connection, or the output is closed.
pub fn preflight(place: &PlaceArgs, out: &mut dyn Write) -> anyhow::Result<bool> {
    block_on(async {
        let mut observer = place.connect().await?;
        if place.finds_nothing(&mut observer).await? {
            return Ok(FirstInstallation::read(&observer).await?.write(out)?);
        }
        Ok(Preflight::read(&observer).await?.write(out)?)
    })
}

/// # Errors
/// The node cannot be drained, or the output is closed.
pub fn drain(args: &DrainArgs, out: &mut dyn Write) -> anyhow::Result<bool> {
    let node = &args.node;
    block_on(async {
        if !args.undo {
            let observer = args.place.find().await?;
            let is_drained = drain::drain(&observer, node, args.wait.is_some(), out).await?;
            return match args.wait {
                Some(timeout) if is_drained => drain::wait(&observer, node, timeout, out).await,
                _ => Ok(is_drained),
            };
        }
        args.place.connect().await?.set_drained(node, false).await?;
        writeln!(out, "{node} announces addresses again")?;
        Ok(true)
    })
}

/// # Errors
/// Sticky ownership is off, a node does not take over an IP, or the output is closed.
pub fn rebalance(args: &RebalanceArgs, out: &mut dyn Write) -> anyhow::Result<bool> {
    block_on(async { rebalance::rebalance(&args.place.find().await?, args.dry_run, out).await })
}
