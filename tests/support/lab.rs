//! kubectl, the lab's commands, and waiting for conditions.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// The debug build, which `tests/run` builds first. Cargo names a binary only to the tests of its own package.
pub(crate) const FERROLB: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/../debug/ferrolb");

/// The root of the repository.
pub(crate) fn root() -> PathBuf {
    let package = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap().to_owned()
}

pub(crate) fn run_dir() -> PathBuf {
    std::env::var_os("LAB_RUN").map_or_else(|| PathBuf::from("/var/tmp/k8s-lab"), PathBuf::from)
}

pub(crate) fn kubeconfig() -> PathBuf {
    run_dir().join("kubeconfig")
}

/// Runs a command and returns its standard output; panics if it fails.
pub(crate) fn run(program: &str, args: &[&str]) -> String {
    match try_run(program, args) {
        Ok(out) => out,
        Err(err) => panic!("{program} {}: {err}", args.join(" ")),
    }
}

/// Runs a command and returns its standard output, or all of its output as an error.
pub(crate) fn try_run(program: &str, args: &[&str]) -> Result<String, String> {
    let out = Command::new(program)
        .args(args)
        .current_dir(root())
        .env("KUBECONFIG", kubeconfig())
        // Labs with other versions of Kubernetes have the same address.
        .env("KUBECACHEDIR", run_dir().join("kubectl-cache"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    if out.status.success() {
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    } else {
        Err(format!(
            "{}{}",
            String::from_utf8_lossy(&out.stdout),
            String::from_utf8_lossy(&out.stderr)
        ))
    }
}

pub(crate) fn kubectl(args: &[&str]) -> String {
    run("kubectl", args)
}

pub(crate) fn apply(yaml: &str) {
    try_apply(yaml).unwrap_or_else(|error| panic!("kubectl apply: {error}"));
}

pub(crate) fn try_apply(yaml: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), yaml).unwrap();
    try_run("kubectl", &["apply", "-f", file.path().to_str().unwrap()])
}

/// Installs the definitions of the custom resources and the permissions for them, also on old versions of Kubernetes.
pub(crate) fn apply_custom_resources() {
    let manifest = root().join("manifests/metallb-native.yaml");
    kubectl(&["apply", "-f", manifest.to_str().unwrap()]);
}

/// Installs FerroLB's accounts and permissions with the manifest for this version of Kubernetes.
pub(crate) fn apply_manifests() {
    let manifest = match try_run("kubectl", &["get", "--raw", "/apis/policy/v1beta1"]) {
        Ok(_) => "manifests/metallb.yaml",
        Err(_) => "manifests/metallb-native.yaml",
    };
    for file in ["manifests/namespace.yaml", manifest] {
        kubectl(&["apply", "-f", root().join(file).to_str().unwrap()]);
    }
}

/// `kubectl get -o json` with these arguments.
pub(crate) fn get(args: &[&str]) -> Value {
    try_get(args).unwrap_or_else(|error| panic!("get {}: {error}", args.join(" ")))
}

/// Asks the API server itself for frequent kinds, because kubectl needs ten times the processor time.
pub(crate) fn try_get(args: &[&str]) -> Result<Value, String> {
    let out = match url(args) {
        Some(url) => {
            let token = "Authorization: Bearer admintoken";
            try_run("curl", &["-sSkgm20", "--fail-with-body", "-H", token, &url])?
        }
        None => try_run("kubectl", &[&["get", "-o", "json"], args].concat())?,
    };
    serde_json::from_str(&out).map_err(|error| error.to_string())
}

/// Where the API server has what `kubectl get` would show, for some kinds.
fn url(args: &[&str]) -> Option<String> {
    let (mut namespace, mut query, mut names) = (Some("default"), String::new(), Vec::new());
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let (option, value) = arg.split_once('=').unzip();
        let mut value = || value.or_else(|| rest.next().copied());
        match option.unwrap_or(arg) {
            "-n" => namespace = value(),
            "-A" | "--all-namespaces" => namespace = None,
            "-l" => query += &format!("&labelSelector={}", value()?),
            "--field-selector" => query += &format!("&fieldSelector={}", value()?),
            _ => names.push(*arg),
        }
    }
    let kind = names.first()?.trim_end_matches('s');
    if names.len() > 2 || !["node", "pod", "service", "event"].contains(&kind) {
        return None;
    }
    let namespace = namespace.filter(|_| kind != "node");
    let namespace = namespace.map_or(String::new(), |name| format!("/namespaces/{name}"));
    let name = names
        .get(1)
        .map_or(String::new(), |name| format!("/{name}"));
    let config = std::fs::read_to_string(kubeconfig()).ok()?;
    let server = config
        .split('"')
        .find(|word| word.starts_with("https://"))?;
    Some(format!("{server}/api/v1{namespace}/{kind}s{name}?{query}"))
}

/// Runs `lab/COMMAND`.
pub(crate) fn lab(command: &str, args: &[&str]) -> String {
    run(root().join("lab").join(command).to_str().unwrap(), args)
}

/// Runs a command in the client's network namespace; `None` if it fails.
pub(crate) fn client(args: &[&str]) -> Option<String> {
    try_run(root().join("lab/client").to_str().unwrap(), args).ok()
}

/// Waits until `condition` returns a value; panics with the cluster's state after `limit`.
pub(crate) fn wait_for<T>(what: &str, limit: Duration, condition: impl FnMut() -> Option<T>) -> T {
    wait_or_show(what, limit, condition, state)
}

/// Like [`wait_for`], with another text for the panic.
pub(crate) fn wait_or_show<T>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> Option<T>,
    state: impl Fn() -> String,
) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(
            start.elapsed() < limit,
            "timeout after {limit:?}: {what}\n{}",
            state()
        );
        // Each kubectl takes processor time, which other labs need.
        let pause = start.elapsed() / 8;
        std::thread::sleep(pause.clamp(Duration::from_millis(50), Duration::from_millis(500)));
    }
}

pub(crate) fn state() -> String {
    let ours = ["-n", "metallb-system"];
    let commands: [&[&str]; 4] = [
        &["get", "nodes,pods", "-A", "-o", "wide"],
        &["get", "events", "-A", "--sort-by=.lastTimestamp"],
        &[
            "logs",
            ours[0],
            ours[1],
            "-l",
            "component=controller",
            "--tail=10",
        ],
        &[
            "logs",
            ours[0],
            ours[1],
            "-l",
            "component=speaker",
            "--tail=10",
        ],
    ];
    let mut text = String::new();
    for args in commands {
        let out = try_run("kubectl", args).unwrap_or_else(|error| error);
        let lines: Vec<&str> = out.lines().collect();
        text += &format!("kubectl {}:\n", args.join(" "));
        for line in lines.iter().skip(lines.len().saturating_sub(20)) {
            text += &line.chars().take(300).collect::<String>();
            text.push('\n');
        }
    }
    text
}

pub(crate) fn ingress(namespace: &str, name: &str) -> Vec<String> {
    let service = try_get(&["service", "-n", namespace, name]);
    service.map_or(Vec::new(), |service| ingress_of(&service))
}

pub(crate) fn ingress_of(service: &Value) -> Vec<String> {
    service["status"]["loadBalancer"]["ingress"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|entry| entry["ip"].as_str().map(str::to_owned))
        .collect()
}
