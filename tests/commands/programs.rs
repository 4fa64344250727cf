//! The binary: how it selects a program, its output and its exit codes.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

const BINARY: &str = env!("CARGO_BIN_EXE_ferrolb");

const TIMEOUT: Duration = Duration::from_secs(60);

fn command(program: impl AsRef<Path>, args: &[&str]) -> Command {
    let mut command = Command::new(program.as_ref());
    command.args(args).env_clear();
    command
}

fn run(args: &[&str]) -> Output {
    command(BINARY, args).output().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn json(line: &str) -> serde_json::Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error} in {line}"))
}

/// The last line of the log.
fn last_line(output: &Output) -> serde_json::Value {
    json(text(&output.stdout).lines().last().unwrap())
}

#[test]
fn help_prints_the_flags_of_0_12() {
    for program in ["controller", "speaker"] {
        for flag in ["-h", "-help", "--help"] {
            let output = run(&[program, flag]);
            assert_eq!(output.status.code(), Some(0));
            assert_eq!(text(&output.stdout), "");
            let usage = text(&output.stderr);
            assert!(
                usage.starts_with(&format!("Usage of ferrolb {program}:\n  -config string\n")),
                "{usage}"
            );
        }
    }
}

#[test]
fn invalid_flag_exits_with_2() {
    for (args, error) in [
        (
            ["controller", "-nope"],
            "flag provided but not defined: -nope",
        ),
        (
            ["controller", "-node-name=x"],
            "flag provided but not defined: -node-name",
        ),
        (
            ["speaker", "-port=x"],
            "invalid value \"x\" for flag -port: parse error",
        ),
        (["speaker", "--host"], "flag needs an argument: -host"),
    ] {
        let output = run(&args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert_eq!(text(&output.stdout), "");
        let stderr = text(&output.stderr);
        assert_eq!(stderr.lines().next(), Some(error));
        assert_eq!(
            stderr.lines().nth(1),
            Some(&*format!("Usage of ferrolb {}:", args[0]))
        );
    }
}

/// Release, program and the flags that are new or different in it, as far as MetalLB's manifests and charts pass them or its programs
/// have them.
const FLAGS: [(&str, &str, &str); 21] = [
    (
        "0.12",
        "controller",
        "--config=config --kubeconfig= --disable-epslices --enable-pprof --deployment=controller --ml-secret-name=memberlist",
    ),
    (
        "0.12",
        "speaker",
        "--config=config --kubeconfig= --disable-epslices --enable-pprof --host=:: --ml-bindaddr=:: --ml-bindport=7946 --ml-labels=a=b --ml-secret-key=k",
    ),
    (
        "0.12",
        "frr-metrics",
        "--metrics-port=7473 --metrics-path=/metrics --tls-config-path=",
    ),
    (
        "0.13",
        "controller",
        "--lb-class=a/b --webhook-mode=enabled --cert-dir=/c --cert-service-name=s --disable-cert-rotation",
    ),
    ("0.13", "speaker", "--lb-class=a/b"),
    (
        "0.13.8",
        "speaker",
        "--ml-secret-key-path=/etc/ml_secret_key",
    ),
    ("0.13.12", "controller", "--webhook-http2"),
    (
        "0.14.0",
        "controller",
        "--tls-min-version=VersionTLS12 --tls-cipher-suites=TLS_AES_128_GCM_SHA256 --webhook-secret=s",
    ),
    ("0.14.0", "speaker", "--ml-wan-config"),
    (
        "0.14.4",
        "speaker",
        "--ignore-exclude-lb --enable-l2-service-status",
    ),
    (
        "0.14.4",
        "frr-metrics",
        "--metrics-port=7473 --host=localhost",
    ),
    ("0.14.6", "speaker", "--frrk8s-namespace=frr --pod-name=p"),
    (
        "0.16.0",
        "controller",
        "--port=9120 --pod-name=p --metrics-cert-dir=/etc/metrics --pprof-bind-address=127.0.0.1:6060 --tls-curve-preferences=29",
    ),
    (
        "0.16.0",
        "speaker",
        "--port=9120 --metrics-cert-dir=/etc/metrics --pprof-bind-address=127.0.0.1:6060 --tls-curve-preferences=29 --tls-cipher-suites=x --tls-min-version=VersionTLS13 --bgp-debounce-timeout=10",
    ),
    (
        "0.16.0",
        "frr-metrics",
        "--metrics-port=9121 --metrics-bind-address=0.0.0.0 --tls-cert-file=/etc/metrics/tls.crt --tls-private-key-file=/etc/metrics/tls.key",
    ),
    (
        "0.16.0",
        "frr-metrics",
        "--tls-cipher-suites=x --tls-curve-preferences=29 --tls-min-version=VersionTLS12",
    ),
    ("0.16.1", "controller", "--health-probe-port=17472"),
    ("0.16.1", "speaker", "--health-probe-port=17472"),
    ("0.16.2", "controller", "--port=0"),
    ("0.16.2", "speaker", "--port=0 --frrk8s-secret-passthrough"),
    ("0.16.2", "speaker", "--gratuitous-arp-interval=30"),
];

#[test]
fn accepts_the_flags_of_all_releases() {
    for (release, program, flags) in FLAGS {
        let args: Vec<&str> = [program].into_iter().chain(flags.split(' ')).collect();
        // -h ends the program with 0 if everything before it is valid.
        let output = run(&[&args[..], &["-h"]].concat());
        let error = text(&output.stderr).lines().next().unwrap();
        assert_eq!(
            output.status.code(),
            Some(0),
            "{release} {program}: {error}"
        );
    }
}

#[test]
fn cp_tool_copies_a_file_with_its_mode() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name).to_str().unwrap().to_owned();
    let tool = path("cp-tool");
    std::os::unix::fs::symlink(BINARY, &tool).unwrap();
    let (source, target) = (path("frr-reloader.sh"), path("copy"));
    std::fs::write(&source, "#!/bin/sh\n").unwrap();
    std::fs::set_permissions(&source, std::fs::Permissions::from_mode(0o755)).unwrap();
    // The folder outlives the container.
    std::fs::write(&target, "a longer text of an earlier run").unwrap();

    let output = command(&tool, &[&source, &target]).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(std::fs::read_to_string(&target).unwrap(), "#!/bin/sh\n");
    let mode = std::fs::metadata(&target).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o755);

    let output = command(&tool, &[&path("none"), &target]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("none"), "{output:?}");
    let output = command(&tool, &[&source]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
}

