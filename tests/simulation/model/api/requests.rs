//! How the API server answers requests.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Weak;
use std::time::Duration;

use http::request::Parts;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::account::Account;
use super::startup::{Bindings, Startup};
use super::{CHANGES, Call, DEFINITIONS, Key, PAGE, Query, State, Watch};
use crate::answer::{Answer, status};
use crate::model::checks::address;
use crate::model::nodes::{Transition, with_pod};

/// A request after its URL was read.
struct Operation {
    method: String,
    query: Query,
    /// Empty: all that match the query.
    name: String,
    subresource: String,
    parameters: BTreeMap<String, String>,
    /// Whether a patch merges lists.
    is_strategic: bool,
    body: Value,
}

impl Operation {
    fn verb(&self) -> &'static str {
        match (self.method.as_str(), self.name.as_str()) {
            ("GET", "") if self.parameters.contains_key("watch") => "watch",
            ("GET", "") => "list",
            ("GET", _) => "get",
            ("POST", _) => "create",
            ("PUT", _) => "update",
            ("PATCH", _) => "patch",
            ("DELETE", _) => "delete",
            _ => "",
        }
    }

    fn key(&self) -> Key {
        (
            self.query.plural.clone(),
            self.query.namespace.clone(),
            self.name.clone(),
        )
    }
}

fn selector(parameters: &BTreeMap<String, String>) -> Vec<(Vec<String>, String)> {
    let terms = |name| {
        let text = parameters.get(name).map_or("", String::as_str);
        text.split(',').filter_map(|term| term.split_once('='))
    };
    let labels = terms("labelSelector").map(|(label, value)| {
        let path = ["metadata", "labels", label].map(str::to_owned);
        (path.to_vec(), value.to_owned())
    });
    let fields = terms("fieldSelector").map(|(path, value)| {
        (
            path.split('.').map(str::to_owned).collect(),
            value.to_owned(),
        )
    });
    labels.chain(fields).collect()
}

/// Percent-encoding of ASCII.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (code, rest) = part.split_at(2);
        decoded.push(u8::from_str_radix(code, 16).unwrap().into());
        decoded.push_str(rest);
    }
    decoded
}

pub(super) fn is_defined(plural: &str) -> bool {
    DEFINITIONS.iter().any(|(name, ..)| *name == plural)
}

