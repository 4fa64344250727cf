//! What `ferrolb vip` writes and prints for each distribution.

#![cfg(target_os = "linux")]

use std::process::Command;

use serde_json::{Value, json};

/// Returns the pod's spec, and the printed steps.
fn write(args: &[&str]) -> (Value, String) {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .args(["vip", "--output=."])
        .args(args)
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let pod = std::fs::read(folder.path().join("vip.yaml")).unwrap();
    let pod: Value = serde_yaml::from_slice(&pod).unwrap();
    (
        pod["spec"].clone(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn pod_is_not_confined_by_selinux() {
    let (spec, _) = write(&["192.0.2.10"]);
    assert_eq!(spec["securityContext"]["seLinuxOptions"]["type"], "spc_t");
}

#[test]
fn pod_mounts_only_the_named_files() {
    let host_paths = |args: &[&str]| -> Vec<Value> {
        let (spec, _) = write(&[&["192.0.2.10"], args].concat());
        let volumes = spec["volumes"].as_array().unwrap().iter();
        volumes
            .skip(1)
            .map(|volume| volume["hostPath"].clone())
            .collect()
    };
    let files =
        ["crt", "key"].map(|end| format!("/var/lib/rancher/k3s/agent/client-kubelet.{end}"));
    assert_eq!(
        host_paths(&["--client-cert", &files[0], "--client-key", &files[1]]),
        files.map(|path| json!({"path": path, "type": "File"}))
    );
    // kubeadm's kubelet gets this file only through the VIP, so the pod must start without it.
    assert_eq!(
        host_paths(&["--client-cert=/var/lib/kubelet/pki/kubelet-client-current.pem"]),
        [json!({"path": "/var/lib/kubelet/pki", "type": "DirectoryOrCreate"})]
    );
}

#[test]
fn prints_the_steps_for_each_distribution() {
    let (_, steps) = write(&["2001:db8::10", "--extra-ports=9345"]);
    for step in [
        "/etc/kubernetes/manifests/vip.yaml",
        "/var/lib/rancher/k3s/agent/pod-manifests/vip.yaml",
        "/var/lib/rancher/rke2/agent/pod-manifests/vip.yaml",
        r#"tls-san: ["2001:db8::10"]"#,
        "server: https://[2001:db8::10]:6443",
        "server: https://[2001:db8::10]:9345",
    ] {
        assert!(steps.contains(step), "{step}: {steps}");
    }
    let (_, steps) = write(&["192.0.2.10"]);
    assert!(
        steps.contains("--extra-ports 9345") && !steps.contains(":9345"),
        "{steps}"
    );
}

#[test]
fn names_the_option_for_firewalld_before_any_file_is_installed() {
    for (vip, all) in [("192.0.2.10", "0.0.0.0/0"), ("2001:db8::10", "::/0")] {
        let (_, steps) = write(&[vip]);
        let (before, _) = steps.split_once("sudo install").unwrap();
        for word in ["firewalld", "--allowed-sources", all] {
            assert!(before.contains(word), "{word}: {steps}");
        }

        let option = format!("--allowed-sources={all}");
        let (spec, steps) = write(&[vip, &option]);
        let args = spec["containers"][0]["args"].as_array().unwrap();
        assert!(args.contains(&json!(option)), "{args:?}");
        assert!(!steps.contains("firewalld"), "{steps}");
    }
}

#[test]
fn can_be_repeated_after_a_failed_write_and_quotes_its_paths() {
    let folder = tempfile::tempdir().unwrap();
    let run = |setup: &str| {
        let script = format!(r#"{setup}; exec "$0" vip 192.0.2.10 --output 'my vip'"#);
        Command::new("sh")
            .args(["-c", &script, env!("CARGO_BIN_EXE_ferrolb")])
            .current_dir(&folder)
            .output()
            .unwrap()
    };
    let key = folder.path().join("my vip/vip.key");
    // With this limit, writes fail as on a full disk.
    assert_eq!(run("trap '' XFSZ; ulimit -f 0").status.code(), Some(1));
    assert!(!key.exists());

    let steps = String::from_utf8(run("touch 'my vip/vip.key'").stdout).unwrap();
    assert!(steps.contains("-D 'my vip/vip.key' /etc"), "{steps}");
    let first = std::fs::read(&key).unwrap();
    assert!(!first.is_empty());
    assert!(run("true").status.success());
    assert_eq!(std::fs::read(&key).unwrap(), first);
}
