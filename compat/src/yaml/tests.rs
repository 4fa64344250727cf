use proptest::prelude::*;

use super::decode::Decoded;
use super::resolve::{ScalarValue, resolve};
use super::{Budget, Document, Limit, MAX_TEXT, NodeRef, Position, TOO_LARGE, decode, emit};
use crate::Format;
use crate::raw::{ConfigFile, Peer};

fn decode(document: &Document) -> Decoded<ConfigFile> {
    match document.root() {
        Some(root) => decode::decode(root, root.id, Format::ConfigMap),
        None => Decoded::default(),
    }
}

fn config(text: &str) -> Decoded<ConfigFile> {
    decode(&Document::parse(text).unwrap())
}

/// Decodes a peer with one field, and counts the errors.
fn peer(field: &str) -> (Peer, usize) {
    let decoded = config(&format!("peers:\n- {field}\n"));
    let peer = decoded.value.peers.value.first().cloned();
    (peer.unwrap_or_default(), decoded.errors.len())
}

#[test]
fn resolves_plain_scalars_like_yaml_1_1() {
    use ScalarValue::{Bool, Null, Number, Text};
    for (text, expected) in [
        ("", Null),
        ("~", Null),
        ("y", Bool(true)),
        ("ON", Bool(true)),
        ("tRue", Text),
        ("Off", Bool(false)),
        ("+5", Number(5)),
        ("0123", Number(83)),
        ("0o17", Number(15)),
        ("0x1F", Number(31)),
        ("0b101", Number(5)),
        ("0x", Text),
        ("64_500", Number(64_500)),
        ("18446744073709551615", Number(18_446_744_073_709_551_615)),
        ("5.9", Number(5)),
        ("1e3", Number(1000)),
        (".inf", Text),
        ("1:30", Text),
        ("2001-12-14", Text),
        ("192.0.2.1", Text),
    ] {
        assert_eq!(resolve(text), expected, "{text:?}");
    }
}

#[test]
fn text_keeps_its_written_form() {
    for (written, expected) in [
        ("007", "007"),
        ("1.50", "1.50"),
        ("yes", "yes"),
        ("2001-12-14", "2001-12-14"),
        ("~", ""),
        ("\"~\"", "~"),
        ("!!str 5", "5"),
    ] {
        let (peer, errors) = peer(&format!("password: {written}"));
        assert_eq!(
            (peer.password.value.as_str(), errors),
            (expected, 0),
            "{written}"
        );
    }
}

#[test]
fn integers_are_cut_and_range_checked() {
    for (written, expected) in [
        ("64512.9", Some(64_512)),
        ("~", Some(0)),
        ("4294967295", Some(u32::MAX)),
        ("4294967296", None),
        ("-1", None),
        (".nan", None),
        ("\"64512\"", None),
        ("yes", None),
        ("[]", None),
    ] {
        let (peer, errors) = peer(&format!("my-asn: {written}"));
        assert_eq!(errors, usize::from(expected.is_none()), "{written}");
        assert_eq!(peer.my_asn.value, expected.unwrap_or_default(), "{written}");
    }
}

#[test]
fn reports_all_type_errors_with_place_and_help() {
    let text = "peers:\n- bfdProfile: x\n  my-asn: abc\n  my-asn: 1\n  ebgp-multihop: 'yes'\naddress-pools: 5\n";
    let errors: Vec<String> = config(text)
        .errors
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        errors,
        [
            "line 2, column 3: peers[0].bfdProfile: unknown field \"bfdProfile\" (did you mean `bfd-profile`?) [unknown-field]",
            "line 3, column 11: peers[0].my-asn: expected a whole number from 0 to 4294967295, found \"abc\" [wrong-type]",
            "line 4, column 3: peers[0].my-asn: field \"my-asn\" is set twice [duplicate-field]",
            "line 5, column 18: peers[0].ebgp-multihop: expected true or false, found \"yes\" (remove the quotes) [wrong-type]",
            "line 6, column 16: address-pools: expected a list, found \"5\" (write its items as `- item` lines or as \
             `[item, item]`) [wrong-type]",
        ]
    );
}

