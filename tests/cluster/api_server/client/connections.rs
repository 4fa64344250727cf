//! The ways in which kubectl reaches an API server. Each case runs kubectl too, so that kubectl decides what is right.
//!
//! The users have no permissions, so the API server's rejection shows that a request has arrived, and who has sent it.

use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Output, Stdio};

use serde_json::{Value, json};

use super::{TIMEOUT, lab};
use crate::lab::FERROLB;

/// The API server's address on the lab's LAN. Proxies are never used for loopback addresses.
const SERVER: &str = "172.30.0.1:6443";

/// No process listens here.
const DEAD_PROXY: &str = "http://127.0.0.1:1";

const ACCOUNT: &str = "system:serviceaccount:default:connections";

type Variables<'a> = &'a [(&'a str, &'a str)];

/// A user's home folder, with the cluster's CA in `ca.crt`, an X.509 v1 certificate in `alice.crt`, and a token of [`ACCOUNT`].
struct Workstation {
    folder: tempfile::TempDir,
    token: String,
    daemons: Vec<Child>,
}

impl Workstation {
    fn new() -> Self {
        let _ = lab::try_run("kubectl", &["create", "serviceaccount", "connections"]);
        let station = Self {
            folder: tempfile::tempdir().unwrap(),
            token: lab::lab("token", &["default", "connections"])
                .trim()
                .to_owned(),
            daemons: Vec::new(),
        };
        station.shell(
            r#"cp "$LAB_RUN/certs/apiserver.crt" ca.crt
            openssl req -newkey rsa:2048 -nodes -keyout alice.key -subj /CN=alice |
              openssl x509 -req -CA "$LAB_RUN/client-ca.crt" -CAkey "$LAB_RUN/client-ca.key" -out alice.crt
            openssl x509 -in alice.crt -noout -text | grep 'Version: 1 '"#,
        );
        station
    }

    fn command(&self, program: &str, variables: Variables<'_>) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.folder.path())
            .env("LAB_RUN", lab::run_dir())
            .envs(variables.iter().copied())
            .current_dir(&self.folder)
            .stdin(Stdio::null());
        command
    }

    fn shell(&self, script: &str) {
        let output = self
            .command("bash", &[])
            .args(["-ec", script])
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {}", stderr(&output));
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    /// A kubeconfig for the lab. `cluster` adds or replaces fields.
    fn kubeconfig(&self, cluster: &Value, user: &Value) -> Value {
        let ca = self.folder.path().join("ca.crt");
        let mut fields =
            json!({"server": format!("https://{SERVER}"), "certificate-authority": ca});
        fields
            .as_object_mut()
            .unwrap()
            .extend(cluster.as_object().unwrap().clone());
        json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "user"}}],
            "clusters": [{"name": "lab", "cluster": fields}],
            "users": [{"name": "user", "user": user}],
        })
    }

    fn configure(&self, cluster: &Value, user: &Value) {
        self.write(".kube/config", &self.kubeconfig(cluster, user).to_string());
    }

    fn account(&self) -> Value {
        json!({"token": self.token})
    }

    /// Starts a server on a free port, which its command line gets as `$PORT`. Returns its address.
    fn start(&mut self, script: &str) -> String {
        let address = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let mut command = self.command("bash", &[("PORT", &address.port().to_string())]);
        let script = format!("exec >>daemons.log 2>&1; {script}");
        self.daemons
            .push(command.args(["-ec", &script]).spawn().unwrap());
        let connect = || TcpStream::connect(address).ok();
        lab::wait_or_show(&script, TIMEOUT, connect, || self.read("daemons.log"));
        address.to_string()
    }

    /// Starts tinyproxy with an additional line of configuration.
    fn start_proxy(&mut self, setting: &str) -> String {
        self.start(&format!(
            r#"printf '%s\n' "Port $PORT" "Listen 127.0.0.1" {setting} >"$PORT.conf"; exec tinyproxy -d -c "$PORT.conf""#
        ))
    }

    /// Starts a TLS server in front of `backend`, and adds its CA to `ca.crt`.
    fn start_tls(&mut self, backend: &str) -> String {
        self.start(&format!(
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout front-ca.key -subj /CN=front-ca -out front-ca.crt
            openssl req -x509 -newkey rsa:2048 -nodes -keyout front.key -subj /CN=front -out front.crt -CA front-ca.crt -CAkey front-ca.key \
              -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
            cat front-ca.crt >>ca.crt
            exec socat OPENSSL-LISTEN:$PORT,bind=127.0.0.1,fork,cert=front.crt,key=front.key,verify=0 TCP:{backend}"
        ))
    }

    fn kubectl(&self, variables: Variables<'_>) -> String {
        let args = ["get", "--raw=/api/v1/pods"];
        stderr(
            &self
                .command("kubectl", variables)
                .args(args)
                .output()
                .unwrap(),
        )
    }

    fn ferrolb(&self, variables: Variables<'_>) -> Output {
        self.command(FERROLB, variables)
            .arg("status")
            .output()
            .unwrap()
    }

    /// Runs `script` with empty `/etc`, `/run` and `/var`. It finds the binary, which may be in one of them, as `$0`.
    fn isolated(&self, script: &str, variables: Variables<'_>) -> Command {
        let script = format!(
            r#"exec 3<"$1"; for folder in /etc /run /var; do mount -t tmpfs tmpfs $folder; done; {script}"#
        );
        let mut command = self.command("unshare", variables);
        command.args([
            "--mount",
            "bash",
            "-ec",
            &script,
            "/proc/self/fd/3",
            FERROLB,
        ]);
        command
    }

    #[track_caller]
    fn connects_as(&self, user: &str, variables: Variables<'_>) {
        let kubectl = self.kubectl(variables);
        assert!(is_rejection_of(user, &kubectl), "kubectl: {kubectl}");
        let ferrolb = stderr(&self.ferrolb(variables));
        assert!(is_rejection_of(user, &ferrolb), "{variables:?}: {ferrolb}");
    }

    #[track_caller]
    fn fails(&self, advice: &str, variables: Variables<'_>) {
        let kubectl = self.kubectl(variables);
        assert!(
            !kubectl.is_empty() && !kubectl.contains("cannot list"),
            "kubectl: {kubectl}"
        );
        assert_advice(&self.ferrolb(variables), advice);
    }
}

