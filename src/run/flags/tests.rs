use std::collections::BTreeMap;

use secrecy::ExposeSecret as _;

use super::*;

fn environment(pairs: &[(&str, &str)]) -> impl Fn(&str) -> Option<String> + use<> {
    let map: BTreeMap<String, String> = pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    move |name| map.get(name).cloned()
}

fn controller(
    arguments: &[&str],
    env: &[(&str, &str)],
    namespace_file: &str,
) -> anyhow::Result<Controller> {
    let flags = controller_flags("/controller", &environment(env));
    let parsed = flags.parse(arguments.iter().copied()).unwrap();
    controller_options(&parsed, &|| Some(namespace_file.to_owned()))
}

fn speaker(arguments: &[&str], env: &[(&str, &str)]) -> anyhow::Result<Speaker> {
    let env = environment(env);
    let parsed = speaker_flags("/speaker", &env)
        .parse(arguments.iter().copied())
        .unwrap();
    speaker_options(&parsed, &env, &|| Some("metallb-system\n".to_owned()))
}

#[test]
fn reads_the_controller_arguments_of_0_12() {
    let options = controller(
        &["--port=7472", "--config=config", "--log-level=info"],
        &[
            ("METALLB_ML_SECRET_NAME", "memberlist"),
            ("METALLB_DEPLOYMENT", "controller"),
        ],
        "metallb-system",
    )
    .unwrap();
    assert_eq!(options.common.port, 7472);
    assert_eq!(options.common.config_map, "config");
    assert_eq!(options.common.namespace, "metallb-system");
    assert_eq!(options.common.log_level, LevelFilter::INFO);
    assert_eq!(options.common.kubeconfig, None);
    assert!(!options.common.disable_endpoint_slices);
    assert_eq!(options.memberlist_secret.as_deref(), Some("memberlist"));
    assert_eq!(options.deployment.as_deref(), Some("controller"));
    assert_eq!(options.common.classes.class, None);
}

#[test]
fn reads_the_options_of_0_16() {
    let args = [
        "--port=9120",
        "--webhook-mode=enabled",
        "--cert-dir=/c",
        "--disable-cert-rotation",
    ];
    let options = controller(&args, &[], "ns").unwrap();
    assert_eq!(
        (options.common.port, options.common.health_port),
        (9120, 17472)
    );
    assert_eq!(
        options.common.ignored,
        ["-cert-dir", "-disable-cert-rotation"]
    );
    // Flags after another argument have no effect. The values can be keys.
    let args = ["x", "-ml-secret-key=S3CRET", "-ml-secret-key", "S3CRET"];
    let options = controller(&args, &[], "ns").unwrap();
    assert_eq!(
        options.common.ignored,
        ["(value)", "-ml-secret-key", "-ml-secret-key", "(value)"]
    );
    let result = controller(&["--webhook-mode=onlywebhook"], &[], "ns");
    refuses("-webhook-mode \"onlywebhook\"", result);

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    let env = [
        ("METALLB_NODE_NAME", "node-1"),
        ("METALLB_POD_NAME", "speaker-x"),
        ("METALLB_ML_BIND_ADDR", "10.0.0.1"),
        ("METALLB_ML_LABELS", "app=metallb,component=speaker"),
        ("METALLB_ML_SECRET_KEY_PATH", path),
        ("METALLB_BGP_TYPE", "frr-k8s"),
        ("FRRK8S_NAMESPACE", "frr"),
    ];
    let args = ["--lb-class=a/b", "--ignore-exclude-lb"];
    refuses("memberlist key", speaker(&args, &env));
    std::fs::write(folder.path().join("secretkey"), "s3cret").unwrap();
    let options = speaker(&args, &env).unwrap();
    let memberlist = options.memberlist.unwrap();
    assert_eq!(memberlist.secret_key.expose_secret(), "s3cret");
    assert_eq!(options.common.classes.class_in_names(), Some("a/b"));
    assert_eq!(options.frr_namespace.as_deref(), Some("frr"));
    assert_eq!(options.bgp_type, BgpType::Frr);
    assert!(options.ignore_exclude_label);
}

