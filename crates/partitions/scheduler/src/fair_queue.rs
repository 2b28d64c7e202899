//! The order in which lanes take turns, for a slot as well as at a gate or a level of the rules.
//!
//! Lanes of cancelled invocations come first, and then the lanes that have waited longest for their turn. A priority
//! counts as an earlier arrival: a lane with a priority of 600 ranks as if it had already waited for 600 seconds.
//!
//! The queue has two tiers. Parties take turns, and so do the lanes within a party. A scope therefore gains no turns by
//! using many limit keys, and a handler gains none by using many keys. Start at [`FairQueue::served`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::LaneId;

use crate::leader_queue::Claim;

/// The head start of cancelled lanes in a `LeaderQueue`. That queue has no [`Precedence`], so a year's head start takes
/// its place.
const CANCELLED_HEAD_START: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The hash of a party. In a fair queue, a party is a scope, or the handler for invocations without a scope. The keys
/// of shared handlers are identified in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Party(pub(crate) u64);

/// A hash that identifies a value, and is the same in each run of the program.
pub(crate) fn identify(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Which lanes come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precedence {
    /// Lanes of cancelled invocations. Pauses do not apply to them, so they must not wait behind a paused lane.
    Cancelled,
    Normal,
}

/// A position in a fair queue. Lower ranks come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) precedence: Precedence,
    /// When the wait began, moved back by `head_start`.
    since: Instant,
    /// Orders the ranks that have the same time.
    number: u64,
    head_start: Duration,
}

/// A lane that waits for its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueuedLane {
    pub(crate) rank: Rank,
    pub(crate) party: Party,
    pub(crate) lane: LaneId,
}

/// Issues ranks. It has the latest time that the scheduler was told, and a counter that orders the events at the same
/// time.
#[derive(Debug)]
pub(crate) struct RankCounter {
    pub(crate) now: Instant,
    number: u64,
}

impl RankCounter {
    pub(crate) fn new(now: Instant) -> Self {
        Self { now, number: 0 }
    }

    pub(crate) fn advance(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Returns a rank behind all earlier ones with the same precedence and head start.
    pub(crate) fn next_rank(&mut self, precedence: Precedence, head_start: Duration) -> Rank {
        Rank {
            precedence,
            since: self.now.checked_sub(head_start).unwrap_or(self.now),
            number: self.number(),
            head_start,
        }
    }
}

/// Lanes that wait for the same thing, in the order in which they get their turns.
#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    order: BTreeSet<(Rank, Party)>,
    /// For each party, its rank in `order` and its lanes. Each party has at least one lane.
    parties: BTreeMap<Party, (Rank, BTreeSet<QueuedLane>)>,
}

impl FairQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// All lanes, beginning with the one whose turn it is.
    pub(crate) fn iter(&self) -> impl Iterator<Item = QueuedLane> + Clone {
        let lanes = self.order.iter().map(|(_, party)| &self.parties[party].1);
        lanes.flatten().copied()
    }

    /// Describes the party whose turn it is, for a queue of leaders. The default claim if no lane waits.
    pub(crate) fn claim(&self, now: Instant) -> Claim {
        self.claims(now).next().unwrap_or_default()
    }

    /// Describes all parties, in the order of their turns.
    pub(crate) fn claims(&self, now: Instant) -> impl Iterator<Item = Claim> {
        self.order.iter().map(move |(rank, party)| {
            let bonus = match rank.precedence {
                Precedence::Cancelled => CANCELLED_HEAD_START,
                Precedence::Normal => Duration::ZERO,
            };
            Claim {
                party: party.0,
                head_start: rank.head_start + bonus,
                waited: now.saturating_duration_since(rank.since) + bonus,
            }
        })
    }

    /// Whether another party with the precedence and head start of `turn` has been waiting since before the rank
    /// counter issued `number`.
    pub(crate) fn has_earlier(&self, turn: QueuedLane, number: u64) -> bool {
        let class = |rank: Rank| (rank.precedence, rank.head_start);
        self.order
            .iter()
            .any(|&(rank, party)| party != turn.party && rank.number < number && class(rank) == class(turn.rank))
    }

    pub(crate) fn insert(&mut self, turn: QueuedLane) {
        let new = || (turn.rank, BTreeSet::new());
        let (rank, lanes) = self.parties.entry(turn.party).or_insert_with(new);
        lanes.insert(turn);
        if turn.rank < *rank {
            self.order.remove(&(*rank, turn.party));
            *rank = turn.rank;
        }
        self.order.insert((*rank, turn.party));
    }

    /// Removes a lane that has not had its turn. Its party keeps its rank, unless all remaining lanes rank later. The
    /// party then falls back to the first of them.
    pub(crate) fn remove(&mut self, turn: QueuedLane) {
        self.take(turn, Ord::max);
    }

    /// Removes a lane that has had its turn. Its party goes to the end of the queue.
    pub(crate) fn served(&mut self, turn: QueuedLane, ranks: &mut RankCounter) {
        self.take(turn, |_, next| ranks.next_rank(next.precedence, next.head_start));
    }

    /// Removes and returns the lane whose turn it is.
    pub(crate) fn pop(&mut self, ranks: &mut RankCounter) -> Option<QueuedLane> {
        let first = self.iter().next()?;
        self.served(first, ranks);
        Some(first)
    }

    /// Like [`Self::pop`], but prefers a lane of `party`.
    pub(crate) fn pop_of(&mut self, party: Option<Party>, ranks: &mut RankCounter) -> Option<QueuedLane> {
        let Some(&first) = party.and_then(|party| self.parties.get(&party)?.1.first()) else {
            return self.pop(ranks);
        };
        self.served(first, ranks);
        Some(first)
    }

    /// Removes a lane. If its party has further lanes, `new_rank` computes the party's new rank from its current rank
    /// and that of its next lane.
    fn take(&mut self, turn: QueuedLane, new_rank: impl FnOnce(Rank, Rank) -> Rank) {
        let Entry::Occupied(mut party) = self.parties.entry(turn.party) else {
            return;
        };
        let (rank, lanes) = party.get_mut();
        lanes.remove(&turn);
        self.order.remove(&(*rank, turn.party));
        let Some(next) = lanes.first() else {
            party.remove();
            return;
        };
        *rank = new_rank(*rank, next.rank);
        self.order.insert((*rank, turn.party));
    }
}