impl Drop for Workstation {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn is_rejection_of(user: &str, error: &str) -> bool {
    error.contains(&format!("User \"{user}\" cannot"))
}

/// The command has failed with one short line that names the next step, and no password.
#[track_caller]
fn assert_advice(output: &Output, advice: &str) {
    let text = stderr(output);
    let error = &text[text.find("error: ").unwrap_or_default()..];
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(error.contains(advice) && !text.contains("S3CRET"), "{text}");
    assert!(error.lines().count() == 1 && error.len() < 240, "{text}");
}

mod needs_proxies {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run cluster"]
    fn proxy_variables() {
        let mut station = Workstation::new();
        station.configure(&json!({}), &station.account());
        let proxy = station.start_proxy("");
        let tunnels = || {
            station
                .read("daemons.log")
                .matches(&format!("CONNECT {SERVER}"))
                .count()
        };
        for variable in [
            ("HTTPS_PROXY", &*format!("http://{proxy}")),
            ("https_proxy", &proxy),
        ] {
            station.connects_as(ACCOUNT, &[variable]);
            let before = tunnels();
            station.ferrolb(&[variable]);
            assert!(tunnels() > before, "{}", station.read("daemons.log"));
        }
        let dead = ("HTTPS_PROXY", DEAD_PROXY);
        for exempt in ["*", "example.com, 172.30.0.1", "172.30.0.0/24", SERVER] {
            station.connects_as(ACCOUNT, &[dead, ("NO_PROXY", exempt)]);
        }
        station.connects_as(ACCOUNT, &[("HTTPS_PROXY", "not a URL"), ("no_proxy", "*")]);
        station.connects_as(
            ACCOUNT,
            &[("HTTP_PROXY", DEAD_PROXY), ("ALL_PROXY", DEAD_PROXY)],
        );
        station.fails(
            "NO_PROXY",
            &[dead, ("NO_PROXY", "172.30.0.1:443,10.0.0.0/8")],
        );
        let loopback = json!({"server": "https://127.0.0.1:6443", "tls-server-name": "kubernetes"});
        station.configure(&loopback, &station.account());
        station.connects_as(ACCOUNT, &[dead]);
    }