#[test]
fn gratuitous_arp_interval_is_in_seconds() {
    let with = |value: &str| {
        let flag = format!("--gratuitous-arp-interval={value}");
        speaker(&[&flag], &[("METALLB_NODE_NAME", "node-1")])
    };
    for (value, seconds) in [("0", None), ("1", Some(1)), ("7200", Some(7200))] {
        let interval = with(value).unwrap().refresh_interval;
        assert_eq!(interval.map(|interval| interval.as_secs()), seconds);
    }
    for value in ["-1", "2147483648"] {
        refuses("-gratuitous-arp-interval", with(value));
    }
}

#[test]
fn reads_the_speaker_environment_of_0_12() {
    let options = speaker(
        &["--port=7472", "--config=config", "--log-level=debug"],
        &[
            ("METALLB_NODE_NAME", "node-1"),
            ("METALLB_HOST", "192.0.2.11"),
            ("METALLB_ML_BIND_ADDR", "10.0.0.1"),
            ("METALLB_ML_LABELS", "app=metallb,component=speaker"),
            ("METALLB_ML_SECRET_KEY", "s3cret"),
        ],
    )
    .unwrap();
    assert_eq!(options.node_name, "node-1");
    assert_eq!(options.host, "192.0.2.11");
    assert_eq!(options.bgp_type, BgpType::Native);
    assert_eq!(
        options.speaker_labels.as_deref(),
        Some("app=metallb,component=speaker")
    );
    let memberlist = options.memberlist.unwrap();
    assert_eq!(memberlist.bind_address, "10.0.0.1");
    assert_eq!(memberlist.bind_port, 7946);
    assert_eq!(memberlist.secret_key.expose_secret(), "s3cret");
    assert!(!format!("{memberlist:?}").contains("s3cret"));
}

#[test]
fn flags_override_environment_variables() {
    let env = [
        ("METALLB_NAMESPACE", "from-env"),
        ("METALLB_ML_SECRET_NAME", "from-env"),
    ];
    let options = controller(&["-namespace", "flag", "-ml-secret-name="], &env, "file").unwrap();
    assert_eq!(options.common.namespace, "flag");
    assert_eq!(options.memberlist_secret, None);
    let options = controller(&[], &env, "file").unwrap();
    assert_eq!(options.common.namespace, "from-env");
    assert_eq!(options.memberlist_secret.as_deref(), Some("from-env"));

    let env = [
        ("METALLB_NODE_NAME", "n"),
        ("METALLB_ML_BIND_ADDR", "10.0.0.1"),
        ("METALLB_ML_LABELS", "a=b"),
        ("METALLB_ML_SECRET_KEY", "from-env"),
    ];
    for (args, want) in [
        (&[][..], "from-env"),
        (&["-ml-secret-key=flag"], "flag"),
        (&["-ml-secret-key="], ""),
    ] {
        let options = speaker(args, &env).unwrap();
        let memberlist = options.memberlist.unwrap();
        assert_eq!(memberlist.secret_key.expose_secret(), want);
    }
}

#[test]
fn memberlist_needs_address_and_labels() {
    let node = ("METALLB_NODE_NAME", "n");
    for (args, on) in [
        (&[][..], false),
        (&["-ml-bindaddr=10.0.0.1"], false),
        (&["-ml-labels=a=b"], false),
        (&["-ml-bindaddr=10.0.0.1", "-ml-labels=a=b"], true),
    ] {
        let options = speaker(args, &[node]).unwrap();
        assert_eq!(options.memberlist.is_some(), on, "{args:?}");
    }
    let options = speaker(&["-ml-labels=a=b"], &[node]).unwrap();
    assert_eq!(options.speaker_labels.as_deref(), Some("a=b"));
}

/// Asserts that the error names what is wrong.
#[track_caller]
fn refuses<T: std::fmt::Debug>(name: &str, result: anyhow::Result<T>) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(name), "{error}");
}

#[test]
fn rejects_invalid_values() {
    for port in ["-1", "65536"] {
        let flag = format!("-port={port}");
        let expected = format!("-port {port}:");
        refuses(&expected, controller(&[&flag], &[], "ns"));
    }
    for level in ["loud", ""] {
        let flag = format!("-log-level={level}");
        refuses("-log-level", controller(&[&flag], &[], "ns"));
    }
    refuses("-namespace", controller(&[], &[], " \n"));
    refuses("-node-name", speaker(&[], &[]));
    let node = ("METALLB_NODE_NAME", "n");
    let env = [node, ("METALLB_BGP_TYPE", "bird")];
    refuses("METALLB_BGP_TYPE \"bird\"", speaker(&[], &env));
    for port in ["0", "65536", "x", "-1"] {
        let result = speaker(&["-ml-bindport", port], &[node]);
        refuses(&format!("-ml-bindport {port:?}"), result);
    }
}

