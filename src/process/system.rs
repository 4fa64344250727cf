//! The time of day, random numbers and heap memory. The simulated cluster replaces the first two, so that it repeats exactly.

use jiff::Timestamp;
use rand::distr::uniform::{SampleRange, SampleUniform};

/// The time of day.
pub(crate) fn time() -> Timestamp {
    if let Some(time) = simulated::time() {
        return time;
    }
    Timestamp::now()
}

/// A random number, for example for the jitter of a backoff.
pub(crate) fn random<T: SampleUniform>(range: impl SampleRange<T>) -> T {
    let range = match simulated::random(range) {
        Ok(number) => return number,
        Err(range) => range,
    };
    rand::random_range(range)
}

/// Has large allocations return to the system as soon as they are freed.
///
/// glibc starts that way, but raises its threshold to the size of each large block that is freed. The lists of a failover with 10,000 IPs
/// would then come from the heap, where they leave about 5 MiB of resident gaps. Setting the threshold turns that adjustment off.
pub(crate) fn fix_mmap_threshold() {
    #[cfg(target_env = "gnu")]
    {
        /// glibc's initial value.
        const THRESHOLD: libc::c_int = 128 << 10;

        #[expect(unsafe_code, reason = "mallopt has no safe wrapper")]
        // SAFETY: mallopt takes no pointer, and this parameter only decides where later allocations come from.
        let _ = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, THRESHOLD) };
    }
}

/// Returns free heap memory to the system after a burst of work.
///
/// Reading or writing 10,000 objects leaves tens of megabytes of free but resident heap behind, which glibc returns only when asked. Other allocators
/// (musl's) return it by themselves.
pub(crate) fn release_memory() {
    #[cfg(target_env = "gnu")]
    {
        #[expect(unsafe_code, reason = "malloc_trim has no safe wrapper")]
        // SAFETY: malloc_trim takes no pointer, may be called from any thread at any time, and only returns pages
        // that hold no allocation.
        let _ = unsafe { libc::malloc_trim(0) };
    }
}

pub mod simulated {
    use std::cell::RefCell;

    use jiff::Timestamp;
    use rand::distr::uniform::{SampleRange, SampleUniform};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use tokio::time::Instant;

    thread_local! {
        static SOURCES: RefCell<Option<(Instant, StdRng)>> = const { RefCell::new(None) };
    }

    /// From now on, this thread's time of day follows Tokio's clock, and its random numbers depend on `seed`.
    pub fn begin(seed: u64) {
        SOURCES.set(Some((Instant::now(), StdRng::seed_from_u64(seed))));
    }

    pub fn end() {
        SOURCES.set(None);
    }

    pub(super) fn time() -> Option<Timestamp> {
        const START: Timestamp = Timestamp::constant(1_780_272_000, 0);
        SOURCES.with_borrow(|sources| {
            let (begun, _) = sources.as_ref()?;
            Some(START + begun.elapsed())
        })
    }

    pub(super) fn random<T: SampleUniform, R: SampleRange<T>>(range: R) -> Result<T, R> {
        SOURCES.with_borrow_mut(|sources| match sources {
            Some((_, source)) => Ok(source.random_range(range)),
            None => Err(range),
        })
    }
}
