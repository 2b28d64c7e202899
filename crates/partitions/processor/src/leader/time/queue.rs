//! A queue of due timers, of which only the first ones are in memory.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};

use abide_state_machine::{Store, StoreError, keys};
use bytes::Bytes;

/// The most timers that are read or assigned to their queues in one go. The leader does nothing else meanwhile.
pub(super) const EXAMINED_MAX: usize = 512;
/// One queue may use the memory for due timers divided by this number.
const QUEUES_WITH_MEMORY: usize = 16;

/// Due timers in the order of their keys.
pub(super) struct Queue {
    head: BTreeSet<Bytes>,
    head_max: usize,
    /// The range of keys with the further timers, which are only in the store. It also contains timers of other queues.
    rest: Option<RangeInclusive<Bytes>>,
}

impl Queue {
    /// An empty queue. `in_memory_max` is the limit for all queues together.
    pub(super) fn new(in_memory_max: usize) -> Self {
        Self { head: BTreeSet::new(), head_max: in_memory_max.div_ceil(QUEUES_WITH_MEMORY), rest: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.head.is_empty() && self.rest.is_none()
    }

    pub(super) fn in_memory(&self) -> usize {
        self.head.len()
    }

    /// Whether the queue has more timers than fit in memory.
    pub(super) fn is_flood(&self) -> bool {
        self.rest.is_some()
    }

    /// Whether a timer is in memory or will be read.
    pub(super) fn has(&self, key: &Bytes) -> bool {
        self.head.contains(key) || self.rest.as_ref().is_some_and(|rest| rest.contains(key))
    }

    pub(super) fn add(&mut self, key: Bytes) {
        match &mut self.rest {
            Some(rest) if *rest.end() < key => *rest = rest.start().clone()..=key,
            Some(rest) if *rest.start() <= key => {}
            None if self.head_max <= self.head.len() => self.rest = Some(key.clone()..=key),
            _ => _ = self.head.insert(key),
        }
    }

    /// Takes the first timer that is in memory.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        self.head.pop_first()
    }

    /// If no timer is in memory, reads the next rows of the store, and keeps those for which `is_own` is true. These can
    /// be none, although the queue is not empty.
    pub(super) fn refill(&mut self, store: &dyn Store, is_own: impl Fn(&Bytes) -> bool) -> Result<(), StoreError> {
        let Some((from, last)) = self.rest.take_if(|_| self.head.is_empty()).map(RangeInclusive::into_inner) else {
            return Ok(());
        };
        let mut found = Vec::new();
        store.scan(&from, &keys::prefix_end(&last), &mut |key, _| {
            let key = Bytes::copy_from_slice(key);
            if found.len() == self.head_max.min(EXAMINED_MAX) {
                self.rest = Some(key..=last.clone());
                return ControlFlow::Break(());
            }
            found.push(key);
            ControlFlow::Continue(())
        })?;
        self.head.extend(found.into_iter().filter(is_own));
        Ok(())
    }
}
