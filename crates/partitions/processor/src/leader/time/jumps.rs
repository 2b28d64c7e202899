//! Notices when the time of day moves against the monotonic clock, as after a suspended machine or a corrected clock.
//!
//! Parts of the leader turn dates into instants, and have to do so again then. Start at [`Jumps::follow`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::Timestamp;

use crate::leader::deadlines::Deadline;
use crate::leader::state::LeaderState;

/// A smaller difference can be the time between the readings of the two clocks.
const JUMP_MIN: Duration = Duration::from_millis(100);

/// The same moment on both clocks, as of the last jump.
#[derive(Default)]
pub(crate) struct Jumps(Option<(Instant, Timestamp)>);

impl Jumps {
    /// Corrects the instants of dates after a jump. `now` and `time` are the same moment.
    pub(crate) fn follow(&mut self, state: &mut LeaderState<'_>, now: Instant, time: Timestamp) {
        let expected = self.0.map(|(then, time)| time.plus(now - then));
        if expected
            .is_some_and(|expected| time.since(expected).max(expected.since(time)) < JUMP_MIN)
        {
            return;
        }
        self.0 = Some((now, time));
        state.attempts.scheduler.set_time(now, time);
        state.deadlines.touch(Deadline::Attempts);
    }
}
