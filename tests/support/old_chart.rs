//! A stand-in for MetalLB's chart 0.12.1, made of the objects that the real chart renders by default, and a sidecar.

use std::path::Path;

use serde_json::json;

const CONFIG_MAP: &str = "{{ if .Values.configInline }}
apiVersion: v1
kind: ConfigMap
metadata: {name: metallb}
data:
  config: |
    {{- toYaml .Values.configInline | nindent 4 }}
{{ end }}
";

/// A container that FerroLB's chart lacks, as in FRR mode and in Bitnami's chart. A switch has to remove it.
/// In the lab, the speaker images of both products have BusyBox as `sh`.
const SIDECAR: &str = "      - name: old-sidecar
        image: quay.io/metallb/speaker:v0.12.1
        command: [/bin/sh, -c, 'exec -a sleep /bin/sh 86400']
";

/// The line of the speakers' pod template that follows its containers.
const AFTER_CONTAINERS: &str = "      hostNetwork: true\n";

/// Writes the chart, which takes the values `configInline`, `psp.create` and the images. `registry` ends with a slash.
pub(crate) fn write(folder: &Path, registry: &str) {
    let objects: Vec<String> = include_str!("../golden/helm/default.yaml")
        .split("\n---\n")
        .map(|object| {
            if object.contains("kind: PodSecurityPolicy") {
                ["{{ if .Values.psp.create }}", object, "{{ end }}"].join("\n")
            } else if object.contains("kind: DaemonSet") {
                object.replace(AFTER_CONTAINERS, &format!("{SIDECAR}{AFTER_CONTAINERS}"))
            } else {
                object.to_owned()
            }
        })
        .collect();
    let mut objects = objects.join("\n---\n");
    let mut values = json!({"psp": {"create": true}});
    for component in ["controller", "speaker"] {
        let image = "{{ .Values.NAME.image.repository }}:{{ .Values.NAME.image.tag }}"
            .replace("NAME", component);
        objects = objects.replace(&format!("quay.io/metallb/{component}:v0.12.1"), &image);
        values[component] =
            json!({"image": {"repository": format!("{registry}{component}"), "tag": "v0.12.1"}});
    }
    std::fs::create_dir_all(folder.join("templates")).unwrap();
    for (name, text) in [
        (
            "Chart.yaml",
            "{apiVersion: v2, name: metallb, version: 0.12.1}",
        ),
        ("values.yaml", &values.to_string()),
        ("templates/objects.yaml", &objects),
        ("templates/config.yaml", CONFIG_MAP),
    ] {
        std::fs::write(folder.join(name), text).unwrap();
    }
}
