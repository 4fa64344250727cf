//! `ferrolb plan` approves a Kustomization of Flux only if it has read the objects as Flux will apply them.

use super::releases::{NAMESPACE_OBJECT, exit_codes_in};
use super::*;
use crate::folder::Folder;
use crate::own_release::release;

const FLUX_BUILD: &str = "flux build kustomization";

fn kustomization(source: &str, fields: &str) -> String {
    let spec = format!(
        "{{interval: 10m, prune: true, sourceRef: {{kind: GitRepository, name: {source}}}, {fields}}}"
    );
    release("Kustomization", source, &spec)
}

/// A repository whose folder `apps` has the Service.
fn repository(kustomizations: &str, web: &Value, is_checkout: bool) -> Folder {
    let (web, kustomization) = (manifest(web.clone()), "resources: [web.yaml]");
    let mut files = vec![
        ("clusters/home/sync.yaml", kustomizations),
        ("clusters/home/namespace.yaml", NAMESPACE_OBJECT),
        // This folder has the name of the Kustomization's path, but is not at the root.
        ("clusters/home/apps/README.md", ""),
        ("apps/web.yaml", &web),
        ("apps/kustomization.yaml", kustomization),
        (".hidden/web.yaml", &web),
    ];
    files.extend(is_checkout.then_some((".git/HEAD", "")));
    Folder::new(&files)
}

#[test]
fn kustomization_passes_if_its_path_was_read() {
    let (cluster, web) = shop();
    for is_checkout in [true, false] {
        for (path, inputs, expected) in [
            ("./apps", &["."][..], [0, 0]),
            ("./apps", &["clusters/home/sync.yaml", "apps"], [0, 0]),
            ("apps/", &["clusters", "apps/kustomization.yaml"], [0, 0]),
            ("./apps", &["clusters/home"], [0, 1]),
            ("./missing", &["."], [0, 1]),
            ("./.hidden", &["."], [0, 1]),
        ] {
            let text = kustomization("home", &format!("path: {path}"));
            let folder = repository(&text, &web, is_checkout);
            assert_eq!(
                exit_codes_in(&cluster, &folder, inputs),
                expected,
                "{path} {inputs:?}"
            );
        }
    }
}

#[test]
fn kustomization_is_not_checked_if_a_field_changes_the_objects() {
    let (cluster, web) = shop();
    for (field, expected) in [
        (
            "dependsOn: [{name: network}], wait: true, patches: []",
            [0, 0],
        ),
        ("targetNamespace: blog", [0, 1]),
        (
            "patches: [{target: {kind: Service}, patch: '[{op: remove, path: /spec/type}]'}]",
            [0, 1],
        ),
        ("postBuild: {substitute: {IP: 192.0.2.200}}", [0, 1]),
        ("commonMetadata: {labels: {tier: front}}", [0, 1]),
        ("components: [../tls]", [0, 1]),
        ("fieldOfALaterRelease: true", [0, 1]),
    ] {
        let folder = repository(
            &kustomization("home", &format!("path: ./apps, {field}")),
            &web,
            true,
        );
        assert_eq!(
            exit_codes_in(&cluster, &folder, &["."]),
            expected,
            "{field}"
        );
    }
}

#[test]
fn root_of_a_repository_counts_as_read_only_if_there_is_one_source() {
    let (cluster, web) = shop();
    for (source, expected) in [("home", [0, 0]), ("upstream", [0, 1])] {
        let text = kustomization("home", "path: ./apps") + &kustomization(source, "path: ./");
        let folder = repository(&text, &web, true);
        assert_eq!(exit_codes_in(&cluster, &folder, &["."]), expected);
    }
}

#[test]
fn messages_about_kustomizations_advise_flux_build() {
    let (cluster, web) = shop();
    let web = manifest(web);
    let pools = manifest(config_map(NAMESPACE, "config", CONFIG));
    for (name, text) in [
        ("sync.yaml", kustomization("home", "path: ./missing")),
        ("sync.yaml", kustomization("home", "targetNamespace: blog")),
        (
            "kustomization.yaml",
            "resources: [web.yaml]\nnamePrefix: a-".to_owned(),
        ),
        (
            "kustomization.yaml",
            "resources: [pools.yaml]\npatches: [{patch: 'address-pools: []'}]".to_owned(),
        ),
    ] {
        let folder = Folder::new(&[("web.yaml", &web), ("pools.yaml", &pools), (name, &text)]);
        let (_, json) = plan_path(&cluster, folder.path("").as_ref(), &[]);
        let messages = json["unchecked"].as_array().unwrap();
        assert!(!messages.is_empty(), "{text}");
        assert!(
            messages
                .iter()
                .all(|message| message.to_string().contains(FLUX_BUILD)),
            "{text}"
        );
    }
}

#[test]
fn advice_about_a_variable_covers_an_edit_of_its_value() {
    let (cluster, _) = shop();
    let with_variable = CONFIG.replace("192.0.2.1-192.0.2.9", "'${RANGE}'");
    let from_config_map = "postBuild: {substituteFrom: [{kind: ConfigMap, name: settings}]}";
    for (input, may_read_cluster) in [
        (
            manifest(config_map(NAMESPACE, "config", &with_variable)),
            true,
        ),
        (kustomization("home", from_config_map), true),
        (
            kustomization("home", "postBuild: {substitute: {A: b}}"),
            false,
        ),
    ] {
        let (_, json) = plan(&cluster, &input, &[]);
        let message = json["unchecked"][0].to_string();
        assert!(message.contains(FLUX_BUILD), "{message}");
        assert_eq!(
            message.contains("`spec.postBuild.substitute`"),
            may_read_cluster
        );
    }
}
