//! Edits whose result depends on an order that `ferrolb plan` cannot know.

use super::*;

/// The pool `small` has one IP. Services get an IP of `spare` only on request.
fn config_map(only_ip: &str) -> Value {
    let pools = json!([
        {"name": "small", "protocol": "layer2", "addresses": [format!("{only_ip}/32")]},
        {"name": "spare", "protocol": "layer2", "addresses": ["10.1.0.8/30"], "auto-assign": false},
    ]);
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"namespace": NAMESPACE, "name": "config"},
        "data": {"config": json!({"address-pools": pools}).to_string()},
    })
}

fn service(number: usize, requested_ip: Option<&str>) -> Value {
    let mut spec = json!({"type": "LoadBalancer", "ports": [{"port": 80, "protocol": "TCP"}]});
    if let Some(ip) = requested_ip {
        spec["loadBalancerIP"] = json!(ip);
    }
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": format!("service-{number}")}, "spec": spec})
}

/// Starts a cluster in which `service-0` has the only IP of `small`, and makes two edits. Checks that their plans come true with quick
/// and with slow writes, and returns the plan of the second edit.
fn plan_after(preparation: &[Value], edit: &[Value]) -> Value {
    let [plan, _] = [false, true].map(|is_slow| {
        in_virtual_time(1, async {
            let mut programs = start(1, &[config_map("10.1.0.1"), service(0, None)]).await;
            let mut plan = Value::Null;
            for objects in [preparation, edit] {
                let edit = Edit {
                    objects: objects.to_vec(),
                    is_deletion: false,
                };
                plan = plan_and_apply(&mut programs, &edit, is_slow).await.unwrap();
            }
            plan
        })
    });
    plan
}

fn effects(plan: &Value) -> Vec<&Value> {
    plan["services"]
        .as_array()
        .unwrap()
        .iter()
        .map(|change| &change["effect"])
        .collect()
}

#[test]
fn promises_no_released_ip_that_another_service_can_take_first() {
    for request in [None, Some("10.1.0.1")] {
        let waiting = [service(1, None), service(2, request)];
        let plan = plan_after(&waiting, &[service(0, Some("10.1.0.8"))]);
        assert_eq!(effects(&plan), ["changes-ip", "may-get-ip", "may-get-ip"]);
    }
}

/// One write after the other, the rejected ConfigMap becomes active before `service-1` can take the released IP.
#[test]
fn expects_that_a_batch_of_writes_can_keep_a_configuration_rejected() {
    let batch = [service(0, Some("10.1.0.8")), service(1, Some("10.1.0.1"))];
    let plan = plan_after(&[config_map("10.1.0.2")], &batch);
    assert_eq!(effects(&plan)[1], "may-get-ip");
}

/// `service-1` takes the IP that the rejected ConfigMap lacks, so `service-2` does not get the new one.
#[test]
fn expects_that_a_waiting_service_can_keep_a_configuration_rejected() {
    let preparation = [
        service(1, Some("10.1.0.1")),
        service(2, None),
        config_map("10.1.0.2"),
    ];
    let plan = plan_after(&preparation, &[service(0, Some("10.1.0.8"))]);
    assert_eq!(effects(&plan), ["changes-ip", "may-get-ip", "may-get-ip"]);
}

#[test]
fn says_that_speakers_can_use_a_rejected_configuration() {
    for (only_ip, is_rejected) in [("10.1.0.1", false), ("10.1.0.2", true)] {
        let plan = plan_after(&[config_map(only_ip)], &[service(1, Some("10.1.0.8"))]);
        assert_eq!(skips_speakers(&plan), is_rejected);
        assert_eq!(effects(&plan), ["gets-ip"]);
    }
}
