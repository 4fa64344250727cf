//! `ferrolb explain` for an account that may read the Service's namespace, but not the load balancer, as with the roles `view` and `edit`.
//!
//! The Service, its pods and its Events then take the place of the components' states.

use anyhow::Context as _;
use ferrolb_core::reason::{
    Code, Describe as _, Description, EndpointReason, MANUAL, NoEndpoint, Problem,
};
use ferrolb_core::view::{ObjectKey, Service};
use serde_json::Value;

use super::Explanation;
use crate::commands::shared::cluster::backends::Backends;
use crate::commands::shared::cluster::report::Report;
use crate::commands::shared::cluster::{Finding, on_hold, parked, stalled};
use crate::kubernetes::{Observer, decode, objects};

/// At most this many Events are shown.
const MAX_EVENTS: usize = 3;

/// What the Service's namespace shows.
pub(super) struct RestrictedView {
    service: Service,
    findings: Vec<Finding>,
    lines: Vec<(String, String)>,
    parked_workloads: Option<String>,
}

impl RestrictedView {
    /// `denial` is the error with which the API server has rejected the complete reading. It names the missing permission.
    pub(super) async fn read(
        observer: &Observer,
        key: &ObjectKey,
        denial: &anyhow::Error,
    ) -> anyhow::Result<Self> {
        let (namespace, name) = (key.namespace(), key.name());
        let path = format!("/api/v1/namespaces/{namespace}/services/{name}");
        let object = observer
            .get(&path)
            .await
            .with_context(|| format!("cannot read Service {key}"))?;
        let service = objects::service(decode::from_value(object)?);
        anyhow::ensure!(
            service.is_load_balancer,
            "Service {key} gets no address: set `type: LoadBalancer`"
        );
        let (backends, events) = tokio::join!(Backends::read(observer, key), events(observer, key));

        let mut descriptions = backends.problems(&[]);
        let mut parked_workloads = None;
        if service.ingress.is_empty() {
            descriptions.extend(why_pending(observer, &service, &events).await);
        } else if let Some(description) = missing_endpoint(&service, &backends) {
            parked_workloads = parked::find(observer, vec![&service]).await.remove(key);
            descriptions.extend(parked_workloads.is_none().then_some(description));
        }
        let mut findings: Vec<Finding> = descriptions
            .into_iter()
            .map(|description| Finding::new(service.reference(), description))
            .collect();
        findings.sort_by_key(Finding::weight);

        let mut lines = backends.lines(parked_workloads.as_deref());
        // A speaker cannot know that a Service is parked, and advises checking its selector.
        let is_misleading = |event: &Value| {
            let problem = Problem::split_message(text(event, "message"));
            parked_workloads.is_some() && matches!(problem, Some((_, Code::NoEndpoint)))
        };
        let shown = events.iter().filter(|event| !is_misleading(event));
        lines.extend(shown.take(MAX_EVENTS).map(event_line));
        let unknown = format!(
            "what the controller and the speakers do, because this account lacks a permission: {}. See {MANUAL}/security.md#permissions-of-the-commands",
            denial.root_cause()
        );
        lines.push(("not known", unknown));
        Ok(Self {
            service,
            findings,
            lines: lines
                .into_iter()
                .map(|(about, text)| (about.to_owned(), text))
                .collect(),
            parked_workloads,
        })
    }

    pub(super) fn explanation(&self) -> Explanation<'_> {
        let ips = self.service.ingress.iter();
        let lacks_endpoint = self
            .findings
            .iter()
            .any(|finding| finding.is(Code::NoEndpoint));
        Explanation {
            service: &self.service,
            findings: self.findings.iter().collect(),
            report: Report::new(&self.findings, &Default::default()),
            lines: self.lines.clone(),
            announcers: ips.map(|ip| (ip.as_str(), Vec::new())).collect(),
            moves: &[],
            knows_announcers: lacks_endpoint,
            hidden_speakers: Vec::new(),
            is_controller_only: false,
            is_parked: self.parked_workloads.is_some(),
        }
    }
}

/// The Events of the Service, the newest first.
async fn events(observer: &Observer, key: &ObjectKey) -> Vec<Value> {
    let (namespace, name) = (key.namespace(), key.name());
    let selector = format!("involvedObject.kind%3DService%2CinvolvedObject.name%3D{name}");
    let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector={selector}");
    let mut events = observer.list(&path).await.unwrap_or_default();
    events.sort_by(|one, other| text(other, "lastTimestamp").cmp(text(one, "lastTimestamp")));
    events
}

fn text<'a>(event: &'a Value, field: &str) -> &'a str {
    event[field].as_str().unwrap_or_default()
}

fn event_line(event: &Value) -> (&'static str, String) {
    let [time, reason, message] =
        ["lastTimestamp", "reason", "message"].map(|field| text(event, field));
    ("event", format!("{time} {reason}: {message}"))
}

async fn why_pending(
    observer: &Observer,
    service: &Service,
    events: &[Value],
) -> Option<Description> {
    if let Some(hold) = on_hold::describe(service) {
        return Some(hold);
    }
    let reported = events
        .iter()
        .find(|event| event["reason"] == "AllocationFailed")
        .and_then(|event| {
            let (message, code) = Problem::split_message(text(event, "message"))?;
            Some(Description::error(code, message, ""))
        });
    if reported.is_some() {
        return reported;
    }
    stalled::has_waited_too_long(observer, service)
        .await
        .then(|| {
            Description::error(
                Code::ServiceStalled,
                "has no IP, and this account cannot read why",
                "see the Events of the Service, or ask an administrator to run this command",
            )
        })
}

fn missing_endpoint(service: &Service, backends: &Backends) -> Option<Description> {
    if service.needs_no_endpoint || service.publishes_not_ready {
        return None;
    }
    let why: EndpointReason = backends.why_no_pod_is_ready()?;
    let reason = NoEndpoint {
        addresses: service.ingress.iter().flat_map(|ip| ip.parse()).collect(),
        why,
    };
    Some(Description::error(
        Code::NoEndpoint,
        reason.message(),
        reason.advice(),
    ))
}
