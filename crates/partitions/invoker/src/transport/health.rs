//! Tracks the failures of a registered instance of a service. Start at [`Health::is_ejected`].
//!
//! An instance that keeps failing is *ejected*: for a while, the balancer gives its attempts to other instances.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::error::ExchangeError;

/// Consecutive failures after which an instance is ejected. A single one can be the fault of a handler.
const FAILURES_MAX: u32 = 3;
/// The duration of the first ejection, and the maximum duration. Each further ejection without a success in between
/// lasts twice as long.
const EJECTED: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// The recent failures of an instance.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The number of failures since the last success. A failure to connect counts as [`FAILURES_MAX`].
    failures: AtomicU32,
    ejection: Mutex<Ejection>,
}

#[derive(Debug, Default)]
struct Ejection {
    until: Option<Instant>,
    /// Number of ejections since the last success.
    times: u32,
}

impl Health {
    /// Whether the instance gets no attempts at present.
    pub(crate) fn is_ejected(&self, now: Instant) -> bool {
        // Most instances have not failed, and need no lock.
        self.failures.load(Ordering::Relaxed) > 0 && self.ejection.lock().until.is_some_and(|until| now < until)
    }

    pub(crate) fn on_success(&self) {
        if self.failures.load(Ordering::Relaxed) > 0 {
            self.failures.store(0, Ordering::Relaxed);
            *self.ejection.lock() = Ejection::default();
        }
    }

    pub(crate) fn on_error(&self, error: &ExchangeError, now: Instant) {
        let weight = match error {
            // The instance's process has probably ended, so eject it at once.
            ExchangeError::Connect(_) => FAILURES_MAX,
            ExchangeError::Broken(_) | ExchangeError::Refused(_) => 1,
            ExchangeError::Stale(_) | ExchangeError::Function(_) | ExchangeError::IdToken(_) => {
                return;
            }
        };
        self.add_failures(weight, now);
    }

    /// Counts a failure of an instance that has answered with an error status, or not at all.
    pub(crate) fn on_failure(&self, now: Instant) {
        self.add_failures(1, now);
    }

    fn add_failures(&self, weight: u32, now: Instant) {
        let failures = self.failures.fetch_add(weight, Ordering::Relaxed) + weight;
        if failures < FAILURES_MAX {
            return;
        }
        let mut ejection = self.ejection.lock();
        // Attempts that were already running fail together, so failures during an ejection do not prolong it.
        if ejection.until.is_none_or(|until| until <= now) {
            let factor = 1 << ejection.times.min(10);
            ejection.until = Some(now + (EJECTED.0 * factor).min(EJECTED.1));
            ejection.times += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::error::ConnectError;

    fn broken() -> ExchangeError {
        ExchangeError::Broken("reset".to_owned())
    }

    #[test]
    fn an_instance_is_ejected_after_failures_and_for_longer_each_time() {
        let health = Health::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        health.on_error(&broken(), start);
        health.on_error(&broken(), start);
        assert!(!health.is_ejected(start));
        health.on_error(&broken(), start);
        assert!(health.is_ejected(after(1)) && !health.is_ejected(after(2)));
        health.on_error(&broken(), after(2));
        assert!(health.is_ejected(after(5)) && !health.is_ejected(after(6)));
        health.on_success();
        health.on_error(&broken(), after(7));
        assert!(!health.is_ejected(after(7)));
        health.on_error(&ConnectError::Aborted.into(), after(7));
        assert!(health.is_ejected(after(8)) && !health.is_ejected(after(9)));
    }
}
