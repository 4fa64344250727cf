//! Collects the log lines of a test.

#![allow(dead_code, reason = "no test uses everything")]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Once, Weak};
use std::thread::{self, ThreadId};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

/// `level`, `message`, `event` or `op`, and the other fields.
pub(crate) type Line = BTreeMap<&'static str, String>;

type Lines = Mutex<Vec<Line>>;

/// Collects lines until it is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Log(Arc<Lines>);

/// The threads whose lines a [`Log`] collects.
enum Scope {
    All,
    Thread(ThreadId),
    NetworkNamespace(PathBuf),
}

impl Scope {
    fn has_current_thread(&self) -> bool {
        match self {
            Self::All => true,
            Self::Thread(thread) => *thread == thread::current().id(),
            Self::NetworkNamespace(namespace) => *namespace == network_namespace(),
        }
    }
}

fn network_namespace() -> PathBuf {
    std::fs::read_link("/proc/thread-self/ns/net").unwrap()
}

static LOGS: Mutex<Vec<(Scope, Weak<Lines>)>> = Mutex::new(Vec::new());

impl Default for Log {
    /// The lines of this thread.
    fn default() -> Self {
        Self::of(Scope::Thread(thread::current().id()))
    }
}

impl Log {
    pub(crate) fn of_all_threads() -> Self {
        Self::of(Scope::All)
    }

    /// The lines of all threads in the network namespace of this one. Tests that run in parallel have different namespaces.
    pub(crate) fn of_network_namespace() -> Self {
        Self::of(Scope::NetworkNamespace(network_namespace()))
    }

    fn of(scope: Scope) -> Self {
        static INSTALL: Once = Once::new();
        // Not one for each thread: tracing would disable a call site for all if another thread reaches it first.
        INSTALL.call_once(|| {
            tracing::subscriber::set_global_default(Collector).unwrap();
            // Another thread may have reached a call site in between.
            tracing::callsite::rebuild_interest_cache();
        });
        let lines = Arc::default();
        LOGS.lock().unwrap().push((scope, Arc::downgrade(&lines)));
        Self(lines)
    }

    /// The lines since the last call.
    pub(crate) fn take(&self) -> Vec<Line> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Removes and returns a line with this `event` or `op` that has `value` in one of its fields; `""`: any.
    pub(crate) fn find(&self, name: &str, value: &str) -> Option<Line> {
        let mut lines = self.0.lock().unwrap();
        let is_wanted = |line: &Line| {
            self::name(line) == name
                && (value.is_empty() || line.values().any(|field| field == value))
        };
        let index = lines.iter().position(is_wanted)?;
        Some(lines.remove(index))
    }

    /// The `event` or `op` of each line since the last call.
    pub(crate) fn take_names(&self) -> Vec<String> {
        self.take()
            .iter()
            .map(|line| name(line).to_owned())
            .collect()
    }
}

/// The `event` or `op` of a line.
pub(crate) fn name(line: &Line) -> &str {
    let name = line.get("event").or_else(|| line.get("op"));
    name.unwrap_or_else(|| panic!("neither event nor op: {line:?}"))
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("ferrolb")
    }

    fn event(&self, event: &Event<'_>) {
        let level = event.metadata().level().as_str().to_ascii_lowercase();
        let mut fields = Fields(Line::from([("level", level)]));
        event.record(&mut fields);
        LOGS.lock().unwrap().retain(|(scope, lines)| {
            let lines = lines.upgrade();
            if let Some(lines) = &lines
                && scope.has_current_thread()
            {
                lines.lock().unwrap().push(fields.0.clone());
            }
            lines.is_some()
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Fields(Line);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }
}
