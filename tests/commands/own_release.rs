//! `ferrolb check` reads the values of the load balancer's own release whatever the object's name, and names the values that it lacks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::folder::Folder;

mod advice;
mod overlays;

const RESOURCES: &str = "apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec: {addresses: [192.0.2.0/28]}
";

const POOLS: &str =
    "configInline: {address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]}";
pub(crate) const VALID: &str = "settings: {layer2.ping: false}";
pub(crate) const INVALID: &str = "settings: {defaults: other}";

/// Releases that take values from the file `lb/site.yaml` or from an object that is made from it. `INLINE` stands for their own values.
pub(crate) const REFERRING: [(&str, &str); 6] = [
    (
        "HelmRelease",
        "{chart: {spec: {chart: ferrolb}}, valuesFrom: [{kind: Secret, name: site}], values: {INLINE}}",
    ),
    (
        "HelmRelease",
        "{chart: {spec: {chart: metallb}}, valuesFrom: [{kind: ConfigMap, name: site}], values: {INLINE}}",
    ),
    (
        "HelmRelease",
        "{chart: {spec: {chart: ferrolb, valuesFiles: [lb/site.yaml]}}, values: {INLINE}}",
    ),
    (
        "Application",
        "{sources: [{chart: ferrolb, helm: {valueFiles: [$values/lb/site.yaml], valuesObject: {INLINE}}}, {ref: values}]}",
    ),
    (
        "Application",
        "{source: {chart: ferrolb, helm: {valueFiles: ['https://example.com/site.yaml'], valuesObject: {INLINE}}}}",
    ),
    (
        "HelmChart",
        "{chart: ferrolb, valuesSecrets: [{name: site, keys: [values.yaml]}], values: {INLINE}}",
    ),
];

pub(crate) fn release(kind: &str, name: &str, spec: &str) -> String {
    let version = match kind {
        "HelmRelease" => "helm.toolkit.fluxcd.io/v2",
        "Application" | "ApplicationSet" => "argoproj.io/v1alpha1",
        "Kustomization" => "kustomize.toolkit.fluxcd.io/v1",
        _ => "helm.cattle.io/v1",
    };
    format!("---\napiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n")
}

/// A HelmRelease of FerroLB's chart with these further fields.
pub(crate) fn flux_release(fields: &str) -> String {
    let spec = format!("{{chart: {{spec: {{chart: ferrolb}}}}, {fields}}}");
    release("HelmRelease", "lb", &spec)
}

/// The exit codes without and with `--strict`.
fn exit_codes(folder: &Folder, files: &str) -> [i32; 2] {
    ["check", "check --strict"].map(|command| {
        let (code, output) = folder.run(&format!("{command} {files}"));
        // The command also fails if it has skipped all values.
        assert!(!output.contains("[no-config]"), "{output}");
        code
    })
}

#[test]
fn settings_are_read_if_the_chart_is_the_load_balancers() {
    for (kind, spec) in [
        (
            "HelmRelease",
            "{chart: {spec: {chart: CHART}}, values: {VALUES}}",
        ),
        (
            "HelmRelease",
            "{chartRef: {name: CHART}, values: {VALUES, team: network}}",
        ),
        (
            "Application",
            "{source: {chart: CHART, helm: {values: '{VALUES}'}}}",
        ),
        ("HelmChart", "{chart: CHART, valuesContent: '{VALUES}'}"),
    ] {
        for (chart, values, expected) in [
            ("ferrolb", VALID, 0),
            ("mail", INVALID, 0),
            ("ferrolb", INVALID, 1),
            ("metallb", INVALID, 1),
        ] {
            let spec = spec.replace("CHART", chart).replace("VALUES", values);
            let folder = Folder::new(&[
                ("lb/pools.yaml", RESOURCES),
                ("lb/release.yaml", &release(kind, "lb", &spec)),
            ]);
            assert_eq!(exit_codes(&folder, "."), [expected; 2], "{spec}");
        }
    }
}

