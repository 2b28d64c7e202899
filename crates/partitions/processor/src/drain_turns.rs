//! Lets the saturated leaders of a node drain their backlogs one after the other.
//!
//! A record costs much more than a command in it, and the rows of few partitions stay in the cache. A leader with a long backlog
//! therefore books a turn, and leaves the backlog alone until then. Start at [`DrainTurns::book`].

use std::ops::Range;
use std::time::Duration;

use abide_clock::Instant;
use parking_lot::Mutex;

/// The length of a turn. Much longer than an attempt, and than the time until a leader has found its pace.
const TURN: Duration = Duration::from_secs(1);
/// The number of threads that one leader can keep busy.
const THREADS_A_LEADER: usize = 4;

/// The turns of a node. One that its leader no longer needs is lost.
#[derive(Debug)]
pub(crate) struct DrainTurns {
    /// For each leader that can drain at the same time, the end of the last booked turn.
    ends: Mutex<Vec<Option<Instant>>>,
}

impl DrainTurns {
    /// The turns of a node with this number of `threads`.
    pub(crate) fn new(threads: usize) -> Self {
        let ends = vec![None; threads.div_ceil(THREADS_A_LEADER)];
        Self { ends: ends.into() }
    }

    /// Takes the next free turn.
    pub(crate) fn book(&self, now: Instant) -> Range<Instant> {
        let mut ends = self.ends.lock();
        let end = ends.iter_mut().min().expect("a node has a thread");
        let start = end.map_or(now, |end| end.max(now));
        start..*end.insert(start + TURN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_follow_each_other_and_a_large_node_has_several_at_once() {
        let now = abide_clock::now();
        let starts = |threads| {
            let turns = DrainTurns::new(threads);
            [now, now, now, now + 9 * TURN].map(|at| turns.book(at).start - now)
        };
        assert_eq!(starts(2), [0, 1, 2, 9].map(|turns| turns * TURN));
        assert_eq!(starts(8), [0, 0, 1, 9].map(|turns| turns * TURN));
    }
}
