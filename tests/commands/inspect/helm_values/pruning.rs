//! Flux and Argo CD prune the custom resources that leave their owner's files.

use super::super::ip_changes::{lan, resource, spare};
use super::*;
use crate::own_release::release;

const FLUX: &str = "kustomize.toolkit.fluxcd.io";
const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";
const ADVISED_OPTIONS: &str = "Prune=false,Delete=false";

fn advertisement() -> Value {
    resource("L2Advertisement", "all", &json!({}))
}

fn with_mark(mut object: Value, map: &str, key: &str, value: &str) -> Value {
    object["metadata"][map][key] = json!(value);
    object
}

fn of_kustomization(object: Value, name: &str) -> Value {
    let object = with_mark(object, "labels", &format!("{FLUX}/name"), name);
    with_mark(
        object,
        "labels",
        &format!("{FLUX}/namespace"),
        "flux-system",
    )
}

fn of_application(object: Value, name: &str) -> Value {
    let (kind, own_name) = (&object["kind"], &object["metadata"]["name"]);
    let id = format!("{name}:metallb.io/{kind}:{NAMESPACE}/{own_name}").replace('"', "");
    with_mark(object, "annotations", "argocd.argoproj.io/tracking-id", &id)
}

/// Argo CD 2 tracks by the label that charts set too.
fn of_application_by_label(object: Value, name: &str) -> Value {
    with_instance_label(object, name, "argocd-controller")
}

fn with_instance_label(mut object: Value, name: &str, manager: &str) -> Value {
    object["metadata"]["managedFields"] = json!([{"manager": manager}]);
    with_mark(object, "labels", "app.kubernetes.io/instance", name)
}

/// The owner `lb` has the pool `lan`, which a Service uses, the pool `spare`, and the advertisement.
fn cluster(own: fn(Value, &str) -> Value) -> Cluster {
    let mut cluster = Installation {
        tool: Tool::ArgoCd,
        ..Installation::new("{}")
    }
    .cluster();
    for object in [lan(), spare(), advertisement()] {
        cluster.add(&own(object, "lb"));
    }
    cluster
}

fn documents(objects: &[Value]) -> String {
    let documents = objects.iter().map(|object| format!("---\n{object}\n"));
    documents.collect()
}

fn plan_folder(cluster: &Cluster, objects: &[Value]) -> (Verdict, String) {
    let folder = Folder::new(&[("pools.yaml", &documents(objects))]);
    plan_in(cluster, &folder, &["."])
}

#[test]
fn resource_that_leaves_its_folder_is_not_checked_if_a_service_needs_it() {
    for cluster in [
        cluster(of_kustomization),
        cluster(of_application),
        cluster(of_application_by_label),
        cluster(|object, name| with_mark(object, "labels", "argocd.argoproj.io/instance", name)),
    ] {
        for (objects, absent) in [
            (vec![lan(), spare(), advertisement()], None),
            (vec![lan(), advertisement()], None),
            (vec![spare(), advertisement()], Some("IPAddressPool lan")),
            (vec![advertisement()], Some("IPAddressPool lan")),
            (vec![lan(), spare()], Some("L2Advertisement all")),
        ] {
            let (verdict, output) = plan_folder(&cluster, &objects);
            assert_eq!(verdict, if absent.is_some() { NotChecked } else { Passes });
            assert!(absent.is_none_or(|absent| output.contains(absent)));
        }
    }
}

#[test]
fn resources_without_an_owner_or_with_another_one_stay() {
    let mut of_other = cluster(of_kustomization);
    of_other.add(&of_kustomization(lan(), "other"));
    let mut in_other_namespace = cluster(of_kustomization);
    let namespace = format!("{FLUX}/namespace");
    in_other_namespace.add(&with_mark(
        of_kustomization(lan(), "lb"),
        "labels",
        &namespace,
        "team",
    ));
    let of_helm = cluster(|object, name| with_instance_label(object, name, "helm"));
    let mut of_other_application = cluster(of_application_by_label);
    of_other_application.add(&of_application_by_label(lan(), "other"));
    for cluster in [
        cluster(|object, _| object),
        of_other,
        in_other_namespace,
        of_helm,
        of_other_application,
    ] {
        assert_eq!(plan_folder(&cluster, &[spare(), advertisement()]).0, Passes);
    }
}

