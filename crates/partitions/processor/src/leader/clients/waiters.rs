//! Clients that wait for the result of an invocation.

use std::collections::BTreeMap;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_partition_client::Responder;
use abide_partition_client::protocol::{Response, WAIT_MAX};
use abide_types::InvocationId;

use super::results::Results;
use crate::leader::deadlines::{Deadline, Deadlines};

/// The waiting clients, by invocation. They are not durable: clients repeat their requests to the next leader.
pub(crate) struct Waiters {
    waiting: HashMap<InvocationId, Vec<(u64, Responder)>>,
    /// When each client began to wait and for which invocation, by the number of the client. Numbers increase, so the
    /// oldest client is first.
    by_age: BTreeMap<u64, (Instant, InvocationId)>,
    next: u64,
    waiters_max: usize,
    /// The clients whose results exist but are large, and wait for memory.
    pub(crate) results: Results,
}

impl Waiters {
    pub(crate) fn new(waiters_max: usize) -> Self {
        Self { waiting: HashMap::default(), by_age: BTreeMap::new(), next: 0, waiters_max, results: Results::default() }
    }

    /// Holds a client until the invocation ends or [`WAIT_MAX`] has passed. Refuses the client if too many are waiting.
    pub(crate) fn wait(&mut self, id: InvocationId, responder: Responder, deadlines: &mut Deadlines) {
        deadlines.touch(Deadline::Waiters);
        if self.by_age.len() >= self.waiters_max {
            responder.answer(Response::Overloaded);
            return;
        }
        let number = self.next;
        self.next += 1;
        self.waiting.entry(id).or_default().push((number, responder));
        self.by_age.insert(number, (abide_clock::now(), id));
    }

    /// Removes the clients that wait for an invocation.
    pub(crate) fn take(&mut self, id: &InvocationId) -> impl Iterator<Item = Responder> + use<> {
        let taken = self.waiting.remove(id).unwrap_or_default();
        for (number, _) in &taken {
            self.by_age.remove(number);
        }
        taken.into_iter().map(|(_, responder)| responder)
    }

    /// Handles the notice that a client of an invocation has left. Returns `true` if that removed the last waiting
    /// client.
    ///
    /// The notice does not identify the client. If only one client waits, it is removed and told to ask again, in case
    /// the notice was about another client. Of several clients, only those that are known to be gone are removed.
    pub(crate) fn depart(&mut self, id: &InvocationId) -> bool {
        let Some(waiting) = self.waiting.get_mut(id) else {
            return false;
        };
        let is_alone = waiting.len() == 1;
        let may_be_gone = |(_, responder): &mut (u64, Responder)| is_alone || responder.is_known_to_be_gone();
        for (number, responder) in waiting.extract_if(.., may_be_gone) {
            self.by_age.remove(&number);
            responder.answer(Response::Pending);
        }
        waiting.is_empty() && self.waiting.remove(id).is_some()
    }

    /// Returns when the oldest client will have waited for [`WAIT_MAX`], or `None` if no client waits.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        let (_, (since, _)) = self.by_age.first_key_value()?;
        Some(*since + WAIT_MAX)
    }

    /// Tells clients that have waited for [`WAIT_MAX`] to repeat their request. Returns the invocations for which no
    /// client waits any longer.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<InvocationId> {
        let mut abandoned = Vec::new();
        while self.next_expiry().is_some_and(|expiry| expiry <= now)
            && let Some((number, (_, id))) = self.by_age.pop_first()
        {
            let Some(waiting) = self.waiting.get_mut(&id) else {
                continue;
            };
            if let Some(index) = waiting.iter().position(|(waiter, _)| *waiter == number) {
                let (_, responder) = waiting.swap_remove(index);
                responder.answer(Response::Pending);
            }
            if waiting.is_empty() {
                self.waiting.remove(&id);
                abandoned.push(id);
            }
        }
        abandoned
    }

    /// Whether a client waits for an invocation.
    pub(crate) fn is_awaited(&self, id: &InvocationId) -> bool {
        self.waiting.contains_key(id)
    }

    /// The invocations that clients wait for.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &InvocationId> {
        self.waiting.keys()
    }

    /// Checks that the wait of each client expires.
    pub(crate) fn check_invariants(&self) {
        let numbers = self.waiting.values().flatten().map(|(number, _)| number);
        assert_eq!(numbers.clone().count(), self.by_age.len());
        assert!(numbers.into_iter().all(|number| self.by_age.contains_key(number)));
    }

    /// Sends all clients to the next leader.
    pub(crate) fn dismiss(&mut self) {
        self.by_age.clear();
        let waiting = self.waiting.drain().flat_map(|(_, waiting)| waiting);
        let mut waiting: Vec<_> = waiting.collect();
        waiting.sort_unstable_by_key(|(number, _)| *number);
        for (_, responder) in waiting {
            responder.answer(Response::NotLeader);
        }
    }
}
