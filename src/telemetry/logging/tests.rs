use std::sync::Condvar;

use super::format::text as formatted;
use super::*;

/// A sink that can be blocked.
#[derive(Clone, Default)]
struct Sink(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    blocked: bool,
    text: Vec<u8>,
}

impl Sink {
    fn blocked(&self, blocked: bool) {
        self.0.0.lock().unwrap().blocked = blocked;
        self.0.1.notify_all();
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.0.lock().unwrap().text.clone()).unwrap()
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let state = self.0.0.lock().unwrap();
        let mut state = self.0.1.wait_while(state, |state| state.blocked).unwrap();
        state.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

const LONG: Duration = Duration::from_secs(20);

/// What `log` writes at this level.
fn written(format: Format, level: &str, log: impl FnOnce()) -> String {
    let sink = Sink::default();
    let output = Log::start(format, sink.clone()).unwrap();
    let filter = filter(parse_level(level).unwrap());
    tracing::subscriber::with_default(subscriber(output.clone(), filter), log);
    assert!(output.flush(LONG));
    assert_eq!(output.dropped(), 0);
    sink.text()
}

fn json(level: &str, log: impl FnOnce()) -> Vec<serde_json::Value> {
    let text = written(Format::Json, level, log);
    let lines = text.lines().map(serde_json::from_str);
    lines.collect::<Result<_, _>>().unwrap()
}

fn line() -> Line {
    Line {
        at: Timestamp::constant(1_795_458_360, 123_456_789),
        level: Level::INFO,
        file: "core/src/speaker/bgp.rs",
        line: 7,
        subject: Some(("event", "serviceAnnounced".to_owned())),
        msg: "service has IP, announcing".to_owned(),
        error: None,
        fields: vec![
            ("service", "default/nginx".to_owned()),
            ("ips", "192.0.2.1,2001:db8::1".to_owned()),
            ("protocol", "layer2".to_owned()),
        ],
    }
}

fn failed() -> Line {
    Line {
        level: Level::ERROR,
        subject: Some(("op", "watch".to_owned())),
        msg: "cannot list Services".to_owned(),
        error: Some("no \"route\"".to_owned()),
        fields: Vec::new(),
        ..line()
    }
}

#[test]
fn writes_json_like_go_kit() {
    assert_eq!(
        formatted(Format::Json, &line()),
        "{\"caller\":\"speaker/bgp.rs:7\",\"event\":\"serviceAnnounced\",\
         \"ips\":[\"192.0.2.1\",\"2001:db8::1\"],\"level\":\"info\",\
         \"msg\":\"service has IP, announcing\",\"protocol\":\"layer2\",\
         \"service\":\"default/nginx\",\"ts\":\"2026-11-23T18:26:00.123456789Z\"}\n"
    );
    assert_eq!(
        formatted(Format::Json, &failed()),
        "{\"caller\":\"speaker/bgp.rs:7\",\"error\":\"no \\\"route\\\"\",\"level\":\"error\",\
         \"msg\":\"cannot list Services\",\"op\":\"watch\",\"ts\":\"2026-11-23T18:26:00.123456789Z\"}\n"
    );
}

#[test]
fn fields_cannot_overwrite_standard_keys() {
    let line = Line {
        fields: vec![("msg", "other".to_owned())],
        ..line()
    };
    let text = formatted(Format::Json, &line);
    assert!(
        text.contains(r#""msg":"service has IP, announcing""#),
        "{text}"
    );
}

#[test]
fn formats_text_for_terminals() {
    let plain = Format::Terminal { colour: false };
    assert_eq!(
        formatted(plain, &line()),
        "18:26:00.123 INFO  service has IP, announcing service=default/nginx ips=192.0.2.1,2001:db8::1 \
         protocol=layer2 event=serviceAnnounced\n"
    );
    assert_eq!(
        formatted(Format::Terminal { colour: true }, &failed()),
        "\x1b[2m18:26:00.123\x1b[0m \x1b[31mERROR\x1b[0m cannot list Services: \x1b[31mno \"route\"\x1b[0m \
         \x1b[2mop=\x1b[0mwatch\n"
    );
}

#[test]
fn escapes_control_characters_on_terminals() {
    let line = Line {
        msg: "a\x1b]0;b\x07\nc".to_owned(),
        ..line()
    };
    let text = formatted(Format::Terminal { colour: false }, &line);
    assert!(text.contains(r"a\u{1b}]0;b\u{7}\nc"), "{text}");
    assert_eq!(text.matches('\n').count(), 1);
}

#[test]
fn writes_events_of_tracing() {
    let addresses = ["192.0.2.1", "2001:db8::1"].join(", ");
    let begin = line!();
    let lines = json("all", || {
        tracing::info!(event = "x", ips = addresses, count = 2, "{} {}", "a", "b");
        tracing::error!(op = "y", error = %std::fmt::Error, none = None::<&str>, "z");
    });
    assert_eq!(lines[0]["event"], "x");
    assert_eq!(
        lines[0]["ips"],
        serde_json::json!(["192.0.2.1", "2001:db8::1"])
    );
    assert_eq!(lines[0]["count"], "2");
    assert_eq!(lines[0]["msg"], "a b");
    assert_eq!(
        lines[0]["caller"],
        format!("telemetry/logging/tests.rs:{}", begin + 2)
    );
    assert_eq!(lines[1]["op"], "y");
    assert_eq!(lines[1]["error"], std::fmt::Error.to_string());
    assert_eq!(lines[1].get("none"), None);
}

#[test]
fn filters_by_level() {
    for (level, want) in [
        ("all", "debug info warn error"),
        ("debug", "debug info warn error"),
        ("info", "info warn error"),
        ("warn", "warn error"),
        ("error", "error"),
        ("none", ""),
    ] {
        let lines = json(level, || {
            tracing::debug!(event = "x");
            tracing::info!(event = "x");
            tracing::warn!(event = "x");
            tracing::error!(event = "x");
        });
        let levels: Vec<&str> = lines
            .iter()
            .map(|line| line["level"].as_str().unwrap())
            .collect();
        assert_eq!(levels.join(" "), want, "{level}");
    }
    assert_eq!(
        parse_level("loud").unwrap_err().to_string(),
        "unknown log level \"loud\": must be all, debug, info, warn, error or none"
    );
}

#[test]
fn logs_only_warnings_of_libraries_and_no_repetitions() {
    let log = || {
        tracing::info!(target: "tower", "not this");
        tracing::error!(target: "kube_client::client", "nor this");
        for _ in 0..3 {
            tracing::warn!(target: "tower", error = "refused", attempt = 3, "watch {}", "ended");
        }
        tracing::error!(target: "hyper", "broken");
    };
    let lines = json("all", log);
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert_eq!(lines[0]["op"], "tower");
    assert_eq!(lines[0]["level"], "warn");
    assert_eq!(lines[0]["msg"], "watch ended");
    assert_eq!(lines[0]["error"], "refused");
    assert_eq!(lines[0]["attempt"], "3");
    assert_eq!(lines[1]["level"], "error");
    assert_eq!(lines[1]["msg"], "broken");
    assert_eq!(json("error", log).len(), 1);
}

#[test]
fn drops_and_counts_lines_when_stdout_blocks() {
    let sink = Sink::default();
    let log = Log::start(Format::Json, sink.clone()).unwrap();
    let _guard =
        tracing::subscriber::set_default(subscriber(log.clone(), filter(LevelFilter::INFO)));
    sink.blocked(true);
    let many = 3 * QUEUE;
    for n in 0..many {
        tracing::info!(event = "x", "{n}");
    }
    let lost = log.dropped();
    assert!(lost > 0);
    assert!(!log.flush(Duration::from_millis(20)));
    sink.blocked(false);
    assert!(log.flush(LONG));
    tracing::info!(event = "x", "last");
    assert!(log.flush(LONG));

    let mut written = 0;
    let mut reported = 0;
    for line in sink.text().lines() {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        if line["event"] == "logLinesDropped" {
            reported += line["count"].as_str().unwrap().parse::<u64>().unwrap();
        } else {
            written += 1;
        }
    }
    assert_eq!(reported, lost);
    assert_eq!(written + lost, u64::try_from(many).unwrap() + 1);
}
