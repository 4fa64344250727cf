//! `ferrolb migrate` on clusters that a small API server imitates.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use serde_json::{Value, json};

mod differences;
mod effects;
mod exposure;
mod newest_release;
mod rejections;
mod repositories;
mod services;
mod targets;

const CONFIG_MAP: &str = "/api/v1/namespaces/metallb-system/configmaps/config";
const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/metallb-system/pods";
const RESOURCES: &str = "/apis/metallb.io/v1beta1/namespaces/metallb-system";

const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// The objects by their path. Other lists are empty.
#[derive(Clone)]
struct Cluster(BTreeMap<String, Value>);

impl Cluster {
    /// With the same pool in both formats, a labelled control plane node `main`, a node `worker`, and speakers on these nodes.
    fn new(speakers: &[&str], flags: &[&str]) -> Self {
        let config = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]";
        let labels = json!({EXCLUDED: "", "node-role.kubernetes.io/control-plane": ""});
        let mut nodes = json!([{"metadata": {"name": "main", "labels": labels}}, {"metadata": {"name": "worker"}}]);
        for node in nodes.as_array_mut().unwrap() {
            node["metadata"]["labels"][HOSTNAME] = node["metadata"]["name"].clone();
        }
        let pod = |node: &&str| {
            json!({
                "spec": {"nodeName": node, "containers": [{"name": "speaker", "args": flags}]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            })
        };
        let pods: Vec<Value> = speakers.iter().map(pod).collect();
        let resource = |spec| json!({"items": [{"metadata": {"name": "lan"}, "spec": spec}]});
        let pool = resource(json!({"addresses": ["192.0.2.0/28"]}));
        Self(BTreeMap::from([
            (CONFIG_MAP.to_owned(), json!({"data": {"config": config}})),
            (NODES.to_owned(), json!({"items": nodes})),
            (PODS.to_owned(), json!({"items": pods})),
            (format!("{RESOURCES}/ipaddresspools"), pool),
            (format!("{RESOURCES}/l2advertisements"), resource(json!({}))),
        ]))
    }

    fn with(mut self, path: &str, object: Value) -> Self {
        self.0.insert(path.to_owned(), object);
        self
    }

    fn failing(self, path: &str, code: u16) -> Self {
        let status = json!({"kind": "Status", "status": "Failure", "message": "no", "code": code});
        self.with(path, status)
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let head: Vec<String> = reader
                .by_ref()
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let path = head.first()?.split([' ', '?']).nth(1)?;
            let length = head
                .iter()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let sent = std::io::read_to_string(reader.by_ref().take(length.unwrap_or(0))).ok()?;
            let empty = if path.ends_with("/subjectaccessreviews") {
                // MetalLB 0.12's RBAC.
                json!({"status": {"allowed": sent.contains("configmaps")}})
            } else {
                json!({"items": []})
            };
            let body = self.0.get(path).unwrap_or(&empty);
            let code = body["code"].as_u64().unwrap_or(200);
            let body = body
                .as_str()
                .map_or_else(|| body.to_string(), str::to_owned);
            let reply = format!(
                "HTTP/1.1 {code} X\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(reply.as_bytes()).ok()?;
        }
    }

    /// The exit status, standard output and standard error.
    fn migrate(&self, args: &[&str]) -> (i32, String, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let cluster = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let cluster = cluster.clone();
                std::thread::spawn(move || cluster.serve(&stream));
            }
        });
        let kubeconfig = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": server}}],
            "users": [{"name": "test", "user": {}}],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
            .arg("migrate")
            .args(args)
            .arg("--kubeconfig")
            .arg(file.path())
            // Like FerroLB's images, many containers have no CA store. The command must need none unless it verifies a certificate.
            .env("SSL_CERT_FILE", "/dev/null")
            .env_remove("SSL_CERT_DIR")
            .output()
            .unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        (output.status.code().unwrap(), stdout, stderr)
    }
}

/// The number of lines on standard error, apart from the notes that name the input.
fn messages(stderr: &str) -> usize {
    stderr
        .lines()
        .filter(|line| !line.starts_with("note:"))
        .count()
}

#[test]
fn verify_fails_if_a_node_would_stop_announcing() {
    let condition = json!({"type": "NetworkUnavailable", "status": "True"});
    let node = json!({"metadata": {"name": "worker"}, "status": {"conditions": [condition]}});
    let both = ["main", "worker"];
    for (cluster, code, words) in [
        (
            Cluster::new(&both, &[]),
            "excluded-nodes",
            &["node main ", "--ignore-exclude-lb"][..],
        ),
        (
            Cluster::new(&both, &["--ignore-exclude-lb=false"]),
            "excluded-nodes",
            &["node main "],
        ),
        (
            Cluster::new(&both, &[]).with(NODES, json!({"items": [node]})),
            "network-unavailable",
            &["node worker "],
        ),
        (
            Cluster::new(&both, &[]).failing(NODES, 403),
            "nodes-not-checked",
            &["403"],
        ),
    ] {
        let (status, stdout, stderr) = cluster.migrate(&["verify"]);
        assert_eq!((status, &*stdout), (1, ""), "{stderr}");
        assert!(words.iter().all(|word| stderr.contains(word)), "{stderr}");
        let (status, _, stderr) = cluster.migrate(&["verify", "--allow", code]);
        assert!(status == 0 && stderr.contains(code), "{stderr}");
    }
}

