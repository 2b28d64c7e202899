//! The settings of a scheduler.

use std::num::NonZeroU32;
use std::time::Duration;

/// The settings of a scheduler. All are greater than zero.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The number of invocations that one lane keeps waiting in memory. Further ones wait on disk.
    pub head_max: usize,
    /// The smallest size of the congestion windows of all partitions together. Each partition gets an equal part,
    /// however slow its commits are.
    pub recent_min: usize,
    /// The number of attempts of one handler that may always wait for the service to begin its response. Each partition
    /// is guaranteed an equal part of this number.
    pub unanswered_min: usize,
    /// The number of waiting calls from which a queue can become overloaded. A queue has the calls of one key, or those
    /// of one handler in one scope. Calls of a handler without a scope are counted for the whole node.
    pub calls_min: usize,
    /// A call is refused if at least `calls_min` calls are in its queue and it would wait longer than this.
    pub call_wait_max: Duration,
    /// A handler counts as failing while this many of its invocations wait for a retry in the partition.
    pub failing_min: usize,
    /// The retries per second that a failing handler gets, in all partitions of this node together.
    pub failing_retries_rate: NonZeroU32,
    /// The number of retries of a failing handler that one partition can start at once.
    pub failing_retries_burst: NonZeroU32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head_max: 256,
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
