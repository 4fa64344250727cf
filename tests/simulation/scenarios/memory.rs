//! Memory stays the same, however many changes the programs have seen.

use serde_json::{Value, json};

use crate::heap;
use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::Format;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::manifest::Manifest;
use crate::model::nodes::create_endpoints;
use crate::model::objects::write;

/// So many Services exist.
const SERVICES: usize = 20;

/// So many are created in each round, and as many deleted.
const NEW: usize = 4;

/// The number of the first one. With it, all names and addresses have the same length.
const FIRST: usize = 30_000;

/// Each Service comes and goes with its endpoints. The configuration changes, too.
const CHANGES: usize = 4 * NEW + 1;

/// Seconds. The programs remember the Events of the last ten minutes, which must be over after a tenth of all changes.
const ROUND: u64 = 2;

/// Buffers grow and shrink all the time, so the average of so many rounds counts.
const MEASURED: usize = 50;

/// The Services differ in protocol, in what is wrong with them, and in whether they have endpoints. No two have the same address.
fn create(api: &Api, number: usize) {
    let name = format!("new-{number}");
    let pods = if number.is_multiple_of(7) {
        "none"
    } else {
        "app-"
    };
    create_endpoints(api, ("default", &name), pods);
    let pool = if number.is_multiple_of(13) {
        99
    } else {
        1 + number % 2
    };
    let [high, low] = [number / 250, number % 250];
    let spec = json!({
        "type": "LoadBalancer",
        "clusterIP": format!("10.96.{high}.{low}"),
        "loadBalancerIP": format!("10.{pool}.{high}.{low}"),
        "ports": [{"port": 80, "protocol": "TCP"}],
    });
    api.put("services", "default", &name, json!({"spec": spec}));
}

fn delete(api: &Api, number: usize) {
    for kind in ["services", "endpointslices"] {
        api.delete(kind, "default", &format!("new-{number}"));
    }
}

/// Writes another configuration, with large pools.
fn configure(api: &Api, format: Format, number: usize) {
    write(api, format, u8::try_from(100 + number % 100).unwrap());
    let enlarge = |text: &Value| json!(text.as_str().unwrap().replace("/28", "/16"));
    if format == Format::ConfigMap {
        api.change("configmaps", NAMESPACE, "config", |map| {
            map["data"]["config"] = enlarge(&map["data"]["config"]);
        });
    } else {
        for pool in ["lan", "routed"] {
            api.change("ipaddresspools", NAMESPACE, pool, |pool| {
                pool["spec"]["addresses"][0] = enlarge(&pool["spec"]["addresses"][0]);
            });
        }
    }
}

/// The memory in use after some seconds, without the history of the simulation.
async fn used(cluster: &mut Cluster) -> usize {
    cluster.wait(ROUND).await;
    let api = &cluster.programs.api;
    // Kubernetes deletes them after an hour.
    for (name, event) in api.all("events") {
        let namespace = event["metadata"]["namespace"].as_str().unwrap();
        api.delete("events", namespace, &name);
    }
    api.compact();
    cluster.programs.lan.take_gaps();
    heap::allocated()
}

/// Compares the memory after all changes with that after a tenth of them.
fn check(manifest: Manifest, format: Format) {
    let history = History {
        seed: 1,
        manifest,
        nodes: 2,
        first: format,
        events: Vec::new(),
    };
    let changes = usize::try_from(super::variable("CHANGES", 100_000)).unwrap();
    let rounds = changes.div_ceil(CHANGES);
    in_virtual_time(history.seed, async {
        let api = Api::new(false);
        let mut cluster = history.start(&api).await.unwrap();
        let mut all = Vec::with_capacity(rounds);
        for round in 1..=rounds {
            configure(&api, format, round);
            for number in (FIRST + NEW * round..).take(NEW) {
                create(&api, number);
                delete(&api, number - SERVICES);
            }
            all.push(used(&mut cluster).await);
        }
        let with_all = used(&mut cluster).await;
        cluster.programs.controllers.clear();
        let without_controllers = used(&mut cluster).await;
        cluster.programs.speakers.clear();
        let simulation = used(&mut cluster).await;
        let [before, after] = [rounds / 10, rounds].map(|end| {
            let measured = &all[end - MEASURED..end];
            measured.iter().sum::<usize>() / MEASURED - simulation
        });
        println!(
            "{format:?}: {before} bytes after {} changes, {after} after {changes}; at the end, {} of the controllers and {} of the speakers",
            changes / 10,
            with_all - without_controllers,
            without_controllers - simulation
        );
        assert!(after <= before + before / 20);
    });
}

#[test]
#[ignore = "takes minutes: run by `tests/run memory`"]
fn stays_flat_with_the_config_map() {
    check(Manifest::ConfigMap, Format::ConfigMap);
}

#[test]
#[ignore = "takes minutes: run by `tests/run memory`"]
fn stays_flat_with_custom_resources() {
    check(Manifest::Resources, Format::Resources);
}
