//! `ferrolb plan` stops the edits of a HelmRelease in Git for which Flux uninstalls the release, and its advice avoids that.

use serde_json::{Value, json};

use super::git::{commit, create_repository, let_flux_apply, repository, write};
use super::{
    GUIDE, for_this_lab, prepare_first_installation, run_with_registry, start_anew, uids,
    wait_for_condition,
};
use crate::manual::{Section, paste};
use crate::{ADDRESS, LATER, apply_file, curl, renamed_chart, wait_for};

const WORKLOADS: [&str; 2] = ["deployment/metallb-controller", "daemonset/metallb-speaker"];

/// Writes the objects of the manual's recipe into a new repository. Returns the HelmRelease, which has no values.
pub(super) fn write_recipe() -> Value {
    start_anew();
    prepare_first_installation(tempfile::tempdir().unwrap().path());
    let recipe = &Section::of("docs/helm.md", "Argo CD and Flux").blocks("yaml")[1];
    let recipe = for_this_lab(recipe);
    let (source, release) = recipe.split_once("---\n").unwrap();
    let mut release: Value = serde_yaml::from_str(release).unwrap();
    release["spec"]["chart"]["spec"]["sourceRef"]["namespace"] = json!("metallb-system");
    create_repository();
    write("source.yaml", source);
    write("release.yaml", &release.to_string());
    release
}

/// Commits the objects of the manual's recipe, with pools. Returns the HelmRelease.
fn install() -> Value {
    let mut release = write_recipe();
    let pool = json!({"name": "lan", "protocol": "layer2", "addresses": ["172.30.0.128/26"]});
    release["spec"]["values"] = json!({"configInline": {"address-pools": [pool]}});
    write("release.yaml", &release.to_string());
    let_flux_apply();
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the client is served", LATER, || curl(ADDRESS));
    release
}

/// Writes the HelmRelease into the repository, and returns the output of `plan`, as an error if that fails.
fn plan(release: &Value) -> Result<String, String> {
    write("release.yaml", &release.to_string());
    paste(&repository(), "ferrolb plan .")
}

/// Commits the written HelmRelease. Returns whether the workloads have stayed.
fn keeps_workloads(release: &Value) -> bool {
    let before = uids(&WORKLOADS);
    commit();
    let [name, namespace] = ["name", "namespace"].map(|key| release["metadata"][key].as_str());
    let object = [
        &*format!("--namespace={}", namespace.unwrap()),
        &format!("helmrelease/{}", name.unwrap()),
    ];
    wait_for_condition(object, "Ready");
    let after = uids(&WORKLOADS);
    before.split(' ').all(|uid| after.contains(uid))
}

#[test]
#[ignore = "needs the lab and FLUX: tests/run recipes flux"]
fn suspended_helm_release_can_move_but_not_its_storage() {
    let mut old = install();
    plan(&old).unwrap();
    let steps = Section::of("docs/helm-values.md", "Move or rename a HelmRelease").blocks("yaml");
    let [suspension, successor] =
        [0, 1].map(|step| serde_yaml::from_str::<Value>(&steps[step]).unwrap());
    let mut new = old.clone();
    new["metadata"] = successor["metadata"].clone();
    for (field, value) in successor["spec"].as_object().unwrap() {
        new["spec"][field] = value.clone();
    }
    assert!(plan(&new).unwrap_err().contains("`suspend: true`"));

    old["spec"]["suspend"] = suspension["spec"]["suspend"].clone();
    plan(&old).unwrap();
    commit();
    plan(&new).unwrap_err();
    paste(&repository(), "ferrolb plan --strict=false .").unwrap();
    assert!(keeps_workloads(&new));
    assert!(curl(ADDRESS).is_some());
    plan(&new).unwrap();

    new["spec"]
        .as_object_mut()
        .unwrap()
        .remove("storageNamespace");
    assert!(plan(&new).unwrap_err().contains("storageNamespace"));
    assert!(!keeps_workloads(&new));
}

/// The control, and the reason for the suspension.
#[test]
#[ignore = "needs the lab and FLUX: tests/run recipes flux"]
fn renamed_helm_release_uninstalls_although_it_keeps_the_release_name() {
    let mut release = install();
    let before = uids(&WORKLOADS);
    release["metadata"]["name"] = json!("ferrolb");
    release["spec"]["releaseName"] = json!("metallb");
    assert!(plan(&release).unwrap_err().contains("`suspend: true`"));
    commit();
    wait_for("Flux deletes the workloads", LATER, || {
        let after = uids(&WORKLOADS);
        before
            .split(' ')
            .all(|uid| !after.contains(uid))
            .then_some(())
    });
}

/// The guide's field `chart` with a URL, which leads to the chart `metallb`.
fn chart_by_url() -> Value {
    let blocks = Section::of(GUIDE, "Flux").blocks("yaml");
    let block = blocks.iter().find(|block| block.contains("OCIRepository"));
    serde_yaml::from_str::<Value>(&for_this_lab(block.unwrap())).unwrap()["spec"]["chart"].take()
}

#[test]
#[ignore = "needs the lab and FLUX: tests/run recipes flux"]
fn chart_by_url_has_to_keep_its_name() {
    let mut release = install();
    let folder = tempfile::tempdir().unwrap();
    renamed_chart::write(&folder.path().join("renamed"));
    let push = Section::of(GUIDE, "Keep the chart's name").commands("helm push");
    run_with_registry(folder.path(), &format!("helm package renamed\n{push}"));
    let with_other_name = chart_by_url();
    let with_same_name = with_other_name
        .to_string()
        .replace("team/metallb", "team/ferrolb");

    release["spec"]["chart"] = serde_json::from_str(&with_same_name).unwrap();
    plan(&release).unwrap();
    paste(&repository(), "ferrolb preflight --values release.yaml").unwrap();
    assert!(keeps_workloads(&release));
    assert!(curl(ADDRESS).is_some());

    let mut renamed = release.clone();
    renamed["metadata"]["name"] = json!("ferrolb");
    renamed["spec"]["releaseName"] = json!("metallb");
    assert!(plan(&renamed).unwrap_err().contains("`suspend: true`"));

    release["spec"]["chart"] = with_other_name;
    assert!(plan(&release).unwrap_err().contains("spec.chart.spec.url"));
    let output = paste(&repository(), "ferrolb preflight --values release.yaml").unwrap_err();
    assert!(output.contains("error[chart-name]"), "{output}");
    assert!(!keeps_workloads(&release));
}
