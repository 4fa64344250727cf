#![expect(clippy::disallowed_methods, reason = "the start of virtual time")]

use std::time::Duration;

use ferrolb_compat::Format::{ConfigMap, Resources};
use serde_json::{Value, json};

use super::*;
use crate::view::Evidence;

const CONFIG: &str = "address-pools: [{name: a, protocol: layer2, addresses: [10.0.0.0/24]}]";
const NEWER: &str = "address-pools: [{name: b, protocol: layer2, addresses: [10.0.0.0/24]}]";
const INVALID: &str = "address-pools: [";

fn resource(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn pool(name: &str, addresses: &str) -> Value {
    resource("IPAddressPool", name, json!({"addresses": [addresses]}))
}

fn advertisement() -> Value {
    resource("L2Advertisement", "all", json!({}))
}

fn objects(config: Option<&str>, resources: Option<Vec<Value>>) -> ConfigSnapshot {
    let source = ConfigSource {
        key: ObjectKey::new("metallb-system", "config"),
        config: config.map(Into::into),
        resources: resources.map(Arc::new),
        ..ConfigSource::default()
    };
    source.into()
}

/// What the newest configuration was read from.
type Source = Option<Arc<ConfigSource>>;

/// A program that accepts every valid configuration.
struct Program {
    live: LiveConfig,
    now: Instant,
    prefers_resources: bool,
}

impl Program {
    fn new(has_flag: bool) -> Self {
        Self {
            live: LiveConfig::default(),
            now: Instant::now(),
            prefers_resources: !has_flag,
        }
    }

    /// Sees these objects some seconds later.
    fn after(&mut self, seconds: u64, objects: &ConfigSnapshot) -> Source {
        let mut objects = objects.clone();
        objects.evidence.prefers_resources |= self.prefers_resources;
        self.now += Duration::from_secs(seconds);
        self.live.update(&objects);
        self.live.pass_time(self.now);
        self.live.decide(Ok(()));
        self.live.source.clone()
    }
}

fn format(source: &Source) -> Option<Format> {
    let uses_resources = source.as_ref()?.resources.is_some();
    Some(if uses_resources { Resources } else { ConfigMap })
}

/// The names of the resources in use.
fn names(source: &Source) -> Vec<&str> {
    let resources = source.iter().flat_map(|source| source.resources());
    resources
        .map(|resource| resource["metadata"]["name"].as_str().unwrap())
        .collect()
}

#[test]
fn chooses_what_was_in_use_before_the_start() {
    let pools = || Some(vec![pool("x", "10.0.0.0/23")]);
    let no_pool = || Some(vec![resource("Community", "x", json!({}))]);
    let none = Evidence::default;
    let from_pool = |pool: Option<&str>, all: &[&str]| {
        let from_pool = |ip: &&str| (ip.parse().unwrap(), pool.map(str::to_owned));
        Evidence {
            addresses: all.iter().map(from_pool).collect(),
            ..none()
        }
    };
    let addresses = |all: &[&str]| from_pool(None, all);
    let state = Evidence {
        has_state: true,
        ..addresses(&["10.0.0.1"])
    };
    let with_invalid = || {
        let invalid = resource("L2Advertisement", "x", json!({"interfaces": 5}));
        Some(vec![pool("x", "10.0.0.0/23"), invalid])
    };
    let small = || Some(vec![pool("x", "10.0.0.0/25")]);
    let says = |format| Evidence {
        uses_resources: Some(format == Resources),
        ..none()
    };
    let both = |format| [Some(format); 2];
    let by_flag = [Some(ConfigMap), Some(Resources)];
    for (config, resources, evidence, expected) in [
        (None, None, none(), [None; 2]),
        (None, Some(vec![]), none(), [None; 2]),
        (Some(CONFIG), None, none(), both(ConfigMap)),
        (None, pools(), none(), both(Resources)),
        (Some(CONFIG), Some(vec![]), none(), both(ConfigMap)),
        (Some(CONFIG), no_pool(), none(), both(ConfigMap)),
        (Some(CONFIG), pools(), none(), by_flag),
        (Some(CONFIG), pools(), says(ConfigMap), both(ConfigMap)),
        (Some(CONFIG), pools(), says(Resources), both(Resources)),
        (Some(CONFIG), pools(), state, both(Resources)),
        // The routers may have changed since the ConfigMap was forgotten, not the pools.
        (
            Some(CONFIG),
            pools(),
            from_pool(Some("x"), &["10.0.0.1"]),
            both(Resources),
        ),
        (
            Some(CONFIG),
            with_invalid(),
            from_pool(Some("x"), &["10.0.0.1"]),
            both(Resources),
        ),
        // Copied from another cluster, whose pools may have the same names.
        (
            Some(CONFIG),
            pools(),
            from_pool(Some("other"), &["10.0.0.1"]),
            by_flag,
        ),
        (
            Some(CONFIG),
            small(),
            from_pool(Some("x"), &["10.0.0.1", "10.0.0.200"]),
            by_flag,
        ),
        (Some(CONFIG), pools(), addresses(&["10.0.0.1"]), by_flag),
        (
            Some(CONFIG),
            pools(),
            addresses(&["10.0.0.1", "10.0.1.1"]),
            both(Resources),
        ),
        (
            Some(CONFIG),
            pools(),
            addresses(&["10.0.1.1", "10.0.9.1"]),
            by_flag,
        ),
        (Some(INVALID), pools(), addresses(&["10.0.1.1"]), by_flag),
    ] {
        let mut objects = objects(config, resources);
        objects.evidence = evidence;
        let found =
            [true, false].map(|has_flag| format(&Program::new(has_flag).after(0, &objects)));
        assert_eq!(found, expected, "{objects:?}");
    }
}

#[test]
fn nothing_changes_if_objects_are_deleted_and_created_again() {
    let all = || {
        vec![
            pool("a", "10.0.0.0/24"),
            pool("b", "10.0.1.0/24"),
            advertisement(),
        ]
    };
    for forgotten in [None, Some(CONFIG)] {
        let mut program = Program::new(false);
        let before = program.after(0, &objects(forgotten, Some(all())));
        assert_eq!(format(&before), Some(Resources));
        for deleted in [
            vec![],
            vec![pool("a", "10.0.0.0/24")],
            vec![advertisement()],
        ] {
            let during = program.after(10, &objects(forgotten, Some(deleted)));
            assert_eq!(names(&during).len(), names(&before).len());
            assert_eq!(format(&during), Some(Resources));
            assert_eq!(program.after(34, &objects(forgotten, Some(all()))), before);
        }
    }
    // The same for the ConfigMap, beside resources that were prepared.
    let prepared = || Some(vec![pool("new", "10.9.0.0/24")]);
    let mut program = Program::new(true);
    let before = program.after(0, &objects(Some(CONFIG), prepared()));
    assert_eq!(program.after(9, &objects(None, prepared())), before);
    assert_eq!(program.after(9, &objects(Some(CONFIG), prepared())), before);
}

#[test]
fn an_error_does_not_hasten_a_deletion() {
    let mut program = Program::new(false);
    let all = vec![pool("a", "10.0.0.0/24"), pool("invalid", "10.0.0")];
    let before = program.after(0, &objects(None, Some(all)));
    let during = program.after(1, &objects(None, Some(vec![])));
    assert_eq!(names(&during), names(&before));
}

#[test]
fn deletions_take_effect_after_a_delay() {
    let pools = || vec![pool("a", "10.0.0.0/24")];
    let mut program = Program::new(false);
    program.after(0, &objects(Some(CONFIG), Some(pools())));
    program.after(1, &objects(Some(CONFIG), Some(vec![])));
    for (seconds, config, resources, expected) in [
        (44, Some(CONFIG), vec![], Resources),
        // The other format, and never back by itself.
        (1, Some(CONFIG), vec![], ConfigMap),
        (1, Some(CONFIG), pools(), ConfigMap),
        (1, None, pools(), ConfigMap),
        (45, None, pools(), Resources),
    ] {
        let now = program.after(seconds, &objects(config, Some(resources)));
        assert_eq!(format(&now), Some(expected), "{seconds} {config:?}");
    }
    // No pool at all.
    program.after(1, &objects(None, Some(vec![])));
    let after = program.after(45, &objects(None, Some(vec![])));
    assert_eq!((format(&after), names(&after)), (Some(Resources), vec![]));
}

#[test]
fn deleted_pools_give_no_new_addresses() {
    let mut program = Program::new(false);
    program.after(0, &objects(None, Some(vec![pool("a", "10.0.0.0/24")])));
    program.after(1, &objects(None, Some(vec![])));
    assert!(!program.live.current.as_ref().unwrap().pools[0].auto_assign);
}

#[test]
fn objects_that_replace_deleted_ones_count_at_once() {
    let old = || vec![pool("old", "10.0.0.0/24"), pool("other", "10.0.1.0/24")];
    for (new, expected) in [
        (
            vec![pool("new", "10.7.0.0/24"), pool("other", "10.0.1.0/24")],
            &["new", "other"][..],
        ),
        // It contains the addresses of the deleted one.
        (vec![pool("other", "10.0.0.0/23")], &["other"]),
    ] {
        let mut program = Program::new(false);
        program.after(0, &objects(None, Some(old())));
        let now = program.after(1, &objects(None, Some(new)));
        assert_eq!(names(&now), expected);
    }
}

#[test]
fn everything_stays_after_the_definitions_were_deleted() {
    let all = || vec![pool("a", "10.0.0.0/24"), advertisement()];
    for forgotten in [None, Some(CONFIG)] {
        let mut program = Program::new(false);
        let before = program.after(0, &objects(forgotten, Some(all())));
        // The API server deletes their objects first.
        program.after(1, &objects(forgotten, Some(vec![])));
        for (seconds, found) in [
            (5, None),
            (100, None),
            (1, Some(vec![])),
            (100, Some(vec![])),
        ] {
            let found = objects(forgotten, found);
            program.after(seconds, &found);
            // Also for a program that starts now.
            let mut started = Program::new(false);
            let stored = program.live.active_source.as_ref().unwrap();
            started.after(0, &(**stored).clone().into());
            started.after(0, &found);
            started.after(100, &found);
            for live in [&program.live, &started.live] {
                assert_eq!(names(&live.source), names(&before));
                assert_eq!(live.error(), Some(NOT_FOUND));
                assert_eq!(live.refused().map(|object| object.key.name()), Some("a"));
                assert_eq!(live.state(), State::Kept);
                assert!(live.current.as_ref().unwrap().pools[0].auto_assign);
            }
        }
        let back = objects(forgotten, Some(vec![pool("b", "10.0.1.0/24")]));
        assert_eq!(names(&program.after(1, &back)), ["b", "all"]);
        assert_eq!(program.live.state(), State::Valid);
    }
}

#[test]
fn a_deleted_config_map_stays_in_force_if_nothing_replaces_it() {
    for resources in [None, Some(vec![]), Some(vec![advertisement()])] {
        let mut program = Program::new(true);
        program.after(0, &objects(Some(CONFIG), resources.clone()));
        for seconds in [1, 45] {
            program.after(seconds, &objects(None, resources.clone()));
            assert_eq!(program.live.error(), Some(NOT_FOUND));
            assert_eq!(program.live.current.as_ref().unwrap().pools.len(), 1);
        }
        // Users see which object is missing.
        let missing = program.live.refused().map(|object| object.kind);
        assert_eq!(missing, Some("ConfigMap"));
    }
}

#[test]
fn resources_that_are_found_late_do_not_hasten_a_deletion() {
    let resources = || Some(vec![pool("a", "10.0.0.0/24"), advertisement()]);
    let mut program = Program::new(true);
    program.after(0, &objects(Some(CONFIG), None));
    program.after(1, &objects(None, None));
    let found = program.after(10, &objects(None, resources()));
    assert_eq!(format(&found), Some(ConfigMap));
    let later = program.after(35, &objects(None, resources()));
    assert_eq!(format(&later), Some(Resources));
}

#[test]
fn a_config_map_returns_while_its_replacement_is_invalid() {
    let invalid = || Some(vec![pool("a", "10.0.0")]);
    let mut program = Program::new(true);
    program.after(0, &objects(Some(CONFIG), Some(vec![])));
    program.after(1, &objects(None, Some(vec![])));
    // Users see what is wrong with it.
    let replaced = program.after(60, &objects(None, invalid()));
    assert_eq!(format(&replaced), Some(Resources));
    let returned = program.after(60, &objects(Some(CONFIG), invalid()));
    assert_eq!(format(&returned), Some(ConfigMap));
}

#[test]
fn continues_with_the_restored_configuration() {
    let all = || vec![pool("a", "10.0.0.0/24"), advertisement()];
    let mut before = Program::new(true);
    before.after(0, &objects(None, Some(all())));
    let mut program = Program::new(true);
    let stored = before.live.active_source.as_ref().unwrap();
    program.after(0, &(**stored).clone().into());
    // The ConfigMap was forgotten, and the resources were deleted while nothing ran.
    let found = objects(Some(CONFIG), Some(vec![]));
    let current = program.after(0, &found);
    assert_eq!(names(&current), ["a", "all"]);
    let current = program.after(45, &found);
    assert_eq!(format(&current), Some(ConfigMap));
}

/// The last configuration, which stays in force beside an invalid ConfigMap, has all of them.
#[test]
fn deletions_that_are_seen_one_after_the_other_end_together() {
    let all = || vec![advertisement(), pool("a", "10.0.0.0/24")];
    let invalid = Some(INVALID);
    let mut program = Program::new(true);
    program.after(0, &objects(None, Some(all())));
    for left in (0..2).rev() {
        program.after(3, &objects(invalid, Some(all().split_off(2 - left))));
    }
    for (seconds, left) in [(42, 2), (2, 2), (1, 0)] {
        let current = program.after(seconds, &objects(invalid, Some(vec![])));
        assert_eq!(names(&current).len(), left);
    }
}

#[test]
fn later_deletion_does_not_postpone_an_earlier_one() {
    let pools = |first: usize| {
        let all = ["a", "b", "c"].into_iter().enumerate().skip(first);
        let all = all.map(|(number, name)| pool(name, &format!("10.0.{number}.0/24")));
        objects(None, Some(all.collect()))
    };
    let mut program = Program::new(false);
    program.after(0, &pools(0));
    program.after(1, &pools(1));
    assert_eq!(names(&program.after(30, &pools(2))), ["c", "a", "b"]);
    assert_eq!(names(&program.after(15, &pools(2))), ["c", "b"]);
    assert_eq!(names(&program.after(30, &pools(2))), ["c"]);
}

#[test]
fn an_invalid_config_map_can_be_replaced_after_the_resources_were_deleted() {
    let pools = || Some(vec![pool("a", "10.0.0.0/24"), advertisement()]);
    let invalid = Some(INVALID);
    let mut program = Program::new(true);
    program.after(0, &objects(None, pools()));
    program.after(0, &objects(invalid, pools()));
    program.after(1, &objects(invalid, Some(vec![])));
    for (seconds, config, pools) in [
        (60, invalid, 1),
        (0, None, 1),
        (44, None, 1),
        (0, invalid, 1),
        (60, None, 1),
        (45, None, 0),
    ] {
        program.after(seconds, &objects(config, Some(vec![])));
        // While it is invalid, the last valid configuration stays in force.
        let current = program.live.current.as_ref().unwrap();
        assert_eq!(current.pools.len(), pools, "{seconds} {config:?}");
    }
}

/// A component starts with the stored configuration while `kubectl replace --force` has deleted the ConfigMap. It must not switch to the
/// unused custom resources until the ConfigMap has been missing for 45 s.
#[test]
fn config_map_that_is_missing_at_startup_gets_the_full_deletion_delay() {
    let unused = || Some(vec![pool("a", "10.0.0.0/24"), advertisement()]);
    let mut program = Program::new(true);
    program.after(0, &objects(Some(CONFIG), None));
    for (seconds, config, expected) in [
        (0, None, ConfigMap),
        (44, None, ConfigMap),
        (0, Some(CONFIG), ConfigMap),
        (60, None, ConfigMap),
        (45, None, Resources),
    ] {
        let current = program.after(seconds, &objects(config, unused()));
        assert_eq!(format(&current), Some(expected), "{seconds} {config:?}");
    }
}

#[test]
fn finds_the_object_that_is_not_used() {
    let pools = || Some(vec![pool("a", "10.0.0.0/24")]);
    for (config, resources, has_flag, expected) in [
        (Some(CONFIG), pools(), true, Some("IPAddressPool")),
        (Some(CONFIG), pools(), false, Some("ConfigMap")),
        (Some(CONFIG), None, true, None),
        (None, pools(), true, None),
    ] {
        let mut program = Program::new(has_flag);
        program.after(0, &objects(config, resources));
        assert_eq!(program.live.ignored().map(|object| object.kind), expected);
    }
    // Users no longer need to know that after the definitions were deleted.
    let mut program = Program::new(true);
    program.after(0, &objects(Some(CONFIG), pools()));
    program.after(1, &objects(Some(CONFIG), None));
    assert_eq!(program.live.ignored(), None);
}

#[test]
fn refused_configuration_waits_until_it_is_accepted_or_replaced() {
    let refusal = || Err((String::new(), "in use".to_owned()));
    let mut live = Program::new(true);
    live.after(0, &objects(Some(CONFIG), None));
    let mut live = live.live;
    for (newer, is_waiting) in [(Some(INVALID), false), (None, false), (Some(NEWER), true)] {
        live.update(&objects(Some(NEWER), None));
        assert!(!live.decide(refusal()));
        assert_eq!((live.state(), live.error()), (State::Kept, Some("in use")));
        live.update(&objects(newer, None));
        assert_eq!(live.candidate(true).is_some(), is_waiting);
    }
    assert!(live.decide(Ok(())));
    assert_eq!((live.state(), live.candidate(true)), (State::Valid, None));
    assert_eq!(live.current.as_ref().unwrap().pools[0].name, "b");
}

/// Programs that know the Services have accepted it.
#[test]
fn undecided_configuration_is_the_last_valid_one() {
    let mut live = Program::new(true);
    live.after(0, &objects(Some(CONFIG), None));
    let mut live = live.live;
    live.update(&objects(Some(NEWER), None));
    live.update(&objects(Some(INVALID), None));
    assert!(live.decide(Ok(())));
    assert_eq!(live.current.as_ref().unwrap().pools[0].name, "b");
    assert_eq!(live.state(), State::Kept);
}

#[test]
fn any_configuration_is_better_than_none() {
    let mut live = LiveConfig::default();
    assert_eq!(live.state(), State::Refused);
    live.update(&objects(None, None));
    assert_eq!(live.state(), State::None);
    live.update(&objects(Some(INVALID), None));
    assert_eq!(live.state(), State::Refused);
    live.update(&objects(Some(CONFIG), None));
    assert!(live.decide(Err((String::new(), "in use".to_owned()))));
    assert_eq!(live.state(), State::Kept);
}

#[test]
fn changed_settings_are_a_new_configuration() {
    let mut program = Program::new(true);
    for (settings, ttl) in [(None, None), (Some("bgp: {ttl-security: 1}"), Some(1))] {
        let mut objects = objects(Some(CONFIG), None);
        objects.source.settings = settings.map(Into::into);
        program.after(0, &objects);
        let current = program.live.current.as_ref().unwrap();
        assert_eq!(current.settings.bgp.general.ttl_security, ttl);
    }
}
