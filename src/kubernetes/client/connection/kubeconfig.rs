//! Finds the kubeconfig as kubectl does, and reads the cluster and the user of one context.

use std::env;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use http::Uri;
use kube::config::{AuthInfo, Cluster, ExecAuthCluster, Kubeconfig, KubeconfigError};

use crate::tls;

/// Where distributions keep the administrator's kubeconfig on a node.
const DISTRIBUTIONS: [(&str, &str); 3] = [
    ("k3s", "/etc/rancher/k3s/k3s.yaml"),
    ("RKE2", "/etc/rancher/rke2/rke2.yaml"),
    (
        "MicroK8s",
        "/var/snap/microk8s/current/credentials/client.config",
    ),
];

/// The selected context of a kubeconfig.
pub(super) struct Selected {
    /// Its `proxy_url` is not set.
    pub(super) config: kube::Config,
    /// The field `proxy-url`.
    pub(super) proxy_url: Option<String>,
    /// The paths of the files, for error messages.
    pub(super) files: String,
}

/// Reads `path`, or else `KUBECONFIG` or `~/.kube/config`. Without those, returns `None` in a pod, and reads the kubeconfig of the
/// distribution on a node.
pub(super) fn load(path: Option<&Path>, context: Option<&str>) -> anyhow::Result<Option<Selected>> {
    let paths = match path {
        Some(path) => vec![path.to_owned()],
        None => find(context.is_none())?,
    };
    if paths.is_empty() {
        return Ok(None);
    }
    let names: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    let files = names.join(":");
    let mut merged = Kubeconfig::default();
    for path in &paths {
        merged = merged.merge(read(path)?).with_context(|| invalid(&files))?;
    }
    let (config, proxy_url) = select(merged, context).with_context(|| invalid(&files))?;
    Ok(Some(Selected {
        config,
        proxy_url,
        files,
    }))
}

fn invalid(files: impl std::fmt::Display) -> String {
    format!("invalid kubeconfig {files}")
}

/// Returns the files to merge, or none if the pod's ServiceAccount is to be used.
#[expect(clippy::print_stderr, reason = "only commands search for a kubeconfig")]
fn find(may_use_service_account: bool) -> anyhow::Result<Vec<PathBuf>> {
    let listed = env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
    let mut paths: Vec<PathBuf> = match &listed {
        Some(list) => env::split_paths(list).collect(),
        // Without HOME, `env::home_dir` would load NSS modules, which can crash a static binary.
        None => {
            Vec::from_iter(env::var_os("HOME").map(|home| Path::new(&home).join(".kube/config")))
        }
    };
    // A file in an inaccessible folder counts as present, so that the user learns why it cannot be read.
    let may_exist = |path: &Path| path.try_exists().unwrap_or(true);
    let is_pod = may_use_service_account && env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    paths.retain(|path| {
        if is_pod {
            path.exists()
        } else {
            may_exist(path)
        }
    });
    if !paths.is_empty() || is_pod {
        return Ok(paths);
    }
    // The distribution's kubeconfig may belong to another cluster than the one that the user means.
    if let Some(list) = listed {
        bail!(
            "no file of KUBECONFIG={} exists; correct the variable, or use --kubeconfig",
            list.display()
        );
    }
    let (distribution, path) = DISTRIBUTIONS
        .into_iter()
        .find(|(_, path)| may_exist(Path::new(path)))
        .context(
            "found no kubeconfig; create ~/.kube/config, set KUBECONFIG, or use --kubeconfig",
        )?;
    eprintln!("Using the kubeconfig of {distribution}: {path}");
    Ok(vec![path.into()])
}

