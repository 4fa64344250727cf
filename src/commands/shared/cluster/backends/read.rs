//! Reads the backends of a Service, as far as the user's RBAC permissions allow.

use ferrolb_core::reason::advice::remove_or;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::{ObjectKey, REQUESTS};
use futures::future::join_all;
use serde_json::Value;

use super::{Backends, fits, items, label_query, labels, selected, text};
use crate::kubernetes::Observer;

/// The limit for the lists that are read when the selector matches no pod in the Service's namespace.
const LIMIT: usize = 500;

impl Backends {
    pub(crate) async fn read(observer: &Observer, key: &ObjectKey) -> Self {
        let list = async |path: String| observer.list(&path).await.unwrap_or_default();
        let (namespace, name) = (key.namespace(), key.name());
        let core = format!("/api/v1/namespaces/{namespace}");
        let service = observer.get(&format!("{core}/services/{name}")).await;
        let service = service.unwrap_or_default();
        let selector = &service["spec"]["selector"];
        let terms = labels(selector);
        let query = label_query(&terms);
        let (mut pods, mut elsewhere, mut knows_pods) = (Vec::new(), Vec::new(), false);
        if !terms.is_empty() {
            let listed = observer.list(&format!("{core}/pods?{query}")).await;
            knows_pods = listed.is_ok();
            pods = listed.unwrap_or_default();
            if selected(&service, &pods).is_empty() {
                pods = list(format!("{core}/pods?limit={LIMIT}")).await;
                elsewhere = list(format!("/api/v1/pods?{query}&limit={LIMIT}")).await;
            }
        }
        let elsewhere = elsewhere.iter().filter(|pod| fits(selector, pod));
        let elsewhere = elsewhere.map(|pod| text(&pod["metadata"]["namespace"]).to_owned());
        let networking = "/apis/networking.k8s.io/v1";
        let policies = format!("{networking}/namespaces/{namespace}/networkpolicies");
        let others = [
            (
                "Deployment",
                format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
            ),
            (
                "Namespace",
                format!("/api/v1/namespaces?fieldSelector=metadata.name%3D{namespace}"),
            ),
            ("Ingress", format!("{networking}/ingresses")),
            (
                "Gateway",
                "/apis/gateway.networking.k8s.io/v1/gateways".to_owned(),
            ),
        ];
        let others = join_all(others.map(async |(kind, path)| (kind, list(path).await)));
        let (policies, others) = tokio::join!(observer.list(&policies), others);
        let others = others.iter();
        let others = others.flat_map(|(kind, all)| all.iter().map(|object| (*kind, object)));
        let others = others.chain(pods.iter().map(|pod| ("Pod", pod)));
        let related = others.filter(|(kind, object)| is_related(&service, kind, object));
        let misplaced = related.filter_map(|(kind, object)| misplaced(&service, kind, object));
        Self {
            misplaced: misplaced.take(1).collect(),
            elsewhere: elsewhere.filter(|other| other != namespace).collect(),
            service,
            pods,
            knows_pods,
            knows_policies: policies.is_ok(),
            policies: policies.unwrap_or_default(),
        }
    }
}

/// Whether an annotation of an object can be meant for the Service.
fn is_related(service: &Value, kind: &str, object: &Value) -> bool {
    let selector = &service["spec"]["selector"];
    let ours = &service["status"]["loadBalancer"]["ingress"][0]["ip"];
    let status = &object["status"];
    let shown = items(&status["loadBalancer"]["ingress"]).map(|ingress| &ingress["ip"]);
    let mut shown = shown.chain(items(&status["addresses"]).map(|address| &address["value"]));
    match kind {
        "Pod" => fits(selector, object),
        "Deployment" => fits(selector, &object["spec"]["template"]),
        "Namespace" => true,
        // Until the object's controller has written an IP to its status, match by namespace.
        _ if shown.clone().next().is_none() => {
            object["metadata"]["namespace"] == service["metadata"]["namespace"]
        }
        _ => shown.any(|ip| ip.is_string() && ip == ours),
    }
}

fn misplaced(service: &Value, kind: &str, object: &Value) -> Option<Description> {
    let requests = |object: &Value| {
        let names = labels(&object["metadata"]["annotations"]).into_keys();
        names
            .filter(|name| name.starts_with("metallb."))
            .filter_map(|name| {
                let request = REQUESTS
                    .into_iter()
                    .find(|request| name.ends_with(request))?;
                Some((request, name))
            })
    };
    let ours: Vec<&str> = requests(service).map(|(request, _)| request).collect();
    let (_, name) = requests(object).find(|(request, _)| !ours.contains(request))?;
    let object = format!("{kind} {}", text(&object["metadata"]["name"]));
    Some(Description::warning(
        Code::AnnotationIgnored,
        format!("the annotation {name:?} is on {object}, but not on the Service"),
        remove_or(
            "set it on the Service (in the values of its chart, or in spec.infrastructure.annotations of a Gateway)",
        ),
    ))
}
