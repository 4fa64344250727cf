//! When a failed status write is repeated, and how many requests that takes.

use tokio::time::sleep;

use super::*;
use crate::test_log::Log;

const UNAVAILABLE: WriteError = WriteError::Unavailable(Duration::ZERO);

impl Fake {
    async fn create_services(&self, count: usize) {
        for number in 0..count {
            self.put(service(&format!("s{number}"))).await;
        }
    }

    fn writes(&self) -> usize {
        self.state().writes.len()
    }
}

#[tokio::test(start_paused = true)]
async fn retries_after_short_pauses_or_as_the_api_server_asks() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    let pauses = [0, 0, 0, 100].map(Duration::from_secs);
    // The last one comes first.
    fake.state().errors = pauses.map(WriteError::Unavailable).into();
    fake.start("192.0.2.0/24").await;
    let begun = tokio::time::Instant::now();
    fake.put(service("a")).await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    // A newer version does not shorten the pause.
    fake.put(service("a")).await;
    tokio::time::sleep(Duration::from_secs(45)).await;
    assert_eq!(fake.state().writes.len(), 1);
    until("the address", || fake.assigned() == 1).await;
    assert_eq!(fake.state().writes.len(), 5);
    // The next three backoffs take up to 20, 40 and 80 ms. Jitter shortens each by up to half.
    let expected = Duration::from_millis(100_070)..Duration::from_millis(100_150);
    assert!(expected.contains(&begun.elapsed()), "{:?}", begun.elapsed());
    assert!(
        driven
            .page()
            .contains("ferrolb_status_writes_total{outcome=\"unavailable\"} 4\n")
    );
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn repeats_refused_writes_until_they_succeed() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    // These backoffs end before the periodic comparison of all statuses, which can add a write.
    fake.state().errors = vec![WriteError::Refused("Unauthorized".to_owned()); 8];
    fake.start("192.0.2.0/24").await;
    let begun = tokio::time::Instant::now();
    fake.put(service("a")).await;
    let assigned = async {
        while fake.assigned() == 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    // The backoffs take at most 242 s. Without their upper limit, they would take at least 255 s.
    tokio::time::timeout(Duration::from_secs(250), assigned)
        .await
        .unwrap();
    assert_eq!(fake.state().writes.len(), 9);
    // At least 1, 2, 4 up to 30 s.
    let expected = Duration::from_secs(2 * 60);
    assert!(begun.elapsed() >= expected, "{:?}", begun.elapsed());
    let events = std::mem::take(&mut fake.state().events);
    let refused = events
        .iter()
        .filter(|event| event.reason == "InternalError");
    assert_eq!(refused.count(), 1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!driven.page().contains("ferrolb_problem"));
    // A deleted Service is forgotten.
    fake.state().errors = vec![WriteError::Refused("Unauthorized".to_owned()); 1];
    fake.put(service("b")).await;
    settle().await;
    fake.send(Change::ServiceDeleted(ObjectKey::new("default", "b")))
        .await;
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(fake.state().writes.len(), 10);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn repeats_writes_whose_result_was_never_seen() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.state().lost_writes = 1;
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    settle().await;
    assert_eq!(fake.assigned(), 0);
    tokio::time::sleep(2 * COMPARE_INTERVAL).await;
    assert_eq!(fake.assigned(), 1);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn outage_gets_few_requests_however_many_services_wait() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.state().errors = vec![UNAVAILABLE; 100_000];
    fake.start("198.18.0.0/18").await;
    fake.create_services(10_000).await;
    // Each slot sends one request in one to two seconds. In the first second, the shortest holds add a few.
    for _ in 0..3 {
        sleep(Duration::from_secs(10)).await;
        let writes = std::mem::take(&mut fake.state().writes).len();
        assert!((5 * WRITES..=10 * WRITES).contains(&writes), "{writes}");
    }
    fake.state().errors.clear();
    sleep(Duration::from_secs(6)).await;
    assert_eq!(fake.assigned(), 10_000);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn success_of_another_write_ends_the_long_holds() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    // The last failure keeps this write in the queue.
    fake.state().errors = vec![WriteError::Unavailable(Duration::from_secs(60))];
    fake.state().errors.extend(vec![UNAVAILABLE; 9]);
    fake.put(service("throttled")).await;
    until("the failures", || fake.writes() == 10).await;
    fake.put(service("healthy")).await;
    until("the address", || fake.assigned() == 1).await;

    fake.state().errors = vec![UNAVAILABLE];
    fake.put(service("reset-once")).await;
    sleep(Duration::from_millis(20)).await;
    assert_eq!(fake.assigned(), 2);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn repeats_a_write_after_a_404_or_409_that_no_change_follows() {
    for error in [WriteError::Gone, WriteError::Conflict] {
        let (fake, changes) = Fake::new(None);
        let driven = driven(&fake, changes);
        fake.state().errors = vec![error; 100];
        fake.start("192.0.2.0/24").await;
        fake.put(service("a")).await;
        // The backoffs take 1 to 2 s, and double.
        sleep(Duration::from_millis(14_100)).await;
        assert_eq!(fake.writes(), 4);

        // A newer version does not wait for the backoff.
        fake.state().errors.clear();
        fake.put(service("a")).await;
        sleep(Duration::from_millis(5)).await;
        assert_eq!(fake.assigned(), 1);
        driven.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn real_conflicts_and_deletions_cause_no_additional_request_and_no_report() {
    const SERVICES: usize = 1000;
    let log = Log::default();
    let (fake, changes) = Fake::new(Some(0));
    let driven = driven(&fake, changes);
    fake.start("198.18.0.0/22").await;
    fake.create_services(SERVICES).await;
    settle().await;
    log.take_names();

    // All Services change before they are written, and the watch reports that half a second later.
    let mut events = Vec::new();
    let services = std::mem::take(&mut fake.state().services);
    for (number, (key, mut service)) in services.into_iter().enumerate() {
        if number % 4 == 0 {
            events.push(Change::ServiceDeleted(key));
            continue;
        }
        service.is_load_balancer = number % 4 != 1;
        service.resource_version = "changed".into();
        fake.state().services.insert(key, service.clone());
        events.push(Change::Service(Box::new(service)));
    }
    fake.0.gate.as_ref().unwrap().add_permits(10 * SERVICES);
    sleep(Duration::from_millis(500)).await;
    assert_eq!((fake.writes(), fake.assigned()), (SERVICES, 0));
    assert_eq!(log.take_names(), [""; 0]);
    assert_eq!(fake.state().events.len(), 0);
    assert!(!driven.page().contains("ferrolb_problem"));

    for event in events {
        fake.send(event).await;
    }
    sleep(Duration::from_secs(120)).await;
    assert_eq!(fake.assigned(), SERVICES / 2);
    assert_eq!(fake.writes(), SERVICES + SERVICES / 2);
    driven.end().await;
}

/// The paused clock advances only while all tasks sleep, so a driver that polls its queue would hang this test.
#[tokio::test(start_paused = true)]
async fn sleeps_while_a_due_write_lacks_the_lease() {
    let (fake, changes) = Fake::new(None);
    let leader = |until| Role::Leader {
        term: 1,
        until,
        takeovers: 0,
    };
    let expiry = Instant::now() + Duration::from_millis(500);
    let (sender, role) = value::channel(leader(Some(expiry)));
    let driven = driven_as(&fake, changes, role);
    fake.state().errors = vec![WriteError::Unavailable(Duration::from_secs(1))];
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    sleep(Duration::from_millis(10_300)).await;
    assert_eq!(fake.writes(), 1);

    sender.send_replace(leader(None));
    sleep(Duration::from_millis(5)).await;
    assert_eq!(fake.assigned(), 1);
    driven.end().await;
}
