//! The log: one JSON object a line as MetalLB 0.12 writes it, or coloured text where stdout is a terminal.
//!
//! All crates log through `tracing`. A line has the field `event` for something that happened, or `op` for an operation that
//! failed. Lines with neither come from libraries.
//!
//! Logging never waits for stdout: one thread writes to it behind a bounded queue. When the queue is full, lines are dropped
//! and counted, and a line after the others says how many.

use std::fmt::Debug;
use std::io::{BufWriter, IsTerminal as _, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use self::repetitions::Repetitions;

mod format;
mod repetitions;

pub use format::Format;

/// Large enough for the burst at startup with 10,000 Services. A full queue takes a few megabytes.
pub const QUEUE: usize = 8192;

/// The most bytes to write with one system call.
const BATCH: usize = 64 * 1024;

/// The log of this process.
static LOG: OnceLock<Log> = OnceLock::new();

/// # Errors
/// `text` is not a value of `--log-level`.
pub fn parse_level(text: &str) -> Result<LevelFilter, String> {
    match text {
        "all" => Ok(LevelFilter::TRACE),
        "debug" => Ok(LevelFilter::DEBUG),
        "info" => Ok(LevelFilter::INFO),
        "warn" => Ok(LevelFilter::WARN),
        "error" => Ok(LevelFilter::ERROR),
        "none" => Ok(LevelFilter::OFF),
        _ => Err(format!(
            "unknown log level {text:?}: must be all, debug, info, warn, error or none"
        )),
    }
}

/// FerroLB's lines from `level` on, and the warnings and errors of libraries.
pub fn filter(level: LevelFilter) -> Targets {
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        .with_target("ferrolb", level)
        // kube also returns the errors that it logs, and the module `kubernetes` logs each once.
        .with_target("kube", LevelFilter::OFF)
}

/// Writes what all threads log from now on.
pub fn init(log: Log, filter: Targets) {
    let log = LOG.get_or_init(|| log);
    // Fails only if this was called before.
    let _ = tracing::subscriber::set_global_default(subscriber(log.clone(), filter));
}

fn subscriber(log: Log, filter: Targets) -> impl Subscriber + Send + Sync {
    tracing_subscriber::registry().with(log.with_filter(filter))
}

/// Number of lines dropped because the queue was full.
pub fn dropped() -> u64 {
    LOG.get().map_or(0, Log::dropped)
}

/// Waits until everything logged so far is written, but no longer than `timeout`.
pub fn flush(timeout: Duration) {
    if let Some(log) = LOG.get() {
        log.flush(timeout);
    }
}

/// Writes lines to a sink. Clones share it.
#[derive(Debug, Clone)]
pub struct Log {
    queue: Arc<Mutex<Queue>>,
    /// Notified when there are new lines, and when all are written.
    changed: Arc<Condvar>,
}

#[derive(Debug, Default)]
struct Queue {
    lines: Vec<Line>,
    /// Whether the thread writes lines that it has taken.
    is_writing: bool,
    dropped: u64,
    repetitions: Repetitions,
}

#[derive(Debug)]
struct Line {
    at: Timestamp,
    level: Level,
    file: &'static str,
    line: u32,
    /// `event` or `op`, and its value.
    subject: Option<(&'static str, String)>,
    msg: String,
    error: Option<String>,
    fields: Vec<(&'static str, String)>,
}

impl Log {
    pub fn on_stdout() -> std::io::Result<Self> {
        let stdout = std::io::stdout();
        let format = if stdout.is_terminal() {
            Format::text(&stdout)
        } else {
            Format::Json
        };
        Self::start(format, stdout)
    }

    pub fn start(format: Format, sink: impl Write + Send + 'static) -> std::io::Result<Self> {
        let log = Self {
            queue: Arc::default(),
            changed: Arc::default(),
        };
        let writer = log.clone();
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || writer.write_lines(format, sink))?;
        Ok(log)
    }

    fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// Returns whether everything was written in time.
    fn flush(&self, timeout: Duration) -> bool {
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
        let queue = self.lock();
        let waited = self.changed.wait_timeout_while(queue, timeout, is_busy);
        let (_queue, result) = waited.unwrap_or_else(PoisonError::into_inner);
        !result.timed_out()
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The writing thread.
    fn write_lines(&self, format: Format, sink: impl Write) {
        // A closed stdout must not stop the process, so errors are ignored.
        let mut sink = BufWriter::with_capacity(BATCH, sink);
        let mut reported = 0;
        loop {
            let has_none = |queue: &mut Queue| queue.lines.is_empty();
            let queue = self.changed.wait_while(self.lock(), has_none);
            let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
            queue.is_writing = true;
            let mut lines = std::mem::take(&mut queue.lines);
            if queue.dropped > reported {
                lines.push(lines_dropped(queue.dropped - reported));
                reported = queue.dropped;
            }
            drop(queue);
            for line in lines {
                let _ = sink.write_all(format::text(format, &line).as_bytes());
            }
            let _ = sink.flush();
            self.lock().is_writing = false;
            self.changed.notify_all();
        }
    }
}

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let metadata = event.metadata();
        let mut line = Line {
            at: Timestamp::now(),
            level: *metadata.level(),
            file: metadata.file().unwrap_or_default(),
            line: metadata.line().unwrap_or_default(),
            subject: None,
            msg: String::new(),
            error: None,
            fields: Vec::new(),
        };
        event.record(&mut line);
        let mut queue = self.lock();
        if line.subject.is_none() {
            line.subject = Some(("op", metadata.target().to_owned()));
            let text = format!("{} {} {:?}", metadata.target(), line.msg, line.error);
            match queue.repetitions.add(text, Instant::now()) {
                None => return,
                Some(0) => {}
                Some(repeated) => line.fields.push(("repeated", repeated.to_string())),
            }
        }
        if queue.lines.len() < QUEUE {
            queue.lines.push(line);
            self.changed.notify_all();
        } else {
            queue.dropped += 1;
        }
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.to_owned());
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        let causes = std::iter::successors(Some(value), |error| error.source());
        let texts: Vec<String> = causes.map(ToString::to_string).collect();
        self.add(field, texts.join(": "));
    }
}

impl Line {
    fn add(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => self.msg = value,
            "error" | "err" => self.error = Some(value),
            name @ ("event" | "op") => self.subject = Some((name, value)),
            name => self.fields.push((name, value)),
        }
    }
}

fn lines_dropped(count: u64) -> Line {
    Line {
        at: Timestamp::now(),
        level: Level::WARN,
        file: file!(),
        line: line!(),
        subject: Some(("event", "logLinesDropped".to_owned())),
        msg: "stdout was too slow, log lines were dropped".to_owned(),
        error: None,
        fields: vec![("count", count.to_string())],
    }
}

#[cfg(test)]
mod tests;
