//! The options of `ferrolb explain`, and the Service that they name.

use std::net::IpAddr;

use ferrolb_core::view::ObjectKey;

use super::by_ip;
use crate::commands::shared::cluster::is_forbidden;
use crate::commands::shared::cluster::options::{ClusterOptions, Format};
use crate::kubernetes::Observer;

/// kubectl's names for the kind in `KIND/NAME`.
const SERVICE_KINDS: [&str; 3] = ["svc", "service", "services"];

/// Explain why a Service has its address, or none, and which node answers
#[derive(Debug, Clone, clap::Args)]
#[command(mut_arg("namespace", |option| option.help("The namespace of the Service, or of the load balancer")))]
pub struct Args {
    /// `NAMESPACE/NAME`, or `NAME` or `svc/NAME` in the namespace that -n or the context selects. Or a load balancer IP, for all Services that have or request it
    #[arg(value_name = "SERVICE", value_parser = target)]
    service: Target,
    /// Also check the way back to this client. Works in the pod of the speaker that announces the Service
    #[arg(long, value_name = "ADDRESS")]
    pub(super) client: Option<IpAddr>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(super) output: Format,
    #[command(flatten)]
    pub(super) cluster: ClusterOptions,
}

#[derive(Debug, Clone)]
enum Target {
    /// The namespace is empty if it is not given.
    Name(ObjectKey),
    Ip(IpAddr),
}

/// No name of a Service has a dot or a colon, so none looks like an IP.
fn target(text: &str) -> Result<Target, &'static str> {
    if let Ok(ip) = text.parse() {
        return Ok(Target::Ip(ip));
    }
    let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_valid = |part: &str| !part.is_empty() && part.chars().all(is_valid);
    match text.split_once('/') {
        Some((namespace, name)) if is_valid(namespace) && is_valid(name) => {
            Ok(Target::Name(ObjectKey::new(namespace, name)))
        }
        None if is_valid(text) => Ok(Target::Name(ObjectKey::new("", text))),
        _ => Err("must be NAMESPACE/NAME or NAME in lower case, or an IP without a port"),
    }
}

impl Args {
    /// The Services to explain, each of which [`Args::locate`] takes.
    pub(super) async fn services(&self, observer: &Observer) -> anyhow::Result<Vec<ObjectKey>> {
        let mut services = match self.service {
            Target::Name(ref name) => return Ok(vec![name.clone()]),
            Target::Ip(ip) => by_ip::services(observer, ip).await?,
        };
        // Unless -n names the namespace of some of them, it is that of the load balancer.
        let is_selected =
            |service: &ObjectKey| Some(service.namespace()) == self.cluster.namespace.as_deref();
        if services.iter().any(is_selected) {
            services.retain(is_selected);
        }
        Ok(services)
    }

    /// Finds the load balancer and the Service. As for kubectl, the namespace is that of the Service. The load balancer's
    /// namespace is accepted too, because -n means that in the other commands.
    ///
    /// Also returns the error with which RBAC has denied the search for the load balancer.
    pub(super) async fn locate(
        &self,
        observer: &mut Observer,
        service: &ObjectKey,
    ) -> anyhow::Result<(ObjectKey, Option<anyhow::Error>)> {
        let given = observer.namespace.clone();
        let mut prefix = service.namespace();
        let may_be_kind =
            matches!(self.service, Target::Name(_)) && SERVICE_KINDS.contains(&prefix);
        // If the Service is in another namespace, -n can only mean that of the load balancer.
        let selects_load_balancer =
            self.cluster.namespace.is_some() && !["", &*given].contains(&prefix) && !may_be_kind;
        let mut denial = None;
        if !(selects_load_balancer && observer.has_load_balancer().await) {
            match observer.find_load_balancer().await {
                Err(error) if is_forbidden(&error) => denial = Some(error),
                result => _ = result?,
            }
        }
        if may_be_kind {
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
        Ok((ObjectKey::new(namespace, service.name()), denial))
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
            ("192.0.2.1", true),
            ("2001:DB8::1", true),
            ("192.0.2.1:80", false),
            ("192.0.2.256", false),
        ] {
            assert_eq!(super::target(name).is_ok(), is_valid, "{name}");
        }
    }
}
