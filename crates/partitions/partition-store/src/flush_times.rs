//! Spreads the regular flushes of a node's partitions over their interval, so that they take a steady share of the CPU.
//! Start at [`FlushTimes::after`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::PartitionId;

/// The times of the regular flushes of one partition. An early flush does not shift them. An idle node flushes all
/// partitions at once, so their regular flushes would coincide afterwards.
pub(crate) struct FlushTimes {
    first: Instant,
    interval: Duration,
}

impl FlushTimes {
    pub(crate) fn new(partition: PartitionId, interval: Duration, now: Instant) -> Self {
        // Reversing the bits spreads any number of partitions evenly. Partitions 0, 1, 2 and 3 get the phases 0, 1/2,
        // 1/4 and 3/4.
        let phase = f64::from(partition.0.reverse_bits()) / f64::from(u16::MAX);
        let first = now + interval.mul_f64(1.0 - phase);
        Self { first, interval }
    }

    /// Returns the time of the next regular flush, which is at most one interval after `now`.
    pub(crate) fn after(&self, now: Instant) -> Instant {
        if now < self.first {
            return self.first;
        }
        let intervals = (now - self.first).div_duration_f64(self.interval);
        now + self.interval.mul_f64(1.0 - intervals.fract())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_are_spread_over_every_interval() {
        let start = abide_clock::now();
        let interval = Duration::from_secs(60);
        for elapsed in [0, 7, 1000] {
            let now = start + Duration::from_secs(elapsed);
            let mut quarters = [0; 4];
            for partition in (0..24).map(PartitionId) {
                let wait = FlushTimes::new(partition, interval, start).after(now) - now;
                assert!(!wait.is_zero() && wait <= interval, "{wait:?}");
                let quarter = usize::try_from(wait.as_secs() / 15).expect("it is small");
                quarters[quarter.min(3)] += 1;
            }
            assert!(quarters.iter().all(|count| *count >= 5), "{quarters:?}");
        }
    }
}
