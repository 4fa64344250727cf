//! Each block verifies the BGP mode that it would install, and stops before any change if that mode rejects a custom resource.

use super::guides::{LEAVE, RETURN, commands};
use super::obstacle::installation;
use super::operator::Operator;
use crate::manual::Section;
use crate::{apply, kubectl};

/// Only native mode rejects this.
const BFD_PROFILE: &str = "apiVersion: metallb.io/v1beta1
kind: BFDProfile
metadata: {name: fast, namespace: metallb-system}
spec: {receiveInterval: 100}";

/// Shows the arguments of `verify`, and ends the block there, because the lab has no image of FRR.
const SHOW_VERIFY: &str = r#"ferrolb() { echo "ferrolb $*"; false; }"#;

impl Operator {
    fn start_with_both_formats(helm: Option<String>) -> Self {
        let operator = Self::start_with_ferrolb(helm);
        operator.step("1. Prepare").unwrap();
        operator.step("2. Create").unwrap();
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
    let operator = Operator::start_with_both_formats(None);
    kubectl(&["delete", "service/admin"]);
    apply(BFD_PROFILE);
    let switch = commands(LEAVE, "4. Switch");
    operator.assert_stops_for_bfd(&switch);
    // The ConfigMap lacks the profile, which is all that FRR mode has against it.
    let output = operator.assert_stops(&format!("mode=frr\n{switch}"));
    assert!(!output.contains("[bfd]"), "{output}");
    let show_apply = r#"ferrolb() { :; }
        kubectl() { case $1 in scale) ;; apply) echo "$@"; false ;; *) command kubectl "$@" ;; esac; }"#;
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
}

#[test]
#[ignore = "needs the lab, Helm and METALLB_LATER: tests/run recipes leave"]
fn blocks_with_helm_verify_the_mode_of_the_rendered_chart() {
    let operator = Operator::start_with_both_formats(Some(String::new()));
    apply(BFD_PROFILE);
    let switch = format!("mode=other\n{}", commands(LEAVE, "With Helm"));
    operator.assert_stops_for_bfd(&switch);
    let with_values = |values: &str| format!("echo '{values}' >values-metallb.yaml\n{switch}");
    let frr = "{speaker: {frr: {enabled: true}}, frrk8s: {enabled: false}}";
    operator.assert_verifies(&with_values(frr), "frr");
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
    operator.assert_stops_before_verifying(&to_revision(3));
}
