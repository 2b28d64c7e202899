//! Limits the bytes per second that several transfers move together. Start at [`Bandwidth::spend`].

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use abide_clock::Instant;

/// A transfer may run ahead of the rate by this much. It thus makes up for time in which it did something else, such as
/// writing the last piece.
const CREDIT: Duration = Duration::from_millis(250);

/// A limit on bytes per second that transfers share. A transfer moves a piece of its data first and waits afterwards,
/// so it need not know the size in advance.
#[derive(Debug)]
pub struct Bandwidth {
    bytes_per_second: u64,
    /// When all pieces so far would have been moved at exactly the rate.
    paid_at: Mutex<Option<Instant>>,
}

impl Bandwidth {
    /// Creates a limit of `bytes_per_second`. Zero counts as one.
    pub fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), paid_at: Mutex::new(None) }
    }

    /// Counts a piece that was moved, and returns the time at which its transfer may move the next one. For example, at
    /// 1,000 bytes a second, a first piece of 1,000 bytes waits for 750 ms: one second less the credit.
    pub fn spend(&self, bytes: u64, now: Instant) -> Instant {
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let mut paid_at = self.paid_at.lock().unwrap_or_else(PoisonError::into_inner);
        let begins = paid_at.filter(|at| now < *at).unwrap_or(now);
        *paid_at = Some(begins + cost);
        now + (begins + cost - now).saturating_sub(CREDIT)
    }

    /// The time since all pieces so far would have been moved at exactly the rate. Zero while that moment is in the
    /// future, and `None` before the first piece.
    pub fn idle_for(&self, now: Instant) -> Option<Duration> {
        let paid_at = self.paid_at.lock().unwrap_or_else(PoisonError::into_inner);
        paid_at.map(|at| now.saturating_duration_since(at))
    }

    /// Counts a piece, and waits until its transfer may move the next one.
    pub async fn pay(&self, bytes: u64) {
        let now = abide_clock::now();
        let next = self.spend(bytes, now);
        if now < next {
            abide_clock::sleep_until(next).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_rate_and_save_up_only_the_credit() {
        let bandwidth = Bandwidth::new(1000);
        let start = abide_clock::now();
        let waits = |bytes, at| {
            let now = start + Duration::from_millis(at);
            (bandwidth.spend(bytes, now) - now).as_millis()
        };
        assert_eq!([250, 500, 500].map(|bytes| waits(bytes, 0)), [0, 500, 1000]);
        assert_eq!(waits(500, 1000), 500);
        assert_eq!(waits(1000, 60_000), 750);
    }
}