#[test]
fn files_are_no_folder_but_complete_one() {
    let cluster = cluster(of_kustomization);
    let mut without_namespace = lan();
    without_namespace["metadata"] = json!({"name": "lan"});
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [without_namespace]});
    let folder = Folder::new(&[
        ("a/spare.yaml", &spare().to_string()),
        ("b/all.yaml", &advertisement().to_string()),
        ("c/lan.yaml", &list.to_string()),
    ]);
    for (words, expected) in [
        (&["."][..], Passes),
        (&["a", "b", "c"], Passes),
        (&["a", "b", "c/lan.yaml"], Passes),
        (&["a/spare.yaml", "b/all.yaml"], Passes),
        (&["--delete", "a"], Passes),
        (&["a", "b"], NotChecked),
        (&["a/spare.yaml", "b"], NotChecked),
        (&["a/spare.yaml", "a", "b/all.yaml"], NotChecked),
    ] {
        assert_eq!(plan_in(&cluster, &folder, words).0, expected, "{words:?}");
    }
}

#[test]
fn file_that_the_tool_leaves_out_has_left_the_folder() {
    let cluster = cluster(of_kustomization);
    for (file, resources, expected) in [
        ("lan.yaml", Some("all.yaml, lan.yaml"), Passes),
        ("lan.yaml", Some("all.yaml"), NotChecked),
        ("lan.yaml", Some(""), NotChecked),
        ("pools/lan.yaml", Some("all.yaml, pools/lan.yaml"), Passes),
        ("pools/lan.yaml", Some("all.yaml"), NotChecked),
        ("pools/lan.yaml", None, Passes),
        ("lan.yaml.off", None, NotChecked),
    ] {
        let (pool, all) = (lan().to_string(), advertisement().to_string());
        let kustomization = resources.map(|resources| format!("resources: [{resources}]"));
        let mut files = vec![(file, &*pool), ("all.yaml", &*all)];
        files.extend(
            kustomization
                .as_deref()
                .map(|text| ("kustomization.yaml", text)),
        );
        let folder = Folder::new(&files);
        for words in [&["."][..], &[".", file, "all.yaml"]] {
            let (verdict, _) = plan_in(&cluster, &folder, words);
            assert_eq!(verdict, expected, "{file} {resources:?} {words:?}");
        }
        assert_eq!(plan_in(&cluster, &folder, &[file, "all.yaml"]).0, Passes);
    }
    // Another Kustomization of Flux can apply a subfolder that has no kustomization.
    let folder = Folder::new(&[
        ("kustomization.yaml", "resources: [release.yaml]"),
        ("release.yaml", &helm_release("{}", "")),
        ("config/pools.yaml", &documents(&[lan(), advertisement()])),
    ]);
    assert_eq!(plan_in(&cluster, &folder, &["."]).0, Passes);
}

#[test]
fn unlisted_file_shows_whose_folder_it_is() {
    let release = helm_release("{}", "");
    let pools = documents(&[lan(), advertisement()]);
    let folder = Folder::new(&[
        ("kustomization.yaml", "resources: [release.yaml]"),
        ("release.yaml", &release),
        ("pools.yaml", &pools),
    ]);
    for (cluster, expected) in [
        (cluster(of_kustomization), NotChecked),
        (cluster(|object, _| object), Passes),
    ] {
        assert_eq!(plan_in(&cluster, &folder, &["."]).0, expected);
    }
}

