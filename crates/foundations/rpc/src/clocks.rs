//! Reads the clock of a peer and measures the round trip to it.
//!
//! A hello and a pong end with the sender's clock and its agreed time: microseconds since 1970 (u64), or 0 for none.
//! Start at [`PeerClock::record`].

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use abide_clock::Instant;
use abide_clock::agreement::{self, Reading};
use bytes::{Buf as _, Bytes};

/// The round trip is the shortest of this many, because the others include the time in queues.
const ROUND_TRIPS: usize = 4;
/// A slower answer says too little about a clock.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// The last answers of one peer.
#[derive(Debug, Default)]
pub(crate) struct PeerClock {
    reading: Option<Reading>,
    round_trips: [Option<Duration>; ROUND_TRIPS],
}

impl PeerClock {
    /// Records the `times` in the answer to a frame that was sent at `asked`.
    pub fn record(&mut self, asked: Instant, mut times: &[u8]) {
        let round_trip = abide_clock::now().saturating_duration_since(asked);
        if round_trip > ROUND_TRIP_MAX {
            return;
        }
        self.round_trips.rotate_right(1);
        self.round_trips[0] = Some(round_trip);
        let mut next = || {
            let micros = times.try_get_u64().ok().filter(|micros| *micros > 0)?;
            UNIX_EPOCH.checked_add(Duration::from_micros(micros))
        };
        self.reading = Some(Reading { at: asked + round_trip / 2, round_trip, clock: next(), agreed: next() });
    }

    pub fn reading(&self) -> Option<Reading> {
        self.reading
    }

    pub fn round_trip(&self) -> Duration {
        let known = self.round_trips.iter().flatten();
        known.min().copied().unwrap_or_default()
    }
}

/// The times of this node.
pub(crate) fn own_times() -> Bytes {
    let micros = |time: Option<SystemTime>| {
        let since = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        since.map_or(0, |since| u64::try_from(since.as_micros()).unwrap_or(0))
    };
    let times = [Some(abide_clock::system_time()), agreement::agreed()];
    times.map(micros).map(u64::to_be_bytes).concat().into()
}
