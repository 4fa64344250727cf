//! The status resources of MetalLB 0.16.

use ferrolb_core::status::ResourceStatus;
use ferrolb_core::status::{PoolUsage, Usage};

use super::*;

/// The objects as `kubectl get` shows them, without their age.
fn shown(kinds: &str) -> Vec<String> {
    let table = lab::kubectl(&["get", kinds, "-n", "metallb-system", "--no-headers"]);
    let row = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    table.lines().map(row).collect()
}

fn expect(kinds: &str, rows: &[&str]) {
    lab::wait_or_show(
        &format!("{rows:?}"),
        TIMEOUT,
        || (shown(kinds) == rows).then_some(()),
        || format!("{:?}", shown(kinds)),
    );
}

async fn speaker(node: &str) -> Client {
    Client::speaker(Speaker {
        node_name: node.to_owned(),
        ..speaker_options()
    })
    .await
}

fn layer2(service: &str, interfaces: &[&str]) -> ResourceStatus {
    let interfaces = interfaces.iter().map(|name| (*name).to_owned());
    ResourceStatus::Layer2(key(service), interfaces.collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn shows_what_a_node_announces() {
    prepare();
    lab::apply_custom_resources();
    let bgp = |peer: &str| ResourceStatus::Bgp(key("web"), [peer.to_owned()].into());
    let first = speaker("node-1").await;
    first.cluster.show(vec![
        ResourceStatus::Configuration(None),
        layer2("mail", &[]),
        layer2("web", &["eth0"]),
        bgp("router"),
    ]);
    expect(
        "servicel2status",
        &[
            "l2-ferrolb-cluster.mail node-1 mail ferrolb-cluster",
            "l2-ferrolb-cluster.web node-1 web ferrolb-cluster",
        ],
    );
    let web = "bgp-ferrolb-cluster.web.node-1 node-1 web ferrolb-cluster";
    expect("servicebgpstatus", &[web]);
    let peers = || {
        let object = &lab::get(&["servicebgpstatus", "-n", "metallb-system"])["items"][0];
        object["status"]["peers"][0].as_str().map(str::to_owned)
    };
    first.cluster.show(vec![bgp("other"), layer2("web", &[])]);
    lab::wait_for("the other peer", TIMEOUT, || {
        peers().filter(|peer| peer == "other")
    });

    // Another node announces one of the Services, and the speaker of the first restarts.
    let second = speaker("node-2").await;
    second.cluster.show(vec![layer2("web", &[])]);
    let moved = "l2-ferrolb-cluster.web node-2 web ferrolb-cluster";
    expect("servicel2status", &[moved]);
    first.cluster.show(vec![bgp("other")]);
    let restarted = speaker("node-1").await;
    restarted
        .cluster
        .show(vec![ResourceStatus::Configuration(Some("no".to_owned()))]);
    expect("servicebgpstatus", &[]);
    expect("servicel2status", &[moved]);
    expect_state("speaker-node-1 Invalid configuration error: no");
    for client in [&first, &second, &restarted] {
        assert_eq!(client.log.find("apiRequest", ""), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn shows_the_addresses_of_a_pool() {
    prepare();
    lab::apply_custom_resources();
    apply(&json!({
        "apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool",
        "metadata": {"name": "one", "namespace": "metallb-system"},
        "spec": {"addresses": ["192.0.2.0/24"]},
    }));
    let controller = Client::controller().await;
    let (capacity, in_use) = (256, 3);
    let usage = PoolUsage {
        name: "one".to_owned(),
        v4: Usage { capacity, in_use },
        v6: Usage::default(),
        services: 1,
    };
    let unknown = PoolUsage::default();
    controller.cluster.show(vec![
        ResourceStatus::Configuration(None),
        ResourceStatus::Pool(usage),
        ResourceStatus::Pool(PoolUsage {
            name: "unknown".to_owned(),
            ..unknown
        }),
    ]);
    let status =
        json!({"assignedIPv4": 3, "assignedIPv6": 0, "availableIPv4": 253, "availableIPv6": 0});
    lab::wait_for("the status of the pool", TIMEOUT, || {
        let pool = lab::get(&["ipaddresspool", "-n", "metallb-system", "one"]);
        (pool["status"] == status).then_some(())
    });
    expect_state("controller Valid");
    lab::kubectl(&["delete", "ipaddresspool", "-n", "metallb-system", "one"]);
    assert_eq!(controller.log.find("apiRequest", ""), None);
}

fn expect_state(row: &str) {
    lab::wait_for(row, TIMEOUT, || {
        let states = shown("configurationstate");
        states
            .iter()
            .any(|state| state.starts_with(row))
            .then_some(())
    });
}
