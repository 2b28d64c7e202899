//! Notices the lanes whose clients give up before their calls start, and keeps the work useful for those that still
//! wait.
//!
//! The oldest calls of such a lane would start just before their clients leave too, so the newest start first. A call
//! whose client has left still runs, as a send. After a long overload these are most of the work, so the lane's sends
//! get few turns until the calls no longer queue up. The partitions of a node count together. Start at
//! [`Desertions::on_departure`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_state_machine::LaneId;
use parking_lot::Mutex;

/// A lane is forgotten after this time without a departure or a queue.
const LASTS: Duration = Duration::from_secs(2);
/// The newest calls start first for this long after a departure.
const NEWEST_FIRST_FOR: Duration = Duration::from_secs(1);
/// So many calls in a lane are a queue.
const QUEUE_MIN: usize = 16;
/// The calls that start for each send.
const CALLS_A_SEND: usize = 8;
/// Sends can save up this many of their starts, because they look for them only now and then.
const SAVED_SENDS_MAX: usize = 16;

/// The lanes of one handler from which clients have left recently, by their stored id, which calls and sends share.
#[derive(Debug, Default)]
pub(crate) struct Desertions {
    /// Not under the lock, because each start reads it.
    has_any: AtomicBool,
    lanes: Mutex<HashMap<LaneId, Desertion>>,
}

#[derive(Debug)]
struct Desertion {
    /// The departures that are still needed until the lane counts as deserted.
    missing: usize,
    departed_at: Instant,
    until: Instant,
    /// When a call has last started. Sends do not wait for calls that cannot start.
    started_at: Instant,
    /// The starts of calls that no send has used yet.
    credit: usize,
}

impl Desertion {
    fn holds_sends(&self, now: Instant) -> bool {
        self.credit < CALLS_A_SEND && now < self.started_at + LASTS
    }
}

impl Desertions {
    /// The client of a waiting call has left. `departures_min` of them make the lane deserted, which this returns.
    pub(crate) fn on_departure(&self, lane: LaneId, departures_min: usize, now: Instant) -> bool {
        let mut lanes = self.lanes.lock();
        if lanes.get(&lane).is_none_or(|it| it.until <= now) {
            lanes.retain(|_, it| now < it.until);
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
        (desertion.departed_at, desertion.until) = (now, now + LASTS);
        desertion.missing == 0
    }

    /// A call starts while `waiting` are in its lane. Returns whether it has to be the newest.
    pub(crate) fn on_call(&self, lane: LaneId, waiting: usize, now: Instant) -> bool {
        self.if_deserted(lane, now, |it| {
            it.credit = (it.credit + 1).min(SAVED_SENDS_MAX * CALLS_A_SEND);
            it.started_at = now;
            if QUEUE_MIN <= waiting {
                it.until = now + LASTS;
            }
            now < it.departed_at + NEWEST_FIRST_FOR
        }) == Some(true)
    }

    /// Whether more calls have to start before the next send.
    pub(crate) fn holds_sends(&self, lane: LaneId, now: Instant) -> bool {
        self.if_deserted(lane, now, |it| it.holds_sends(now)) == Some(true)
    }

    /// Lets one send pass, or not. `None` if sends need no pass.
    pub(crate) fn take_pass(&self, lane: LaneId, now: Instant) -> Option<bool> {
        self.if_deserted(lane, now, |it| {
            let passes = !it.holds_sends(now);
            if passes {
                it.credit = it.credit.saturating_sub(CALLS_A_SEND);
            }
            passes
        })
    }

    fn if_deserted<T>(&self, lane: LaneId, now: Instant, act: impl FnOnce(&mut Desertion) -> T) -> Option<T> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let mut lanes = self.lanes.lock();
        match lanes.get_mut(&lane).filter(|it| now < it.until) {
            Some(desertion) => (desertion.missing == 0).then(|| act(desertion)),
            None => {
                if lanes.values().all(|it| it.until <= now) {
                    lanes.clear();
                    self.has_any.store(false, Ordering::Relaxed);
                }
                None
            }
        }
    }
}
