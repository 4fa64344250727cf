//! The acceptance tests: what every user expects, on each stack that `lab/up` can start.
//!
//! `tests/run stacks` runs them.

pub(crate) mod connections;
pub(crate) mod echo;
pub(crate) mod guide;
pub(crate) mod handover;
mod ip_conflicts;
mod long_lived;
mod moves;
mod node_failure;
mod replacement;
pub(crate) mod restarts;
mod vip;

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::failover::spread_pods;
use super::{
    ADDRESS, LATER, LAYER2_CONFIG, apply, apply_file, curl, get, kubectl, lab, owner, problems,
    repair_nodes, service, stack, wait_for, wait_for_rollout, wait_for_rollout_of,
};
use crate::lab::FERROLB;
use crate::manual::{Section, run_commands};

/// Panics if one case of a test has failed.
#[track_caller]
#[expect(
    clippy::print_stdout,
    reason = "the log shows which cases ran on which stack"
)]
fn judge(case: &str, verdict: Result<(), String>) {
    let stack = stack::setting("STACK");
    match verdict {
        Ok(()) => println!("passed: {stack}: {case}"),
        Err(error) => panic!("{stack}: {case}: {error}"),
    }
}

/// The timeout for a change of endpoints to reach kube-proxy's rules: `usual`, unless the stack has an emulated node.
///
/// On a busy machine, one sync takes such a node half a minute on average, and a change first waits for the sync that is running.
fn proxy_timeout(usual: Duration) -> Duration {
    if stack::guests().is_empty() {
        usual
    } else {
        Duration::from_secs(240)
    }
}

/// Runs a command on a node, and returns its output.
pub(crate) fn on_node(node: usize, command: &[&str]) -> Result<String, String> {
    let script = lab::root().join("lab/node");
    let node = node.to_string();
    lab::try_run(
        script.to_str().unwrap(),
        &[&["run", &node], command].concat(),
    )
}

/// A node that the cluster can do without: never the only control plane node.
fn worker() -> usize {
    *stack::nodes().end()
}

/// As in MetalLB, the node with the lowest hash of its name and the IP wins the election.
fn lowest_hash(ip: &str) -> usize {
    election_order(ip)[0]
}

pub(crate) fn election_order(ip: &str) -> Vec<usize> {
    let hash = |node: &usize| {
        let hash = digest(&SHA256, format!("node-{node}#{ip}").as_bytes());
        hash.as_ref().to_vec()
    };
    let mut nodes: Vec<usize> = stack::nodes().collect();
    nodes.sort_by_key(hash);
    nodes
}

pub(crate) fn ips_announced_by(node: usize) -> impl Iterator<Item = String> {
    (140..192)
        .map(|host| format!("172.30.0.{host}"))
        .filter(move |ip| lowest_hash(ip) == node)
}

/// The IP of the Service `web-N`, which that node announces.
fn ip_announced_by(node: usize) -> String {
    ips_announced_by(node).next().unwrap()
}

/// Applies the lab's pool with these lines in FerroLB's settings.
fn configure(settings: &str) {
    let mut config = std::fs::read_to_string(lab::root().join(LAYER2_CONFIG)).unwrap();
    // An emulated speaker would spend a third of its CPU on heartbeats, and still be late with some.
    let gossip = (!stack::guests().is_empty()).then_some("gossip: {fast-detection: false}");
    let lines: String = settings
        .lines()
        .chain(gossip)
        .map(|line| format!("    {line}\n"))
        .collect();
    if !lines.is_empty() {
        config += &format!("  ferrolb: |\n{lines}");
    }
    apply(&config);
}

/// A pod takes Calico's plugin half a minute on an emulated node, and a rollout would start several in vain.
fn stop_pods_that_would_change(manifest: &str) {
    let changes = lab::try_run("kubectl", &["diff", "-f", manifest]).err();
    if changes.is_some_and(|changes| changes.contains("DaemonSet")) {
        let ours = "--namespace=metallb-system";
        kubectl(&["scale", ours, "deployment/controller", "--replicas=0"]);
        kubectl(&["delete", ours, "daemonset/speaker"]);
        kubectl(&["delete", ours, "pods", "--all", "--ignore-not-found"]);
    }
}

