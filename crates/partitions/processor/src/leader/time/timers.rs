//! Keeps the timers that are due next in memory, and fires them.
//!
//! The timers in memory are the first rows of the timer table. Later rows stay in the store until the earlier ones have
//! fired; see [`Timers::pop_due`]. If more timers are due than can fire at once, they wait in [`Overdue`].
//! Those that delete the state of workflows always wait in [`Expiries`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::task::Poll;
use std::time::Duration;

use abide_clock::Instant;
use abide_partition_store::PartitionStore;
use abide_probe::{self as probe, Probe};
use abide_state_machine::keys::{self, Table, TimerKind};
use abide_state_machine::proto::{FireTimer, command::Kind};
use abide_state_machine::{StateMachine, Store, StoreError};
use abide_types::Timestamp;
use bytes::Bytes;

use super::expiries::Expiries;
use super::overdue::Overdue;
use super::queue::EXAMINED_MAX;
use super::schedules;
use crate::leader::proposals::{Callback, Proposals};
use crate::node::context::Context;
use crate::read_ahead::is_expiry_timer;

/// The next timers of a partition. Keys sort by due time.
pub(crate) struct Timers {
    near: BTreeSet<Bytes>,
    /// Rows from this key on are only in the store. Earlier timers are in `near`, are overdue, or are about to fire.
    horizon: Option<Bytes>,
    /// How many timers a new leader loads.
    in_memory_max: usize,
    overdue: Overdue,
    expiries: Expiries,
    /// The time of day at which the last timer was added to `overdue` or `expiries`. An earlier time shows that the
    /// clock was set back.
    overdue_at: Timestamp,
}

impl Timers {
    /// No timers.
    pub(crate) fn new(in_memory_max: usize) -> Self {
        Self {
            near: BTreeSet::new(),
            horizon: None,
            in_memory_max,
            overdue: Overdue::new(in_memory_max),
            expiries: Expiries::new(in_memory_max),
            overdue_at: Timestamp(0),
        }
    }

    /// Reads the first timers from the store.
    pub(crate) fn load(store: &dyn Store, in_memory_max: usize) -> Result<Self, StoreError> {
        let mut timers = Self::new(in_memory_max);
        timers.read_from(keys::table_start(Table::Timer), in_memory_max, store)?;
        Ok(timers)
    }

    fn read_from(&mut self, from: Bytes, count: usize, store: &dyn Store) -> Result<(), StoreError> {
        self.horizon = None;
        store.scan(&from, &keys::table_end(Table::Timer), &mut |key, _| {
            let key = Bytes::copy_from_slice(key);
            if self.near.len() >= count {
                probe::reached(Probe::TimerWindowFull);
                self.horizon = Some(key);
                return ControlFlow::Break(());
            }
            self.near.insert(key);
            ControlFlow::Continue(())
        })
    }

    pub(crate) fn arm(&mut self, key: Bytes) {
        if self.horizon.as_ref().is_some_and(|horizon| key >= *horizon) {
            return;
        }
        self.near.insert(key);
        if self.near.len() > 2 * self.in_memory_max {
            probe::reached(Probe::TimerWindowFull);
            self.horizon = self.near.pop_last();
        }
    }

    /// Number of timers in memory.
    pub(crate) fn len(&self) -> usize {
        self.near.len() + self.overdue.in_memory() + self.expiries.in_memory()
    }

    pub(crate) fn disarm(&mut self, key: &Bytes) {
        self.near.remove(key);
    }

    /// Returns when the next timer is due on the monotonic clock, or when to load more timers. `None` if there are no
    /// timers. The time of day can jump, so the result must be computed again in each pass.
    pub(crate) fn deadline(&self, context: &Context, now: Instant) -> Option<Instant> {
        if !self.overdue.is_empty() || self.expiries.has_work() {
            return Some(now);
        }
        let wait = self.next_due()?.since(context.now());
        if wait.is_zero() {
            return Some(now);
        }
        // Add a margin, because nothing would be due after a wake-up that is slightly early.
        Some(now + wait + Duration::from_micros(500))
    }

    /// Ready when the rows of timers were read ahead, so that the deadline has changed.
    pub(crate) fn poll_read(&mut self, cx: &mut std::task::Context<'_>) -> Poll<()> {
        self.expiries.poll_read(cx)
    }

    /// Whether a timer cannot fire before the end of a read that is in progress.
    pub(crate) fn awaits_read(&self, key: &Bytes) -> bool {
        !self.expiries.has_work() && is_expiry_timer(key) && self.expiries.has(key)
    }

    fn next_due(&self) -> Option<Timestamp> {
        due(self.near.first().or(self.horizon.as_ref())?)
    }

