//! Notices when the time of day moves against the monotonic clock, as after a suspended machine or a corrected clock.
//!
//! Parts of the leader turn dates into instants, and have to do so again then. Start at [`Jumps::has_jumped`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::Timestamp;

/// A smaller difference can be the time between the readings of the two clocks.
const JUMP_MIN: Duration = Duration::from_millis(100);

/// The same moment on both clocks, as of the last jump.
#[derive(Default)]
pub(crate) struct Jumps(Option<(Instant, Timestamp)>);

impl Jumps {
    /// Whether the time of day has jumped since the last call that said so. `now` and `time` are the same moment.
    pub(crate) fn has_jumped(&mut self, now: Instant, time: Timestamp) -> bool {
        let expected = self.0.map(|(then, time)| time.plus(now - then));
        if expected.is_some_and(|expected| time.since(expected).max(expected.since(time)) < JUMP_MIN) {
            return false;
        }
        self.0 = Some((now, time));
        true
    }
}
