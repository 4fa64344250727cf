//! Ways back with files that an earlier step has left in the operator's folder. These tests need MetalLB 0.16 and two nodes.

use std::fs;
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::client::{Client, SHELLS, Verdict};
use super::guides::{LEAVE, RETURN, commands};
use super::network::{
    NO_LIST, OWN_LIST, SECOND, SECOND_IP, SecondLink, add_second_pool, excluded_interfaces,
    resource,
};
use super::obstacle::installation;
use super::operator::Operator;
use crate::manual::Section;
use crate::{LATER, addresses, apply, curl, ingress, kubectl, service, wait_for};

/// If MetalLB's controller takes 10 s to start, FerroLB's has recorded the new revision of the Deployment in its stored configuration. That
/// configuration then counts again in the next revision. This gives the same result on a fast machine.
const AFTER_SLOW_ROLLOUT: &str = r#"set -o pipefail
revision=$(kubectl get -n metallb-system deployment/metallb-controller -o json | jq -r '.metadata.annotations["deployment.kubernetes.io/revision"]')
kubectl get -n metallb-system secret/ferrolb-configuration -o json |
  jq ".data[] |= (@base64d | fromjson | .revision = $revision | tojson | @base64)" | kubectl replace -f -"#;

fn set_excluded_interfaces(list: &str) {
    let patch = json!({"data": {"excludel2.yaml": list}}).to_string();
    let object = "configmap/metallb-excludel2";
    kubectl(&["patch", "-n", "metallb-system", object, "-p", &patch]);
}

/// FerroLB serves an IP on `virbr1`, which MetalLB's list excludes. Returns after the switch and the block of "Going back".
fn give_up_a_switch() -> (Operator, [Client; 2]) {
    let mut operator = Operator::start_with_custom_resources(None);
    add_second_pool();
    let clients = operator.serve_and_prepare();
    assert_eq!(clients[0].check().verdict, Verdict::Saved);
    operator.switch_with_exit_code_0();
    assert_eq!(clients[0].check().lost, [SECOND]);
    operator.step("Going back").unwrap();
    operator.paste(&commands(RETURN, "Check")).unwrap();
    (operator, clients)
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_LATER: tests/run recipes leave"]
fn old_values_with_pools_stop_the_return_and_a_newer_service_keeps_its_ip() {
    const ADDED: &str = "172.30.0.144";
    let mut operator = Operator::start_with_ferrolb(Some(String::new()));
    operator.paste("cp first.yaml values.yaml").unwrap();
    for heading in ["1. Prepare", "2. Create", "With Helm"] {
        operator.step(heading).unwrap();
    }
    // The pending Service gets this IP from MetalLB.
    resource(
        "IPAddressPool",
        "added",
        &format!("addresses: [{ADDED}/32]"),
    );
    resource("L2Advertisement", "added", "ipAddressPools: [added]");
    wait_for("the new IP replies", LATER, || curl(ADDED));
    operator.addresses = addresses();
    operator.paste(AFTER_SLOW_ROLLOUT).unwrap();

    operator.step("Going back").unwrap();
    let switches = operator.prepare_switch_with_helm();
    let before = installation();
    for switch in &switches {
        let output = operator.paste(switch).unwrap_err();
        assert!(output.contains("has configInline"), "{output}");
    }
    assert_eq!(installation(), before);

    operator
        .paste("cp values.yaml values-configmap.yaml && echo 'configInline: null' >values.yaml")
        .unwrap();
    thread::scope(|scope| {
        let switch = scope.spawn(|| operator.paste(&switches[0]).unwrap());
        while !switch.is_finished() {
            assert_eq!(ingress("default", "admin"), [ADDED]);
            thread::sleep(Duration::from_millis(200));
        }
    });
    operator.assert_served_by("FerroLB");
    operator
        .paste("ferrolb status | grep '^configuration *custom resources'")
        .unwrap();
}

#[test]
#[ignore = "needs the lab with two nodes and METALLB_LATER: tests/run recipes leave"]
fn speakers_start_if_only_the_images_go_back() {
    let _link = SecondLink::add("virbr1");
    let (operator, [client, _]) = give_up_a_switch();
    operator.replace_only_the_images();
    assert_eq!(client.check().verdict, Verdict::Passed);
    wait_for("the Service on virbr1 replies", LATER, || curl(SECOND_IP));
}

#[test]
#[ignore = "needs the lab with two nodes and METALLB_LATER: tests/run recipes leave"]
fn second_attempt_keeps_the_list_that_was_made_after_the_first() {
    let _link = SecondLink::add("virbr1");
    let (operator, _) = give_up_a_switch();
    operator.paste(&commands(RETURN, "With manifests")).unwrap();
    operator.forget_the_saved_list();

    set_excluded_interfaces(OWN_LIST);
    operator.step("1. Prepare").unwrap();
    operator.switch_with_exit_code_0();
    assert_ne!(excluded_interfaces(), OWN_LIST);
    operator.step("Going back").unwrap();
    assert_eq!(excluded_interfaces(), OWN_LIST);
}

#[test]
#[ignore = "needs the lab with two nodes and METALLB_LATER: tests/run recipes leave"]
fn late_way_back_to_metallb_checks_the_newer_services() {
    let _link = SecondLink::add("virbr1");
    let operator = Operator::start_with_metallb(None, "native");
    operator.paste(&commands(RETURN, "Check")).unwrap();
    set_excluded_interfaces(NO_LIST);
    operator.replace_only_the_images();

    resource("L2Advertisement", "lan", "ipAddressPools: [lan]");
    add_second_pool();
    kubectl(&["delete", "service/wiki"]);
    apply(&service("blog"));
    wait_for("the new Service replies", LATER, || {
        curl(&ingress("default", "blog").pop()?)
    });
    // This pool has no advertisement, so `status` fails.
    let hidden = "addresses: [172.30.0.144/32], autoAssign: false";
    resource("IPAddressPool", "hidden", hidden);
    for name in ["hidden", "other"] {
        apply(&service(name));
        let request = format!("metallb.io/address-pool={name}");
        kubectl(&["annotate", "service", name, &request]);
    }
    wait_for("the IP on virbr1 replies", LATER, || curl(SECOND_IP));

    let save = Section::of(LEAVE, "Check layer 2").commands("--save-baseline");
    let output = operator.paste(&save).unwrap_err();
    assert!(output.contains("default/wiki already differs"), "{output}");
    let fix = format!("sed -i '/^default.wiki /d' announced.txt\n{save}");
    let output = operator.paste(&fix).unwrap_err();
    assert!(!output.contains("already differs"), "{output}");
    let announced = fs::read_to_string(operator.dist().join("announced.txt")).unwrap();
    let client = Client::new("labclient", SHELLS[0], &announced);
    let saved = client.check();
    assert_eq!((saved.verdict, saved.replying.len()), (Verdict::Saved, 5));

    let way_back = Section::of(RETURN, "Only the images").commands("kubectl apply");
    operator
        .paste(r#"cp "$METALLB_LATER/config/manifests/metallb-native.yaml" metallb-before.yaml"#)
        .unwrap();
    operator.paste(&way_back).unwrap();
    operator.wait_for_rollout();
    wait_for("only the IP on virbr1 is silent", LATER, || {
        let outcome = client.check();
        assert_eq!(outcome.verdict, Verdict::Failed);
        (outcome.lost == [SECOND]).then_some(())
    });
}
