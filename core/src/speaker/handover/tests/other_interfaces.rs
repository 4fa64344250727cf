use super::*;

fn config() -> Config {
    let pools = "address-pools: [{name: lan, protocol: layer2, addresses: [10.0.0.96/28]}]";
    crate::config::parse::parse(pools).unwrap()
}

fn interface(index: u32, has_subnet: bool) -> LanInterface {
    LanInterface {
        index,
        name: format!("eth{index}"),
        has_subnet,
    }
}

#[test]
fn interface_with_a_subnet_counts_only_if_ips_are_announced_there() {
    let all = [interface(2, true), interface(3, true), interface(4, false)];
    assert_eq!(interfaces::select(&all, &config()), [2, 3, 4].into());
    let (mut by_setting, mut by_advertisement) = (config(), config());
    by_setting.settings.layer2.interfaces = vec!["eth2".to_owned()];
    let mut advertisement = std::mem::take(&mut by_advertisement.l2_advertisements)[0].clone();
    advertisement.interfaces = vec!["eth2".to_owned()];
    by_advertisement.l2_advertisements.extend([advertisement]);
    for limited in [by_setting, by_advertisement] {
        assert_eq!(interfaces::select(&all, &limited), [2, 4].into());
    }
}

/// The interfaces of the default next hops.
fn defaults(speaker: &mut Speaker) -> Vec<u32> {
    speaker
        .handover
        .update_next_hops(speaker.now, &speaker.nodes);
    speaker
        .handover
        .successors
        .next_hops
        .iter()
        .filter(|(_, hop)| hop.is_default)
        .map(|(ingress, _)| ingress.interface)
        .collect()
}

#[test]
fn other_interfaces_share_one_next_hop_on_a_link_with_a_carrier() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, HAS_RULE)].into());
    speaker
        .handover
        .select_interfaces(&[interface(2, true)], &config());
    assert!(defaults(&mut speaker).is_empty());

    let many: Vec<_> = (2..22).map(|index| interface(index, false)).collect();
    speaker.handover.select_interfaces(&many, &config());
    assert_eq!(defaults(&mut speaker), [2]);
    assert_eq!(speaker.handover.successors.next_hops.len(), 1);

    for connected in [2, 3] {
        let link = |index| Link {
            index,
            has_carrier: index == connected,
        };
        speaker
            .handover
            .set_links([(address(1), link(2)), (address(41), link(3))].into());
        assert_eq!(defaults(&mut speaker), [connected]);
    }
}
