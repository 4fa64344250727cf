//! The setting with which a cordoned node counts as drained, for tools that only know `kubectl drain`.

use std::net::IpAddr;

use ferrolb::commands::drain::undo;
use ferrolb::commands::explain::explain;
use ferrolb::commands::shared::cluster::ClusterSnapshot;
use ferrolb_core::view::ObjectKey;

use super::handover::{configure, neighbour, simulate};
use super::moves::observer;
use crate::model::event::Event;
use crate::model::manifest::Manifest;
use crate::model::objects::set_cordoned;
use crate::model::routine::LOCAL_IP;

pub(super) const SETTING: &str = "failover.drain-cordoned-nodes: true";

/// The first IP of the BGP pool.
pub(super) const ROUTED: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 2, 0, 0));

#[test]
fn cordon_drains_a_node_only_with_the_setting_also_under_the_rbac_of_metallb() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate(manifest, 3, async |cluster, api, owner| {
            set_cordoned(api, owner, true);
            for (settings, is_drained) in [("{}", false), (SETTING, true), ("{}", false)] {
                configure(cluster, api, settings).await;
                cluster.wait(5).await;
                assert_eq!(neighbour(cluster) != owner, is_drained);
                assert_eq!(
                    !cluster.programs.lan.routes(ROUTED).contains(&owner),
                    is_drained
                );
            }
        });
    }
}

#[test]
fn cordoned_node_takes_nothing_after_its_reboot_until_it_is_uncordoned() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        configure(cluster, api, SETTING).await;
        let lan = cluster.programs.lan.clone();
        for node in 0..3 {
            set_cordoned(api, node, true);
            cluster.wait(6).await;
            lan.take_gaps();
            let (substitute, moves) = (neighbour(cluster), lan.tally().moves);
            cluster.play(&Event::Reboot(node, 10)).await;
            assert_ne!(substitute, node);
            assert_eq!(lan.tally().moves, moves);
            assert!(!lan.routes(ROUTED).contains(&node));
            assert!(lan.take_gaps().values().all(|gap| gap.is_zero()));
            set_cordoned(api, node, false);
            cluster.wait(6).await;
            assert_eq!(
                (neighbour(cluster), lan.routes(ROUTED)),
                (owner, vec![0, 1, 2])
            );
        }
        assert_eq!(lan.take_lost_connections(), [""; 0]);
    });
}

#[test]
fn ip_stays_on_a_cordoned_node_that_has_the_only_pod_and_the_commands_name_the_cordon() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, _| {
        configure(cluster, api, SETTING).await;
        cluster.roll_out(1).await;
        set_cordoned(api, 1, true);
        cluster.wait(10).await;
        assert_eq!(cluster.programs.lan.owners(LOCAL_IP), [1]);

        let (observer, key) = (observer(api), ObjectKey::new("default", "local"));
        let snapshot = ClusterSnapshot::read(&observer, Some(&key)).await.unwrap();
        let explanation = explain(&snapshot, None).unwrap().to_json().to_string();
        assert!(
            explanation.contains("node-1: drained until kubectl uncordon"),
            "{explanation}"
        );
        for (node, expected) in [
            ("node-1", "kubectl uncordon node-1"),
            ("node-2", "announces addresses again"),
        ] {
            let mut out = Vec::new();
            assert!(undo(&observer, node, &mut out).await.unwrap());
            assert!(String::from_utf8(out).unwrap().contains(expected));
        }
    });
}
