//! `ferrolb check --strict` passes once the user has followed the advice about a reference.

use super::*;

#[test]
fn configuration_can_be_split_between_inline_and_referenced_values() {
    let peers = |asn: &str| {
        format!("configInline: {{peers: [{{peer-address: 10.0.0.1, my-asn: 1, peer-asn: {asn}}}]}}")
    };
    for (kind, spec) in REFERRING {
        for (inline, referenced, expected) in [
            (POOLS, peers("2"), [0, 0]),
            (&peers("2"), POOLS.to_owned(), [0, 0]),
            (POOLS, peers("none"), [1, 1]),
        ] {
            let folder = Folder::new(&[
                (
                    "lb.yaml",
                    &release(kind, "lb", &spec.replace("INLINE", inline)),
                ),
                ("lb/site.yaml", &referenced),
            ]);
            assert_eq!(
                exit_codes(&folder, "lb.yaml lb/site.yaml"),
                expected,
                "{spec}"
            );
        }
    }
}

#[test]
fn file_with_only_comments_stands_in_for_referenced_values() {
    let references = "valuesFrom: [{kind: ConfigMap, name: a}, {kind: Secret, name: b}]";
    for comments in ["# none yet\n", "\u{feff}---\r\n# none yet\r\n"] {
        let folder = Folder::new(&[
            ("lb.yaml", &flux_release(references)),
            ("comments.yaml", comments),
            ("blank.yaml", "\n"),
            ("pools.yaml", POOLS),
        ]);
        assert_eq!(
            exit_codes(&folder, "lb.yaml comments.yaml - < pools.yaml"),
            [0, 0]
        );
        assert_eq!(
            exit_codes(&folder, "lb.yaml blank.yaml - < pools.yaml"),
            [0, 1]
        );
    }
}

#[test]
fn reference_that_may_have_no_target_says_how_to_pass() {
    let flux =
        |reference: &str| flux_release(&format!("valuesFrom: [{reference}], values: {{{POOLS}}}"));
    let argo_cd = |fields: &str| {
        let spec = format!(
            "{{source: {{chart: metallb, helm: {{{fields}, valuesObject: {{{POOLS}}}}}}}}}"
        );
        release("Application", "lb", &spec)
    };
    for (text, file, may_be_absent) in [
        (
            flux("{kind: Secret, name: a, optional: true}"),
            "none.yaml",
            true,
        ),
        (
            argo_cd("valueFiles: [$files/a.yaml], ignoreMissingValueFiles: true"),
            "a.yaml",
            true,
        ),
        (argo_cd("valueFiles: [values.yaml]"), "values.yaml", true),
        (
            flux("{kind: Secret, name: a, optional: false}"),
            "none.yaml",
            false,
        ),
        (argo_cd("valueFiles: [$files/a.yaml]"), "a.yaml", false),
    ] {
        let folder = Folder::new(&[("lb.yaml", &text), (file, "{}")]);
        let (code, output) = folder.run("check --strict lb.yaml");
        assert_eq!((code, output.contains("has only `{}`")), (1, may_be_absent));
        assert_eq!(exit_codes(&folder, &format!("lb.yaml {file}")), [0, 0]);
    }
}