    /// Proposes to fire up to `count` timers that are due, as far as there is room for their commands.
    pub(crate) fn fire_due(
        &mut self,
        context: &Context,
        store: &PartitionStore,
        machine: &StateMachine,
        proposals: &mut Proposals<'_>,
        count: usize,
    ) -> Result<(), StoreError> {
        let count = count.min(proposals.room());
        let mut due = self.take_due(count, context.now(), store)?;
        // Expiries come last, because the upkeep deletes the state of a workflow anyway when its invocation expires.
        due.extend(self.expiries.take(count - due.len(), store, machine)?);
        for key in due {
            context.metrics.timer_fired();
            let command = match keys::parse_timer(&key) {
                Some(timer) if timer.kind == TimerKind::Schedule => schedules::step(context, store, &timer.invocation)?,
                _ => Some(Kind::FireTimer(FireTimer { key })),
            };
            if let Some(command) = command {
                proposals.propose(command, Callback::None);
            }
        }
        Ok(())
    }

    /// Removes up to `count` timers that are due at `now`. Timers are taken in the order of their times while none are
    /// overdue. Due timers beyond `count` become overdue, and their parties take turns.
    fn take_due(&mut self, count: usize, now: Timestamp, store: &dyn Store) -> Result<Vec<Bytes>, StoreError> {
        if now < self.overdue_at && !(self.overdue.is_empty() && self.expiries.is_empty()) {
            // The clock was set back, so some waiting timers may no longer be due.
            *self = Self::load(store, self.in_memory_max)?;
        }
        let mut taken = Vec::new();
        let mut examined = 0;
        while examined < EXAMINED_MAX
            && self.overdue.has_room()
            && let Some(key) = self.pop_due(now, store)?
        {
            if is_expiry_timer(&key) {
                self.expiries.add(key);
            } else if taken.len() < count && self.overdue.is_empty() {
                taken.push(key);
                continue;
            } else {
                self.overdue.add(key, store);
            }
            self.overdue_at = now;
            examined += 1;
        }
        // While further due timers remain to be assigned to parties, parties with a flood of timers get no turn. They
        // would otherwise take the turns of parties that are not found yet.
        let is_sorted = examined < EXAMINED_MAX;
        while taken.len() < count
            && let Some(key) = self.overdue.pop(is_sorted, store)?
        {
            taken.push(key);
        }
        Ok(taken)
    }

    /// Removes a timer that is due at `now`. Its row stays in the store until its firing is applied.
    fn pop_due(&mut self, now: Timestamp, store: &dyn Store) -> Result<Option<Bytes>, StoreError> {
        // Load from the horizon on. Earlier rows belong to timers that were already taken, and would fire twice.
        if self.near.is_empty()
            && let Some(horizon) = self.horizon.take()
        {
            probe::reached(Probe::TimerWindowRefilled);
            self.read_from(horizon, self.in_memory_max.min(EXAMINED_MAX), store)?;
        }
        if self.near.first().and_then(due).is_some_and(|due| due <= now) {
            return Ok(self.near.pop_first());
        }
        Ok(None)
    }

    /// Checks that each of the `stored` timers is in memory, beyond the horizon, or about to fire, and that none fires
    /// early by itself.
    pub(crate) fn check_invariants(&self, stored: &BTreeSet<Bytes>, proposals: &Proposals<'_>, time: Timestamp) {
        let has_been_due = |key: &Bytes| due(key) <= Some(time);
        let mut firing = BTreeSet::new();
        let mut stepping = BTreeSet::new();
        for command in proposals.commands() {
            if let Kind::FireTimer(FireTimer { key }) = command {
                assert!(has_been_due(key) || proposals.wakes(key), "{:?} is due when it fires", keys::parse_timer(key));
                firing.insert(key);
            } else if let Kind::StepSchedule(step) = command {
                stepping.insert(&step.id[..]);
            }
        }
        let is_near = |key: &&Bytes| self.horizon.as_ref().is_none_or(|horizon| *key < horizon);
        for key in stored.difference(&self.near).take_while(is_near) {
            let timer = keys::parse_timer(key);
            let steps = timer.is_some_and(|timer| stepping.contains(&timer.invocation.to_bytes()[..]));
            let waits = self.overdue.has(key) || self.expiries.has(key);
            assert!(firing.contains(key) || steps || waits, "{timer:?} is in memory or fires");
        }
        // If the horizon moves back over a timer that is firing, that timer is loaded again. Its second firing has no
        // effect.
        for key in self.near.difference(stored) {
            assert!(has_been_due(key), "{:?} is stored", keys::parse_timer(key));
        }
        assert!(self.near.last().is_none_or(|last| is_near(&last)), "the window ends at the horizon");
        assert!(self.near.len() <= 2 * self.in_memory_max);
    }
}

