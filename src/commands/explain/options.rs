//! The options of `ferrolb explain`, and the Service that they name.

use std::net::IpAddr;

use ferrolb_core::view::ObjectKey;

use crate::commands::shared::cluster::options::{ClusterOptions, Format};
use crate::kubernetes::Observer;

/// kubectl's names for the kind in `KIND/NAME`.
const SERVICE_KINDS: [&str; 3] = ["svc", "service", "services"];

/// Explain why a Service has its address, or none, and which node answers
#[derive(Debug, Clone, clap::Args)]
#[command(mut_arg("namespace", |option| option.help("The namespace of the Service, or of the load balancer")))]
pub struct Args {
    /// `NAMESPACE/NAME`, or `NAME` or `svc/NAME` in the namespace that -n or the context selects
    #[arg(value_name = "SERVICE", value_parser = service_key)]
    service: ObjectKey,
    /// Also check the way back to this client. Works in the pod of the speaker that announces the Service
    #[arg(long, value_name = "ADDRESS")]
    pub(super) client: Option<IpAddr>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(super) output: Format,
    #[command(flatten)]
    cluster: ClusterOptions,
}

/// Parses `NAMESPACE/NAME` or `NAME`. The namespace is empty if it is not given.
fn service_key(text: &str) -> Result<ObjectKey, &'static str> {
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

impl Args {
    /// Finds the load balancer and the Service. As for kubectl, the namespace is that of the Service. Early releases expected the
    /// load balancer's namespace, which is accepted too.
    pub(super) async fn find_service(&self) -> anyhow::Result<(Observer, ObjectKey)> {
        let service = &self.service;
        let mut observer = self.cluster.connect().await?;
        let given = observer.namespace.clone();
        let mut prefix = service.namespace();
        // If the Service is in another namespace, -n can only mean that of the load balancer.
        let selects_load_balancer = self.cluster.namespace.is_some()
            && !["", &*given].contains(&prefix)
            && !SERVICE_KINDS.contains(&prefix);
        if !(selects_load_balancer && observer.has_load_balancer().await) {
            observer.find_load_balancer().await?;
        }
        if SERVICE_KINDS.contains(&prefix) {
            // A namespace can have such a name too. Its Service has precedence, unless -n selects another namespace.
            let path = format!("/api/v1/namespaces/{prefix}/services/{}", service.name());
            let is_selected = self.cluster.namespace.is_some() && given != observer.namespace;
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
            self.cluster.namespace.is_none() || [&observer.namespace, namespace].contains(&&*given),
            "-n {given} is neither the namespace of the Service nor that of the load balancer, which is {}",
            observer.namespace
        );
        let service = ObjectKey::new(namespace, service.name());
        Ok((observer, service))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn explains_only_what_can_be_a_service() {
        for (name, is_valid) in [
            ("web", true),
            ("shop/web-1", true),
            ("svc/shop/web", false),
            ("shop/", false),
            ("a b", false),
            ("Web", false),
        ] {
            assert_eq!(super::service_key(name).is_ok(), is_valid, "{name}");
        }
    }
}
