//! `status` while both FerroLB and MetalLB run.

use super::instructions::metallb;
use super::*;

const FERROLB_TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"), "-dev.1");

fn set_image(cluster: &mut Cluster, name: &str, image: &str) {
    let mut pod = pod(NAMESPACE, name);
    pod["spec"]["containers"][0]["image"] = json!(image);
    cluster.add(&pod);
}

fn is_mixed(cluster: &Cluster) -> bool {
    codes(&cluster.read(&["status"])).contains(&"mixed-products")
}

/// Whether the line with which both blocks of "Uninstalling" look for MetalLB's pods stops them, in a shell with `pipefail`.
fn stops_uninstalling(cluster: &Cluster) -> bool {
    let page = include_str!("../../../docs/install.md");
    let (_, section) = page.split_once("## Uninstalling").unwrap();
    let lines: Vec<&str> = section
        .lines()
        .filter(|line| line.contains("ferrolb status"))
        .collect();
    assert_eq!(lines, [lines[0]; 2]);
    let (ferrolb, folder) = cluster.command("default", &[]);
    let script = format!(
        "ferrolb() {{ {:?} \"$@\"; }}\n{} true",
        ferrolb.get_program(),
        lines[0]
    );
    let shell = Command::new("bash")
        .args(["-o", "pipefail", "-c", &script])
        .env("KUBECONFIG", folder.path().join("kubeconfig"))
        .output()
        .unwrap();
    assert_eq!(text(&shell.stderr), "");
    !shell.status.success()
}

#[test]
fn different_products_are_a_warning_and_are_in_the_first_line() {
    for (of_metallb, first_line) in [
        (&[][..], "FerroLB 0.1.0, controller 1/1, speakers 1/1"),
        (
            &["speaker"],
            "controller 1/1 (FerroLB 0.1.0), speakers 1/1 (MetalLB 0.12.1)",
        ),
        (
            &["controller"],
            "controller 1/1 (MetalLB 0.12.1), speakers 1/1 (FerroLB 0.1.0)",
        ),
        (
            &["controller", "speaker"],
            "MetalLB 0.12.1, controller 1/1, speakers 1/1",
        ),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        for name in of_metallb {
            set_image(&mut cluster, name, &format!("metallb/{name}:v0.12.1"));
            cluster.run_metallb(name);
        }
        let output = cluster.run(&["status", "--wait=1m"]);
        assert_eq!(output.status.code(), Some(0));
        assert_eq!(text(&output.stdout).lines().next(), Some(first_line));
        assert_eq!(is_mixed(&cluster), of_metallb.len() == 1);
        assert_eq!(stops_uninstalling(&cluster), !of_metallb.is_empty());
        // With an error, `status` fails.
        cluster.add(&config_map(NAMESPACE, "config", "invalid"));
        assert_eq!(cluster.run(&["status"]).status.code(), Some(1));
        assert_eq!(stops_uninstalling(&cluster), !of_metallb.is_empty());
    }
}

#[test]
fn image_names_the_product_of_a_pod_that_cannot_be_read() {
    for (image, expected) in [
        ("metallb/speaker:v0.16.1", true),
        (
            concat!("example.com/metallb/speaker:v", env!("CARGO_PKG_VERSION")),
            false,
        ),
        ("example.com:5000/speaker", false),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        set_image(&mut cluster, "speaker", image);
        cluster.disconnect("speaker");
        assert_eq!(is_mixed(&cluster), expected, "{image}");
    }
}

fn first_line_of_status(cluster: &Cluster) -> String {
    let output = cluster.run(&["status"]);
    text(&output.stdout).lines().next().unwrap().to_owned()
}

/// A pod with FerroLB's image that is not Ready.
fn starting_pod(component: &str) -> Value {
    let mut pod = pod(NAMESPACE, component);
    pod["metadata"]["name"] = json!(format!("{component}-new"));
    pod["spec"]["containers"][0]["image"] = json!(format!("example.com/{component}:{FERROLB_TAG}"));
    pod["status"]["conditions"] = json!([]);
    pod
}

#[test]
fn first_line_of_a_stalled_switch_names_the_controller_that_runs() {
    for (image, program) in [
        ("quay.io/metallb/controller:v0.12.1", "MetalLB 0.12.1"),
        ("example.com:5000/controller:v0.12.1", "MetalLB 0.12.1"),
        ("example.com:5000/controller@sha256:0123", "MetalLB"),
    ] {
        for is_new_pod_first in [false, true] {
            let mut cluster = metallb("v0.12.1");
            set_image(&mut cluster, "controller", image);
            cluster.add(&starting_pod("controller"));
            if is_new_pod_first {
                cluster.objects.rotate_right(1);
            }
            assert_eq!(
                first_line_of_status(&cluster),
                format!("{program}, controller 1/2, speakers 1/1")
            );
        }
    }
}

#[test]
fn reply_of_a_replaced_speaker_does_not_get_the_version_of_the_new_image() {
    let mut cluster = metallb("v0.12.1");
    cluster.run_ferrolb("controller");
    cluster.add(&starting_pod("speaker"));
    cluster.run_metallb("speaker-new");
    assert_eq!(
        first_line_of_status(&cluster),
        "controller 1/1 (FerroLB 0.1.0), speakers 1/2 (MetalLB 0.12.1)"
    );
}

#[test]
fn ferrolb_whose_pods_never_ran_can_be_uninstalled() {
    let mut cluster = Cluster::new(NAMESPACE);
    for component in ["controller", "speaker"] {
        cluster.remove(&pod(NAMESPACE, component));
        cluster.add(&starting_pod(component));
    }
    assert!(!stops_uninstalling(&cluster));
}

#[test]
fn image_with_the_names_of_both_products_is_not_taken_for_metallb() {
    for (image, is_metallb) in [
        ("example.com/metallb/controller:stable", true),
        ("example.com/ferrolb/metallb-controller:stable", false),
        ("example.com/metallb/controller:v0.2.0", false),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        set_image(&mut cluster, "controller", image);
        set_image(
            &mut cluster,
            "speaker",
            &image.replace("controller", "speaker"),
        );
        cluster.disconnect_all();
        let line = first_line_of_status(&cluster);
        assert_eq!(line.contains("MetalLB"), is_metallb, "{line}");
    }
}
