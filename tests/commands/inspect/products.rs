//! `status` while both FerroLB and MetalLB run.

use super::*;

fn set_image(cluster: &mut Cluster, name: &str, image: &str) {
    let mut pod = pod(NAMESPACE, name);
    pod["spec"]["containers"][0]["image"] = json!(image);
    cluster.add(&pod);
}

fn is_mixed(cluster: &Cluster) -> bool {
    codes(&cluster.read(&["status"])).contains(&"mixed-products")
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
            cluster.metrics.remove(*name);
            cluster.report(name, "metallb_k8s_client_config_loaded_bool 1");
        }
        let output = cluster.run(&["status", "--wait=1m"]);
        assert_eq!(output.status.code(), Some(0));
        assert_eq!(text(&output.stdout).lines().next(), Some(first_line));
        assert_eq!(is_mixed(&cluster), of_metallb.len() == 1);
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
        cluster.metrics.remove("speaker");
        assert_eq!(is_mixed(&cluster), expected, "{image}");
    }
}
