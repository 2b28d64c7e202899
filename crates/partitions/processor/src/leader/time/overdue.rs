//! Orders the timers that are due but cannot all fire at once.
//!
//! In the order of their times, a flood of timers would delay all timers behind it. The due timers are therefore
//! grouped by party, and the parties take turns. A party is a scope, a service with keys, or a handler without keys.
//! The timers of a party keep their order, and therefore so do those of each key.
//!
//! Only the first timers of a party stay in memory, and the others are read from the store again. Start at
//! [`Overdue::add`].

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound::{Excluded, Unbounded};

use abide_state_machine::keys::{self, TimerKind};
use abide_state_machine::proto::Invocation;
use abide_state_machine::{Store, StoreError};
use bytes::Bytes;
use prost::Message as _;

use super::queue::Queue;

/// `UNKNOWN` is the party of timers whose invocation cannot be read, and `SCHEDULES` is the party of all schedules.
/// `EXPIRIES` stands for the timers that wait in [`super::expiries`] instead.
const UNKNOWN: u64 = 0;
const SCHEDULES: u64 = 1;
const EXPIRIES: u64 = 2;

/// The due timers of a partition, by party.
#[derive(Default)]
pub(super) struct Overdue {
    /// The queue of each party, by the party's hash. Invariant: no queue is empty.
    parties: BTreeMap<u64, Queue>,
    /// The party that has had the last turn.
    served: u64,
    in_memory: usize,
    in_memory_max: usize,
}

impl Overdue {
    pub(super) fn new(in_memory_max: usize) -> Self {
        Self { in_memory_max, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parties.is_empty()
    }

    pub(super) fn in_memory(&self) -> usize {
        self.in_memory
    }

    pub(super) fn has_room(&self) -> bool {
        self.in_memory < self.in_memory_max
    }

    /// Lets a due timer wait for the turn of its party.
    pub(super) fn add(&mut self, key: Bytes, store: &dyn Store) {
        let queue = self.parties.entry(party_of(&key, store)).or_insert_with(|| Queue::new(self.in_memory_max));
        self.in_memory -= queue.in_memory();
        queue.add(key);
        self.in_memory += queue.in_memory();
    }

    /// Takes the first timer of the party whose turn is next. Parties with more timers than fit in memory are skipped
    /// unless `with_floods` is set.
    ///
    /// `None` does not imply that no timers remain. It can also mean that the rows read so far belonged to other
    /// parties.
    pub(super) fn pop(&mut self, with_floods: bool, store: &dyn Store) -> Result<Option<Bytes>, StoreError> {
        let later = self.parties.range((Excluded(self.served), Unbounded));
        let mut order = later.chain(self.parties.range(..=self.served));
        let Some((&party, _)) = order.find(|(_, queue)| with_floods || !queue.is_flood()) else {
            return Ok(None);
        };
        let queue = self.parties.get_mut(&party).expect("it was just found");
        self.in_memory -= queue.in_memory();
        // The invocation of a waiting timer may have been deleted, so that its party is now unknown. Take such timers
        // too.
        queue.refill(store, |key| [party, UNKNOWN].contains(&party_of(key, store)))?;
        let key = queue.pop();
        self.in_memory += queue.in_memory();
        if queue.is_empty() {
            self.parties.remove(&party);
        }
        self.served = party;
        Ok(key)
    }

    /// Whether a timer is in memory or will be read.
    pub(super) fn has(&self, key: &Bytes) -> bool {
        self.parties.values().any(|queue| queue.has(key))
    }
}

/// Returns the party of a timer. A missing or damaged invocation gives [`UNKNOWN`]; the damage stops the partition only
/// when the timer is applied.
fn party_of(key: &[u8], store: &dyn Store) -> u64 {
    let Some(timer) = keys::parse_timer(key).filter(|timer| timer.kind != TimerKind::Schedule) else {
        return SCHEDULES;
    };
    if timer.kind == TimerKind::Expire {
        return EXPIRIES;
    }
    let row = store.get(&keys::invocation(&timer.invocation));
    let Some(row) = row.ok().flatten().and_then(|row| Invocation::decode(row).ok()) else {
        return UNKNOWN;
    };
    let target = row.target.unwrap_or_default();
    let mut hasher = DefaultHasher::new();
    match (row.concurrency_scope, target.key) {
        (Some(concurrency_scope), _) => ("scope", concurrency_scope.scope).hash(&mut hasher),
        (None, Some(_)) => ("service", target.service).hash(&mut hasher),
        (None, None) => ("handler", target.service, target.handler).hash(&mut hasher),
    }
    hasher.finish()
}
