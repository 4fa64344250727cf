//! `process_*`, as Prometheus' client libraries export them.

use procfs::process::{LimitValue, Process};

use super::{Exposition, Type, float, samples};

pub(super) fn collect(out: &mut Exposition) {
    // Values that a restricted /proc does not show are left out, as the Go client does.
    let Ok(process) = Process::myself() else {
        return;
    };
    if let Ok(count) = process.fd_count() {
        samples! { out, &[],
            /// Number of open file descriptors.
            Gauge "process_open_fds" => count;
        }
    }
    if let Ok(limits) = process.limits() {
        samples! { out, &[],
            /// Maximum number of open file descriptors.
            Gauge "process_max_fds" => limit(limits.max_open_files.soft_limit);
            /// Maximum amount of virtual memory available in bytes.
            Gauge "process_virtual_memory_max_bytes" => limit(limits.max_address_space.soft_limit);
        }
    }
    let Ok(stat) = process.stat() else {
        return;
    };
    samples! { out, &[],
        /// Virtual memory size in bytes.
        Gauge "process_virtual_memory_bytes" => stat.vsize;
        /// Resident memory size in bytes.
        Gauge "process_resident_memory_bytes" => stat.rss.saturating_mul(procfs::page_size());
    }
    let seconds = |ticks| float(ticks) / float(procfs::ticks_per_second()).max(1.0);
    if let Ok(boot) = procfs::boot_time_secs() {
        let help = "Start time of the process since unix epoch in seconds.";
        out.family("process_start_time_seconds", Type::Gauge, help)
            .sample(&[], float(boot) + seconds(stat.starttime));
    }
    let help = "Total user and system CPU time spent in seconds.";
    out.family("process_cpu_seconds_total", Type::Counter, help)
        .sample(&[], seconds(stat.utime.saturating_add(stat.stime)));
}

/// The Go client shows an unlimited resource as the largest number of its type.
fn limit(value: LimitValue) -> u64 {
    match value {
        LimitValue::Unlimited => u64::MAX,
        LimitValue::Value(value) => value,
    }
}
