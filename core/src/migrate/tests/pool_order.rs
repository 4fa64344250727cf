//! The warning about the order of automatic pools.

use super::*;

const ORDERED: &str = "address-pools:
- {name: internal, protocol: layer2, addresses: [10.64.0.0/28]}
- {name: external, protocol: layer2, addresses: [203.0.113.0/28]}
";

#[test]
fn warns_only_if_competing_pools_change_places() {
    for (text, is_warned) in [
        (ORDERED.to_owned(), true),
        // The new name decides, although capitals sort first.
        (ORDERED.replace("internal", "Internal"), true),
        (ORDERED.replace("external", "public"), false),
        (
            ORDERED.replace("external", "external, auto-assign: false"),
            false,
        ),
        (ORDERED.replace("203.0.113.0/28", "'2001:db8::/120'"), false),
    ] {
        let old = config(&text);
        let conversion = convert(&old, &Options::default());
        assert_eq!(errors(&conversion), [""; 0]);
        let has_warning = conversion
            .problems
            .iter()
            .any(|problem| problem.code == "pool-order");
        let new = parse_resources(&conversion.resources, None).unwrap();
        assert_eq!(has_warning, is_warned, "{text}");
        assert_eq!(
            compare::check_pool_order(&old, &new).is_some(),
            is_warned,
            "{text}"
        );
    }
}

#[test]
fn advised_priorities_restore_the_order_and_are_no_difference() {
    let old = config(ORDERED);
    let priority = |priority: u8| json!({"priority": priority, "serviceSelectors": [{}]});
    let reserved = json!({"priority": 1, "serviceSelectors": [{}], "namespaces": ["shop"]});
    for (internal, external, is_warned, differences) in [
        (priority(1), priority(2), false, 0),
        (priority(1), Value::Null, false, 0),
        (priority(2), priority(1), true, 0),
        (priority(0), priority(1), true, 0),
        (reserved, Value::Null, false, 1),
    ] {
        let mut resources = convert(&old, &Options::default()).resources;
        resources[0]["spec"]["serviceAllocation"] = internal;
        resources[1]["spec"]["serviceAllocation"] = external;
        let new = parse_resources(&resources, None).unwrap();
        assert_eq!(
            compare::check_pool_order(&old, &new).is_some(),
            is_warned,
            "{resources:?}"
        );
        assert_eq!(
            compare::differences(&old, &new, BgpType::Native).len(),
            differences
        );
    }
}