fn due(key: &Bytes) -> Option<Timestamp> {
    keys::parse_timer(key).map(|timer| timer.due)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_state_machine::keys::{TimerKey, TimerKind};
    use abide_state_machine::proto::{Invocation, Target};
    use abide_types::{InvocationId, PartitionKey};
    use prost::Message as _;

    use super::*;
    use crate::leader::tests::MemoryRows;

    fn key(due: u64) -> Bytes {
        keys::timer(&TimerKey {
            due: Timestamp(due),
            kind: TimerKind::Sleep,
            invocation: InvocationId::from_bytes(&[7; InvocationId::LENGTH]).expect("an id"),
            completion_id: 1,
        })
    }

    /// A fired timer's row stays until its record is applied. Meanwhile the timers behind it come.
    #[test]
    fn a_timer_that_was_taken_is_not_taken_again() {
        let mut rows = MemoryRows::default();
        for due in 1..=5 {
            rows.put(key(due), Bytes::new());
        }
        let mut timers = Timers::load(&rows, 1).unwrap();
        for due in 1..=5 {
            assert_eq!(timers.pop_due(Timestamp(9), &rows).unwrap(), Some(key(due)));
        }
        assert_eq!(timers.pop_due(Timestamp(9), &rows).unwrap(), None);
        assert_eq!(timers.next_due(), None);
    }

    #[test]
    fn a_flood_is_not_before_the_timers_of_other_parties_and_each_keeps_its_order() {
        let mut rows = MemoryRows::default();
        let mut add = |due: u64, handler: &str| {
            let invocation = InvocationId::new(PartitionKey(due), [0; 16]);
            let target = Some(Target { handler: handler.to_owned(), ..Target::default() });
            let row = Invocation { target, ..Invocation::default() };
            rows.put(keys::invocation(&invocation), row.encode_to_vec().into());
            let timer = TimerKey { due: Timestamp(due), kind: TimerKind::Start, invocation, completion_id: 0 };
            rows.put(keys::timer(&timer), Bytes::new());
        };
        // Two floods are mixed, and far larger than the memory.
        (0..20_000).for_each(|due| add(due, ["even", "odd"][due as usize % 2]));
        add(20_000, "quiet");
        add(30_000, "later");
        let mut timers = Timers::load(&rows, 1000).unwrap();
        let mut order = Vec::new();
        while !timers.overdue.is_empty() || timers.next_due() < Some(Timestamp(30_000)) {
            let taken = timers.take_due(10, Timestamp(25_000), &rows).unwrap();
            order.extend(taken.iter().map(|key| due(key).unwrap().0));
            assert!(timers.len() <= 2000);
        }
        assert!(order.iter().position(|due| *due == 20_000).unwrap() <= 12);
        assert_eq!(order.len(), 20_001);
        for party in [0, 1] {
            let own = order.iter().filter(|number| **number < 20_000 && *number % 2 == party);
            assert!(own.copied().eq((party..20_000).step_by(2)));
        }
    }

    #[test]
    fn overdue_timers_wait_again_when_the_clock_is_set_back() {
        let mut rows = MemoryRows::default();
        (1..=5).for_each(|due| rows.put(key(due), Bytes::new()));
        let mut timers = Timers::load(&rows, 100).unwrap();
        assert_eq!(timers.take_due(1, Timestamp(9), &rows).unwrap(), [key(1)]);
        rows.delete(key(1));
        assert_eq!(timers.take_due(9, Timestamp(2), &rows).unwrap(), [key(2)]);
        assert_eq!(timers.next_due(), Some(Timestamp(3)));
    }

    #[test]
    #[should_panic(expected = "is in memory or fires")]
    fn the_invariants_notice_a_timer_that_was_taken_and_does_not_fire() {
        let mut rows = MemoryRows::default();
        rows.put(key(1), Bytes::new());
        let mut timers = Timers::load(&rows, 1).unwrap();
        timers.pop_due(Timestamp(9), &rows).unwrap();
        let options = crate::ProcessorOptions::default();
        timers.check_invariants(&[key(1)].into(), &Proposals::new(&options), Timestamp(9));
    }

    #[test]
    fn what_waits_in_the_store_is_looked_for_when_the_near_ones_are_gone() {
        let mut rows = MemoryRows::default();
        let mut timers = Timers::load(&rows, 1).unwrap();
        for due in [5, 3, 4, 2] {
            rows.put(key(due), Bytes::new());
            timers.arm(key(due));
        }
        assert_eq!(timers.next_due(), Some(Timestamp(2)));
        rows.delete(key(2));
        timers.disarm(&key(2));
        rows.delete(key(3));
        timers.disarm(&key(3));
        let wake = timers.next_due().expect("more wait in the store");
        assert!(wake <= Timestamp(4));
        assert_eq!(timers.pop_due(Timestamp(9), &rows).unwrap(), Some(key(4)));
        assert_eq!(timers.pop_due(Timestamp(9), &rows).unwrap(), Some(key(5)));
    }
}