    #[test]
    #[ignore = "needs the lab: tests/run cluster"]
    fn proxy_url() {
        let mut station = Workstation::new();
        let http = station.start_proxy("'BasicAuth alice S3CRET'");
        let https = station.start_tls(&http);
        let socks = station.start("exec microsocks -i 127.0.0.1 -p $PORT -u alice -P S3CRET");
        // The field takes precedence over both variables.
        let variables = [("HTTPS_PROXY", DEAD_PROXY), ("NO_PROXY", "*")];
        for (scheme, address) in [("http", http), ("https", https), ("socks5", socks)] {
            let cluster =
                |password| json!({"proxy-url": format!("{scheme}://alice:{password}@{address}")});
            station.configure(&cluster("S3%43RET"), &station.account());
            station.connects_as(ACCOUNT, &variables[..1]);
            station.configure(&cluster("wrongS3CRET"), &station.account());
            station.fails("proxy-url", &variables);
        }
        station.configure(
            &json!({"proxy-url": "ftp://alice:S3CRET@127.0.0.1"}),
            &station.account(),
        );
        station.fails("socks5://", &[]);
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn pods_ignore_the_proxy() {
    let station = Workstation::new();
    station.write("account/token", &station.token);
    station.write("account/namespace", "default");
    let (host, port) = SERVER.split_once(':').unwrap();
    let variables = [
        ("KUBERNETES_SERVICE_HOST", host),
        ("KUBERNETES_SERVICE_PORT", port),
        ("HTTPS_PROXY", DEAD_PROXY),
    ];
    let pod = |args: &str| {
        let script = format!(
            "install -D -t /var/run/secrets/kubernetes.io/serviceaccount ca.crt account/*; exec $0 {args}"
        );
        station.isolated(&script, &variables)
    };
    let status = stderr(&pod("status").output().unwrap());
    assert!(is_rejection_of(ACCOUNT, &status), "{status}");

    let mut controller = pod("controller -port=0 -health-probe-port=0");
    let mut controller = controller.stdout(Stdio::piped()).spawn().unwrap();
    let outcome = BufReader::new(controller.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains("API server"));
    controller.kill().unwrap();
    controller.wait().unwrap();
    let outcome: Value = serde_json::from_str(&outcome.unwrap()).unwrap();
    assert_eq!(outcome["event"], "connected", "{outcome}");
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn client_certificate_of_version_1() {
    let station = Workstation::new();
    let alice = json!({"client-certificate": "../alice.crt", "client-key": "../alice.key"});
    station.configure(&json!({}), &alice);
    station.connects_as("alice", &[]);
    station.shell("kubectl config view --flatten >embedded");
    station.connects_as("alice", &[("KUBECONFIG", "embedded")]);

    // The server is still verified.
    let other_ca = lab::run_dir().join("client-ca.crt");
    station.configure(&json!({"certificate-authority": other_ca}), &alice);
    station.fails("certificate-authority", &[]);
    station.configure(&json!({"tls-server-name": "other.example.com"}), &alice);
    station.fails("tls-server-name", &[]);

    station.configure(&json!({}), &alice);
    station.shell("openssl genrsa -out alice.key 2048");
    station.fails("client key", &[]);
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn exec_plugins() {
    let station = Workstation::new();
    let version = "client.authentication.k8s.io/v1";
    let plugin = |command: &str, script: &str| {
        json!({"exec": {
            "apiVersion": version, "interactiveMode": "IfAvailable", "provideClusterInfo": true, "installHint": "see the\nwiki",
            "command": command, "args": ["-c", script], "env": [{"name": "FILE", "value": "credential"}],
        }})
    };
    let script = r#"echo "$KUBERNETES_EXEC_INFO" >>calls; cat "$FILE""#;
    station.configure(&json!({}), &plugin("sh", script));
    let (certificate, key) = (station.read("alice.crt"), station.read("alice.key"));
    for (user, status) in [
        (ACCOUNT, station.account()),
        (
            ACCOUNT,
            json!({"token": station.token, "expirationTimestamp": "2999-01-01T00:00:00Z"}),
        ),
        (
            "alice",
            json!({"clientCertificateData": certificate, "clientKeyData": key}),
        ),
    ] {
        let credential = json!({"apiVersion": version, "kind": "ExecCredential", "status": status});
        station.write("credential", &credential.to_string());
        station.write("calls", "");
        station.connects_as(user, &[]);
        // A plugin may prompt for a password, so each command runs it only once.
        let calls = station.read("calls");
        let calls: Vec<Value> = serde_json::Deserializer::from_str(&calls)
            .into_iter()
            .map(Result::unwrap)
            .collect();
        let [kubectl, ferrolb] = &calls[..] else {
            panic!("{calls:?}");
        };
        for field in [
            "/apiVersion",
            "/kind",
            "/spec/interactive",
            "/spec/cluster/server",
        ] {
            assert_eq!(ferrolb.pointer(field), kubectl.pointer(field), "{field}");
        }
    }
    for (user, advice) in [
        (plugin("no-such-plugin", ""), "see the wiki"),
        (plugin("sh", "echo S3CRET; exit 1"), "log in again"),
        (plugin("sh", "echo S3CRET"), "ExecCredential"),
    ] {
        station.configure(&json!({}), &user);
        station.fails(advice, &[]);
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn server_names_and_paths() {
    let mut station = Workstation::new();
    // The server's certificate does not have this IP.
    let server = "https://127.0.0.2:6443";
    station.configure(&json!({"server": server}), &station.account());
    station.fails("tls-server-name", &[]);
    station.configure(
        &json!({"server": server, "tls-server-name": "kubernetes"}),
        &station.account(),
    );
    station.connects_as(ACCOUNT, &[]);

    // Like Rancher, this gateway serves the cluster below a path, and has credentials of its own.
    let gateway = station.start("exec kubectl proxy --port=$PORT --api-prefix=/k8s/clusters/c-1/");
    let gateway = station.start_tls(&gateway);
    let cluster = |path| json!({"server": format!("https://{gateway}/k8s/clusters/{path}")});
    for path in ["c-1", "c-1/"] {
        station.configure(&cluster(path), &station.account());
        // `kubectl get --raw` would drop the path.
        station.shell("kubectl get pods 2>&1 | grep 'cannot list'");
        let error = stderr(&station.ferrolb(&[]));
        assert!(is_rejection_of(ACCOUNT, &error), "{error}");
    }
    station.configure(&cluster("c-2"), &station.account());
    station.fails("URL", &[]);
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn several_files_in_kubeconfig() {
    let station = Workstation::new();
    let mut first = station.kubeconfig(&json!({}), &station.account());
    first["current-context"] = json!("");
    first["clusters"] = Value::Null;
    station.write("first", &first.to_string());
    let second = station.kubeconfig(&json!({}), &json!({"token": "hidden by the first file"}));
    station.write("second", &second.to_string());
    station.write("empty", "");
    station.connects_as(ACCOUNT, &[("KUBECONFIG", "missing:empty:first::second")]);
    station.fails("HTTP 401", &[("KUBECONFIG", "second:first")]);
    station.fails("--context", &[("KUBECONFIG", "first")]);
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn impersonation() {
    let station = Workstation::new();
    let mut user = json!({"token": "admintoken", "as": "bob", "as-uid": "7", "as-user-extra": {"example.org/team": ["net"]}});
    station.configure(&json!({}), &user);
    station.connects_as("bob", &[]);
    user["as-groups"] = json!(["staff", "system:masters"]);
    station.configure(&json!({}), &user);
    assert_eq!(station.kubectl(&[]), "");
    let output = station.ferrolb(&[]);
    assert!(!stderr(&output).contains("cannot"), "{}", stderr(&output));
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn kubeconfig_of_the_distribution_is_the_last_choice() {
    let station = Workstation::new();
    station.write(
        "node",
        &station
            .kubeconfig(&json!({}), &station.account())
            .to_string(),
    );
    let status = |path: &str, prefix: &str| {
        let script = format!("install -m 600 -D node {path}; {prefix} $0 status");
        station.isolated(&script, &[]).output().unwrap()
    };
    let k3s = "/etc/rancher/k3s/k3s.yaml";
    for path in [
        k3s,
        "/etc/rancher/rke2/rke2.yaml",
        "/var/snap/microk8s/current/credentials/client.config",
    ] {
        let text = stderr(&status(path, ""));
        assert!(
            text.contains(path) && is_rejection_of(ACCOUNT, &text),
            "{text}"
        );
        let unprivileged = "setpriv --reuid=65534 env HOME=/var/home";
        assert_advice(&status(path, unprivileged), "sudo");
    }
    assert_advice(&status("/etc/elsewhere", ""), "--kubeconfig");
    assert_advice(&status(k3s, "KUBECONFIG=typo"), "KUBECONFIG=typo");
    station.configure(&json!({}), &json!({"token": "admintoken", "as": "bob"}));
    let text = stderr(&status(k3s, ""));
    assert!(
        !text.contains(k3s) && is_rejection_of("bob", &text),
        "{text}"
    );
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn mistakes_get_one_line() {
    let station = Workstation::new();
    for (cluster, user, advice) in [
        (
            json!({"server": "https://127.0.0.1:1"}),
            station.account(),
            "API server runs",
        ),
        (
            json!({"server": SERVER}),
            station.account(),
            "must be a URL",
        ),
        (
            json!({"certificate-authority": "none.crt"}),
            station.account(),
            "none.crt",
        ),
        (
            json!({"certificate-authority": "../alice.key"}),
            station.account(),
            "not PEM",
        ),
        (
            json!({}),
            json!({"tokenFile": "none"}),
            "cannot read the token",
        ),
        (
            json!({}),
            json!({"client-certificate": "../alice.crt"}),
            "client key",
        ),
        (
            json!({}),
            json!({"auth-provider": {"name": "gcp"}}),
            "exec plugin",
        ),
    ] {
        station.configure(&cluster, &user);
        station.fails(advice, &[]);
    }
}