#[test]
fn merge_keys_apply_where_they_stand() {
    let text = "peers:\n- &a {my-asn: 1, peer-asn: 2}\n- {my-asn: 3, <<: *a}\n- {<<: [*a, {my-asn: 9}], peer-asn: 4}\n";
    let decoded = config(text);
    assert_eq!(decoded.errors, []);
    let peers = decoded.value.peers.value.iter();
    let asns: Vec<_> = peers
        .map(|peer| (peer.my_asn.value, peer.peer_asn.value))
        .collect();
    assert_eq!(asns, [(1, 2), (1, 2), (1, 4)]);
}

#[test]
fn ignores_later_documents() {
    let document = Document::parse("peers: []\n---\nx: [\n").unwrap();
    assert!(document.next_document.is_some());
    assert_eq!(
        Document::parse("---\npeers: []\n").unwrap().next_document,
        None
    );
}

#[test]
fn refuses_invalid_yaml_with_its_place() {
    for (text, line) in [
        ("peers:\n\t- a: 1\n", 2),
        ("peers: [\n", 1),
        ("a: 1\nb: \u{1}\n", 2),
        ("a: &a [*a]\n", 1),
        ("a: !!binary bGFi\n", 1),
    ] {
        let error = Document::parse(text).unwrap_err();
        assert_eq!(error.position.line, line, "{error}");
    }
}

/// In YAML, a password can begin with the mark of a tag, an anchor or an alias.
#[test]
fn errors_do_not_contain_passwords() {
    for mark in ["!", "!!", "!a!", "!<", "&", "*", "%", "@", "`", "|", ">"] {
        let text = format!("peers:\n- my-asn: 64512\n  password: {mark}Hunter2Zx9\n");
        let errors = match Document::parse(&text) {
            Ok(document) => decode(&document).errors,
            Err(error) => vec![error],
        };
        for error in errors {
            assert!(!format!("{error:?} {error}").contains("Hunter"), "{error}");
        }
    }
}

#[test]
fn paths_name_the_place_of_an_anchor() {
    let text = "a: [{x: 1}, &b {y: [2, &c 3]}, *b, *c]\nd: *c\ne: {z: *b}\n";
    let document = Document::parse(text).unwrap();
    let root = document.root().unwrap();
    let path = |node: NodeRef<'_>| document.path(root.id, node.id);
    let items: Vec<_> = root.get(&["a"]).unwrap().items().collect();
    let paths: Vec<String> = items.into_iter().map(path).collect();
    assert_eq!(paths, ["a[0]", "a[1]", "a[1]", "a[1].y[1]"]);
    assert_eq!(path(root.get(&["e", "z", "y"]).unwrap()), "a[1].y");
}

