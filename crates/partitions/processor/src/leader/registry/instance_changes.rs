//! Tells other nodes about changes to the instances of a service, by long polling.
//!
//! A node *follows* a service by asking for the changes after the last one that it knows. It gets an answer as soon as
//! there are any. Such a follower is unrelated to the followers of a partition. Start at [`InstanceChanges::follow`].

use std::collections::VecDeque;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_partition_client::Responder;
use abide_partition_client::protocol::{Response, WAIT_MAX};
use abide_rpc::proto::partition::{self as wire, InstanceChange, InstancesPosition};
use abide_state_machine::proto::Instance;
use abide_types::Epoch;
use bytes::Bytes;
use prost::Message as _;

/// The number of changes that a leader remembers. A node that has missed more must read all instances again.
const CHANGES_MAX: usize = 4096;
/// The most requests that may wait in one partition. Each node has one request for each service that it follows.
const FOLLOWERS_MAX: usize = 10_000;

/// The recent changes, and the nodes that wait for the next ones. When the leader stops, the waiting requests fail and
/// the nodes repeat them.
pub(crate) struct InstanceChanges {
    /// The leader's epoch. It is part of each position, because every leader numbers its changes from the beginning.
    epoch: u64,
    /// The number of the last change.
    last: u64,
    /// The latest changes with their services, without gaps and ending with the change `last`.
    recent: VecDeque<(String, InstanceChange)>,
    followers: HashMap<String, Vec<Watcher>>,
    count: usize,
    next_expiry: Option<Instant>,
}

/// The request of a node that knows all changes of a service and waits for the next one.
struct Watcher {
    expires: Instant,
    responder: Responder,
}

impl InstanceChanges {
    pub(crate) fn new(epoch: Epoch) -> Self {
        Self {
            epoch: epoch.0,
            last: 0,
            recent: VecDeque::new(),
            followers: HashMap::default(),
            count: 0,
            next_expiry: None,
        }
    }

    /// Answers when there are changes of a service after `known`, or when [`WAIT_MAX`] has passed. If `known` is from
    /// another leader or too old, answers at once that the changes are incomplete.
    pub(crate) fn follow(&mut self, service: String, known: &InstancesPosition, responder: Responder, now: Instant) {
        let remembered = self.last - self.recent.len() as u64;
        let is_known = known.epoch == self.epoch && (remembered..=self.last).contains(&known.change);
        if !is_known {
            return responder.answer(self.answer(false, Vec::new()));
        }
        let changes = self.since(&service, known.change);
        if !changes.is_empty() {
            return responder.answer(self.answer(true, changes));
        }
        if self.count >= FOLLOWERS_MAX {
            return responder.answer(Response::Overloaded);
        }
        self.count += 1;
        let expires = now + WAIT_MAX;
        self.next_expiry.get_or_insert(expires);
        let followers = self.followers.entry(service).or_default();
        followers.push(Watcher { expires, responder });
    }

    /// Remembers a change of a service and tells its followers.
    pub(crate) fn add(&mut self, service: &str, registered: Option<&Instance>, removed: Vec<String>) {
        let removed = removed.into_iter().map(|id| InstanceChange { id, instance: Bytes::new() });
        let registered = registered
            .map(|instance| InstanceChange { id: instance.id.clone(), instance: instance.encode_to_vec().into() });
        let changes: Vec<_> = removed.chain(registered).collect();
        for change in &changes {
            if self.recent.len() >= CHANGES_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((service.to_owned(), change.clone()));
            self.last += 1;
        }
        for follower in self.followers.remove(service).unwrap_or_default() {
            self.count -= 1;
            follower.responder.answer(self.answer(true, changes.clone()));
        }
    }

