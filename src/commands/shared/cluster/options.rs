//! The options that the commands which read a cluster have in common.

use std::path::PathBuf;

use crate::kubernetes::{Observer, shell_word};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    #[default]
    Text,
    /// Text with all Services and BGP sessions
    Wide,
    Json,
}

#[derive(Debug, Clone, Default, clap::Args)]
pub struct ClusterOptions {
    /// The namespace of the load balancer [default: where it is found]
    #[arg(short, long, value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,
    /// The kubeconfig file to use
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl ClusterOptions {
    pub(crate) async fn connect(&self) -> anyhow::Result<Observer> {
        let (kubeconfig, context) = (self.kubeconfig.as_deref(), self.context.as_deref());
        Observer::connect(kubeconfig, context, self.namespace.as_deref()).await
    }

    /// The flags of Helm for the same connection, each after a space.
    pub(crate) fn helm_flags(&self) -> String {
        let kubeconfig = self
            .kubeconfig
            .as_ref()
            .map(|path| format!(" --kubeconfig={}", shell_word(&path.display().to_string())));
        let context = self
            .context
            .as_ref()
            .map(|name| format!(" --kube-context={}", shell_word(name)));
        kubeconfig.into_iter().chain(context).collect()
    }

    /// Connects, and finds the load balancer unless its namespace is given.
    pub(crate) async fn find(&self) -> anyhow::Result<Observer> {
        let mut observer = self.connect().await?;
        if self.namespace.is_none() {
            observer.find_load_balancer().await?;
        }
        Ok(observer)
    }

    /// Like [`ClusterOptions::connect`], with the namespace of the kubeconfig's context even if another one is given.
    pub(crate) async fn connect_to_context_namespace(&self) -> anyhow::Result<Observer> {
        Observer::connect(self.kubeconfig.as_deref(), self.context.as_deref(), None).await
    }

    /// Finds the load balancer unless its namespace is given. Returns whether the cluster is known to have none.
    pub(crate) async fn finds_nothing(&self, observer: &mut Observer) -> anyhow::Result<bool> {
        Ok(self.namespace.is_none()
            && !observer.find_load_balancer().await?
            && observer.pods().await?.is_empty())
    }
}

pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Runtime::new()?.block_on(work)
}