/// MetalLB's manifests and charts probe the container `frr` with this page.
#[test]
fn frr_metrics_answers_the_probe_of_frr() {
    for flags in [
        &["--host=127.0.0.1"][..],
        &[
            "--metrics-bind-address=127.0.0.1",
            "--tls-min-version=VersionTLS13",
        ],
    ] {
        let args = [&["frr-metrics", "--metrics-port=0"], flags].concat();
        let running = Running::spawn(&args, tempfile::tempdir().unwrap());
        let page = running.get("/livez");
        assert!(page.starts_with("HTTP/1.1 200 "), "{page}");
    }
}

#[test]
fn port_0_disables_metrics_but_not_probes() {
    let port = free_port();
    let health = format!("-health-probe-port={port}");
    let running = Running::start("controller", api_server(false), &["-port=0", &health]);
    assert_eq!(running.http.port(), port);
    assert!(running.get("/healthz").starts_with("HTTP/1.1 200 "));
}

#[test]
fn name_of_the_binary_selects_the_program() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["controller", "speaker", "configmaptocrs"] {
        let link = folder.path().join(name);
        std::os::unix::fs::symlink(BINARY, &link).unwrap();
        let output = command(&link, &["-h"]).output().unwrap();
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(0));
        let begin = format!("Usage of {}:\n", link.display());
        assert!(stderr.starts_with(&begin), "{stderr}");
    }
}

#[test]
fn prints_version_and_commands() {
    for args in [["version"], ["--version"], ["-V"]] {
        let output = run(&args);
        assert_eq!(output.status.code(), Some(0));
        let stdout = text(&output.stdout);
        let begin = concat!("ferrolb ", env!("CARGO_PKG_VERSION"));
        assert!(stdout.starts_with(begin), "{stdout}");
    }
    for args in [["help"], ["--help"], ["-h"]] {
        let output = run(&args);
        assert_eq!(output.status.code(), Some(0));
        for command in ["controller", "speaker", "version"] {
            assert!(text(&output.stdout).contains(&format!("\n  {command} ")));
        }
    }
    assert_eq!(run(&[]).status.code(), Some(2));
    assert_eq!(run(&["nonsense"]).status.code(), Some(2));
}