#[test]
fn repeated_spec_is_an_error_if_the_chart_is_the_load_balancers() {
    for (chart, expected) in [("mail", 0), ("ferrolb", 1)] {
        let with_chart = format!("{{chart: {{spec: {{chart: {chart}}}}}}}");
        for [first, second] in [
            [&*with_chart, "{interval: 1h}"],
            ["{interval: 1h}", &with_chart],
        ] {
            let text = format!("{}spec: {second}\n", release("HelmRelease", "lb", first));
            let folder = Folder::new(&[("lb/pools.yaml", RESOURCES), ("app/release.yaml", &text)]);
            assert_eq!(exit_codes(&folder, "."), [expected; 2], "{text}");
        }
    }
}

#[test]
fn referenced_values_are_not_checked_until_their_file_is_named() {
    for (kind, spec) in REFERRING {
        for (inline, referenced, expected) in [
            (POOLS, VALID, [0, 0]),
            (VALID, POOLS, [0, 0]),
            (POOLS, "speaker: {logLevel: debug}", [0, 0]),
            (POOLS, INVALID, [1, 1]),
        ] {
            let folder = Folder::new(&[
                (
                    "apps/release.yaml",
                    &release(kind, "lb", &spec.replace("INLINE", inline)),
                ),
                ("lb/site.yaml", referenced),
            ]);
            for input in ["apps/release.yaml", "apps"] {
                let (code, output) = folder.run(&format!("check --strict {input}"));
                assert!(code == 1 && output.contains("name the file with these values too"));
                for values in ["lb/site.yaml", "- < lb/site.yaml"] {
                    let files = format!("{input} {values}");
                    assert_eq!(exit_codes(&folder, &files), expected, "{spec}");
                }
            }
        }
    }
}

#[test]
fn references_of_another_chart_are_ignored() {
    for (kind, spec) in REFERRING {
        let spec = spec.replace("ferrolb", "mail").replace("metallb", "mail");
        let text = release(kind, "mail", &spec.replace("INLINE", ""));
        let folder = Folder::new(&[("pools.yaml", RESOURCES), ("release.yaml", &text)]);
        assert_eq!(exit_codes(&folder, "."), [0, 0]);
    }
}

#[test]
fn values_file_in_a_named_folder_is_read() {
    for (kind, spec) in [REFERRING[2], REFERRING[3]] {
        for (referenced, expected) in [(VALID, [0, 0]), (INVALID, [1, 1])] {
            let folder = Folder::new(&[
                (
                    "apps/release.yaml",
                    &release(kind, "lb", &spec.replace("INLINE", POOLS)),
                ),
                ("lb/site.yaml", referenced),
            ]);
            assert_eq!(exit_codes(&folder, "."), expected);
        }
    }
}

#[test]
fn file_from_which_a_kustomization_generates_the_object_is_read() {
    for (kind, generator) in [
        ("ConfigMap", "configMapGenerator"),
        ("Secret", "secretGenerator"),
    ] {
        for (name, referenced, expected) in [
            ("site", VALID, [0, 0]),
            ("site", INVALID, [1, 1]),
            ("other", VALID, [0, 1]),
        ] {
            let release = flux_release(&format!(
                "valuesFrom: [{{kind: {kind}, name: site}}], values: {{{POOLS}}}"
            ));
            let kustomization = format!(
                "resources: [release.yaml]\n{generator}: [{{name: {name}, files: [values.yaml=site.yaml]}}]"
            );
            let folder = Folder::new(&[
                ("lb/kustomization.yaml", &kustomization),
                ("lb/release.yaml", &release),
                ("lb/site.yaml", referenced),
            ]);
            assert_eq!(exit_codes(&folder, "."), expected, "{kustomization}");
        }
    }
}

