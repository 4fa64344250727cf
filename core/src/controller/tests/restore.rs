//! Services that are listed again after an outage of the API server, in which etcd may have been restored.

use super::*;

fn list(fixture: &mut Fixture, services: &[Service]) {
    for service in services {
        fixture.apply(Change::Service(Box::new(service.clone())));
    }
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
}

#[test]
fn assigns_nothing_until_the_services_are_listed_again() {
    let mut fixture = Fixture::running(POOLS);
    fixture.apply(Change::ServicesOutdated);
    fixture.put(&mut service("a-new"));
    assert_eq!(fixture.writes(), NONE);
    list(&mut fixture, &[with_status("back", &["10.0.0.0"])]);
    assert_eq!(fixture.writes(), ["a-new: 10.0.0.1"]);
}

#[test]
fn restored_service_gets_its_ip_back_from_one_that_has_vanished() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut later = service("later");
    fixture.put(&mut later);
    fixture.clear();
    fixture.apply(Change::ServicesOutdated);
    assert_eq!(fixture.in_use(), 1, "the metrics stay during the outage");
    // A list reports its deletions last.
    let back = with_status("back", &["10.0.0.0"]);
    fixture.apply(Change::Service(Box::new(back.clone())));
    fixture.delete(&later);
    list(&mut fixture, &[]);
    assert_eq!(fixture.writes(), NONE);
    assert_eq!(fixture.controller.pool_of(&back.key), Some("one"));
}

#[test]
fn pending_write_waits_for_the_list_and_yields_to_a_restored_status() {
    for (restored, expected) in [("10.0.0.0", "10.0.0.1"), ("10.0.1.0", "10.0.0.0")] {
        let mut fixture = Fixture::running(POOLS);
        let pending = service("a-pending");
        fixture.apply(Change::Service(Box::new(pending.clone())));
        assert_eq!(fixture.writes(), ["a-pending: 10.0.0.0"]);
        fixture.apply(Change::ServicesOutdated);
        assert_eq!(fixture.controller.wanted_status(&pending.key), None);
        list(
            &mut fixture,
            &[pending.clone(), with_status("back", &[restored])],
        );
        let writes = fixture.writes();
        assert_eq!(writes.last(), Some(&format!("a-pending: {expected}")));
        assert!(!writes.iter().any(|write| write.starts_with("back")));
    }
}

#[test]
fn restored_service_keeps_its_ip_of_a_restored_pool() {
    let mut fixture = Fixture::running(&ONE_ADDRESS.replace("10.0.0.0", "10.9.0.0"));
    let mut later = service("later");
    fixture.put(&mut later);
    fixture.clear();
    fixture.apply(Change::ServicesOutdated);
    fixture.configure(POOLS);
    fixture.delete(&later);
    let services = [service("a-new"), with_status("back", &["10.0.0.0"])];
    list(&mut fixture, &services);
    assert_eq!(fixture.writes(), ["a-new: 10.0.0.1"]);
    assert_eq!(fixture.events(), ["a-new IPAllocated"]);
}