/// Installs what a new user of this version of Kubernetes would install.
pub(crate) fn install() {
    let manifests: &[&str] = match stack::minor_version() {
        ..25 => &["namespace.yaml", "metallb.yaml"],
        25..30 => &["metallb-native.yaml"],
        30.. => &["metallb-native.yaml", "dead-nodes.yaml"],
    };
    let generation = || {
        let speakers = ["get", "daemonset/speaker", "-n", "metallb-system"];
        let field = ["-o", "jsonpath={.metadata.generation}"];
        lab::try_run("kubectl", &[&speakers[..], &field].concat())
    };
    let before = generation();
    // In a rollout, the scheduler would put a controller on an emulated node, where it takes as much CPU time as kube-proxy.
    let spared = stack::guests().filter(|_| !stack::has_only_guests());
    for guest in spared.clone() {
        kubectl(&["cordon", &format!("node-{guest}")]);
    }
    for manifest in manifests {
        let path = format!("manifests/{manifest}");
        if stack::has_only_guests() && before.is_ok() {
            stop_pods_that_would_change(&path);
        }
        apply_file(&path);
    }
    if before.is_ok() && before != generation() && !stack::has_only_guests() {
        // All at once is faster than a rolling update, and the new controllers find their new RBAC.
        kubectl(&["delete", "pods", "--all", "-n", "metallb-system"]);
    }
    for guest in spared {
        wait_for_rollout_of("deployment/controller");
        kubectl(&["uncordon", &format!("node-{guest}")]);
    }
}

/// Brings the cluster into the state in which each test starts, and returns the IP that [`worker`] announces.
///
/// There is an nginx pod on each node, behind the tutorial's Service and two more. This function changes nothing that is already right,
/// because a pod or a sync of kube-proxy takes a guest many seconds.
pub(crate) fn prepare() -> String {
    repair_nodes();
    // A failed test may have left these.
    kubectl(&["annotate", "nodes", "--all", "ferrolb.io/drain-"]);
    kubectl(&["delete", "pods,services", "-l", "app=single"]);
    kubectl(&["delete", "services", "-l", "app=echo"]);
    // Pods can fail when their Node is deleted and created again. Kubernetes replaces them, but keeps their objects.
    kubectl(&[
        "delete",
        "pods",
        "-A",
        "--field-selector=status.phase=Failed",
    ]);
    install();
    configure("");
    apply_file("manifests/tutorial-2.yaml");
    spread_pods();
    let announcers = [1, worker()];
    for node in announcers {
        let request = format!("spec: {{loadBalancerIP: {}, ", ip_announced_by(node));
        apply(&service(&format!("web-{node}")).replace("spec: {", &request));
    }
    wait_for_rollout();
    for node in announcers {
        let ip = ip_announced_by(node);
        wait_for("the elected node replies to ARP", LATER, || {
            owner(&ip).filter(|owner| *owner == node)
        });
        wait_until_served(&ip);
    }
    ip_announced_by(worker())
}

/// After an earlier test has disconnected a node briefly, its pods would be left to Kubernetes.
pub(crate) fn remove_hold_downs() {
    let lease = ["-n", "metallb-system", "lease/ferrolb-controller"];
    kubectl(&[&["annotate"], &lease[..], &["ferrolb.io/failover-pauses-"]].concat());
}

fn ferrolb(args: &[&str]) {
    lab::run(FERROLB, args);
}

/// Waits until so many requests in a row succeed that every endpoint has most likely had one.
pub(crate) fn wait_until_served(ip: &str) {
    wait_for(
        "the client is served by all pods",
        proxy_timeout(LATER),
        || (0..20).all(|_| curl(ip).is_some()).then_some(()),
    );
}

/// The name makes this test the first one, so that it usually meets an empty cluster.
#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn a_metallb_tutorial_serves_its_page() {
    kubectl(&["delete", "services", "-l", "!component"]);
    kubectl(&["delete", "--ignore-not-found", "namespace/metallb-system"]);

    // In the lab, FerroLB's images also have the names in MetalLB's own manifest.
    let folder = std::env::var_os("METALLB")
        .map(PathBuf::from)
        .filter(|folder| folder.join("metallb.yaml").exists())
        .unwrap_or_else(|| lab::root().join("manifests"));
    apply_file(folder.join("namespace.yaml").to_str().unwrap());
    let manifest = std::fs::read_to_string(folder.join("metallb.yaml")).unwrap();
    if let Err(output) = lab::try_apply(&manifest) {
        // Kubernetes 1.25 removed this kind. kubectl applies all other objects.
        let kinds = manifest.lines().filter(|line| line.starts_with("kind: "));
        let others = kinds.filter(|line| !line.ends_with("PodSecurityPolicy"));
        let results = [" created", " configured", " unchanged"];
        let applied = output
            .lines()
            .filter(|line| results.iter().any(|result| line.ends_with(result)));
        assert!(stack::minor_version() >= 25, "{output}");
        assert_eq!(applied.count(), others.count(), "{output}");
    }
    apply_file(LAYER2_CONFIG);
    apply_file("manifests/tutorial-2.yaml");

    let page = wait_for("the client gets the page", 2 * LATER, || curl(ADDRESS));
    assert!(page.starts_with("nginx-"), "{page}");
    assert_eq!(lab::ingress("default", "nginx"), [ADDRESS]);
    wait_for_rollout();
    wait_for("exactly one node replies to ARP", LATER, || owner(ADDRESS));
    if let Some(guest) = stack::guests().last() {
        assert_served_through_ipvs(guest);
    }
}

