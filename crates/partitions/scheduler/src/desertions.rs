//! Detects lanes whose clients give up before their calls start, and favours the clients that still wait.
//!
//! A lane is *deserted* when many of its clients (64 by default) have left in quick succession. Its oldest calls would
//! start just before their clients leave too, so the newest calls start first.
//!
//! A call whose client has left still runs, as a send. After a long overload, these sends are most of the work. Only
//! one send therefore starts for eight calls, until the calls no longer queue up. The partitions of a node count
//! together. Start at [`Desertions::on_departure`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_state_machine::LaneId;
use parking_lot::Mutex;

/// The departures from a lane are forgotten after this time without a further departure or a queue of calls.
const LASTS: Duration = Duration::from_secs(2);
/// The newest calls start first for this long after a departure.
const NEWEST_FIRST_FOR: Duration = Duration::from_secs(1);
/// From this number of waiting calls on, a lane has a queue, which keeps it deserted.
const QUEUE_MIN: usize = 16;
/// The number of calls that start for each send in a deserted lane.
const CALLS_A_SEND: usize = 8;
/// Sends can save up this many unused starts, because they check their gate only at intervals.
const SAVED_SENDS_MAX: usize = 16;

/// The lanes of one handler from which clients have left recently. They are keyed by their stored id, which a lane of
/// calls shares with the corresponding lane of sends.
#[derive(Debug, Default)]
pub(crate) struct Desertions {
    /// Whether `lanes` has entries. Kept outside the lock, because each start reads it.
    has_any: AtomicBool,
    lanes: Mutex<HashMap<LaneId, Desertion>>,
}

#[derive(Debug)]
struct Desertion {
    /// The number of further departures after which the lane counts as deserted.
    missing: usize,
    departed_at: Instant,
    until: Instant,
    /// When the last call started. Sends are no longer held [`LASTS`] after that, so that they do not wait for calls
    /// that cannot start.
    started_at: Instant,
    /// Each call that starts adds one, and each send that passes uses [`CALLS_A_SEND`].
    credit: usize,
}

impl Desertion {
    fn holds_sends(&self, now: Instant) -> bool {
        self.credit < CALLS_A_SEND && now < self.started_at + LASTS
    }
}

impl Desertions {
    /// Notes that the client of a waiting call has left. Returns whether the lane is deserted, which takes
    /// `departures_min` departures.
    pub(crate) fn on_departure(&self, lane: LaneId, departures_min: usize, now: Instant) -> bool {
        let mut lanes = self.lanes.lock();
        if lanes.get(&lane).is_none_or(|desertion| desertion.until <= now) {
            lanes.retain(|_, desertion| now < desertion.until);
        }
        self.has_any.store(true, Ordering::Relaxed);
        let desertion = lanes.entry(lane).or_insert(Desertion {
            missing: departures_min,
            departed_at: now,
            until: now,
            started_at: now,
            credit: 0,
        });
        desertion.missing = desertion.missing.saturating_sub(1);
        desertion.departed_at = now;
        desertion.until = now + LASTS;
        desertion.missing == 0
    }

    /// Notes that a call starts while `waiting` calls are in its lane. Returns true if the newest call has to start
    /// instead of the oldest.
    pub(crate) fn on_call(&self, lane: LaneId, waiting: usize, now: Instant) -> bool {
        self.if_deserted(lane, now, |desertion| {
            desertion.credit = (desertion.credit + 1).min(SAVED_SENDS_MAX * CALLS_A_SEND);
            desertion.started_at = now;
            if waiting >= QUEUE_MIN {
                desertion.until = now + LASTS;
            }
            now < desertion.departed_at + NEWEST_FIRST_FOR
        }) == Some(true)
    }

    /// Whether more calls have to start before the next send.
    pub(crate) fn holds_sends(&self, lane: LaneId, now: Instant) -> bool {
        self.if_deserted(lane, now, |desertion| desertion.holds_sends(now)) == Some(true)
    }

    /// Asks whether one send may start. `Some(true)` uses up its credit, and `Some(false)` means that more calls have
    /// to start first. `None` if the lane is not deserted, so that sends need no pass.
    pub(crate) fn take_pass(&self, lane: LaneId, now: Instant) -> Option<bool> {
        self.if_deserted(lane, now, |desertion| {
            let passes = !desertion.holds_sends(now);
            if passes {
                desertion.credit = desertion.credit.saturating_sub(CALLS_A_SEND);
            }
            passes
        })
    }

    fn if_deserted<T>(&self, lane: LaneId, now: Instant, act: impl FnOnce(&mut Desertion) -> T) -> Option<T> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let mut lanes = self.lanes.lock();
        match lanes.get_mut(&lane).filter(|desertion| now < desertion.until) {
            Some(desertion) => (desertion.missing == 0).then(|| act(desertion)),
            None => {
                if lanes.values().all(|desertion| desertion.until <= now) {
                    lanes.clear();
                    self.has_any.store(false, Ordering::Relaxed);
                }
                None
            }
        }
    }
}