#[test]
fn explains_missing_blanks() {
    for (text, line, before) in [
        ("pools:\n- name: a\n  addresses:\n  -192.0.2.1/32\n", 4, "-"),
        ("pools:\n-name: a\n  protocol: bgp\n", 2, "-"),
        (
            "pools:\n- name: a\n  protocol:bgp\n  x: 1\n",
            3,
            "protocol:",
        ),
        (
            "peers:\n- my-asn: 1\n  password:hunter2\n  x: 1\n",
            3,
            "password:",
        ),
        ("peers:\n-password: hunter2\n  x: 1\n", 2, "-"),
    ] {
        let error = Document::parse(text).unwrap_err();
        assert_eq!(*error.message, format!("no blank after {before:?}"));
        assert_eq!(error.position.line, line, "{error}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn names_the_invisible_character_that_causes_an_error() {
    for (text, place, cause) in [
        ("a:\n- name:\u{a0}lan\n  protocol: bgp\n", (2, 8), "U+00A0"),
        ("a:\n- name: lan\n  b:\u{a0}\n  - c\n", (3, 5), "U+00A0"),
        ("a: 1\nb:\u{3000}2\nc: 3\n", (2, 3), "U+3000"),
        ("a:\n- b: 1\n-\u{2003}b: 2\n  c: 3\n", (3, 2), "U+2003"),
        ("a:\n  b: |\u{200b}\n    text\n", (2, 7), "U+200B"),
        ("a: 1\r\nb:\u{a0}2\r\nc: 3\r\n", (2, 3), "U+00A0"),
        // In a comment and inside a value, the character is harmless.
        ("a:\u{a0}1\n# b\u{a0}\nc: d\u{2003}e\n", (1, 3), "U+00A0"),
    ] {
        let error = Document::parse_all(text).unwrap_err();
        assert!(error.message.contains(cause), "{text:?}: {error}");
        assert_eq!((error.position.line, error.position.column), place);
    }
    let other_cause = Document::parse("a: b\u{a0}\nc: [\n").unwrap_err();
    assert!(!other_cause.message.contains("U+"), "{other_cause}");
}

#[test]
fn finds_a_backslash_from_markdown() {
    let text = "a:\n- \\{key: \"b\", values: [c]}\n";
    let error = Document::parse(text).unwrap_err();
    assert_eq!((error.position.line, error.position.column), (2, 3));
    assert!(error.message.contains("backslash"), "{error}");
}

#[test]
fn explains_wrong_indentation() {
    for (text, place, cause) in [
        (
            "address-pools:\n - name: a\n  protocol: bgp\n",
            (3, 3),
            "\"protocol\" must start below \"name\"",
        ),
        (
            "peers:\n- my-asn: 1\n    peer-asn: 2\n",
            (3, 5),
            "\"peer-asn\" must start below \"my-asn\"",
        ),
        (
            "peers:\n- my-asn: 1\n \u{a0}peer-asn: 2\n",
            (3, 2),
            "no-break space",
        ),
        ("peers:\n- my-asn: 1\n\tpeer-asn: 2\n", (3, 1), "tab"),
        // A list that begins left of its key.
        (
            "x:\n  peers:\n - my-asn: 1\n",
            (3, 2),
            "must not start left of \"peers\"",
        ),
        (
            "address-pools:\n- name: a\n  addresses:\n - 192.0.2.0/24\n  protocol: bgp\n",
            (4, 2),
            "must not start left of \"addresses\"",
        ),
        (
            "address-pools:\n  - name: a\n    protocol: bgp\n - name: b\n",
            (4, 2),
            "must start below the items before it",
        ),
        (
            "address-pools:\n- name: a\n  bgp-advertisements:\n  - localpref: 1\n protocol: bgp\n",
            (5, 2),
            "\"protocol\" must start below \"bgp-advertisements\"",
        ),
    ] {
        let error = Document::parse(text).unwrap_err();
        let Position { line, column } = error.position;
        assert!(error.message.contains(cause), "{error}");
        assert_eq!((line, column), place, "{error}");
    }
}

#[test]
fn names_other_causes_than_indentation() {
    for (text, place, cause) in [
        ("a:\n  b: 1\nc: [x\n", (3, 4), "bracket"),
        ("a:\n  b: 1\nc: [x\nd: 1\n", (4, 2), "bracket"),
        ("a:\n  b: 1\nc: \"x\nd: 1\n", (3, 4), "quote"),
        ("peers: - my-asn: 1\n", (1, 8), "next line"),
    ] {
        let error = Document::parse(text).unwrap_err();
        let Position { line, column } = error.position;
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!((line, column), place, "{error}");
    }
    let nested = format!("a:\n  b: 1\nc: {}", "[".repeat(300));
    assert_eq!(Document::parse(&nested).unwrap_err().code, "too-large");
}

#[test]
fn budget_counts_nodes_with_aliases_over_texts() {
    let mut budget = Budget::default();
    let text = "a: &a [b, c]\nd: *a\n";
    let documents = Document::parse_all_within(text, &mut budget).unwrap();
    assert_eq!(
        (
            budget.used(Limit::Nodes),
            documents[0].root().unwrap().size()
        ),
        (9, 9)
    );

    budget
        .spend(Limit::Nodes, Limit::Nodes.maximum() - 18)
        .unwrap();
    assert!(Document::parse_all_within(text, &mut budget).is_ok());
    let error = Document::parse_all_within(text, &mut budget).unwrap_err();
    assert_eq!((error.code, error.position.line), (TOO_LARGE, 1));
    assert_eq!(budget.check(), Err(Limit::Nodes));
}

#[test]
fn limits_what_aliases_multiply() {
    let long = format!(
        "a: &a {}\nb: [{}]\n",
        "x".repeat(100_000),
        "*a,".repeat(20_000)
    );
    let chain: String = (1..40_000)
        .map(|n| format!("- &a{n} [*a{}]\n", n - 1))
        .collect();
    for text in [long, format!("- &a0 []\n{chain}")] {
        let error = Document::parse_all(&text).unwrap_err();
        assert_eq!(error.code, "too-large");
    }
    // Without aliases, a document can have any size.
    let list = format!("[{}]", "1,".repeat(1_100_000));
    assert!(Document::parse_all(&list).is_ok());
}

#[test]
fn limits_the_work_for_large_documents() {
    let nested =
        |open: &str, close: &str| format!("{}{}", open.repeat(200_000), close.repeat(200_000));
    let laughs: String = (1..40)
        .map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}, *a{0}]\n", n - 1))
        .collect();
    let chain: String = (1..5_000)
        .map(|n| format!("a{n}: &a{n} {{<<: *a{}}}\n", n - 1))
        .collect();
    for text in [
        nested("[", "]"),
        nested("{a: ", "}"),
        format!("a0: &a0 [x]\n{laughs}peers: [*a39]\n"),
        format!("a0: &a0 {{}}\n{chain}peers: [*a4999]\n"),
        format!("peers:\n{}", "-\n".repeat(80_000)),
        format!(
            "address-pools:\n- &a {{addresses: [{}]}}\n{}",
            "x,".repeat(9_000),
            "- *a\n".repeat(9_000)
        ),
        " ".repeat(MAX_TEXT + 1),
    ] {
        let errors = match Document::parse(&text) {
            Ok(document) => decode(&document).errors.len(),
            Err(_) => 1,
        };
        assert_ne!(errors, 0, "{:.40}", text);
    }
}

