//! etcd is restored from a snapshot while controllers and speakers keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::model::api::Api;
use crate::model::checks::{Format, address};
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::manifest::Manifest;
use crate::model::objects::{create_service, create_service_with, write};

const SETUPS: [(Manifest, Format); 3] = [
    (Manifest::Metallb, Format::ConfigMap),
    (Manifest::ConfigMap, Format::ConfigMap),
    (Manifest::Resources, Format::Resources),
];

fn history((manifest, first): (Manifest, Format), nodes: usize) -> History {
    History {
        seed: 1,
        manifest,
        nodes,
        first,
        events: Vec::new(),
    }
}

fn addresses(api: &Api) -> BTreeMap<String, IpAddr> {
    let services = api.all("services").into_iter();
    services
        .filter_map(|(name, service)| Some((name, address(&service)?)))
        .collect()
}

/// Restores a snapshot, after which `service-3` was deleted, `service-5` was created, and the configuration was changed.
async fn restore(cluster: &mut Cluster) {
    let api = cluster.programs.api.clone();
    let snapshot = api.snapshot();
    api.skip_versions(5000);
    api.delete("services", "default", "service-3");
    api.delete("endpointslices", "default", "service-3");
    create_service_with(&api, 5, Some([10, 1, 0, 9].into()));
    write(&api, cluster.model.format(), 2);
    // Each watch gets a bookmark with the new version.
    cluster.wait(70).await;
    cluster.restart_api(20, Some(snapshot)).await;
}

#[test]
fn restored_state_applies_within_a_minute() {
    for setup in SETUPS {
        for passes_old_version in [false, true] {
            in_virtual_time(1, async {
                let api = Api::new(false);
                let mut cluster = history(setup, 3).start(&api).await.unwrap();
                let before = addresses(&api);
                cluster.programs.lan.take_gaps();
                restore(&mut cluster).await;
                create_service(&api, 7);
                if passes_old_version {
                    cluster.wait(2).await;
                    api.skip_versions(10_000);
                }
                create_service_with(&api, 9, Some(before["service-3"]));
                cluster.wait(55).await;

                let mut after = addresses(&api);
                let fresh = after.remove("service-7").expect("a new Service gets an IP");
                assert!(!before.values().any(|ip| *ip == fresh), "{setup:?}");
                assert_eq!(after, before, "{setup:?}");
                assert_eq!(cluster.model.check(&cluster.programs), Ok(()), "{setup:?}");
                let mut gaps = cluster.programs.lan.take_gaps().into_iter();
                let gap = gaps.find(|(ip, gap)| *ip == before["service-1"] && !gap.is_zero());
                assert_eq!(gap, None, "a repeated list withdraws nothing");
            });
        }
    }
}

/// The connections of the speakers break only when the restored API server runs, so that they see no outage.
#[test]
fn speakers_find_a_restore_that_they_notice_only_afterwards() {
    for setup in SETUPS {
        for is_reset in [true, false] {
            in_virtual_time(1, async {
                let api = Api::new(false);
                let mut cluster = history(setup, 3).start(&api).await.unwrap();
                let before = addresses(&api);
                let snapshot = api.snapshot();
                api.skip_versions(5000);
                api.delete("services", "default", "service-3");
                cluster.wait(70).await;
                assert!(cluster.programs.lan.owners(before["service-3"]).is_empty());
                api.restore(snapshot);
                if is_reset {
                    api.reset_watches();
                } else {
                    api.end_watches(None);
                }
                cluster.wait(15).await;
                assert_eq!(addresses(&api), before, "{setup:?}");
                let owners = cluster.programs.lan.owners(before["service-3"]);
                assert_eq!(owners.len(), 1, "{setup:?} {is_reset}");
            });
        }
    }
}

#[test]
fn controller_assigns_nothing_until_it_has_listed_the_configuration() {
    in_virtual_time(1, async {
        let api = Api::new(false);
        let mut cluster = history(SETUPS[2], 3).start(&api).await.unwrap();
        api.fail_requests(Some(("GET", "/l2advertisements")));
        cluster.restart_api(5, Some(api.snapshot())).await;
        create_service(&api, 5);
        cluster.wait(30).await;
        assert!(!addresses(&api).contains_key("service-5"));
        api.fail_requests(None);
        cluster.recover().await.unwrap();
    });
}

#[test]
fn speakers_list_at_different_times() {
    in_virtual_time(1, async {
        let api = Api::new(true);
        let mut cluster = history(SETUPS[1], 8).start(&api).await.unwrap();
        let snapshot = api.snapshot();
        // Otherwise the watches would expire, which has each speaker list at once.
        cluster.wait(70).await;
        cluster.restart_api(1, Some(snapshot)).await;
        api.take_log();
        let mut seconds_with_lists = BTreeSet::new();
        for second in 0..20 {
            cluster.wait(1).await;
            let is_list = |line: &String| {
                line.contains(" speaker-")
                    && line.contains("GET /api/v1/services")
                    && !line.contains("watch=true")
            };
            seconds_with_lists.extend(api.take_log().iter().any(is_list).then_some(second));
        }
        assert!(seconds_with_lists.len() >= 4, "{seconds_with_lists:?}");
    });
}

#[test]
fn history_with_a_restore_passes_all_checks() {
    for setup in SETUPS {
        let history = History {
            events: vec![(Event::RestoreEtcd(5), 5)],
            ..history(setup, 3)
        };
        assert_eq!(history.run(false).0, Ok(()), "{setup:?}");
    }
}