impl State {
    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(log) = &mut self.log {
            let time = self.began.elapsed().as_secs_f64();
            log.push(format!("{time:9.3} {}", line()));
        }
    }

    pub(super) fn answer(
        &mut self,
        client: &str,
        Call {
            account,
            parts,
            body,
            ..
        }: &Call,
    ) -> Answer {
        let path = parts.uri.path();
        let faults = self.clients.entry(client.to_owned()).or_default();
        let slow = faults.slow.filter(|(slow, _)| path == *slow);
        let delay = faults.delay + slow.map_or(Duration::ZERO, |(_, delay)| delay);
        let is_denied = faults.denied.is_some_and(|denied| path.ends_with(denied));
        let is_failing = self
            .failing
            .is_some_and(|(method, text)| parts.method == method && path.contains(text));
        let lacks_tokens = faults.startup == Some(Startup::RejectsTokens) && path != "/version";
        let intercepted = faults
            .proxy
            .as_mut()
            .and_then(|fault| fault.intercept(client, &parts.uri, self.began.elapsed()));
        let answer = if faults.is_cut {
            Answer::ConnectionRefused
        } else if let Some(answer) = intercepted {
            answer
        } else if faults.is_token_rejected || lacks_tokens {
            status(401, "Unauthorized")
        } else if is_failing {
            status(500, "failed by the simulation")
        } else if is_denied && parts.method != "GET" {
            status(403, "admission webhook denied the request")
        } else if let Some(code) = faults.refuse.pop() {
            match code {
                429 => Answer::TooManyRequests(1),
                code => status(code, "refused by the simulation"),
            }
        } else {
            let loaded = Bindings::during(faults.startup);
            self.dispatch(client, account, loaded, parts, body.clone())
        };
        self.request_rates.observe(client);
        if let Err(error) = self.failed_requests.observe(client, parts, &answer) {
            self.failures.push(error);
        }
        // The controllers read their Lease every second.
        if !path.ends_with("/ferrolb-controller") || !matches!(answer, Answer::Json(200, _)) {
            let result = match &answer {
                Answer::Json(code, _) => code.to_string(),
                Answer::Watch(_) => "watch".to_owned(),
                Answer::TooManyRequests(_) => "429".to_owned(),
                _ => "no connection".to_owned(),
            };
            self.note(|| {
                let query = parts.uri.query().unwrap_or_default();
                let body = if body.is_null() || path.contains("secrets") {
                    String::new()
                } else {
                    body.to_string()
                };
                let method = &parts.method;
                format!("{client}: {method} {path} {query} {body} -> {result}")
            });
        }
        if delay.is_zero() {
            answer
        } else {
            Answer::Late(delay, Box::new(answer))
        }
    }

    fn dispatch(
        &mut self,
        client: &str,
        account: &Account,
        loaded: Bindings,
        parts: &Parts,
        body: Value,
    ) -> Answer {
        let path: Vec<&str> = parts.uri.path().trim_matches('/').split('/').collect();
        let rest = match path[..] {
            // Kubernetes' own ClusterRoleBindings permit these requests to every account.
            ["version"] | ["apis", _, _] | ["apis", "authorization.k8s.io", _, _]
                if !loaded.has_cluster_wide =>
            {
                return status(403, "no ClusterRoleBinding is loaded");
            }
            ["version"] => {
                let version = json!({"major": "1", "minor": "33", "gitVersion": "v1.33.0", "gitCommit": "", "gitTreeState": "", "buildDate": "", "goVersion": "", "compiler": "", "platform": ""});
                return Answer::Json(200, version);
            }
            ["apis", group, version] => return self.discover(group, version),
            ["api", _, _, _, _, pod, "proxy", ref page @ ..] => {
                let name = pod.split(':').next().unwrap_or_default();
                let registry = self.pages.get(name).and_then(Weak::upgrade);
                return match (registry, page) {
                    (Some(registry), ["problems"]) => Answer::Text(registry.problems()),
                    (Some(registry), ["state"]) => Answer::Text(registry.state()),
                    (Some(registry), ["state", "services", namespace, name]) => {
                        let service = ferrolb_core::view::ObjectKey::new(namespace, name);
                        Answer::Awaited(Box::pin(async move {
                            let page = registry.decision(service).await;
                            page.map_or_else(|| status(404, "no speaker"), Answer::Text)
                        }))
                    }
                    (Some(registry), _) => Answer::Text(registry.render()),
                    (None, _) => status(503, "the pod does not answer"),
                };
            }
            ["apis", "authorization.k8s.io", _, _] => {
                let asked = &body["spec"]["resourceAttributes"];
                let text = |name: &str| asked[name].as_str().unwrap_or_default();
                let (verb, mut resource) = (text("verb"), text("resource").to_owned());
                if !text("subresource").is_empty() {
                    resource = format!("{resource}/{}", text("subresource"));
                }
                // A SubjectAccessReview is about another account.
                let user = body["spec"]["user"].as_str().unwrap_or_default();
                let program = user.rsplit(':').next().unwrap_or_default();
                let account = self.accounts.get(program).map_or(account, |other| &**other);
                let is_allowed = self.revoked != Some(&*resource)
                    && account.permits(loaded, verb, &resource, text("namespace"), text("name"));
                return Answer::Json(201, json!({"status": {"allowed": is_allowed}}));
            }
            ["apis", _, _, ref rest @ ..] | ["api", "v1", ref rest @ ..] => rest,
            _ => return status(404, "unknown path"),
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let query = parts.uri.query().unwrap_or_default();
        let parameters: BTreeMap<String, String> = query
            .split('&')
            .filter_map(|parameter| parameter.split_once('='))
            .map(|(name, value)| (name.to_owned(), decode(value)))
            .collect();
        let selector = selector(&parameters);
        let by_name = selector
            .iter()
            .find(|(path, _)| *path == ["metadata", "name"]);
        let by_name = by_name.map(|(_, name)| name.clone()).unwrap_or_default();
        let call = Operation {
            method: parts.method.to_string(),
            query: Query {
                plural: rest[0].to_owned(),
                namespace: namespace.to_owned(),
                selector,
            },
            name: rest.get(1).copied().unwrap_or_default().to_owned(),
            subresource: rest.get(2).copied().unwrap_or_default().to_owned(),
            parameters,
            is_strategic: parts
                .headers
                .get("Content-Type")
                .is_some_and(|value| value.as_bytes().starts_with(b"application/strategic")),
            body,
        };
        let mut resource = call.query.plural.clone();
        if !call.subresource.is_empty() {
            resource = format!("{resource}/{}", call.subresource);
        }
        let name = if call.name.is_empty() {
            &by_name
        } else {
            &call.name
        };
        let is_revoked = client != "person" && self.revoked == Some(&*resource);
        if is_revoked || !account.permits(loaded, call.verb(), &resource, namespace, name) {
            return status(
                403,
                &format!("cannot {} {resource} in {namespace:?}", call.verb()),
            );
        }
        if is_defined(&call.query.plural) && !self.has_definitions {
            return status(404, "the server could not find the requested resource");
        }
        let is_write = matches!(call.verb(), "create" | "update" | "patch" | "delete");
        let is_shared = matches!(resource.as_str(), "leases" | "events" | "secrets");
        // A former leader may try to delete its own status object, which the new leader has replaced.
        if is_write && !is_shared && !self.has_other_uid(&call) && client.starts_with("controller")
        {
            self.writers.insert(client.to_owned());
        }
        match call.verb() {
            "list" => self.list(client, &call),
            "watch" => self.watch(client, &call),
            "get" => self.found(&call.key()),
            "create" => self.create(call),
            // Server-side apply.
            "patch"
                if call.parameters.contains_key("fieldManager")
                    && !self.objects.contains_key(&call.key()) =>
            {
                self.create(call)
            }
            "delete" => self.delete(&call),
            _ => self.update(&call),
        }
    }

    fn discover(&self, group: &str, version: &str) -> Answer {
        if group != "metallb.io" || !self.has_definitions {
            return status(404, "no such group");
        }
        let resources = DEFINITIONS.iter().filter(|(.., served)| *served == version);
        let resources: Vec<Value> = resources
            .map(|(plural, kind, _)| json!({"name": plural, "singularName": "", "namespaced": true, "kind": kind, "verbs": []}))
            .collect();
        let group = format!("{group}/{version}");
        Answer::Json(200, json!({"groupVersion": group, "resources": resources}))
    }

    fn found(&self, key: &Key) -> Answer {
        match self.objects.get(key) {
            Some(object) => Answer::Json(200, object.clone()),
            None => status(404, "not found"),
        }
    }

    fn list(&mut self, client: &str, call: &Operation) -> Answer {
        // The API server ignores the limit of a list from its cache.
        let limit = call.parameters.get("limit");
        let limit = limit.map(|limit| limit.parse::<usize>().unwrap().min(PAGE));
        let mut hasher = DefaultHasher::new();
        (client, &call.query.plural, self.began.elapsed()).hash(&mut hasher);
        if limit.is_some() && hasher.finish() % 100 < self.throttled_lists {
            return Answer::TooManyRequests(1);
        }
        let (version, mut items) = match call.parameters.get("continue") {
            None => {
                let objects = self.objects.iter();
                let selected = objects.filter(|(key, object)| call.query.matches(key, object));
                let items = selected.map(|(_, object)| object.clone()).collect();
                (self.version, items)
            }
            Some(token) => {
                let faults = self.clients.entry(client.to_owned()).or_default();
                let is_interrupted = std::mem::take(&mut faults.interrupt_list);
                let key = (client.to_owned(), token.clone());
                match self.continuations.remove(&key) {
                    // A token names only a resource version and a key, so it is valid again once a restored etcd has reached that version.
                    Some(rest)
                        if !is_interrupted && !self.expires_lists && rest.0 <= self.version =>
                    {
                        rest
                    }
                    _ => return status(410, "the continue token is too old"),
                }
            }
        };
        let rest = items.split_off(limit.unwrap_or(usize::MAX).min(items.len()));
        let mut token = String::new();
        if !rest.is_empty() {
            let nanos = self.began.elapsed().as_nanos();
            token = format!("{}-{nanos}-{}", call.query.plural, rest.len());
            // A client that wants one object reads no further page.
            if limit > Some(1) {
                let key = (client.to_owned(), token.clone());
                self.continuations.insert(key, (version, rest));
            }
        }
        let metadata = json!({"resourceVersion": version.to_string(), "continue": token});
        Answer::Json(200, json!({"metadata": metadata, "items": items}))
    }

    fn watch(&mut self, client: &str, call: &Operation) -> Answer {
        let number = |name| {
            call.parameters
                .get(name)
                .and_then(|value| value.parse().ok())
        };
        let since = number("resourceVersion").unwrap_or(0);
        let (lines, answer) = mpsc::unbounded_channel();
        let first = self
            .changes
            .first()
            .map_or(self.version + 1, |(first, ..)| *first);
        if since + 1 < first {
            let error = json!({"kind": "Status", "code": 410, "reason": "Expired", "status": "Failure", "message": "too old resource version"});
            let line = json!({"type": "ERROR", "object": error});
            let _ = lines.send(format!("{line}\n"));
            return Answer::Watch(answer);
        }
        let now = Instant::now();
        let watch = Watch {
            client: client.to_owned(),
            query: call.query.clone(),
            since,
            began: now,
            until: now + Duration::from_secs(number("timeoutSeconds").unwrap_or(300) as u64),
            bookmarks: (call.parameters.contains_key("allowWatchBookmarks"))
                .then(|| now + Duration::from_secs(60)),
            lines,
        };
        for (version, key, change) in &self.changes {
            watch.send(*version, key, change);
        }
        self.watches.push(watch);
        Answer::Watch(answer)
    }

    fn create(&mut self, mut call: Operation) -> Answer {
        let name = call.body["metadata"]["name"].as_str();
        call.name = name.unwrap_or_default().to_owned();
        let key = call.key();
        if self.objects.contains_key(&key) {
            return status(409, "already exists");
        }
        let mut object = call.body;
        if !key.1.is_empty() {
            object["metadata"]["namespace"] = json!(key.1);
        }
        self.write(key.clone(), Some(object));
        self.found(&key)
    }

    /// Whether the precondition of a deletion names another object than the stored one.
    fn has_other_uid(&self, call: &Operation) -> bool {
        let expected = &call.body["preconditions"]["uid"];
        let object = self.objects.get(&call.key());
        !expected.is_null() && object.is_some_and(|object| object["metadata"]["uid"] != *expected)
    }

    fn delete(&mut self, call: &Operation) -> Answer {
        let key = call.key();
        if !self.objects.contains_key(&key) {
            return status(404, "not found");
        }
        if self.has_other_uid(call) {
            return status(409, "the UID in the precondition does not match");
        }
        self.write(key, None);
        Answer::Json(200, json!({"kind": "Status", "status": "Success"}))
    }

    fn update(&mut self, call: &Operation) -> Answer {
        let key = call.key();
        let Some(mut object) = self.objects.get(&key).cloned() else {
            return status(404, "not found");
        };
        if call.method == "PATCH" {
            let expected = &call.body["metadata"]["resourceVersion"];
            if !expected.is_null() && object["metadata"]["resourceVersion"] != *expected {
                return status(409, "the object has been modified");
            }
            let mut patch = call.body.clone();
            if call.is_strategic {
                merge_conditions(&object, &mut patch);
            }
            merge(&mut object, &patch);
            self.write(key.clone(), Some(object));
            return self.found(&key);
        }
        let version = &call.body["metadata"]["resourceVersion"];
        if !version.is_null() && object["metadata"]["resourceVersion"] != *version {
            return status(409, "the object has been modified");
        }
        if call.subresource.is_empty() {
            let before = object;
            object = call.body.clone();
            object["status"] = before["status"].clone();
        } else {
            object["status"] = call.body["status"].clone();
            // Not of custom resources.
            if !is_defined(&key.0) {
                for field in ["labels", "annotations"] {
                    object["metadata"][field] = call.body["metadata"][field].clone();
                }
            }
        }
        self.write(key.clone(), Some(object));
        self.found(&key)
    }

    /// Stores or deletes an object, and notifies all watches.
    pub(super) fn write(&mut self, key: Key, mut object: Option<Value>) {
        let mut before = self.objects.remove(&key);
        if before.is_none() && object.is_none() {
            return;
        }
        self.version += 1;
        if let Some(object) = &mut object {
            let uid = before
                .as_ref()
                .map(|before| before["metadata"]["uid"].clone());
            object["metadata"]["uid"] = uid.unwrap_or_else(|| {
                self.uids += 1;
                json!(format!("uid-{}", self.uids))
            });
            object["metadata"]["resourceVersion"] = json!(self.version.to_string());
            self.objects.insert(key.clone(), object.clone());
        }
        if let Some(before) = &mut before {
            // Watches send the last state of a deleted object with the version of its deletion.
            before["metadata"]["resourceVersion"] = json!(self.version.to_string());
        }
        if key.0 == "services"
            && let [Some(before), Some(after)] = [&before, &object]
            && let ip @ Some(_) = address(before)
            && ip != address(after)
        {
            let line = format!("{}: {ip:?} -> {:?}", key.2, address(after));
            self.note(|| line.clone());
            self.moves.entry(key.2.clone()).or_default().push(line);
        }
        let mut slices = Vec::new();
        if key.0 == "pods"
            && let [Some(before), Some(after)] = [&before, &object]
            && let Some(transition) = Transition::new(before, after)
        {
            self.transitions.push(transition);
            let all = self
                .objects
                .iter()
                .filter(|((kind, ..), _)| self.has_controller_manager && kind == "endpointslices");
            slices = all
                .filter_map(|(key, slice)| Some((key.clone(), with_pod(slice, after)?)))
                .collect();
        }
        let change = [before, object];
        for watch in &self.watches {
            watch.send(self.version, &key, &change);
        }
        self.changes.push((self.version, key, change));
        if self.changes.len() > 2 * CHANGES {
            self.changes.drain(..CHANGES);
        }
        // Kubernetes follows after some milliseconds.
        for (key, slice) in slices {
            self.write(key, Some(slice));
        }
    }
}