#[test]
fn referenced_object_in_the_input_is_read() {
    for (values, expected) in [(VALID, [0, 0]), (INVALID, [1, 1])] {
        for (kind, data, expected) in [
            ("ConfigMap", format!("data: {{lb: '{values}'}}"), expected),
            (
                "Secret",
                format!("stringData: {{lb: '{values}'}}"),
                expected,
            ),
            (
                "Secret",
                format!("data: {{lb: {}}}", STANDARD.encode(values)),
                expected,
            ),
            ("ConfigMap", format!("data: {{other: '{values}'}}"), [0, 1]),
            ("Secret", "data: {lb: '%%%'}".to_owned(), [0, 1]),
            (
                "Secret",
                "stringData: {lb: 'ENC[AES256_GCM,data:AA==]'}\nsops: {}".to_owned(),
                [0, 1],
            ),
        ] {
            let release = flux_release(&format!(
                "valuesFrom: [{{kind: {kind}, name: site, valuesKey: lb}}], values: {{{POOLS}}}"
            ));
            let text = format!(
                "{release}---\napiVersion: v1\nkind: {kind}\nmetadata: {{name: site}}\n{data}\n"
            );
            let folder = Folder::new(&[("rendered.yaml", &text)]);
            assert_eq!(exit_codes(&folder, "- < rendered.yaml"), expected, "{text}");
        }
    }
}

#[test]
fn values_are_merged_in_the_order_of_the_release() {
    let repaired = "settings: {defaults: metallb}";
    let two_secrets = "valuesFrom: [{kind: Secret, name: a}, {kind: Secret, name: b}]";
    let inline = format!("{POOLS}, {repaired}");
    let [flux, k3s] = [REFERRING[0], REFERRING[5]]
        .map(|(kind, spec)| release(kind, "lb", &spec.replace("INLINE", &inline)));
    let folder = Folder::new(&[
        (
            "two.yaml",
            &flux_release(&format!("{two_secrets}, values: {{{POOLS}}}")),
        ),
        ("flux.yaml", &flux),
        ("k3s.yaml", &k3s),
        ("invalid.yaml", INVALID),
        ("repaired.yaml", repaired),
    ]);
    for (files, expected) in [
        ("two.yaml invalid.yaml repaired.yaml", [0, 0]),
        ("two.yaml repaired.yaml invalid.yaml", [1, 1]),
        ("two.yaml repaired.yaml", [0, 1]),
        ("flux.yaml invalid.yaml", [0, 0]),
        ("k3s.yaml invalid.yaml", [1, 1]),
    ] {
        assert_eq!(exit_codes(&folder, files), expected, "{files}");
    }
}

#[test]
fn other_file_does_not_stand_in_for_referenced_values() {
    let [flux, argo_cd] = [REFERRING[0], REFERRING[3]]
        .map(|(kind, spec)| release(kind, "lb", &spec.replace("INLINE", POOLS)));
    let folder = Folder::new(&[
        ("flux.yaml", &flux),
        ("argo-cd.yaml", &argo_cd),
        ("staging.yaml", "speaker: {logLevel: debug}"),
        ("mail.yaml", "mailboxes: [info]"),
        ("empty.yaml", ""),
        (
            "encrypted.yaml",
            "speaker: {logLevel: 'ENC[AES256_GCM,data:AA==]'}\nsops: {}",
        ),
    ]);
    for files in [
        "argo-cd.yaml staging.yaml",
        "flux.yaml mail.yaml",
        "flux.yaml - < empty.yaml",
        "flux.yaml encrypted.yaml",
    ] {
        let (code, output) = folder.run(&format!("check --strict {files}"));
        assert!(
            code == 1 && output.contains("which was not read"),
            "{files}"
        );
    }
}

#[test]
fn single_referenced_value_matters_only_for_pools_and_settings() {
    for (path, expected) in [
        ("speaker.secretValue", [0, 0]),
        ("settings.defaults", [0, 1]),
    ] {
        let text = flux_release(&format!(
            "valuesFrom: [{{kind: Secret, name: site, valuesKey: key, targetPath: {path}}}], values: {{{POOLS}}}"
        ));
        assert_eq!(
            exit_codes(&Folder::new(&[("lb.yaml", &text)]), "lb.yaml"),
            expected
        );
    }
}

#[test]
fn conversion_follows_no_reference() {
    let (kind, spec) = REFERRING[0];
    let folder = Folder::new(&[(
        "lb.yaml",
        &release(kind, "lb", &spec.replace("INLINE", POOLS)),
    )]);
    assert_eq!(folder.run("migrate convert lb.yaml").0, 0);
}
