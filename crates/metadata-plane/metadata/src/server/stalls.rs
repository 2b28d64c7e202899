//! Measures how often this process stalls, and derives its *patience*: the extra time that it waits for other servers.
//!
//! On overloaded machines, each server misses its timeouts again and again. Replacing the leader does not help then,
//! because its successor stalls as well, and each election stops all writes. A server that stalls therefore waits
//! longer for the others. A healthy server adds nothing, so it replaces a failed leader without delay. Start at
//! [`Stalls::patience`].

use std::collections::VecDeque;
use std::time::Duration;

use abide_clock::Instant;

/// A timer must be at least this late to count as a stall.
const STALL_MIN: Duration = Duration::from_millis(200);
/// How long a stall is remembered.
const MEMORY: Duration = Duration::from_secs(30);
/// The number of recent stalls from which a server is patient. A single stall, such as that of a suspended machine,
/// does not show an overload.
const STALLS_MIN: usize = 2;
/// The patience as a multiple of the length of a stall. Other servers can stall for longer than this one, and one
/// exchange of messages can meet several stalls.
const PATIENCE_PER_STALL: u32 = 4;
const PATIENCE_MAX: Duration = Duration::from_secs(10);

/// The recent stalls of this process: when each has ended, and how long it was.
#[derive(Debug, Default)]
pub(super) struct Stalls(VecDeque<(Instant, Duration)>);

impl Stalls {
    /// Records that a timer has fired `late`. Call it regularly, so that old stalls are forgotten.
    pub(super) fn observe(&mut self, now: Instant, late: Duration) {
        self.0.retain(|(at, _)| now < *at + MEMORY);
        if late >= STALL_MIN {
            self.0.push_back((now, late));
        }
    }

    /// Returns the time to add to each timeout that leads to an election. It is four times the second longest recent
    /// stall, up to [`PATIENCE_MAX`], and zero with fewer than two stalls. For example, stalls of 300 and 900 ms give
    /// 1.2 seconds.
    pub(super) fn patience(&self) -> Duration {
        let mut lengths: Vec<Duration> = self.0.iter().map(|(_, length)| *length).collect();
        lengths.sort_unstable();
        let typical = lengths.iter().nth_back(STALLS_MIN - 1);
        typical.map_or(Duration::ZERO, |length| (*length * PATIENCE_PER_STALL).min(PATIENCE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_stalls_make_a_server_patient() {
        let start = abide_clock::now();
        let mut stalls = Stalls::default();
        let mut patience = |second, late| {
            stalls.observe(start + Duration::from_secs(second), Duration::from_millis(late));
            stalls.patience().as_millis()
        };
        assert_eq!(patience(5, 5000), 0);
        assert_eq!(patience(6, 150), 0);
        assert_eq!(patience(7, 500), 2000);
        assert_eq!(patience(11, 4000), 10_000);
        assert_eq!(patience(36, 0), 2000);
        assert_eq!(patience(38, 0), 0);
    }
}