impl Watch {
    fn send(&self, version: usize, key: &Key, [before, after]: &[Option<Value>; 2]) {
        if version <= self.since {
            return;
        }
        let of_interest = |object: &&Value| self.query.matches(key, object);
        let before = before.as_ref().filter(of_interest);
        let (kind, object) = match (before, after.as_ref().filter(of_interest)) {
            (None, None) => return,
            (None, Some(after)) => ("ADDED", after),
            (Some(_), Some(after)) => ("MODIFIED", after),
            (Some(before), None) => ("DELETED", before),
        };
        let line = json!({"type": kind, "object": object});
        let _ = self.lines.send(format!("{line}\n"));
    }
}

/// Adds the conditions that a patch does not have, as in a strategic merge.
fn merge_conditions(object: &Value, patch: &mut Value) {
    let Some(patched) = patch.pointer_mut("/status/conditions") else {
        return;
    };
    let mut patched = patched
        .as_array_mut()
        .unwrap()
        .drain(..)
        .collect::<Vec<_>>();
    let mut merged = object["status"]["conditions"].as_array().cloned().unwrap();
    for condition in &mut merged {
        if let Some(index) = patched
            .iter()
            .position(|other| other["type"] == condition["type"])
        {
            merge(condition, &patched.remove(index));
        }
    }
    merged.append(&mut patched);
    patch["status"]["conditions"] = json!(merged);
}

/// RFC 7386
pub(crate) fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in patch {
        if value.is_null() {
            drop(
                target
                    .as_object_mut()
                    .and_then(|fields| fields.remove(name)),
            )
        } else {
            merge(&mut target[name], value)
        }
    }
}
