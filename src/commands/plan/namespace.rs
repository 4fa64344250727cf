//! Finds the load balancer, and decides whether `-n` names its namespace or, as for kubectl, that of the objects in the files.

use anyhow::ensure;
use ferrolb_compat::names::CONFIG_KEY;

use crate::commands::shared::cluster::options::ClusterOptions;
use crate::kubernetes::Observer;

/// Where the objects go that name no namespace.
#[derive(Debug)]
pub struct DefaultNamespaces {
    pub services: String,
    pub configuration: String,
}

/// # Errors
/// The cluster cannot be read, or the option names a namespace and there is no load balancer.
pub(super) async fn locate(
    options: &ClusterOptions,
) -> anyhow::Result<(Observer, DefaultNamespaces)> {
    let mut observer = options.connect_to_context_namespace().await?;
    let of_context = observer.namespace.clone();
    match &options.namespace {
        Some(given) => find_from(given, &mut observer).await?,
        None => _ = observer.find_load_balancer().await?,
    }
    let defaults = match &options.namespace {
        Some(given) if *given != observer.namespace => DefaultNamespaces {
            services: given.clone(),
            configuration: given.clone(),
        },
        _ => DefaultNamespaces {
            services: of_context,
            configuration: observer.namespace.clone(),
        },
    };
    Ok((observer, defaults))
}

/// Workloads take precedence over a configuration, which may have been applied to the wrong namespace.
async fn find_from(given: &str, observer: &mut Observer) -> anyhow::Result<()> {
    given.clone_into(&mut observer.namespace);
    if observer.has_load_balancer().await {
        return Ok(());
    }
    let search = observer.find_load_balancer().await;
    if !matches!(search, Ok(true)) && has_configuration(observer, given).await {
        given.clone_into(&mut observer.namespace);
        return Ok(());
    }
    ensure!(
        search?,
        "found no FerroLB or MetalLB, neither in the namespace {given} nor in another one"
    );
    Ok(())
}

/// What this account may not list counts as absent.
async fn has_configuration(observer: &Observer, namespace: &str) -> bool {
    let list = async |api: &str, resource: &str| {
        let path = format!("{api}/namespaces/{namespace}/{resource}");
        observer.list(&path).await.unwrap_or_default()
    };
    // Applications have ConfigMaps with this key, too.
    let has_config_map = list("/api/v1", "configmaps")
        .await
        .iter()
        .filter_map(|config_map| config_map["data"][CONFIG_KEY].as_str())
        .any(|text| text.contains("address-pools"));
    has_config_map
        || !list("/apis/metallb.io/v1beta1", "ipaddresspools")
            .await
            .is_empty()
}
