//! What the operator is told about a speaker that reaches the other nodes, but not the API server.

use ferrolb::commands::shared::cluster::ClusterSnapshot;
use ferrolb::commands::status::status_json;
use serde_json::{Value, json};

use super::handover::{neighbour, simulate};
use super::moves::observer;
use crate::model::api::Api;
use crate::model::manifest::Manifest;

pub(super) async fn status(api: &Api) -> Value {
    status_json(&ClusterSnapshot::read(&observer(api), None).await.unwrap())
}

#[test]
fn speaker_reports_a_lasting_outage_only_while_it_lasts() {
    for manifest in [Manifest::ConfigMap, Manifest::Resources] {
        simulate(manifest, 3, async |cluster, api, owner| {
            let client = format!("speaker-{owner}");
            let set_cut = |is_cut| {
                api.change_faults(&client, |faults| faults.is_cut = is_cut);
                api.end_watches(Some(&client));
            };
            set_cut(true);
            cluster.wait(5).await;
            assert_eq!(status(api).await["problems"], json!([]));

            cluster.wait(60).await;
            let first = &status(api).await["problems"][0];
            assert_eq!(first["code"], "no-api-server", "{first}");
            assert_eq!(first["objects"], json!([format!("Node node-{owner}")]));
            assert_eq!(cluster.programs.problems().len(), 1);
            assert_eq!(neighbour(cluster), owner);

            set_cut(false);
            cluster.wait(60).await;
            assert_eq!(status(api).await["problems"], json!([]));
            let late_events = api.select("events", |event| {
                event["message"].to_string().contains("no-api-server")
            });
            assert_eq!(late_events, []);
        });
    }
}

#[test]
fn speaker_reports_a_rejected_token_and_keeps_its_ips() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        let client = format!("speaker-{owner}");
        // Open watches stay open, because the API server checks a token only at the start of a request.
        api.change_faults(&client, |faults| faults.is_token_rejected = true);
        cluster.wait(105).await;
        let first = &status(api).await["problems"][0];
        assert_eq!(first["code"], "no-api-server", "{first}");
        assert_eq!(first["objects"], json!([format!("Node node-{owner}")]));
        assert!(first["message"].to_string().contains("401"), "{first}");
        assert_eq!(cluster.programs.problems().len(), 1);
        assert_eq!(neighbour(cluster), owner);

        api.change_faults(&client, |faults| faults.is_token_rejected = false);
        cluster.wait(35).await;
        assert_eq!(status(api).await["problems"], json!([]));
    });
}
