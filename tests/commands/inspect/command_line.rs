//! The commands find a Helm release, and accept what users of kubectl type.

use super::*;

/// A release in the namespace `balancer`, whose ConfigMap is called `metallb`.
fn helm_release() -> Cluster {
    let mut cluster = Cluster::new("balancer");
    cluster.add(&config_map(
        "balancer",
        "metallb",
        &CONFIG.replace("default", "of-release"),
    ));
    for (name, args) in [
        ("controller", json!(["--config", "metallb"])),
        ("speaker", json!(["--config=metallb"])),
    ] {
        let mut pod = pod("balancer", name);
        pod["spec"]["containers"][0]["args"] = args;
        cluster.add(&pod);
    }
    cluster
}

#[test]
fn migrate_finds_the_installation_unless_options_name_another() {
    let mut cluster = helm_release();
    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    let converts = |cluster: &Cluster, options: &[&str], namespace: &str, pool: &str| {
        let output = cluster.run(&[&["migrate", "convert"], options].concat());
        let expected = format!("name: {pool}\n  namespace: {namespace}\n");
        assert!(text(&output.stdout).contains(&expected), "{expected}");
    };
    converts(&cluster, &[], "balancer", "of-release");
    converts(&cluster, &["--config-name=config"], "balancer", "default");
    converts(&cluster, &["-n", NAMESPACE], NAMESPACE, "default");
    cluster.forbidden = vec!["/daemonsets", "/pods"];
    converts(&cluster, &[], NAMESPACE, "default");
}

#[test]
fn status_reports_settings_that_no_pod_reads() {
    let mut cluster = helm_release();
    for (name, expected) in [("metallb", &[][..]), ("config", &["not-read"])] {
        let mut settings = config_map("balancer", name, CONFIG);
        settings["data"]["ferrolb"] = json!("layer2: {handover: false}");
        cluster.add(&settings);
        assert_eq!(codes(&cluster.read(&["status"])), expected);
    }
}

#[test]
fn cluster_options_work_before_and_after_the_command() {
    let mut cluster = helm_release();
    cluster.serve("shop/web", Some("192.0.2.1"));
    for (line, code) in [
        ("-n balancer --context test status", 0),
        ("-nother status", 2),
        ("--context=other status", 2),
        ("--kubeconfig /nonexistent status", 2),
        ("--context=test migrate -n balancer convert", 0),
        ("migrate -n other convert", 1),
        ("-n shop explain svc/web", 0),
        ("explain service/web -n shop", 0),
        ("--context test drain node/node-1 --undo", 0),
        ("drain pod/node-1 --undo", 2),
        ("drain node-1 --undo --reset", 2),
        ("drain node-1 --wait --reset", 2),
        ("-n shop version", 2),
        ("-n", 2),
    ] {
        let args: Vec<&str> = line.split(' ').collect();
        assert_eq!(cluster.run(&args).status.code(), Some(code), "{line}");
    }
}

#[test]
fn svc_can_still_be_a_namespace() {
    let mut cluster = Cluster::new(NAMESPACE);
    for (key, ip) in [("default/web", "192.0.2.1"), ("svc/web", "192.0.2.2")] {
        cluster.serve(key, Some(ip));
        assert!(text(&cluster.run(&["explain", "svc/web"]).stdout).contains(ip));
    }
}

#[test]
fn convert_names_the_file_that_it_has_written() {
    let (mut command, folder) =
        helm_release().command("default", &["migrate", "convert", "-o", "yaml"]);
    let output = command.current_dir(&folder).output().unwrap();
    assert!(output.stdout.is_empty() && folder.path().join("yaml").is_file());
    let stderr = text(&output.stderr);
    assert!(
        stderr.contains("file yaml") && stderr.contains("leave -o out"),
        "{stderr}"
    );
}

#[test]
fn throttled_requests_are_repeated_but_not_forever() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.throttled = vec!["/services"];
    assert!(text(&cluster.run(&["status"]).stderr).contains("429"));
    cluster.change_after("/services", Cluster::new(NAMESPACE));
    assert!(cluster.run(&["status"]).status.success());
}

/// The output of a command on a pseudo-terminal whose input is at its end.
#[cfg(target_os = "linux")]
fn on_terminal(variables: &str, args: &str) -> String {
    let line = format!(
        "stty cols 80 rows 24; env -i TERM=xterm {variables} '{}' {args}",
        env!("CARGO_BIN_EXE_ferrolb")
    );
    let output = Command::new("script")
        .args(["-qc", &line, "/dev/null"])
        .output()
        .unwrap();
    text(&output.stdout).to_owned()
}

#[test]
#[cfg(target_os = "linux")]
fn terminal_gets_color_and_wrapped_help() {
    for args in [
        "check --help",
        "check /dev/null",
        "migrate convert /dev/null",
        "status --kubeconfig /nonexistent",
    ] {
        assert!(on_terminal("", args).contains('\x1b'), "{args}");
        assert!(!on_terminal("NO_COLOR=1", args).contains('\x1b'), "{args}");
    }
    let help = on_terminal("NO_COLOR=1", "check --help");
    assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    assert!(on_terminal("", "check").contains("Ctrl-D"));
}

#[test]
fn incomplete_migrate_command_gets_the_complete_one_as_a_hint() {
    let cluster = Cluster::new(NAMESPACE);
    for (args, hint) in [
        (&["convert", "config.yaml"][..], "ferrolb migrate convert"),
        (&["verify"], "ferrolb migrate verify"),
        (&["migrate", "config.yaml"], "ferrolb migrate convert"),
        (&["migrate", "verfy"], "'verify'"),
    ] {
        let output = cluster.run(args);
        assert_eq!(output.status.code(), Some(2));
        let error = text(&output.stderr);
        assert!(
            error.contains(hint) && !error.contains("controller"),
            "{args:?}"
        );
    }
}

#[test]
fn help_names_the_exit_codes_without_a_cluster() {
    let folder = crate::folder::Folder::new(&[]);
    for (command, code) in [
        ("status", 2),
        ("preflight", 2),
        ("migrate convert", 1),
        ("migrate verify", 1),
        ("migrate reverse", 1),
    ] {
        assert_eq!(
            folder.run(&format!("{command} --kubeconfig absent")).0,
            code
        );
    }
    let (_, help) = folder.run("--help");
    let help = Vec::from_iter(help.split_whitespace()).join(" ");
    assert!(help.contains("`migrate` exits with 1"));
}
