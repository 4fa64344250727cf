//! Each block verifies the BGP mode that it would install, and stops before any change if that mode rejects a custom resource.

use serde_json::json;

use super::guides::{LEAVE, RETURN, commands};
use super::obstacle::installation;
use super::operator::Operator;
use crate::manual::Section;
use crate::{get, kubectl};

/// Shows the arguments of `verify`, and ends the block there, because the lab has no image of FRR.
const SHOW_VERIFY: &str = r#"ferrolb() { echo "ferrolb $*"; false; }"#;

/// Gives the speaker's container the name that it has in Bitnami's chart.
const AS_BITNAMI: &str = r"sed -E 's/^( {6}- | {8})name: speaker$/\1name: metallb-speaker/'";

/// A block whose Helm prints the objects as Bitnami's chart would name them.
fn with_bitnami_chart(block: &str) -> String {
    format!(
        "helm() {{ command helm \"$@\" | {AS_BITNAMI} | tee renamed.yaml; grep -qE '^ {{6}}- name: metallb-speaker$' renamed.yaml; }}\n{block}"
    )
}

impl Operator {
    /// Both formats have a BFD profile, which only native mode rejects. Nothing else is in the way.
    fn start_with_bfd(helm: Option<String>) -> Self {
        let name = if helm.is_some() {
            "configmap/metallb"
        } else {
            "configmap/config"
        };
        let operator = Self::start_with_ferrolb(helm);
        kubectl(&["delete", "service/admin"]);
        let config_map = get(&[name, "-n", "metallb-system"]);
        let pools = config_map["data"]["config"].as_str().unwrap();
        let mut config: serde_json::Value = serde_yaml::from_str(pools).unwrap();
        config["bfd-profiles"] = json!([{"name": "fast"}]);
        let patch = json!({"data": {"config": config.to_string()}}).to_string();
        kubectl(&["patch", "-n", "metallb-system", name, "-p", &patch]);
        for heading in ["1. Prepare", "2. Create", "3. Verify"] {
            let block = commands(LEAVE, heading);
            operator.paste(&format!("mode=frr\n{block}")).unwrap();
        }
        operator
    }

    /// Returns the output.
    fn assert_stops(&self, block: &str) -> String {
        let before = installation();
        let output = self.paste(block).unwrap_err();
        assert_eq!(installation(), before);
        output
    }

    fn assert_stops_for_bfd(&self, block: &str) {
        let output = self.assert_stops(block);
        for part in ["BFDProfile fast", "[bfd]", "--bgp-mode frr"] {
            assert!(output.contains(part), "{part}: {output}");
        }
        assert_eq!(output.matches("error: ").count(), 1, "{output}");
        assert!(!output.contains("--allow"), "{output}");
    }

    fn assert_verifies(&self, block: &str, mode: &str) {
        let output = self.assert_stops(&format!("{SHOW_VERIFY}\n{block}"));
        assert!(
            output.ends_with(&format!(" --bgp-mode {mode}\n")),
            "{output}"
        );
    }

    fn assert_stops_before_verifying(&self, block: &str) {
        let output = self.assert_stops(&format!("{SHOW_VERIFY}\n{block}"));
        assert!(!output.contains("migrate verify"), "{output}");
    }

    /// The mode of the chart without values, for 0.13.7 and 0.16.2.
    fn default_mode(&self) -> &'static str {
        if self.has_unsafe_start() {
            "native"
        } else {
            "frr-k8s"
        }
    }
}

#[test]
#[ignore = "needs the lab and METALLB_LATER: tests/run recipes leave"]
fn blocks_with_manifests_verify_the_mode_of_the_manifest() {
    let operator = Operator::start_with_bfd(None);
    let switch = commands(LEAVE, "4. Switch");
    operator.assert_stops_for_bfd(&switch);
    let show_apply = r#"kubectl() { case $1 in scale) ;; apply) echo "$@"; false ;; *) command kubectl "$@" ;; esac; }"#;
    let output = operator.assert_stops(&format!("{show_apply}\nmode=frr\n{switch}"));
    assert!(output.ends_with("/metallb-frr.yaml\n"), "{output}");

    let back = Section::of(RETURN, "Only the images").commands("kubectl apply");
    let with_manifest = |mode: &str| {
        let manifest = format!("metallb-$release/config/manifests/metallb-{mode}.yaml");
        // The file decides, whatever the variable says.
        format!("mode=other; cat {manifest} >metallb-before.yaml\n{back}")
    };
    operator.assert_stops_before_verifying(&back);
    operator.assert_stops_for_bfd(&with_manifest("native"));
    for mode in ["frr", operator.default_mode()] {
        operator.assert_verifies(&with_manifest(mode), mode);
    }
    let renamed = format!(
        "{AS_BITNAMI} metallb-$release/config/manifests/metallb-frr.yaml >metallb-before.yaml
        grep -qx '        name: metallb-speaker' metallb-before.yaml\n{back}"
    );
    operator.assert_verifies(&renamed, "frr");
}

#[test]
#[ignore = "needs the lab, Helm and METALLB_LATER: tests/run recipes leave"]
fn blocks_with_helm_verify_the_mode_of_the_rendered_chart() {
    let operator = Operator::start_with_bfd(Some(String::new()));
    let switch = format!("mode=other\n{}", commands(LEAVE, "With Helm"));
    operator.assert_stops_for_bfd(&switch);
    let with_values = |values: &str| format!("echo '{values}' >values-metallb.yaml\n{switch}");
    let frr = "{speaker: {frr: {enabled: true}}, frrk8s: {enabled: false}}";
    operator.assert_verifies(&with_values(frr), "frr");
    operator.assert_verifies(&with_bitnami_chart(&with_values(frr)), "frr");
    operator.assert_verifies(&with_values(""), operator.default_mode());
    operator.assert_stops_before_verifying(&with_values("{configInline: {peers: []}}"));
}

#[test]
#[ignore = "needs the lab, Helm and METALLB_LATER: tests/run recipes leave"]
fn rollback_with_helm_verifies_the_mode_of_the_revision() {
    let rollback = Section::of(RETURN, "Going back with Helm").commands("helm rollback");
    let to_revision = |revision: u8| format!("mode=other revision={revision}\n{rollback}");
    let operator = Operator::start_with_metallb(Some(String::new()), "native");
    operator
        .paste("helm upgrade -n metallb-system metallb metallb/metallb -f values-metallb.yaml --set speaker.frr.enabled=true")
        .unwrap();
    operator.assert_verifies(&to_revision(1), "native");
    operator.assert_verifies(&to_revision(2), "frr");
    operator.assert_verifies(&with_bitnami_chart(&to_revision(2)), "frr");
    operator.assert_stops_before_verifying(&to_revision(3));
}