#[test]
fn missing_option_is_logged_and_exits_with_1() {
    for (args, want) in [
        (&["controller"][..], "no namespace: set -namespace"),
        (
            &["speaker", "-namespace=x"],
            "no node name: set -node-name or METALLB_NODE_NAME",
        ),
        (
            &["controller", "-namespace=x", "-log-level=loud"],
            "unknown log level \"loud\"",
        ),
        (
            &[
                "controller",
                "-namespace=x",
                "-port=0",
                "-health-probe-port=0",
            ],
            "not running in a pod",
        ),
        (
            &[
                "controller",
                "-namespace=x",
                "-port=0",
                "-health-probe-port=0",
                "-kubeconfig=/does/not/exist",
            ],
            "invalid kubeconfig /does/not/exist",
        ),
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        let line = last_line(&output);
        assert_eq!(line["level"], "error");
        assert_eq!(line["op"], "startup");
        let error = line["error"].as_str().unwrap();
        assert!(error.contains(want), "{args:?}: {error}");
        assert_eq!(text(&output.stderr), "", "{args:?}");
    }
}

#[test]
fn waits_for_an_unreachable_api_server() {
    // A port on which nothing listens.
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let mut running = Running::start("controller", address, &[]);
    let line = running.wait_for("op", "apiRequest");
    let error = line["error"].as_str().unwrap();
    assert!(error.contains("refused"), "{error}");
    assert!(running.get("/healthz").starts_with("HTTP/1.1 200 "));
    assert!(running.get("/readyz").starts_with("HTTP/1.1 503 "));
    running.signal("TERM");
    assert_eq!(running.wait().code(), Some(0));
}

#[test]
fn port_in_use_exits_with_1() {
    let taken = TcpListener::bind("[::]:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let output = run(&["controller", "-namespace=x", "-port", &port]);
    assert_eq!(output.status.code(), Some(1));
    let line = last_line(&output);
    let error = line["error"].as_str().unwrap();
    assert!(
        error.contains(&format!("]:{port}: address already in use")),
        "{error}"
    );
}

fn kubeconfig(folder: &Path, server: SocketAddr) -> String {
    let path = folder.join("kubeconfig");
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
         clusters: [{{name: test, cluster: {{server: 'http://{server}'}}}}]\n\
         users: [{{name: test, user: {{token: test}}}}]\n\
         contexts: [{{name: test, context: {{cluster: test, user: test}}}}]\n"
    );
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn free_port() -> u16 {
    let listener = TcpListener::bind("[::]:0").unwrap();
    listener.local_addr().unwrap().port()
}

/// An API server of an empty cluster. Without `answers`, it accepts connections but never responds.
fn api_server(answers: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.unwrap();
            std::thread::spawn(move || serve(stream, answers));
        }
    });
    address
}