#[test]
fn accepts_both_bgp_types() {
    let node = ("METALLB_NODE_NAME", "n");
    for (value, want) in [
        ("", BgpType::Native),
        ("native", BgpType::Native),
        ("frr", BgpType::Frr),
    ] {
        let options = speaker(&[], &[node, ("METALLB_BGP_TYPE", value)]).unwrap();
        assert_eq!(options.bgp_type, want);
    }
}

#[test]
fn usage_shows_defaults_but_no_secret() {
    let env = environment(&[
        ("METALLB_NAMESPACE", "metallb-system"),
        ("METALLB_ML_SECRET_KEY", "s3cret"),
        ("METALLB_ML_BIND_PORT", "7947"),
    ]);
    let usage = speaker_flags("/speaker", &env).usage();
    assert!(usage.starts_with("Usage of /speaker:\n  -config string\n"));
    assert!(!usage.contains("s3cret"));
    let flags: Vec<&str> = usage
        .lines()
        .filter_map(|line| line.strip_prefix("  -"))
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert_eq!(
        flags,
        [
            "config",
            "disable-epslices",
            "frrk8s-namespace",
            "gratuitous-arp-interval",
            "health-probe-port",
            "host",
            "https-port",
            "ignore-exclude-lb",
            "kubeconfig",
            "lb-class",
            "log-level",
            "ml-bindaddr",
            "ml-bindport",
            "ml-labels",
            "ml-secret-key",
            "ml-secret-key-path",
            "namespace",
            "node-name",
            "pod-name",
            "port",
            "watch-services-without-class",
        ]
    );
    assert!(usage.contains("(default \"metallb-system\")"));
    assert!(usage.contains("(default \"7947\")"));
    assert!(usage.contains("  -port int\n"));
    let usage = controller_flags("/controller", &env).usage();
    for flag in ["deployment", "lb-class", "ml-secret-name"] {
        assert!(usage.contains(&format!("  -{flag} string\n")), "{flag}");
    }
    assert!(!usage.contains("-node-name"));
}

#[test]
fn frr_metrics_listens_where_its_release_does() {
    use crate::run::frr_metrics::Options;
    use crate::run::frr_metrics::flags::flag_set;
    let options = |args: &[&str], env: &[(&str, &str)]| {
        let flags = flag_set("frr-metrics", &environment(env));
        Options::new(&flags.parse(args.iter().copied()).unwrap())
    };
    // As 0.12's manifest calls it.
    assert_eq!(
        options(&["--metrics-port=7473"], &[]).unwrap(),
        Options {
            host: String::new(),
            port: 7473,
            path: "/metrics".to_owned(),
            speaker_port: 17472,
            ignored: Vec::new(),
        }
    );
    let env = [("METALLB_HOST", "192.0.2.1")];
    for (args, host) in [
        (&[][..], "192.0.2.1"),
        (&["--host=localhost"], "localhost"),
        (&["--metrics-bind-address=0.0.0.0"], "0.0.0.0"),
    ] {
        assert_eq!(options(args, &env).unwrap().host, host);
    }
    let tls = options(&["--tls-min-version=VersionTLS13"], &[]).unwrap();
    assert_eq!(tls.ignored, ["-tls-min-version"]);
    let args = ["-speaker-port", "9", "-metrics-path", "/x/m.txt"];
    let other = options(&args, &[]).unwrap();
    assert_eq!((other.speaker_port, other.path.as_str()), (9, "/x/m.txt"));
    let port = options(&["-metrics-port", "65536"], &[]);
    refuses("-metrics-port 65536", port);
    for path in ["", "metrics", "/{x}", "/:x", "/*x"] {
        refuses("-metrics-path", options(&["-metrics-path", path], &[]));
    }
    let tls = options(&["-tls-config-path", "/x"], &[]);
    refuses("-tls-config-path", tls);
}
