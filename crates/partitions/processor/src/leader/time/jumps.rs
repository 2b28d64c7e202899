//! Notices when the time of day jumps relative to the monotonic clock, for example after a suspended machine or a
//! corrected clock.
//!
//! Parts of the leader convert dates to instants of the monotonic clock, and must convert them again after a jump.
//! Start at [`Jumps::has_jumped`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::Timestamp;

/// The smallest difference that counts as a jump. A smaller one can be just the time between reading the two clocks.
const JUMP_MIN: Duration = Duration::from_millis(100);

/// The same moment on both clocks, as of the last jump.
#[derive(Default)]
pub(crate) struct Jumps(Option<(Instant, Timestamp)>);

impl Jumps {
    /// Whether the time of day has jumped since the last call that returned `true`. The first call always returns
    /// `true`. `now` and `time` are the same moment on the two clocks.
    pub(crate) fn has_jumped(&mut self, now: Instant, time: Timestamp) -> bool {
        let expected = self.0.map(|(then, time)| time.plus(now - then));
        if expected.is_some_and(|expected| time.since(expected).max(expected.since(time)) < JUMP_MIN) {
            return false;
        }
        self.0 = Some((now, time));
        true
    }
}
