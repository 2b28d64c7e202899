//! The order of leaders that wait for a shared resource: the slots of a node, or the starts that the keeper grants.
//!
//! The queue extends the order of `fair_queue` across partitions. Each leader waits on behalf of the party whose turn
//! it is in its partition. A party therefore gains nothing by having work in many partitions, and its priority applies
//! in all of them. Start at [`LeaderQueue::join`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_types::PartitionId;

/// The party on whose behalf a leader waits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Claim {
    /// Identifies a scope or a handler. The value is the same in all partitions.
    pub party: u64,
    /// The priority of the party.
    pub head_start: Duration,
    /// How long the party has waited in the partition, plus its head start.
    pub waited: Duration,
}

/// A leader in a [`LeaderQueue`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct QueuedLeader<T> {
    since: Instant,
    /// Orders the leaders that have the same `since`.
    number: u64,
    pub(crate) party: u64,
    head_start: Duration,
    pub(crate) note: T,
}

impl<T> QueuedLeader<T> {
    /// The sort key. The leader with the lowest one comes first.
    pub(crate) fn rank(&self) -> (Instant, u64) {
        (self.since, self.number)
    }

    /// Whether this leader's priority would keep it ahead of `other` even if it had its turn now.
    pub(crate) fn stays_before(&self, other: &Self, now: Instant) -> bool {
        before(now, self.head_start) < other.since
    }
}

fn before(now: Instant, time: Duration) -> Instant {
    now.checked_sub(time).unwrap_or(now)
}

/// A queue of waiting leaders. The owner of the queue keeps a note of type `T` with each.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LeaderQueue<T> {
    pub(crate) leaders: BTreeMap<PartitionId, QueuedLeader<T>>,
    numbers: u64,
}

impl<T> Default for LeaderQueue<T> {
    fn default() -> Self {
        Self { leaders: BTreeMap::new(), numbers: 0 }
    }
}

impl<T> LeaderQueue<T> {
    /// Adds a leader to the queue, or replaces its note. It keeps its rank as long as it waits for the same party with
    /// the same priority.
    pub fn join(&mut self, leader: PartitionId, claim: Claim, note: T, now: Instant) {
        let is_same = |queued: &&QueuedLeader<T>| (queued.party, queued.head_start) == (claim.party, claim.head_start);
        let known = self.leaders.get(&leader).filter(is_same).map(QueuedLeader::rank);
        self.numbers += 1;
        let (since, number) = known.unwrap_or((before(now, claim.waited), self.numbers));
        let queued = QueuedLeader { since, number, party: claim.party, head_start: claim.head_start, note };
        self.leaders.insert(leader, queued);
    }

    /// Notes that a leader has had its turn. All leaders that wait for the same party go to the end, and this leader
    /// goes behind them.
    pub fn served(&mut self, leader: PartitionId, now: Instant) {
        let Some(queued) = self.leaders.get_mut(&leader) else {
            return;
        };
        self.numbers += 1;
        queued.number = self.numbers;
        let party = queued.party;
        for queued in self.leaders.values_mut().filter(|queued| queued.party == party) {
            queued.since = before(now, queued.head_start);
        }
    }

    /// Removes a leader from the queue.
    pub fn leave(&mut self, leader: PartitionId) {
        self.leaders.remove(&leader);
    }

    /// The leader whose turn it is.
    pub fn first(&self) -> Option<PartitionId> {
        let first = self.leaders.iter().min_by_key(|(_, queued)| queued.rank());
        first.map(|(leader, _)| *leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first leaders in a queue with these parties and head starts, if one is served each second.
    fn order(claims: &[(u64, u64)], count: u32) -> Vec<u16> {
        let mut queue = LeaderQueue::default();
        let begun = abide_clock::now();
        for (leader, &(party, seconds)) in (0..).zip(claims) {
            let head_start = Duration::from_secs(seconds);
            let claim = Claim { party, head_start, waited: head_start };
            queue.join(PartitionId(leader), claim, (), begun);
        }
        let serve = |second| {
            let first = queue.first().expect("all stay in the line");
            queue.served(first, begun + second * Duration::from_secs(1));
            first.0
        };
        (1..=count).map(serve).collect()
    }

    #[test]
    fn a_party_gains_no_turns_by_waiting_in_many_partitions() {
        let claims = [(7, 0), (7, 0), (7, 0), (8, 0)];
        assert_eq!(order(&claims, 7), [0, 3, 1, 3, 2, 3, 0]);
    }

    #[test]
    fn a_priority_is_a_head_start() {
        assert_eq!(order(&[(7, 0), (8, 3)], 5), [1, 1, 1, 0, 1]);
    }
}
