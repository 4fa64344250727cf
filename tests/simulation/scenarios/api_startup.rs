//! After a power cut, controllers and speakers start beside an API server that still rejects valid requests.

use std::time::Duration;

use serde_json::Value;

use super::first_start::assert_first_start_keeps_the_ips;
use crate::model::api::{Api, Startup};
use crate::model::checks::Format;
use crate::model::event::Event;
use crate::model::history::{History, in_virtual_time};
use crate::model::manifest::Manifest;

/// The seed decides which of a component's first requests arrive first.
const SEEDS: std::ops::Range<u64> = 1..4;

fn stored_configuration(api: &Api) -> Value {
    let mut secrets = api.all("secrets").into_iter();
    let (_, secret) = secrets
        .find(|(name, _)| name == "ferrolb-configuration")
        .unwrap();
    secret["data"].clone()
}

/// The components have rejected or ignored `edit`, and must still do so after their restart.
fn assert_restart_keeps_the_configuration(first: Format, edit: &Event, startup: Startup) {
    for seed in SEEDS {
        let history = History {
            seed,
            manifest: Manifest::Resources,
            nodes: 3,
            first,
            events: Vec::new(),
        };
        in_virtual_time(seed, async {
            let api = Api::new(false);
            let mut cluster = history.start(&api).await.unwrap();
            cluster.play(edit).await;
            cluster.wait(15).await;
            let stored = stored_configuration(&api);

            cluster.play(&Event::RestartWithApi(0, seed, startup)).await;
            cluster.wait(30).await;

            let case = format!("{edit:?}, seed {seed}");
            assert_eq!(api.take_moves(), [].into(), "{case}");
            assert!(stored_configuration(&api) == stored, "{case}");
            let pools = cluster.programs.pools();
            assert!(!pools.is_empty(), "{case}");
            for (pod, pools) in pools {
                assert!(pools.contains("mark-1"), "{case}: {}", pod.client);
            }
            // Without the ClusterRoleBindings, a speaker reads Endpoints for a while, which the simulation lacks.
            if startup != Startup::LacksClusterRoleBindings {
                assert_eq!(cluster.recover().await, Ok(()), "{case}");
            }
        });
    }
}

fn assert_restart_keeps_rejecting_edits(startup: Startup) {
    for (first, edit) in [
        (Format::ConfigMap, Event::Renumber),
        (Format::ConfigMap, Event::Break(Format::ConfigMap)),
        (Format::Resources, Event::Write(Format::ConfigMap, 2)),
    ] {
        assert_restart_keeps_the_configuration(first, &edit, startup);
    }
}

#[test]
fn rejected_edit_stays_rejected_while_role_bindings_load() {
    assert_restart_keeps_rejecting_edits(Startup::LacksRoleBindings);
}

#[test]
fn rejected_edit_stays_rejected_while_cluster_role_bindings_load() {
    assert_restart_keeps_rejecting_edits(Startup::LacksClusterRoleBindings);
}

#[test]
fn rejected_edit_stays_rejected_while_tokens_are_rejected() {
    assert_restart_keeps_rejecting_edits(Startup::RejectsTokens);
}

fn assert_first_start_finds_the_format(startup: Startup) {
    let is_announced = startup != Startup::LacksClusterRoleBindings;
    assert_first_start_keeps_the_ips(&[1, 5], is_announced, |programs, is_starting| {
        programs.set_api_server(false, is_starting.then_some(startup));
    });
}

#[test]
fn stale_format_does_not_win_while_role_bindings_load() {
    assert_first_start_finds_the_format(Startup::LacksRoleBindings);
}

#[test]
fn stale_format_does_not_win_while_cluster_role_bindings_load() {
    assert_first_start_finds_the_format(Startup::LacksClusterRoleBindings);
}

#[test]
fn stale_format_does_not_win_while_tokens_are_rejected() {
    assert_first_start_finds_the_format(Startup::RejectsTokens);
}

/// Each request has a backoff of its own, and the start would otherwise wait for the longest of them.
#[test]
fn speaker_starts_within_a_second_of_its_first_accepted_request() {
    for seed in SEEDS {
        let history = History {
            seed,
            manifest: Manifest::Metallb,
            nodes: 3,
            first: Format::ConfigMap,
            events: Vec::new(),
        };
        in_virtual_time(seed, async {
            let api = Api::new(true);
            let mut programs = history.start(&api).await.unwrap().programs;
            let set_startup =
                |startup| api.change_faults("speaker-0", |faults| faults.startup = startup);
            set_startup(Some(Startup::RejectsTokens));
            programs.restart(1, false, Duration::ZERO).await;
            programs.run_for(Duration::from_secs(10)).await;
            assert!(!programs.speakers[0].is_ready());

            set_startup(None);
            api.take_log();
            let is_request = |line: &String| line.contains(" speaker-0: ");
            while !api.take_log().iter().any(is_request) {
                programs.run_for(Duration::from_millis(100)).await;
            }
            programs.run_for(Duration::from_secs(1)).await;
            assert!(programs.speakers[0].is_ready(), "seed {seed}");
        });
    }
}

/// MetalLB's RBAC forbids some requests for good, which must not make a component wait for the RBAC rules.
#[test]
fn controller_starts_within_a_second_with_the_rbac_of_metallb() {
    let history = History {
        seed: 1,
        manifest: Manifest::Metallb,
        nodes: 3,
        first: Format::ConfigMap,
        events: Vec::new(),
    };
    in_virtual_time(history.seed, async {
        let mut programs = history.start(&Api::new(false)).await.unwrap().programs;
        programs.restart(0, false, Duration::ZERO).await;
        programs.run_for(Duration::from_secs(1)).await;
        assert!(programs.controllers[0].is_ready());
    });
}