#[test]
fn subfolder_that_the_kustomization_above_does_not_reach_has_left() {
    let (pool, all) = (lan().to_string(), advertisement().to_string());
    let folder = |upper: &str, lower: &str, more: &[(&str, &str)]| {
        let [upper, lower] = [upper, lower].map(|entries| format!("resources: [{entries}]"));
        let files = [
            ("network/kustomization.yaml", &*upper),
            ("network/pools/kustomization.yaml", "resources: [lan.yaml]"),
            ("network/pools/lan.yaml", &pool),
            ("network/layer2/kustomization.yaml", &lower),
            ("network/layer2/all.yaml", &all),
        ];
        Folder::new(&[&files, more].concat())
    };
    let cluster = cluster(of_kustomization);
    let of_cluster = |text| [("home/kustomization.yaml", text)];
    for (upper, lower, more, expected) in [
        ("pools, layer2", "all.yaml", &[][..], Passes),
        ("pools", "all.yaml", &[], NotChecked),
        (
            "pools",
            "all.yaml",
            &of_cluster("resources: [../network]"),
            NotChecked,
        ),
        (
            "pools",
            "all.yaml",
            &of_cluster("resources: [../network, ../network/layer2]"),
            Passes,
        ),
        // The subfolder is an overlay.
        ("pools", "all.yaml, ../pools", &[], Passes),
        // The upper kustomization provides nothing of this owner.
        ("", "all.yaml", &[], Passes),
    ] {
        let folder = folder(upper, lower, more);
        for words in [&["."][..], &[".", "network/layer2"]] {
            let (verdict, output) = plan_in(&cluster, &folder, words);
            assert_eq!(verdict, expected, "{upper}; {lower}; {more:?}");
            assert_eq!(
                output.contains("L2Advertisement all"),
                expected == NotChecked
            );
        }
    }
    let dropped = folder("pools", "all.yaml", &[]);
    let both = ["network/kustomization.yaml", "network/layer2"];
    assert_eq!(plan_in(&cluster, &dropped, &both).0, Passes);
    let mut with_two_owners = cluster.clone();
    with_two_owners.add(&of_kustomization(advertisement(), "layer2"));
    assert_eq!(plan_in(&with_two_owners, &dropped, &["."]).0, Passes);
}

#[test]
fn advice_for_a_move_is_to_protect_the_resources_first() {
    let mut cluster = cluster(of_application);
    let remaining = [spare(), advertisement()];
    let (verdict, output) = plan_folder(&cluster, &remaining);
    assert!(verdict == NotChecked && output.contains("first protect them from pruning"));
    assert!(output.contains(ADVISED_OPTIONS));
    for (options, expected) in [
        (ADVISED_OPTIONS, Passes),
        ("Prune=false", Passes),
        ("Delete=false", NotChecked),
    ] {
        let protected = with_mark(lan(), "annotations", SYNC_OPTIONS, options);
        cluster.add(&of_application(protected, "lb"));
        assert_eq!(plan_folder(&cluster, &remaining).0, expected, "{options}");
    }
}

#[test]
fn build_of_flux_is_all_that_its_kustomization_has() {
    let cluster = cluster(of_kustomization);
    let built = |objects: &[Value], name: &str| -> Vec<Value> {
        let objects = objects.iter().cloned();
        objects
            .map(|object| of_kustomization(object, name))
            .collect()
    };
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let namespace = [namespace];
    let mut copied = of_kustomization(spare(), "lb");
    copied["metadata"]["uid"] = json!("0a1b");
    for (objects, expected) in [
        (built(&[lan(), advertisement()], "lb"), Passes),
        (built(&[spare(), advertisement()], "lb"), NotChecked),
        (built(&namespace, "lb"), NotChecked),
        (built(&namespace, "shop"), Passes),
        (vec![copied], Passes),
    ] {
        let input = documents(&objects);
        assert_eq!(plan(&cluster, &[&input]).0, expected, "{input}");
    }
    // `preflight` judges only the release in a build.
    let built_release =
        of_kustomization(serde_yaml::from_str(&helm_release("{}", "")).unwrap(), "lb");
    helm::preflight(&cluster, Some(&built_release.to_string()), 0);
}

#[test]
fn each_tool_obeys_its_own_protection() {
    let mut protections = vec![(
        "annotations",
        SYNC_OPTIONS.to_owned(),
        "Replace=true, Prune=false",
        false,
    )];
    for map in ["labels", "annotations"] {
        for (key, value) in [
            ("prune", "Disabled"),
            ("reconcile", "disabled"),
            ("ssa", "Ignore"),
        ] {
            protections.push((map, format!("{FLUX}/{key}"), value, true));
        }
    }
    for (map, key, value, is_of_flux) in protections {
        for runs_flux in [true, false] {
            let own = if runs_flux {
                of_kustomization
            } else {
                of_application
            };
            let mut cluster = cluster(own);
            cluster.add(&with_mark(own(lan(), "lb"), map, &key, value));
            let expected = if runs_flux == is_of_flux {
                Passes
            } else {
                NotChecked
            };
            assert_eq!(
                plan_folder(&cluster, &[spare(), advertisement()]).0,
                expected,
                "{key}"
            );
        }
    }
}

