//! Watches with objects and lines that cannot be decoded.

use super::*;

fn with_invalid_port(name: &str, version: u32) -> Value {
    let mut service = service(name, version);
    service["spec"]["ports"] = json!([{"port": "http"}]);
    service
}

#[tokio::test(start_paused = true)]
async fn object_is_reported_until_it_is_corrected_or_deleted() {
    let (lines, watch) = stream(&[]);
    let listed = ["a", "b", "c"].map(|name| with_invalid_port(name, 1));
    let (sender, mut reports) = mpsc::channel(1);
    let _running = run(
        vec![list(9, &listed, ""), watch, list(20, &[], "")],
        |tasks| {
            tasks.spawn(tasks.server.undecodable.send(sender));
            tasks.watch_load_balancers();
        },
    );
    let mut reported = async || {
        let report = timeout(Duration::from_secs(10), reports.recv()).await;
        let Ok(Some(Change::Undecodable(objects))) = report else {
            panic!("{report:?}");
        };
        objects
            .iter()
            .map(|object| object.about.key.name())
            .collect::<String>()
    };
    assert_eq!(reported().await, "abc");
    for (kind, object, expected) in [
        ("MODIFIED", service("a", 10), "bc"),
        ("DELETED", with_invalid_port("b", 11), "c"),
        ("ADDED", with_invalid_port("d", 12), "cd"),
        ("ERROR", json!({"code": 410}), ""),
    ] {
        let line = json!({"type": kind, "object": object});
        lines.send(format!("{line}\n")).unwrap();
        assert_eq!(reported().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn line_that_is_no_event_is_followed_by_a_list() {
    let (_open, watch) = stream(&[("RENAMED", service("a", 10))]);
    let answers = vec![list(9, &[], ""), watch, list(10, &[service("a", 10)], "")];
    let mut running = watch_services(answers);
    running
        .expect(&["Synced(Services)", "ServicesOutdated", "a@10"])
        .await;
    assert_eq!(running.log(), ["apiRequest"]);
}

#[tokio::test(start_paused = true)]
async fn watch_that_ends_within_a_line_is_resumed() {
    let (lines, watch) = stream(&[]);
    lines
        .send(r#"{"type": "ADDED", "object": {"meta"#.to_owned())
        .unwrap();
    drop(lines);
    let (_open, resumed) = stream(&[("ADDED", service("a", 10))]);
    let mut running = watch_services(vec![list(9, &[], ""), watch, resumed]);
    running.expect(&["Synced(Services)", "a@10"]).await;
    assert!(running.log().is_empty());
}
