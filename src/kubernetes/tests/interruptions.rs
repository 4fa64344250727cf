//! When a watch lists again, and how a list survives a busy API server.

use super::super::fake::RESET;
use super::*;

const DELAY: Duration = Duration::from_secs(7);

const CHECK: &str = "GET /api/v1/services limit=1";

/// A speaker whose watch has lasted for a while and has got a bookmark with the version 40. Then its connection breaks.
async fn interrupted_speaker(later: Vec<Answer>) -> Running {
    let bookmark =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"resourceVersion": "40"}});
    let (connection, watch) = stream(&[("BOOKMARK", bookmark)]);
    let answers = [list(9, &[service("a", 1)], ""), watch];
    let mut running = watch_as_speaker(DELAY, answers.into_iter().chain(later).collect());
    running.expect(&["a@1", "Synced(Services)"]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    running.requests.lock().unwrap().clear();
    connection.send(RESET.to_owned()).unwrap();
    running
}

#[tokio::test(start_paused = true)]
async fn speaker_lists_after_a_short_gap_only_if_the_resource_version_is_lower() {
    for (check, is_listed) in [
        (list(40, &[], "more"), false),
        (list(100, &[], ""), false),
        (list(39, &[], ""), true),
        (error(403, "forbidden"), true),
    ] {
        let running = interrupted_speaker(vec![quiet_watch(), check]).await;
        tokio::time::sleep(DELAY + Duration::from_secs(1)).await;
        let requests = running.requests();
        assert!(requests[0].ends_with("resourceVersion=40"), "{requests:?}");
        assert_eq!(requests[1], CHECK);
        assert_eq!(requests.len(), 2 + usize::from(is_listed), "{requests:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn throttled_check_is_repeated_while_the_watch_reports_changes() {
    let (events, resumed) = stream(&[]);
    let throttled = || Answer::TooManyRequests(10);
    // Neither does a throttled watch request make the gap a long one.
    let answers = vec![
        throttled(),
        throttled(),
        resumed,
        throttled(),
        list(41, &[], ""),
    ];
    let mut running = interrupted_speaker(answers).await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    let event = json!({"type": "ADDED", "object": service("b", 41)});
    events.send(format!("{event}\n")).unwrap();
    running.expect(&["b@41"]).await;
    assert_eq!(running.requests().len(), 3);
    tokio::time::sleep(Duration::from_secs(30)).await;
    let mut requests = running.requests();
    requests.retain(|request| !request.contains("watch=true"));
    assert_eq!(requests, [CHECK; 3]);
}

#[tokio::test(start_paused = true)]
async fn short_gap_does_not_cancel_the_list_after_a_long_one() {
    let (connection, resumed) = stream(&[]);
    let answers = vec![Answer::Silence, resumed, quiet_watch(), list(50, &[], "")];
    let mut running = interrupted_speaker(answers).await;
    tokio::time::sleep(Duration::from_secs(33)).await;
    connection.send(RESET.to_owned()).unwrap();
    running.expect(&["-a", "Synced(Services)"]).await;
    assert!(!running.requests().contains(&CHECK.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn watch_that_reaches_its_timeout_is_resumed_without_a_check() {
    let (connection, watch) = stream(&[]);
    let (server, requests) = {
        let answers = Mutex::new(VecDeque::from([list(9, &[], ""), watch, quiet_watch()]));
        server(move |_, _| answers.lock().unwrap().pop_front().unwrap())
    };
    let api = Api::<Service>::all(server.client.clone());
    let watch = Watch::new(&server, api, watch::config().timeout(60));
    let (sender, _changes) = mpsc::channel::<()>(1);
    tokio::spawn(async move { watch.send(&sender, |_, _| {}).await });
    tokio::time::sleep(Duration::from_secs(61)).await;
    drop(connection);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(requests.lock().unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn rejected_page_is_repeated_instead_of_the_list() {
    let start = tokio::time::Instant::now();
    let mut running = watch_services(vec![
        list(9, &[service("a", 1)], "second"),
        Answer::TooManyRequests(3),
        error(500, "etcd"),
        error(503, "unavailable"),
        list(9, &[service("b", 1)], ""),
    ]);
    running.expect(&["a@1", "b@1", "Synced(Services)"]).await;
    let page = "GET /api/v1/services limit=250 continue=second";
    assert_eq!(running.requests()[1..5], [page; 4]);
    assert!(start.elapsed() >= Duration::from_secs(3), "Retry-After");
}

#[tokio::test(start_paused = true)]
async fn list_starts_again_when_a_page_has_been_repeated_ten_times() {
    let failures = (0..11).map(|_| error(500, "etcd"));
    let answers = [list(9, &[service("a", 1)], "second")]
        .into_iter()
        .chain(failures)
        .chain([list(10, &[], "")]);
    let mut running = watch_services(answers.collect());
    running.expect(&["a@1", "-a", "Synced(Services)"]).await;
    let requests = running.requests();
    assert!(requests[1..12].iter().all(|page| page.ends_with("second")));
    assert_eq!(requests[12], requests[0]);
}

fn late(seconds: u64, answer: Answer) -> Answer {
    Answer::Late(Duration::from_secs(seconds), Box::new(answer))
}

fn second_page() -> Answer {
    list(9, &[service("b", 1)], "")
}

#[tokio::test(start_paused = true)]
async fn page_is_repeated_after_a_short_outage_and_after_a_long_rejection() {
    let reset = || Answer::ConnectionRefused;
    for pages in [
        vec![reset(), reset(), reset(), second_page()],
        vec![late(2, reset()), late(2, second_page())],
        vec![error(502, "no backend"), late(4, second_page())],
        vec![late(20, error(500, "etcd")), late(20, second_page())],
        vec![Answer::TooManyRequests(20), reset(), second_page()],
    ] {
        let first = list(9, &[service("a", 1)], "second");
        let mut running = watch_services([first].into_iter().chain(pages).collect());
        running.expect(&["a@1", "b@1", "Synced(Services)"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn list_starts_again_if_etcd_may_have_been_restored_between_two_pages() {
    let reset = || Answer::ConnectionRefused;
    for pages in [
        vec![Answer::Silence],
        vec![late(6, reset())],
        vec![late(6, error(504, "timeout"))],
        vec![late(2, reset()), late(3, reset())],
        vec![late(3, reset()), late(3, second_page())],
        vec![reset(), Answer::TooManyRequests(8)],
    ] {
        let (first, next_list) = (list(9, &[service("a", 1)], "second"), 1 + pages.len());
        let restored = list(5, &[service("c", 1)], "");
        let answers = [first].into_iter().chain(pages).chain([restored]);
        let mut running = watch_services(answers.collect());
        running
            .expect(&["a@1", "c@1", "-a", "Synced(Services)"])
            .await;
        let requests = running.requests();
        assert_eq!(requests[next_list], requests[0]);
    }
}

/// A speaker's watch of Services, on an API server that ends each watch with an empty body while `is_ailing` is set. Each list returns
/// a newer version of one Service.
fn speaker_with_empty_watches(is_ailing: &Arc<AtomicBool>, lifetime: Duration) -> Running {
    let (is_ailing, log) = (is_ailing.clone(), Log::default());
    let (mut server, requests) = server(move |number, request| {
        if !request.contains("watch=true") {
            let version = u32::try_from(number).unwrap() + 1;
            return list(version, &[service("a", version)], "");
        }
        let (connection, watch) = stream(&[]);
        if !is_ailing.load(Ordering::Relaxed) {
            tokio::spawn(async move {
                tokio::time::sleep(lifetime).await;
                drop(connection);
            });
        }
        watch
    });
    server.list_delay = Some(DELAY);
    let (sender, changes) = mpsc::channel(64);
    Tasks { server, sender }.watch_load_balancers();
    Running {
        changes,
        requests,
        log,
    }
}

#[tokio::test(start_paused = true)]
async fn watch_that_ends_at_once_is_repeated_with_backoff_and_lists_report_the_changes() {
    let mut running = speaker_with_empty_watches(&Arc::new(true.into()), Duration::MAX);
    running.expect(&["a@1", "Synced(Services)"]).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let requests = running.requests();
    assert!((8..=16).contains(&requests.len()), "{requests:?}");
    assert_eq!(running.log(), ["apiRequest"]);

    let start = tokio::time::Instant::now();
    for _ in 0..5 {
        assert!(running.next().await.starts_with("a@"));
        running.expect(&["Synced(Services)"]).await;
    }
    assert!(start.elapsed() < Duration::from_secs(200));
    assert!(running.requests().len() < 40, "{:?}", running.requests());
}

#[tokio::test(start_paused = true)]
async fn healthy_watch_is_resumed_at_once_and_resets_the_backoff() {
    let is_ailing = Arc::new(AtomicBool::new(true));
    let running = speaker_with_empty_watches(&is_ailing, Duration::from_secs(100));
    let watches = || {
        let mut requests = running.requests();
        requests.retain(|request| request.contains("watch=true"));
        requests.len()
    };
    let next_watch = async || {
        let before = watches();
        while watches() == before {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::sleep(Duration::from_secs(60)).await;
    is_ailing.store(false, Ordering::Relaxed);
    // The list after the last long gap replaces one more watch.
    tokio::time::sleep(Duration::from_secs(50)).await;
    next_watch().await;

    let start = tokio::time::Instant::now();
    is_ailing.store(true, Ordering::Relaxed);
    next_watch().await;
    assert!(start.elapsed() < Duration::from_millis(100_020));
    next_watch().await;
    assert!(start.elapsed() < Duration::from_millis(100_250));
}
