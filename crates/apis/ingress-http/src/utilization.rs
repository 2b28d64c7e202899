//! Tells whether this node is busy, so that other nodes should run some of its calls.
//!
//! A node is busy if its threads have worked for more than half of the last second, or if more than half of its slots
//! for attempts are in use. Start at [`Utilization::is_busy`].

use std::time::Duration;

use abide_clock::Instant;

const BUSY_FROM: f64 = 0.5;
/// The shortest time between two readings.
const INTERVAL: Duration = Duration::from_millis(20);
/// The work of the threads is averaged over about this time, so that a short burst stays on its node.
const AVERAGED_OVER: Duration = Duration::from_secs(1);

/// What a node uses at one moment.
pub(crate) struct Reading {
    /// How long a thread of the runtime has worked since the start, on average.
    pub(crate) worked: Duration,
    /// The part of the slots that is in use, from 0 to 1.
    pub(crate) slots: f64,
}

impl Reading {
    /// Reads the threads of the current runtime.
    pub(crate) fn with_slots(slots: f64) -> Self {
        let runtime = tokio::runtime::Handle::current().metrics();
        let worked: Duration =
            (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
        Self { worked: worked.div_f64(runtime.num_workers() as f64), slots }
    }
}

/// The recent readings of a node.
#[derive(Default)]
pub(crate) struct Utilization {
    last: Option<(Instant, Reading)>,
    /// The part of the recent time in which the threads have worked.
    threads: f64,
}

impl Utilization {
    /// Whether the node is busy. Calls `read` if the last reading is too old.
    pub(crate) fn is_busy(&mut self, now: Instant, read: impl FnOnce() -> Reading) -> bool {
        let before = self.last.take_if(|(at, _)| *at + INTERVAL <= now);
        let (_, reading) = self.last.get_or_insert_with(|| (now, read()));
        if let Some((at, before)) = before {
            let part = reading.worked.saturating_sub(before.worked).div_duration_f64(now - at);
            self.threads += (part - self.threads) * (now - at).div_duration_f64(AVERAGED_OVER).min(1.0);
        }
        self.threads.max(reading.slots) > BUSY_FROM
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_work_or_scarce_slots_make_a_node_busy() {
        let mut utilization = Utilization::default();
        let mut now = abide_clock::now();
        let mut worked = Duration::ZERO;
        let mut is_busy_after = |intervals, threads, slots| {
            (0..intervals).fold(false, |_, _| {
                now += INTERVAL;
                worked += INTERVAL.mul_f64(threads);
                utilization.is_busy(now, || Reading { worked, slots })
            })
        };
        assert!(!is_busy_after(500, 0.2, 0.4));
        assert!(!is_busy_after(10, 1.0, 0.0));
        assert!(is_busy_after(40, 1.0, 0.0));
        assert!(!is_busy_after(50, 0.1, 0.0));
        assert!(is_busy_after(1, 0.1, 0.6));
    }
}
