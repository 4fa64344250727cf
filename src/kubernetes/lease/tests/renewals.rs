//! The leader writes its Lease less often than it reads it.

use super::*;

impl Store {
    fn writes(&self) -> u32 {
        self.0.lock().unwrap().version
    }
}

#[tokio::test(start_paused = true)]
async fn leader_renews_every_5_s_unless_a_renewal_is_requested() {
    let store = Store::default();
    let mut leader = store.start("first");
    leader.leads().await;
    let _standby = store.start("second");
    sleep(INTERVAL / 2).await;
    for (is_requested, expected) in [(false, 12), (true, 60), (false, 12)] {
        let before = store.writes();
        for _ in 0..60 {
            if is_requested {
                leader.client.request_renewal();
            }
            seconds(1).await;
            assert!(leader.role().may_write());
        }
        assert_eq!(store.writes() - before, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_notices_another_holder_between_two_renewals() {
    let store = Store::default();
    let mut first = store.start("first");
    first.leads().await;
    sleep(INTERVAL / 2).await;
    store.0.lock().unwrap().leases.clear();
    store.start("second").leads().await;
    sleep(INTERVAL).await;
    assert_eq!(first.role(), Role::Follower);
}

/// A standby controller takes the Lease when it has not changed for its duration, or for 32 s.
#[tokio::test(start_paused = true)]
async fn leader_with_slow_requests_may_always_write_but_never_beyond_the_stored_duration() {
    for (read_seconds, write_seconds) in [(0, 0), (0, 3), (3, 0), (0, 12), (6, 6)] {
        let store = Store::default();
        let (stored, expiry) = value::channel(Instant::now());
        let (server, _) = fake::server_with_bodies(move |_, seen| {
            let mut delay = read_seconds;
            if let Some(duration) = seen.body["spec"]["leaseDurationSeconds"].as_u64() {
                stored.send_replace(Instant::now() + Duration::from_secs(duration.min(32)));
                delay = write_seconds;
            }
            Answer::Late(Duration::from_secs(delay), Box::new(store.answer(seen)))
        });
        let mut leader = Controller::start(server, None, "first");
        leader.leads().await;
        let adapted_at = Instant::now() + Duration::from_secs(30);
        for _ in 0..1000 {
            let Role::Leader {
                until: Some(until), ..
            } = leader.role()
            else {
                panic!("{:?}", leader.role());
            };
            // The deadline needs a few attempts to adapt to the delays.
            assert!(
                Instant::now() < until.max(adapted_at),
                "{read_seconds} {write_seconds}"
            );
            assert!(until < *expiry.borrow(), "{read_seconds} {write_seconds}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failed_check_is_repeated_soon_whatever_retry_after_says() {
    let times = Arc::new(Mutex::new(Vec::new()));
    let checks = times.clone();
    let (server, _) = fake::server(move |_, request| {
        if request.contains("/deployments/") {
            return status(404, "not found");
        }
        checks.lock().unwrap().push(Instant::now());
        Answer::TooManyRequests(8)
    });
    let _controller = Controller::start(server, None, "first");
    seconds(30).await;
    let times = times.lock().unwrap();
    let pauses: Vec<Duration> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!((30..=65).contains(&pauses.len()), "{pauses:?}");
    assert!(pauses[0] <= Duration::from_millis(50), "{pauses:?}");
    assert!(pauses.iter().all(|pause| *pause <= INTERVAL), "{pauses:?}");
}