/// Answers the requests on one connection, until it is used for a watch.
fn serve(stream: TcpStream, answers: bool) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut stream = stream;
    loop {
        let mut request = String::new();
        if reader.read_line(&mut request).unwrap_or(0) == 0 {
            return;
        }
        let mut line = String::new();
        while reader.read_line(&mut line).unwrap_or(0) > 2 {
            line.clear();
        }
        if !answers {
            let _ = reader.read_to_end(&mut Vec::new());
            return;
        }
        let path = request.split(' ').nth(1).unwrap_or("");
        if path.contains("watch=") {
            let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
            let _ = stream.write_all(head.as_bytes());
            let _ = reader.read_to_end(&mut Vec::new());
            return;
        }
        let mut status = "200 OK";
        let body = if path.contains("/leases") {
            // As with the role of MetalLB's manifests.
            status = "403 Forbidden";
            r#"{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Forbidden","message":"forbidden","code":403}"#
        } else if path.ends_with("/deployments/controller") {
            r#"{"kind":"Deployment","apiVersion":"apps/v1","metadata":{"name":"controller","uid":"u"},"spec":{"replicas":2}}"#
        } else if path.starts_with("/version") {
            r#"{"major":"1","minor":"24","gitVersion":"v1.24.0"}"#
        } else if path.starts_with("/apis/metallb.io/") {
            r#"{"kind":"APIResourceList","apiVersion":"v1","groupVersion":"metallb.io/v1beta1","resources":[]}"#
        } else if path.contains("/configmaps") {
            r#"{"kind":"ConfigMapList","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[]}"#
        } else {
            r#"{"kind":"ServiceList","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[]}"#
        };
        let answer = format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

/// A running program with its log.
struct Running {
    child: Child,
    http: SocketAddr,
    log: std::sync::mpsc::Receiver<serde_json::Value>,
    _folder: tempfile::TempDir,
}

impl Running {
    fn start(program: &str, server: SocketAddr, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = kubeconfig(folder.path(), server);
        let port = format!("-port={}", free_port());
        let mut args = vec![
            program,
            "-namespace=metallb-system",
            &port,
            "-health-probe-port=0",
            "-log-level=all",
            "-kubeconfig",
            &kubeconfig,
        ];
        args.extend(flags);
        Self::spawn(&args, folder)
    }

    /// `folder` exists as long as the program runs.
    fn spawn(args: &[&str], folder: tempfile::TempDir) -> Self {
        // With a low soft limit, as containerd starts containers.
        let script = r#"ulimit -Sn 128 && exec "$0" "$@""#;
        let mut child = command("/bin/sh", &[&["-c", script, BINARY], args].concat())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (lines, log) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if lines.send(json(&line)).is_err() {
                    return;
                }
            }
        });
        let mut running = Self {
            child,
            http: SocketAddr::from(([127, 0, 0, 1], 0)),
            log,
            _folder: folder,
        };
        let listening = running.wait_for_line("httpListening");
        let address: SocketAddr = listening["address"].as_str().unwrap().parse().unwrap();
        running.http.set_port(address.port());
        running
    }

    fn wait_for_line(&self, event: &str) -> serde_json::Value {
        self.wait_for("event", event)
    }

    fn wait_for(&self, field: &str, value: &str) -> serde_json::Value {
        loop {
            let line = self.log.recv_timeout(TIMEOUT).unwrap();
            if line[field] == value {
                return line;
            }
        }
    }

    fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.http).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    fn wait_for_page(&self, path: &str, what: &str) {
        let begun = Instant::now();
        loop {
            let page = self.get(path);
            if page.contains(what) {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "no {what} in {page}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        let status = Command::new("sh")
            .args(["-c", "kill -s \"$1\" \"$2\"", "sh", name, &pid])
            .status()
            .unwrap();
        assert!(status.success());
    }

    fn wait(&mut self) -> ExitStatus {
        let begun = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(begun.elapsed() < TIMEOUT, "timeout: it does not exit");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn serves_metrics_while_the_api_server_does_not_answer() {
    let mut running = Running::start("controller", api_server(false), &[]);
    let page = running.get("/metrics");
    assert!(page.starts_with("HTTP/1.1 200 OK\r\n"), "{page}");
    assert!(page.contains("\nmetallb_k8s_client_config_loaded_bool 0\n"));
    assert!(running.get("/readyz").starts_with("HTTP/1.1 503 "));
    assert!(running.get("/healthz").starts_with("HTTP/1.1 200 "));
    running.signal("TERM");
    assert_eq!(running.wait().code(), Some(0));
}

#[test]
fn can_open_as_many_files_as_the_hard_limit_permits() {
    let running = Running::start("controller", api_server(true), &[]);
    let limits = format!("/proc/{}/limits", running.child.id());
    let limits = std::fs::read_to_string(limits).unwrap();
    let files = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"));
    let [soft, hard, _] = files.unwrap().split_whitespace().collect::<Vec<_>>()[..] else {
        panic!("{limits}");
    };
    assert_eq!(soft, hard);
}

#[test]
fn controller_exits_on_sigterm() {
    for signal in ["TERM", "INT"] {
        let mut running = Running::start("controller", api_server(true), &[]);
        running.wait_for_page("/readyz", "HTTP/1.1 200 ");
        running.signal(signal);
        let line = running.wait_for_line("shutdown");
        assert_eq!(line["signal"], format!("SIG{signal}"));
        assert_eq!(running.wait().code(), Some(0));
    }
}

#[test]
fn logs_an_error_for_multiple_controllers() {
    let running = Running::start("controller", api_server(true), &["-deployment=controller"]);
    let line = running.wait_for_line("multipleControllers");
    assert_eq!(line["level"], "error");
    assert_eq!(line["replicas"], "2");
}

#[test]
#[ignore = "needs CAP_NET_RAW"]
fn speaker_exits_on_sigterm() {
    let mut running = Running::start(
        "speaker",
        api_server(true),
        &["-node-name=node-1", "-host=127.0.0.1"],
    );
    running.wait_for_page("/readyz", "HTTP/1.1 200 ");
    running.signal("TERM");
    assert_eq!(running.wait().code(), Some(0));
}

#[test]
fn vip_writes_static_pod_and_key() {
    use std::os::unix::fs::PermissionsExt as _;

    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("vip");
    let write = |options: &[&str]| {
        let args = ["vip", "192.0.2.10", "--output", output.to_str().unwrap()];
        run(&[&args, options].concat())
    };
    let written = write(&[
        "--peers",
        "192.0.2.1,192.0.2.2",
        "--image",
        "registry/ARGS:v9",
        "--client-cert=/etc/kubernetes/vip-client/client.pem",
    ]);
    assert!(written.status.success(), "{}", text(&written.stderr));
    let key = std::fs::read_to_string(output.join("vip.key")).unwrap();
    assert_eq!(key.trim().len(), 32);
    let mode = output
        .join("vip.key")
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);

    let pod = std::fs::read_to_string(output.join("vip.yaml")).unwrap();
    assert!(!pod.contains(key.trim()));
    let pod: k8s_openapi::api::core::v1::Pod = serde_yaml::from_str(&pod).unwrap();
    let spec = pod.spec.unwrap();
    assert_eq!(spec.host_network, Some(true));
    let [container] = &spec.containers[..] else {
        panic!("one container");
    };
    assert_eq!(container.image.as_deref(), Some("registry/ARGS:v9"));
    let seccomp = spec.security_context.unwrap().seccomp_profile.unwrap();
    assert_eq!(seccomp.type_, "RuntimeDefault");
    let certificate = "/etc/kubernetes/vip-client/client.pem";
    assert_eq!(
        container.volume_mounts.as_ref().unwrap()[1].mount_path,
        certificate
    );
    assert_eq!(
        spec.volumes.unwrap()[1].host_path.as_ref().unwrap().path,
        certificate
    );
    let capabilities = container
        .security_context
        .clone()
        .unwrap()
        .capabilities
        .unwrap();
    assert_eq!(capabilities.drop.unwrap(), ["ALL"]);
    assert_eq!(capabilities.add.unwrap(), ["NET_ADMIN", "NET_RAW"]);
    let args = container.args.clone().unwrap();
    assert!(args.contains(&"--peers=192.0.2.1,192.0.2.2".to_owned()));
    // In the image, the binary is called `speaker`.
    let speaker = folder.path().join("speaker");
    std::os::unix::fs::symlink(BINARY, &speaker).unwrap();
    let args: Vec<&str> = args.iter().map(String::as_str).chain(["--help"]).collect();
    let help = command(&speaker, &args).output().unwrap();
    assert!(help.status.success(), "{}", text(&help.stderr));
    assert!(text(&help.stdout).contains("--key-file"));

    // The nodes have the key already.
    assert!(write(&[]).status.success());
    assert_eq!(
        std::fs::read_to_string(output.join("vip.key")).unwrap(),
        key
    );
    for (args, error) in [
        (&["--peers", "192.0.2.10"][..], "--peers"),
        (&["--peers", "2001:db8::1"], "--peers"),
        (&["--gossip-port", "6443"], "--gossip-port"),
        (&["--extra-ports", "6443:1"], "--extra-ports"),
        (&["--allowed-sources", "2001:db8::/32"], "--allowed-sources"),
        (&["--client-cert", "client.pem"], "--client-cert"),
    ] {
        let output = write(args);
        assert_eq!(output.status.code(), Some(1));
        assert!(text(&output.stderr).contains(error));
    }
}