#[test]
fn skipped_resource_is_not_absent() {
    let cluster = cluster(of_kustomization);
    for (name, addresses, is_absent) in [
        ("lan", "['${RANGE}']", false),
        // This is not valid YAML.
        ("lan", "[${RANGE}]", false),
        ("${POOL}", "[${RANGE}]", false),
        ("spare", "['${RANGE}']", true),
        ("spare", "[${RANGE}]", true),
    ] {
        let pool = format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata:\n  name: {name}\nspec:\n  addresses: {addresses}\n"
        );
        let folder = Folder::new(&[
            ("pool.yaml", &pool),
            ("all.yaml", &advertisement().to_string()),
        ]);
        let output = cluster.run(&["plan", &folder.path(".")]);
        assert_eq!(
            text(&output.stdout).contains("prunes IPAddressPool lan"),
            is_absent,
            "{pool}"
        );
    }
}

#[test]
fn harm_of_the_input_stays_an_error() {
    let mut renamed = lan();
    renamed["metadata"]["name"] = json!("new");
    let objects = [renamed, spare(), advertisement()];
    assert_eq!(plan_folder(&cluster(of_kustomization), &objects).0, Fails);
}

#[test]
fn intended_change_of_an_ip_does_not_hide_pruning() {
    let cluster = cluster(of_kustomization);
    let mut smaller = lan();
    smaller["spec"]["addresses"] = json!(["192.0.2.8-192.0.2.9"]);
    for (remaining, is_needed) in [(advertisement(), false), (spare(), true)] {
        let (verdict, output) = plan_folder(&cluster, &[smaller.clone(), remaining]);
        assert_eq!((verdict, output.contains("prunes")), (Fails, is_needed));
    }
}

#[test]
fn application_with_only_the_chart_prunes_its_resources() {
    const CHART: &str = "source: {chart: ferrolb}";
    const KEEP: &str = "syncPolicy: {syncOptions: [Prune=false]}";
    let with_option = |option: &str| {
        let mut cluster = cluster(of_application);
        for object in [lan(), advertisement()] {
            cluster.add(&with_mark(
                of_application(object, "lb"),
                "annotations",
                SYNC_OPTIONS,
                option,
            ));
        }
        cluster
    };
    let (owned, protected, exposed) = (
        cluster(of_application),
        with_option("Prune=false"),
        with_option("Prune=true"),
    );
    let by_label = cluster(of_application_by_label);
    let of_other = cluster(|object, _| of_application(object, "pools"));
    for (cluster, spec, prunes) in [
        (&owned, CHART, true),
        (&owned, "sources: [{chart: ferrolb}, {ref: values}]", true),
        (&owned, "sources: [{chart: ferrolb}, {path: pools}]", false),
        (&by_label, CHART, true),
        // Before Argo CD 3.4, this option of an Application has no effect.
        (&owned, &format!("{CHART}, {KEEP}"), true),
        (&exposed, &format!("{CHART}, {KEEP}"), true),
        (&protected, CHART, false),
        (&of_other, CHART, false),
    ] {
        let input = release("Application", "lb", &mapping(&[spec]));
        let (verdict, of_plan) = plan(cluster, &[&input]);
        assert_eq!(
            verdict == Passes,
            !prunes && !spec.contains("path"),
            "{input}"
        );
        assert_ne!(verdict, Fails);
        for output in [
            of_plan,
            helm::preflight(cluster, Some(&input), prunes.into()),
        ] {
            assert_eq!(
                output.contains("IPAddressPool lan") && output.contains(ADVISED_OPTIONS),
                prunes,
                "{input}"
            );
        }
    }
    assert_verdicts(&owned, "{}", HEALTHY);

    // The files of a dropped source stay in the repository.
    let application = release("Application", "lb", &mapping(&[CHART]));
    let input = format!("{application}\n{}", documents(&[lan(), advertisement()]));
    let folder = Folder::new(&[("all.yaml", &input)]);
    for (cluster, prunes) in [(&owned, true), (&protected, false), (&of_other, false)] {
        for path in [".", "all.yaml"] {
            let (verdict, output) = plan_in(cluster, &folder, &[path]);
            assert_eq!(verdict, if prunes { NotChecked } else { Passes });
            assert_eq!(output.contains(ADVISED_OPTIONS), prunes);
        }
        helm::preflight(cluster, Some(&input), prunes.into());
    }
}
