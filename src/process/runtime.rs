//! Builds the Tokio runtimes of long-running components, so that they go on working on a node without a free process ID.
//!
//! `spawn_blocking` panics if the pool has no thread and cannot start one. With at least one thread, it queues the task instead. The pool
//! therefore starts its first thread with the runtime, and never ends an idle one.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// The limit for the threads of a blocking pool. A speaker probes three nodes at once, and name lookups hold up to three threads.
const BLOCKING_THREADS: usize = 6;

/// The blocking pool works in the network namespace of the calling thread.
pub(crate) fn build(builder: &mut Builder) -> io::Result<Runtime> {
    let runtime = builder
        .max_blocking_threads(BLOCKING_THREADS)
        .thread_keep_alive(Duration::MAX)
        .enable_all()
        .build()?;
    drop(runtime.spawn_blocking(|| ()));
    Ok(runtime)
}
