//! The timer of the memberlist thread, which expires ten times a second for the heartbeats.
//!
//! Tokio's timer would wake the thread twice more for each deadline: when it is registered, and when it moves down the timer wheel.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::{Duration, Instant};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::unix::AsyncFd;

use crate::net::sys::register_for_reading;

pub(super) struct Timer {
    timer: TimerFd,
    /// A duplicate, because Tokio cannot register a [`TimerFd`].
    expirations: AsyncFd<OwnedFd>,
    armed_for: Option<Instant>,
}

impl Timer {
    pub(super) fn new() -> io::Result<Self> {
        let timer = TimerFd::new(
            ClockId::CLOCK_MONOTONIC,
            TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC,
        )?;
        let expirations = register_for_reading(timer.as_fd().try_clone_to_owned()?)?;
        Ok(Self {
            timer,
            expirations,
            armed_for: None,
        })
    }

    /// Can be cancelled. The next call may then complete early.
    pub(super) async fn sleep_until(&mut self, deadline: Option<Instant>) {
        let Some(at) = deadline else {
            return std::future::pending().await;
        };
        if self.armed_for.replace(at) != deadline {
            // A delay of zero would disarm the timer.
            let delay = at
                .saturating_duration_since(Instant::now())
                .max(Duration::from_nanos(1));
            self.timer
                .set(
                    Expiration::OneShot(delay.into()),
                    TimerSetTimeFlags::empty(),
                )
                .expect("the timer and its delay are valid");
        }
        // The timer is never read: epoll reports each expiration, because Tokio uses it edge-triggered.
        if let Ok(mut expired) = self.expirations.readable().await {
            expired.clear_ready();
        }
        self.armed_for = None;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn expires_for_an_earlier_a_repeated_and_a_past_deadline() {
        let mut timer = Timer::new().unwrap();
        let start = Instant::now();
        let cancelled = timer
            .sleep_until(Some(start + Duration::from_secs(3600)))
            .now_or_never();
        assert!(cancelled.is_none());
        for milliseconds in [20, 20, 0, 40] {
            let deadline = start + Duration::from_millis(milliseconds);
            tokio::time::timeout(Duration::from_secs(60), timer.sleep_until(Some(deadline)))
                .await
                .unwrap();
            assert!(Instant::now() >= deadline);
        }
    }
}