#[test]
fn verify_passes_if_the_same_nodes_announce() {
    for (speakers, flags, warnings) in [
        (&["main", "worker"][..], &["--ignore-exclude-lb"][..], 0),
        (&["worker"], &[], 0),
        // FerroLB needs the control plane node, but MetalLB would exclude it.
        (&["main"], &[], 1),
    ] {
        let (status, stdout, stderr) = Cluster::new(speakers, flags).migrate(&["verify"]);
        assert!(status == 0 && stdout.starts_with("equivalent"), "{stderr}");
        assert_eq!(messages(&stderr), warnings, "{stderr}");
    }
}

#[test]
fn verify_warns_if_the_origin_of_routes_would_change() {
    let config = "address-pools: [{name: lan, protocol: bgp, addresses: [192.0.2.0/28]}]";
    for (labels, is_warned) in [
        (json!({}), true),
        (json!({"ferrolb.io/origin": "incomplete"}), false),
    ] {
        let advertisement = json!({"metadata": {"name": "lan", "labels": labels}});
        let (status, _, stderr) = Cluster::new(&["worker"], &[])
            .with(CONFIG_MAP, json!({"data": {"config": config}}))
            .with(
                &format!("{RESOURCES}/l2advertisements"),
                json!({"items": []}),
            )
            .with(
                &format!("{RESOURCES}/bgpadvertisements"),
                json!({"items": [advertisement]}),
            )
            .migrate(&["verify"]);
        assert_eq!(status, 0, "{stderr}");
        let advice =
            " label -n metallb-system bgpadvertisements --all ferrolb.io/origin=incomplete";
        assert_eq!(stderr.contains(advice), is_warned, "{stderr}");
    }
}

#[test]
fn without_a_configuration_there_is_nothing_to_convert() {
    let status = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    let services = json!({"items": [{"spec": {"type": "LoadBalancer"}, "status": status}]});
    let cluster = || Cluster::new(&[], &[]).with("/api/v1/services", services.clone());
    for cluster in [
        cluster().with(CONFIG_MAP, json!({"data": {"ferrolb": "{}"}})),
        cluster().with(CONFIG_MAP, json!({"data": {"config": ""}})),
        cluster().failing(CONFIG_MAP, 404),
    ] {
        let (status, stdout, stderr) = cluster.migrate(&["convert"]);
        assert_eq!(
            (status, &*stdout, messages(&stderr)),
            (1, "", 1),
            "{stderr}"
        );
        assert!(stderr.contains("nothing to convert"), "{stderr}");
    }
}

#[test]
fn convert_says_what_changes_for_ferrolb() {
    let mut cluster = Cluster::new(&[], &[]);
    cluster.0.get_mut(CONFIG_MAP).unwrap()["data"]["ferrolb"] =
        "layer2: {interfaces: [eth0]}".into();
    let (status, _, stderr) = cluster.migrate(&["convert"]);
    assert_eq!(status, 0, "{stderr}");
    for words in ["FerroLB keeps reading", ": main ", "[excluded-nodes]"] {
        assert!(stderr.contains(words), "{stderr}");
    }
}

#[test]
fn address_pools_of_a_cluster_are_read() {
    let path = format!("{RESOURCES}/addresspools");
    let spec = json!({"protocol": "layer2", "addresses": ["198.51.100.0/28"]});
    let pools = json!({"items": [{"metadata": {"name": "old"}, "spec": spec}]});
    let cluster = Cluster::new(&["worker"], &[]).failing(CONFIG_MAP, 404);
    for command in ["convert", "reverse"] {
        let (status, stdout, stderr) = cluster
            .clone()
            .with(&path, pools.clone())
            .migrate(&[command]);
        assert_eq!(status, 0, "{stderr}");
        for addresses in ["198.51.100.0/28", "192.0.2.0/28"] {
            assert!(stdout.contains(addresses), "{stdout}");
        }
    }
    for (code, expected) in [(403, 0), (404, 0), (500, 1)] {
        let (status, _, stderr) = cluster.clone().failing(&path, code).migrate(&["reverse"]);
        assert_eq!(status, expected, "{stderr}");
    }
}

#[test]
fn missing_crds_are_named_as_the_cause() {
    let cluster = Cluster::new(&[], &[]).failing(&format!("{RESOURCES}/ipaddresspools"), 404);
    for command in ["verify", "reverse"] {
        let (status, _, stderr) = cluster.migrate(&[command]);
        assert_eq!(status, 1);
        assert!(stderr.contains("no CRD for ipaddresspools"), "{stderr}");
    }
}

#[test]
fn output_file_destroys_no_data() {
    let config = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]\n";
    for (script, keeper) in [
        ("$CONVERT a.yaml -o a.yaml", "a.yaml.bak"),
        ("$CONVERT . -o a.yaml", "a.yaml.bak"),
        ("cat a.yaml | $CONVERT - -o a.yaml", "a.yaml.bak"),
        ("ln -s a.yaml link && $CONVERT a.yaml -o link", "a.yaml.bak"),
        (
            "touch a.yaml.bak && $CONVERT a.yaml -o ./a.yaml",
            "a.yaml.2.bak",
        ),
        ("$CONVERT a.yaml -o /dev/stdout >>a.yaml", "a.yaml"),
        ("$CONVERT a.yaml -o /dev/fd/3 3>>a.yaml", "a.yaml"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a.yaml"), config).unwrap();
        let output = Command::new("sh")
            .args(["-c", &script.replace("$CONVERT", "\"$0\" migrate convert")])
            .arg(env!("CARGO_BIN_EXE_ferrolb"))
            .current_dir(&folder)
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        let read = |name| std::fs::read_to_string(folder.path().join(name)).expect(script);
        assert!(read("a.yaml").contains("kind: IPAddressPool"), "{script}");
        assert!(read(keeper).starts_with(config), "{script}");
    }
}