fn read(path: &Path) -> anyhow::Result<Kubeconfig> {
    let mut file = Kubeconfig::read_from(path).map_err(|error| {
        let reason = match error {
            KubeconfigError::ReadConfig(error, _) if error.kind() == ErrorKind::PermissionDenied => {
                return anyhow!(
                    "no permission to read the kubeconfig {}; use sudo, or --kubeconfig with a copy",
                    path.display()
                );
            }
            KubeconfigError::ReadConfig(error, _) => format!("{error}; check the path"),
            // The error quotes lines of the file, which may contain a token.
            KubeconfigError::Parse(error) => match error.location() {
                Some(at) => format!("YAML error in line {}, column {}", at.line(), at.column()),
                None => "YAML error".to_owned(),
            },
            error => error.to_string(),
        };
        anyhow!("{}: {reason}", invalid(path.display()))
    })?;
    // kubectl writes an empty value, which must not hide the current context of a later file.
    file.current_context = non_empty(file.current_context);
    Ok(file)
}

/// In a kubeconfig, an empty field is the same as a missing one.
pub(super) fn non_empty(field: Option<String>) -> Option<String> {
    field.filter(|text| !text.is_empty())
}

/// Returns the context's settings, and its `proxy-url`. kube's own conversion cannot tell that field from `HTTPS_PROXY`.
fn select(file: Kubeconfig, name: Option<&str>) -> anyhow::Result<(kube::Config, Option<String>)> {
    const ADVICE: &str = "use --context with a name from `kubectl config get-contexts`";
    let name = name
        .or(file.current_context.as_deref())
        .with_context(|| format!("current-context is not set; {ADVICE}"))?;
    let context = file
        .contexts
        .into_iter()
        .find(|context| context.name == name)
        .and_then(|context| context.context)
        .with_context(|| format!("there is no context {name:?}; {ADVICE}"))?;
    let mut cluster: Cluster = file
        .clusters
        .into_iter()
        .find(|cluster| cluster.name == context.cluster)
        .and_then(|cluster| cluster.cluster)
        .with_context(|| {
            let cluster = &context.cluster;
            format!("the cluster {cluster:?} of context {name:?} is missing; {ADVICE}")
        })?;
    let mut user: AuthInfo = file
        .auth_infos
        .into_iter()
        .find(|user| Some(&user.name) == context.user.as_ref())
        .and_then(|user| user.auth_info)
        .unwrap_or_default();
    cluster.certificate_authority = non_empty(cluster.certificate_authority);
    cluster.certificate_authority_data = non_empty(cluster.certificate_authority_data);
    // This conversion reads the CA's file.
    let cluster = ExecAuthCluster::try_from(&cluster).map_err(|error| anyhow!("{error}"))?;
    if let Some(plugin) = &mut user.exec {
        plugin.cluster = plugin.provide_cluster_info.then(|| cluster.clone());
    }

    let url = server_url(&cluster.server.unwrap_or_default()).with_context(|| {
        let cluster = &context.cluster;
        format!("the server of cluster {cluster:?} must be a URL such as https://192.0.2.1:6443")
    })?;
    let mut config = kube::Config::new(url);
    config.auth_info = user;
    config.tls_server_name = non_empty(cluster.tls_server_name);
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify.unwrap_or(false);
    if let Some(pem) = cluster.certificate_authority_data {
        // kubectl rejects this too. Whoever names a CA expects that credentials go only to a server that this CA has signed.
        if config.accept_invalid_certs && config.cluster_url.scheme_str() == Some("https") {
            bail!(
                "cluster {:?} has both a certificate-authority and insecure-skip-tls-verify; remove one of them",
                context.cluster
            );
        }
        let roots = tls::certificates(&pem).context("certificate-authority is not PEM")?;
        config.root_cert = Some(roots.iter().map(|root| root.to_vec()).collect());
    }
    if let Some(namespace) = non_empty(context.namespace) {
        config.default_namespace = namespace;
    }
    Ok((config, non_empty(cluster.proxy_url)))
}

fn server_url(server: &str) -> Option<Uri> {
    let url: Uri = server.parse().ok()?;
    matches!(url.scheme_str(), Some("http" | "https")).then_some(url)
}