/// Lets a node announce the tutorial's IP, and looks for the client's connection in its IPVS table.
fn assert_served_through_ipvs(node: usize) {
    let others = stack::nodes().filter(|other| *other != node);
    let others: Vec<String> = others.map(|other| format!("node-{other}")).collect();
    for other in &others {
        kubectl(&["annotate", "node", other, "ferrolb.io/drain=true"]);
    }
    wait_for("IPVS has the client's connection", LATER, || {
        curl(ADDRESS).filter(|page| page.starts_with("nginx-"))?;
        let connections = on_node(node, &["ipvsadm", "--list", "-nc"]).ok()?;
        let is_ours = |line: &str| line.contains("172.30.0.200:") && line.contains(ADDRESS);
        connections.lines().any(is_ours).then_some(())
    });
    for other in &others {
        ferrolb(&["drain", "--undo", other]);
    }
}

#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn both_traffic_policies_serve_clients_nodes_and_pods() {
    prepare();
    // The only endpoint is on one node, so that some callers are on a node without an endpoint.
    let (with_endpoint, without_endpoint) = (worker(), worker() - 1);
    apply(&format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: nginx-single, labels: {{app: single}}}}
spec: {{nodeName: node-{with_endpoint}, terminationGracePeriodSeconds: 0, containers: [{{name: nginx, image: 'nginx:1'}}]}}
"
    ));
    // The hash alone would elect a node without the endpoint. `prepare` may have used that node's first IP.
    let local_ip = ips_announced_by(without_endpoint).nth(1).unwrap();
    let policies = [("Cluster", "172.30.0.130"), ("Local", &local_ip)];
    for (policy, ip) in policies {
        let name = policy.to_lowercase();
        apply(&format!(
            "apiVersion: v1
kind: Service
metadata: {{name: single-{name}, labels: {{app: single}}}}
spec: {{type: LoadBalancer, loadBalancerIP: {ip}, externalTrafficPolicy: {policy}, selector: {{app: single}}, ports: [{{port: 80}}]}}
"
        ));
    }

    for (policy, ip) in policies {
        wait_for("the right node replies to ARP", LATER, || {
            owner(ip).filter(|node| policy == "Cluster" || *node == with_endpoint)
        });
        wait_until_served(ip);
        let url = format!("http://{ip}/");
        let busybox = "/bin/busybox";
        let request = [busybox, "timeout", "10", busybox, "wget", "-qO-", &url];
        for (node, place) in [(with_endpoint, "with"), (without_endpoint, "without")] {
            let pod = nginx_pod(node)["metadata"]["name"].take();
            let exec = [&["exec", pod.as_str().unwrap(), "--"], &request[..]].concat();
            let case =
                |caller| format!("policy {policy}, from a {caller} {place} a local endpoint");
            let from_node = || on_node(node, &request);
            let from_pod = || lab::try_run("kubectl", &exec);
            // Such a kube-proxy refuses the connection before it leaves the caller's node, as `docs/troubleshooting.md` says.
            if policy == "Local" && node == without_endpoint && has_old_ipvs() {
                judge(&(case("node") + ": refused"), is_refused(from_node()));
                judge(&(case("pod") + ": refused"), is_refused(from_pod()));
            } else {
                judge(&case("node"), eventually_serves(from_node));
                judge(&case("pod"), eventually_serves(from_pod));
            }
        }
    }
    kubectl(&["delete", "pods,services", "-l", "app=single"]);
}

fn has_old_ipvs() -> bool {
    stack::setting("PROXY") == "ipvs" && stack::minor_version() <= 22
}

fn is_refused(result: Result<String, String>) -> Result<(), String> {
    match result {
        Err(output) if output.contains("Connection refused") => Ok(()),
        Ok(output) | Err(output) => Err(output),
    }
}

/// The tutorial's pod on a node.
fn nginx_pod(node: usize) -> Value {
    let on_node = format!("--field-selector=spec.nodeName=node-{node}");
    get(&["pods", "-l", "app=nginx", &on_node])["items"][0].take()
}