    /// Returns when to check next for followers that have waited for [`WAIT_MAX`].
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.next_expiry
    }

    /// Answers followers that have waited for [`WAIT_MAX`].
    pub(crate) fn expire(&mut self, now: Instant) {
        if self.next_expiry.is_none_or(|next| now < next) {
            return;
        }
        let position = self.position();
        let mut next: Option<Instant> = None;
        self.followers.retain(|_, followers| {
            let expired = followers.extract_if(.., |follower| follower.expires <= now);
            for follower in expired {
                self.count -= 1;
                let nothing = wire::InstanceChanges { position: Some(position), complete: true, changes: Vec::new() };
                follower.responder.answer(Response::InstanceChanges(nothing));
            }
            let first = followers.iter().map(|follower| follower.expires).min();
            next = next.into_iter().chain(first).min();
            !followers.is_empty()
        });
        self.next_expiry = next;
    }

    /// The changes of a service after the one with the number `known`.
    fn since(&self, service: &str, known: u64) -> Vec<InstanceChange> {
        let missed = usize::try_from(self.last - known).unwrap_or(usize::MAX);
        let missed = self.recent.iter().rev().take(missed).rev();
        let changes = missed.filter(|(changed, _)| changed == service);
        changes.map(|(_, change)| change.clone()).collect()
    }

    const fn position(&self) -> InstancesPosition {
        InstancesPosition { epoch: self.epoch, change: self.last }
    }

    fn answer(&self, complete: bool, changes: Vec<InstanceChange>) -> Response {
        Response::InstanceChanges(wire::InstanceChanges { position: Some(self.position()), complete, changes })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use tokio::sync::oneshot::{self, Receiver};

    use super::*;

    fn follow(changes: &mut InstanceChanges, epoch: u64, change: u64, now: Instant) -> Receiver<Response> {
        let (sender, receiver) = oneshot::channel();
        let known = InstancesPosition { epoch, change };
        changes.follow("s".to_owned(), &known, Responder::Local(sender), now);
        receiver
    }

    /// The position, whether it is complete, and the ids.
    fn answered(mut receiver: Receiver<Response>) -> Option<(u64, bool, Vec<String>)> {
        let Response::InstanceChanges(answer) = receiver.try_recv().ok()? else {
            return None;
        };
        let ids = answer.changes.into_iter().map(|change| change.id);
        Some((answer.position.unwrap().change, answer.complete, ids.collect()))
    }

    fn remove(changes: &mut InstanceChanges, service: &str, id: &str) {
        changes.add(service, None, vec![id.to_owned()]);
    }

    #[test]
    fn a_node_learns_about_changes_that_it_does_not_know() {
        let now = abide_clock::now();
        let mut changes = InstanceChanges::new(Epoch(3));
        assert_eq!(answered(follow(&mut changes, 0, 0, now)), Some((0, false, vec![])));
        assert_eq!(answered(follow(&mut changes, 2, 0, now)), Some((0, false, vec![])));
        let waits = follow(&mut changes, 3, 0, now);
        remove(&mut changes, "other", "x");
        remove(&mut changes, "s", "a");
        assert_eq!(answered(waits), Some((2, true, vec!["a".to_owned()])));
        remove(&mut changes, "s", "b");
        let missed = follow(&mut changes, 3, 0, now);
        let both = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(answered(missed), Some((3, true, both)));

        let waits = follow(&mut changes, 3, 3, now);
        assert_eq!(changes.next_expiry(), Some(now + WAIT_MAX));
        changes.expire(now + WAIT_MAX);
        assert_eq!(answered(waits), Some((3, true, vec![])));
        assert_eq!((changes.next_expiry(), changes.count), (None, 0));
    }

    #[test]
    fn a_node_that_missed_too_many_changes_reads_all_instances() {
        let now = abide_clock::now();
        let mut changes = InstanceChanges::new(Epoch(3));
        for _ in 0..=CHANGES_MAX {
            remove(&mut changes, "other", "x");
        }
        let last = CHANGES_MAX as u64 + 1;
        assert_eq!(answered(follow(&mut changes, 3, 0, now)), Some((last, false, vec![])));
        assert_eq!(answered(follow(&mut changes, 3, 1, now)), None);
    }
}
