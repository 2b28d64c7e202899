//! The settings of a scheduler.

use std::num::NonZeroU32;
use std::time::Duration;

/// The settings of a scheduler. All are greater than zero.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Invocations of one lane that wait in memory. Further ones wait on disk.
    pub window: usize,
    /// Recent attempts that all partitions together can run, however slow their commits are.
    pub recent_min: usize,
    /// Attempts of one handler, in all partitions together, that can always wait for their service to begin them.
    pub unanswered_min: usize,
    /// Calls of one key, or of one handler on this node, that can wait before they can count as an overload.
    pub calls_min: usize,
    /// Beyond that number, a call is refused if it would wait longer than this.
    pub call_wait_max: Duration,
    /// A handler counts as failing while this many of its invocations back off in the partition.
    pub failing_min: usize,
    /// Retries of a failing handler in a second, in all partitions of this node together.
    pub failing_retries_rate: NonZeroU32,
    /// Those that one partition starts at once.
    pub failing_retries_burst: NonZeroU32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            window: 256,
            recent_min: 256,
            unanswered_min: 512,
            calls_min: 512,
            call_wait_max: Duration::from_secs(30),
            failing_min: 16,
            failing_retries_rate: const { NonZeroU32::new(30).unwrap() },
            failing_retries_burst: const { NonZeroU32::new(64).unwrap() },
        }
    }
}
