//! What the controllers and speakers of a [`Cluster`] serve: FerroLB's their state and decisions, and MetalLB's only metrics.

use super::*;

impl Cluster {
    /// Lets a pod run FerroLB, with an active configuration. Returns its state.
    pub(super) fn run_ferrolb(&mut self, pod: &str) -> &mut Value {
        self.metrics.remove(pod);
        let state = json!({"version": "0.1.0", "hasConfig": true, "announced": [], "problems": []});
        self.routes.insert(format!("{pod}/state"), state);
        self.state(pod)
    }

    /// Lets a pod run MetalLB, with an active configuration.
    pub(super) fn run_metallb(&mut self, pod: &str) {
        self.disconnect(pod);
        self.report(pod, "metallb_k8s_client_config_loaded_bool 1");
    }

    /// Lets all requests to a pod fail.
    pub(super) fn disconnect(&mut self, pod: &str) {
        self.metrics.remove(pod);
        self.routes.remove(&format!("{pod}/state"));
    }

    pub(super) fn disconnect_all(&mut self) {
        self.metrics.clear();
        self.routes.clear();
    }

    fn runs_ferrolb(&self, pod: &str) -> bool {
        !self.metrics.contains_key(pod) && self.routes.contains_key(&format!("{pod}/state"))
    }

    /// The route `/state` of a pod that runs FerroLB.
    pub(super) fn state(&mut self, pod: &str) -> &mut Value {
        assert!(self.runs_ferrolb(pod), "{pod} does not run FerroLB");
        self.routes.get_mut(&format!("{pod}/state")).unwrap()
    }

    /// Appends to a list in the state of a pod that runs FerroLB.
    fn append(&mut self, pod: &str, list: &str, item: Value) {
        match &mut self.state(pod)[list] {
            Value::Array(items) => items.push(item),
            absent => *absent = json!([item]),
        }
    }

    /// Adds a line to the metrics of a pod that runs MetalLB.
    pub(super) fn report(&mut self, pod: &str, line: &str) {
        assert!(!self.runs_ferrolb(pod), "{pod} runs FerroLB: use `state`");
        let page = self.metrics.entry(pod.to_owned()).or_default();
        *page += &format!("{line}\n");
    }

    /// Lets a speaker of either product report an announcement, unless it cannot be reached.
    pub(super) fn announce(&mut self, pod: &str, service: &str, ip: &str, protocol: &str) {
        if self.runs_ferrolb(pod) {
            let announced =
                json!({"service": service, "ip": ip, "protocol": protocol, "isEffective": true});
            self.append(pod, "announced", announced);
        } else if self.metrics.contains_key(pod) {
            let labels = format!("ip=\"{ip}\",protocol=\"{protocol}\",service=\"{service}\"");
            self.report(pod, &format!("metallb_speaker_announced{{{labels}}} 1"));
        }
    }

    /// Lets FerroLB report an error with this code. `object` is a Service as `NAMESPACE/NAME`, or a Node.
    pub(super) fn report_error(&mut self, pod: &str, object: &str, code: &str) {
        let problem = json!({"object": reported_object(object), "code": code, "severity": "error", "message": "a message"});
        self.append(pod, "problems", problem);
    }

    /// Like [`Cluster::report_error`], with the severity, texts and facts of a reason.
    pub(super) fn report_reason(&mut self, pod: &str, object: &str, reason: &Reason) {
        let problem = json!({
            "object": reported_object(object), "code": reason.code().as_str(), "severity": reason.severity().name(),
            "message": reason.to_string(), "fix": reason.fix(), "subject": reason.subject(), "facts": reason.facts(),
        });
        self.append(pod, "problems", problem);
    }

    /// Removes the endpoints of a Service with this IP, and lets the speaker of node-1 report that.
    pub(super) fn remove_endpoints(&mut self, service: &str, ip: &str) {
        let (namespace, name) = service.split_once('/').unwrap();
        let metadata = json!({"namespace": namespace, "name": name});
        self.remove(&json!({"kind": "Endpoints", "metadata": metadata}));
        self.decisions.insert(service.to_owned(), json!({}));
        let announced = self.state("speaker")["announced"].as_array_mut().unwrap();
        announced.retain(|announced| announced["service"] != service);
        let reason = Reason::new(reason::NoEndpoint {
            addresses: vec![ip.parse().unwrap()],
            why: reason::EndpointReason::NoPod,
        });
        self.report_reason("speaker", service, &reason);
    }

    /// The body of a pod's reply, or the status code of the failure.
    pub(super) fn page(&self, pod: &str, path: &str) -> Result<String, u16> {
        if !self.runs_ferrolb(pod) {
            let metrics = self.metrics.get(pod).ok_or(503_u16)?;
            return (path == "metrics").then(|| metrics.clone()).ok_or(404);
        }
        if let Some(route) = self.routes.get(&format!("{pod}/{path}")) {
            Ok(route.to_string())
        } else if let Some(service) = path.strip_prefix("state/services/") {
            Ok(json!(self.decisions.get(service)).to_string())
        } else if path == "metrics" {
            Ok("ferrolb_build_info{version=\"0.1.0\"} 1\n".to_owned())
        } else {
            Err(404)
        }
    }
}

fn reported_object(object: &str) -> Value {
    match object.split_once('/') {
        Some((namespace, name)) => json!({"kind": "Service", "namespace": namespace, "name": name}),
        None => json!({"kind": "Node", "name": object}),
    }
}

#[test]
fn one_failed_request_hides_neither_the_product_nor_its_problems() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.report_error("speaker", "default/web", "address-conflict");
    let expected = cluster.run(&["status"]);
    assert_eq!(expected.status.code(), Some(1));

    let mut failing = cluster.clone();
    *failing.state("speaker") = json!("Bad Gateway");
    assert_eq!(codes(&failing.read(&["status"])), ["unreachable"]);
    failing.change_after("/speaker:7472/proxy/state", cluster);
    assert_eq!(
        text(&failing.run(&["status"]).stdout),
        text(&expected.stdout)
    );
}
