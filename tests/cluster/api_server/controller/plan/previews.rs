//! Each row of the manual's table of previews stops a harmful edit, and passes a harmless one.

use super::*;

const IP: &str = "192.0.2.70";

const CONFIG: &str = "{address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.70/32]}]}";

fn preview(row: &str) -> String {
    Section::of("docs/check.md", "Preview an edit").command_in_row(row)
}

/// Two Services that share the pool's only IP, and an application's Deployment. None of them names a namespace.
fn objects(second_has_key: bool, second_port: u16) -> String {
    let service = |name: &str, has_key: bool, port: u16| {
        let annotations = match has_key {
            true => json!({"metallb.universe.tf/allow-shared-ip": "shop"}),
            false => json!({"team": "shop"}),
        };
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "annotations": annotations},
            "spec": {"type": "LoadBalancer", "ports": [{"port": port}]},
        })
    };
    let labels = json!({"app": "web"});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}},
        },
    });
    [
        service("web", true, 80),
        service("mail", second_has_key, second_port),
        deployment,
    ]
    .map(|object| format!("---\n{object}\n"))
    .concat()
}

fn wait_for_ips(namespace: &str, count: usize) {
    wait_for("the Services have their IPs", TIMEOUT, || {
        let served = ["web", "mail"]
            .iter()
            .filter(|name| lab::ingress(namespace, name) == [IP]);
        (served.count() == count).then_some(())
    });
}

fn assert_stops(scene: &Scene, preview: &str, cause: &str) {
    let output = paste(scene.folder.path(), preview).unwrap_err();
    assert!(output.contains(cause), "{output}");
}

/// `apply` applies `file`. The harmful edit is applied at the end, to show that the preview was right.
fn edit_services(namespace: &str, file: &str, preview: &str, apply: &str) {
    let scene = Scene::start();
    scene.run(&format!(
        "kubectl create configmap -n metallb-system config --from-literal='config={CONFIG}'
        mkdir -p chart/templates && touch values.yaml
        printf 'apiVersion: v2\nname: web\nversion: 1.0.0\n' >chart/Chart.yaml"
    ));
    scene.write(file, &objects(true, 25));
    scene.run(apply);
    wait_for_ips(namespace, 2);

    scene.write(file, &objects(true, 587));
    scene.run(preview);
    scene.run(apply);
    wait_for_ips(namespace, 2);

    scene.write(file, &objects(false, 587));
    assert_stops(&scene, preview, "its IP");
    scene.run(apply);
    wait_for_ips(namespace, 1);
    scene.run(&format!("kubectl delete -n {namespace} -f {file}"));
}

#[test]
#[ignore = "needs the lab"]
fn row_for_kubectl_stops_a_removed_sharing_key() {
    for option in ["", "--server-side "] {
        let with_option = |command: &str| command.replace("apply ", &format!("apply {option}"));
        let preview = with_option(&preview("`kubectl apply`"));
        edit_services(
            "default",
            "web.yaml",
            &preview,
            &with_option("kubectl apply -f web.yaml"),
        );
    }
}

mod needs_helm {
    use super::*;

    #[test]
    #[ignore = "needs the lab and Helm"]
    fn row_for_helm_stops_a_removed_sharing_key() {
        let apply = "helm upgrade --install --create-namespace -n shop web ./chart -f values.yaml";
        edit_services("shop", "chart/templates/web.yaml", &preview("Helm"), apply);
        lab::run("helm", &["uninstall", "-n", "shop", "web"]);
    }

    #[test]
    #[ignore = "needs the lab and Helm"]
    fn row_for_our_chart_stops_a_removed_range_and_an_invalid_setting() {
        let (scene, preview) = (Scene::start(), preview("FerroLB's own chart"));
        // The test's controller reads the ConfigMap `config`.
        let values = format!("fullnameOverride: config\nconfigInline: {CONFIG}\n");
        let chart = lab::root().join("charts/ferrolb");
        // The lab also has the speakers of the manifests, beside which the chart installs none with a priority.
        let apply = format!(
            "helm upgrade --install -n metallb-system lb '{}' -f values.yaml --set deadNodes.enabled=false,speaker.priorityClassName=",
            chart.display()
        );
        scene.write("values.yaml", &values);
        scene.write("web.yaml", &objects(true, 25));
        scene.run(&format!("{apply} && kubectl apply -f web.yaml"));
        wait_for_ips("default", 2);

        for harmful in [
            values.replace(IP, "192.0.2.71"),
            format!("{values}settings: {{defaults: other}}"),
        ] {
            scene.write("values.yaml", &harmful);
            assert_stops(&scene, &preview, "[config-refused]");
        }
        let larger = values.replace("/32", "/31");
        scene.write(
            "values.yaml",
            &format!("{larger}settings: {{layer2.ping: true}}"),
        );
        scene.run(&format!("{preview} && {apply}"));
        scene.run("kubectl create service loadbalancer new --tcp=80");
        wait_for("the new range is in use", TIMEOUT, || {
            (lab::ingress("default", "new") == ["192.0.2.71"]).then_some(())
        });
        wait_for_ips("default", 2);
        scene.run("helm uninstall -n metallb-system lb && kubectl delete -f web.yaml");
    }
}