/// yaml.v2, which Kubernetes uses, takes them for numbers, booleans or dates.
#[test]
fn writes_ambiguous_text_in_quotes() {
    for text in [
        "yes",
        "n",
        "007",
        "1_000",
        "0x1F",
        "1:30",
        "65000:10",
        "1e3",
        ".5",
        "~",
        "",
        "2001-12-14",
        "<<",
        "=",
    ] {
        let value = serde_json::json!({ "a": [text], text: 5 });
        let written = emit::to_string(&value);
        assert!(written.contains(&format!("- {text:?}\n")), "{written}");
    }
}

proptest! {
    #[test]
    fn reads_what_it_writes(text in "[ -~\n\u{85}\u{a0}ä\u{2028}\u{feff}😀]{0,100}", spaces in "[ \n\t]{0,3}") {
        let text = format!("{spaces}{text}{spaces}");
        let value = serde_json::json!({ "a": { "b": [[&text], &text] }, &text: &text });
        let written = emit::to_string(&value);
        let document = Document::parse(&written).unwrap();
        let root = document.root().unwrap();
        let list = root.get(&["a", "b"]).unwrap();
        let items: Vec<_> = list.items().collect();
        prop_assert_eq!(items[0].items().next().unwrap().text(&[]), &text, "{}", written);
        prop_assert_eq!(items[1].text(&[]), &text);
        prop_assert_eq!(root.get(&[&text]).unwrap().text(&[]), &text);
    }

    #[test]
    fn accepts_any_text(text in ".{0,200}", key in "[a-z<&*!-]{1,9}", value in "[ -~\n]{0,40}") {
        for text in [text, format!("peers:\n- {key}: {value}\n  my-asn: {value}\n")] {
            if let Ok(document) = Document::parse(&text) {
                let _ = decode(&document);
            }
        }
    }
}
