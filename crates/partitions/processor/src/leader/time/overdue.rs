//! Orders the timers that are due but cannot all fire at once.
//!
//! In the order of their times, a flood of timers would delay all timers behind it. The due timers are therefore
//! grouped by party, and the parties take turns. A party is a scope, a service with keys, or a handler without keys.
//! The timers of a party keep their order, and therefore so do those of each key.
//!
//! Only the first timers of a party stay in memory, and the others are read from the store again. Start at
//! [`Overdue::add`].

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::{ControlFlow, RangeInclusive};

use abide_state_machine::keys::{self, TimerKind};
use abide_state_machine::proto::Invocation;
use abide_state_machine::{Store, StoreError};
use bytes::Bytes;
use prost::Message as _;

/// The most timers that are assigned to their parties in one go. The leader does nothing else meanwhile.
pub(super) const EXAMINED_MAX: usize = 512;
/// One party may use the memory for overdue timers divided by this number.
const PARTIES_WITH_MEMORY: usize = 16;
/// `UNKNOWN` is the party of timers whose invocation cannot be read, and `SCHEDULES` is the party of all schedules.
const UNKNOWN: u64 = 0;
const SCHEDULES: u64 = 1;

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

#[derive(Default)]
struct Queue {
    head: BTreeSet<Bytes>,
    /// The range of keys with the party's further timers, which are only in the store. It also contains timers of other
    /// parties.
    rest: Option<RangeInclusive<Bytes>>,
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

    fn head_max(&self) -> usize {
        self.in_memory_max.div_ceil(PARTIES_WITH_MEMORY)
    }

    /// Lets a due timer wait for the turn of its party.
    pub(super) fn add(&mut self, key: Bytes, store: &dyn Store) {
        let head_max = self.head_max();
        let queue = self.parties.entry(party_of(&key, store)).or_default();
        match &mut queue.rest {
            Some(rest) if *rest.end() < key => *rest = rest.start().clone()..=key,
            Some(rest) if *rest.start() <= key => {}
            None if head_max <= queue.head.len() => queue.rest = Some(key.clone()..=key),
            _ => self.in_memory += usize::from(queue.head.insert(key)),
        }
    }

    /// Takes the first timer of the party whose turn is next. Parties with more timers than fit in memory are skipped
    /// unless `with_floods` is set.
    ///
    /// `None` does not imply that no timers remain. It can also mean that the rows read so far belonged to other
    /// parties.
    pub(super) fn pop(&mut self, with_floods: bool, store: &dyn Store) -> Result<Option<Bytes>, StoreError> {
        let later = self.parties.range((Excluded(self.served), Unbounded));
        let mut order = later.chain(self.parties.range(..=self.served));
        let Some((&party, _)) = order.find(|(_, queue)| with_floods || queue.rest.is_none()) else {
            return Ok(None);
        };
        let head_max = self.head_max();
        let queue = self.parties.get_mut(&party).expect("it was just found");
        if queue.head.is_empty() {
            queue.refill(party, head_max, store)?;
            self.in_memory += queue.head.len();
        }
        let key = queue.head.pop_first();
        if queue.head.is_empty() && queue.rest.is_none() {
            self.parties.remove(&party);
        }
        self.in_memory -= usize::from(key.is_some());
        self.served = party;
        Ok(key)
    }

    /// Whether a timer is in memory or will be read.
    pub(super) fn has(&self, key: &Bytes) -> bool {
        let in_rest = |queue: &Queue| queue.rest.as_ref().is_some_and(|rest| rest.contains(key));
        self.parties.values().any(|queue| queue.head.contains(key) || in_rest(queue))
    }
}

impl Queue {
    fn refill(&mut self, party: u64, head_max: usize, store: &dyn Store) -> Result<(), StoreError> {
        let Some((from, last)) = self.rest.take().map(RangeInclusive::into_inner) else {
            return Ok(());
        };
        let mut found = Vec::new();
        store.scan(&from, &keys::prefix_end(&last), &mut |key, _| {
            let key = Bytes::copy_from_slice(key);
            if found.len() == head_max.min(EXAMINED_MAX) {
                self.rest = Some(key..=last.clone());
                return ControlFlow::Break(());
            }
            found.push(key);
            ControlFlow::Continue(())
        })?;
        // The invocation of a waiting timer may have been deleted, so that its party is now unknown. Take such timers
        // too.
        let is_own = |key: &Bytes| [party, UNKNOWN].contains(&party_of(key, store));
        self.head.extend(found.into_iter().filter(is_own));
        Ok(())
    }
}

/// Returns the party of a timer. A missing or damaged invocation gives [`UNKNOWN`]; the damage stops the partition only
/// when the timer is applied.
fn party_of(key: &[u8], store: &dyn Store) -> u64 {
    let Some(timer) = keys::parse_timer(key).filter(|timer| timer.kind != TimerKind::Schedule) else {
        return SCHEDULES;
    };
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
