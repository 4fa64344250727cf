//! The options that all subcommands have, and the command line that repeats a subcommand.

use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};

use kube::config::Kubeconfig;

use crate::commands::shared::configuration::NamespacedConfig;
use crate::kubernetes::{DEFAULT_NAMESPACE, Observer, shell_word};

#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct CommonArgs {
    /// Check these Services (`kubectl get services -A -o yaml`) [default: those in the input files, and in the cluster if that is read]
    #[arg(long, value_name = "FILE")]
    pub(super) services: Option<PathBuf>,
    /// MetalLB's namespace [default: that of the input or of the installation, or metallb-system]
    #[arg(short, long, value_name = "NAMESPACE")]
    pub(super) namespace: Option<String>,
    /// The name of the ConfigMap [default: the one that the installation reads, or config]
    #[arg(long, value_name = "NAME")]
    pub(super) config_name: Option<String>,
    /// The kubeconfig file to use
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl CommonArgs {
    /// Finds the namespace as `ferrolb status` does. MetalLB's default applies if that fails: the load balancer may be uninstalled, or
    /// RBAC may permit only the configuration.
    pub(super) async fn connect(&self) -> anyhow::Result<Observer> {
        let (kubeconfig, context) = (self.kubeconfig.as_deref(), self.context.as_deref());
        let mut observer =
            Observer::connect(kubeconfig, context, self.namespace.as_deref()).await?;
        if self.namespace.is_none() && observer.find_load_balancer().await.is_err() {
            DEFAULT_NAMESPACE.clone_into(&mut observer.namespace);
        }
        Ok(observer)
    }

    /// The namespace for the result.
    pub(super) fn namespace_for<'a>(
        &'a self,
        source: &'a NamespacedConfig,
        stderr: &mut dyn Write,
    ) -> &'a str {
        match (&self.namespace, &*source.namespace) {
            (Some(namespace), _) => namespace,
            (None, "") => {
                let _ = writeln!(
                    stderr,
                    "warning: assuming the namespace {DEFAULT_NAMESPACE}: if the load balancer runs in another one, name it with --namespace [namespace-assumed]"
                );
                DEFAULT_NAMESPACE
            }
            (None, namespace) => namespace,
        }
    }

    /// For messages. `None` inside a pod.
    pub(super) fn context_name(&self) -> Option<String> {
        self.context.clone().or_else(|| {
            let kubeconfig = match &self.kubeconfig {
                // A pipe cannot be read a second time.
                Some(path) if !path.is_file() => return None,
                Some(path) => Kubeconfig::read_from(path),
                None => Kubeconfig::read(),
            };
            kubeconfig.ok()?.current_context
        })
    }
}

/// A command that can be pasted into a shell.
pub(super) struct CommandLine(pub(super) String);

impl CommandLine {
    pub(super) fn new(subcommand: &str, input: Option<&Path>, common: &CommonArgs) -> Self {
        let mut line = Self(format!("ferrolb migrate {subcommand}"));
        if let Some(input) = input {
            line = line.word(input.display());
        }
        line.path("--services", common.services.as_deref())
            .option("-n", common.namespace.as_ref())
            .option("--config-name", common.config_name.as_ref())
            .path("--kubeconfig", common.kubeconfig.as_deref())
            .option("--context", common.context.as_ref())
    }

    pub(super) fn word(self, word: impl Display) -> Self {
        Self(format!("{} {}", self.0, shell_word(&word.to_string())))
    }

    pub(super) fn option(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.word(name).word(value),
            None => self,
        }
    }

    pub(super) fn path(self, name: &str, value: Option<&Path>) -> Self {
        self.option(name, value.map(Path::display))
    }
}