fn eventually_serves(request: impl Fn() -> Result<String, String>) -> Result<(), String> {
    let deadline = Instant::now() + proxy_timeout(LATER);
    loop {
        match request() {
            Ok(page) if page.starts_with("nginx-") => return Ok(()),
            Ok(output) | Err(output) if Instant::now() > deadline => return Err(output),
            _ => thread::sleep(Duration::from_secs(1)),
        }
    }
}

/// The Warning Events of controller and speakers.
fn warning_events() -> Vec<String> {
    let events = get(&["events", "-A", "--field-selector=type=Warning"]);
    let is_ours = |event: &&Value| {
        let component = event["source"]["component"].as_str();
        component.is_some_and(|name| name.starts_with("metallb-"))
    };
    let events = events["items"].as_array().unwrap().iter();
    events
        .filter(is_ours)
        .map(|event| format!("{}: {}", event["reason"], event["message"]))
        .collect()
}

/// The errors and warnings that `ferrolb status` prints.
fn status_problems() -> Vec<String> {
    let status = problems::ferrolb(&["status", "-o", "json"]);
    let problems = status["problems"].as_array().unwrap().iter();
    problems
        .map(|problem| format!("{}: {}", problem["code"], problem["message"]))
        .collect()
}

fn require_none(findings: Vec<String>) -> Result<(), String> {
    if findings.is_empty() {
        Ok(())
    } else {
        Err(findings.join("\n"))
    }
}

#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn healthy_cluster_has_no_warning_for_two_minutes() {
    // The reachability probes report an IP after about a minute.
    const DURATION: Duration = Duration::from_secs(120);

    prepare();
    let local = "spec: {loadBalancerIP: 172.30.0.129, externalTrafficPolicy: Local, ";
    apply(&service("local").replace("spec: {", local));
    wait_until_served("172.30.0.129");
    // Earlier tests have broken things on purpose.
    kubectl(&["delete", "events", "-A", "--field-selector=type=Warning"]);

    let started = Instant::now();
    let mut problems = Vec::new();
    while started.elapsed() < DURATION {
        thread::sleep(DURATION / 8);
        problems.extend(status_problems());
    }
    problems.sort();
    problems.dedup();
    let events = warning_events();
    kubectl(&["delete", "service", "local"]);
    judge("no warning in status", require_none(problems));
    judge("no Warning Event", require_none(events));
}

/// Restarts kube-proxy on the nodes with IPVS, with `strictARP` on or off.
fn set_strict_arp(is_on: bool) {
    // kube-proxy sets these when it starts with strict ARP, and never resets them.
    let reset = "sysctl -qw net.ipv4.conf.all.arp_ignore=0 net.ipv4.conf.all.arp_announce=0";
    let is_process = stack::setting("PROXY_AS") == "process";
    let mut script = reset.to_owned();
    if is_process {
        script += &format!(" && echo {is_on} >/etc/strict-arp && systemctl restart kube-proxy");
    }
    for node in stack::guests() {
        on_node(node, &["sh", "-c", &script]).unwrap();
    }
    if is_process {
        return;
    }
    let commands = Section::of("docs/install.md", "kube-proxy in IPVS mode").commands("strictARP");
    let commands = commands.replace(
        "false/strictARP: true",
        &format!("{}/strictARP: {is_on}", !is_on),
    );
    let wait = "kubectl rollout status -n kube-system daemonset/kube-proxy";
    run_commands(&lab::root(), &format!("{commands}{wait}"));
}

mod with_ipvs {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run stacks ipvs"]
    fn without_strict_arp_ipvs_serves_and_status_names_the_cause() {
        let own_ip = prepare();
        let other_ip = ip_announced_by(1);
        set_strict_arp(false);
        wait_for("IPVS replies for another node's IP, too", LATER, || {
            (crate::arp(&other_ip).len() > 1).then_some(())
        });
        wait_until_served(&own_ip);
        wait_until_served(&other_ip);
        let mut problems = wait_for("status names strict ARP", LATER, || {
            let problems = status_problems();
            let is_named = problems.iter().any(|text| text.contains("strict-arp-off"));
            is_named.then_some(problems)
        });
        wait_for("preflight names strict ARP", LATER, || {
            let output = lab::try_run(FERROLB, &["preflight"]).err();
            output.filter(|output| output.contains("error[strict-arp-off]"))
        });
        set_strict_arp(true);
        wait_for("one node replies to ARP", LATER, || owner(&other_ip));
        problems.retain(|text| !text.contains("strict-arp-off"));
        judge("strict ARP is the only finding", require_none(problems));
    }
}
