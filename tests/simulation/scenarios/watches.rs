//! Speakers keep up with the cluster when their watches break, and when the API server throttles lists.

use crate::model::api::Api;
use crate::model::checks::Format;
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::manifest::Manifest;
use crate::model::routine::LOCAL_IP;

fn history() -> History {
    History {
        seed: 1,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: Vec::new(),
    }
}

/// A cluster whose Service `local` has its only pod on node 0.
async fn start(api: &Api) -> Cluster {
    let mut cluster = history().start(api).await.unwrap();
    cluster.roll_out(0).await;
    cluster.wait(10).await;
    assert_eq!(cluster.programs.lan.owners(LOCAL_IP), [0]);
    api.take_log();
    cluster
}

/// The requests of speakers for the pages of a list, by the text in their path.
fn pages<'a>(log: &'a [String], path: &str) -> Vec<&'a String> {
    log.iter()
        .filter(|line| line.contains(" speaker-") && line.contains(path))
        .filter(|line| line.contains("limit=") && !line.contains("limit=1 "))
        .collect()
}

fn cut_speakers(api: &Api, is_cut: bool) {
    for node in 0..3 {
        api.change_faults(&format!("speaker-{node}"), |faults| faults.is_cut = is_cut);
    }
}

#[test]
fn ip_follows_its_pod_after_a_short_gap_although_all_lists_are_throttled() {
    for gap in [0, 2] {
        in_virtual_time(1, async {
            let api = Api::new(true);
            let mut cluster = start(&api).await;
            api.throttle_lists(100);
            api.reset_watches();
            cut_speakers(&api, true);
            cluster.wait(gap).await;
            cut_speakers(&api, false);
            cluster.wait(12).await;
            cluster.roll_out(1).await;
            assert_eq!(cluster.programs.lan.owners(LOCAL_IP), [1]);
            api.throttle_lists(0);
            cluster.wait(60).await;
            let mut log = api.take_log();
            // A speaker reads its own ConfigurationState whenever its announcements have changed.
            log.retain(|line| !line.contains("/configurationstates"));
            assert_eq!(pages(&log, "GET"), Vec::<&String>::new(), "{gap}");
        });
    }
}

#[test]
fn throttled_page_does_not_restart_the_list_after_an_outage() {
    in_virtual_time(1, async {
        let api = Api::new(true);
        let mut cluster = start(&api).await;
        // Forty pages.
        for number in 0..120 {
            let slice = serde_json::json!({"addressType": "IPv4", "endpoints": []});
            api.put("endpointslices", "other", &format!("slice-{number}"), slice);
        }
        cluster.wait(1).await;
        cut_speakers(&api, true);
        cluster.wait(20).await;
        api.throttle_lists(20);
        cut_speakers(&api, false);
        cluster.wait(45).await;
        cluster.roll_out(1).await;
        assert_eq!(cluster.programs.lan.owners(LOCAL_IP), [1]);
        let log = api.take_log();
        let pages = pages(&log, "/endpointslices");
        assert!(pages.iter().any(|line| line.ends_with("-> 429")));
        let lists = pages
            .iter()
            .filter(|line| !line.contains("continue=") && line.ends_with("-> 200"));
        assert_eq!(lists.count(), 3, "one for each speaker");
    });
}

#[test]
fn speaker_does_not_announce_for_a_pod_that_has_left_during_its_outage() {
    in_virtual_time(1, async {
        let api = Api::new(true);
        let mut cluster = start(&api).await;
        api.change_faults("speaker-2", |faults| faults.is_cut = true);
        cluster.roll_out(2).await;
        cluster.roll_out(0).await;
        cluster.wait(9).await;
        api.change_faults("speaker-2", |faults| faults.is_cut = false);
        cluster.wait(45).await;
        let mut log = api.take_log();
        log.retain(|line| {
            line.contains("node-2: Announce")
                || line.contains("speaker-2: POST") && line.contains("IPMoved")
        });
        assert_eq!(log, [""; 0]);
        assert_eq!(cluster.programs.lan.owners(LOCAL_IP), [0]);
    });
}

#[test]
fn history_with_throttled_lists_passes_all_checks() {
    for percent in [5, 50, 100] {
        let history = History {
            events: vec![(Event::ThrottleLists(percent, 20), 5)],
            ..history()
        };
        assert_eq!(history.run(false).0, Ok(()), "{percent}");
    }
}
