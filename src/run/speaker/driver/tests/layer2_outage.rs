//! A speaker that cannot open packet sockets.

use super::*;

const ERROR: &str = "no packet sockets";
const PEER: &str = "my-asn: 1, peer-asn: 2, peer-address: 10.0.0.9";

async fn started(config: &str) -> Driven {
    let driven = driven_with(true);
    let error = ERROR.to_owned();
    driven
        .problems
        .send_replace(vec![Problem::Unavailable { error }]);
    driven.context.health.set_fault(Some(ERROR));
    driven.send_all().await;
    driven.send_config(config).await;
    driven.send(speakers(&[], &[])).await;
    for kind in [Kind::Services, Kind::Endpoints, Kind::Nodes] {
        driven.send(Change::Synced(kind)).await;
    }
    // The driver must have subscribed to the status before it changes.
    settle().await;
    let alone = [("node-1".into(), Metadata::default())];
    driven
        .gossip
        .status
        .send_replace(Status::Members(alone.into()));
    driven
}

async fn assert_outage_is_reported(driven: &Driven) {
    driven
        .until("the problem", |driven| {
            driven.page().contains("layer2-unavailable")
        })
        .await;
    assert!(!driven.task.is_finished());
    assert_eq!(driven.context.health.why_not_ready().unwrap(), ERROR);
    assert_eq!(driven.context.health.startup_fault(), None);
    assert!(!driven.context.metrics.announcements()[0].is_effective);
}

#[tokio::test(start_paused = true)]
async fn speaker_without_a_bgp_peer_exits_before_it_joins() {
    let of_other_nodes = format!("{{{PEER}, node-selectors: [{{match-labels: {{rack: b}}}}]}}");
    for peers in ["", &of_other_nodes] {
        let driven = started(&format!("{POOL}\npeers: [{peers}]")).await;
        driven
            .until("the exit", |driven| driven.task.is_finished())
            .await;
        assert_eq!(*driven.gossip.peers.lock().unwrap(), []);
        assert_eq!(driven.context.health.startup_fault().unwrap(), ERROR);
    }
}

#[tokio::test(start_paused = true)]
async fn speaker_with_a_bgp_peer_keeps_running() {
    let driven = started(&format!("{POOL}\npeers: [{{{PEER}}}]")).await;
    assert_outage_is_reported(&driven).await;
}

#[tokio::test(start_paused = true)]
async fn speaker_is_ready_until_a_pool_uses_layer2() {
    let driven = started(&POOL.replace("layer2", "bgp")).await;
    driven
        .until("readiness", |driven| {
            driven.context.health.why_not_ready().is_none()
        })
        .await;
    driven.send_config(POOL).await;
    assert_outage_is_reported(&driven).await;
}
