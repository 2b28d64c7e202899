//! Selects the metadata servers that should vote: an odd number, spread over regions and zones.
//!
//! The leader applies the selection to raft. Commands of operators use it to predict their effect. Start at
//! [`VoterSelection::next`].

use std::collections::BTreeSet;

use abide_types::{NodeId, Role};

use crate::documents::{NodeState, Nodes};

/// The input of the selection.
#[derive(Debug, Clone, Copy)]
pub struct VoterSelection<'a> {
    /// The states, roles and locations of the nodes.
    pub nodes: &'a Nodes,
    /// The servers without a vote that answer and have nearly all log entries.
    pub caught_up: &'a BTreeSet<NodeId>,
    /// The draining servers that answer and still have replicas of partitions. They keep their votes until their data
    /// has moved. Otherwise, a successor that dies during its copy would cost the metadata plane a voter, although all
    /// former nodes still run.
    pub still_serving: &'a BTreeSet<NodeId>,
    /// The current leader. It keeps its vote unless it must leave, so that no election is needed.
    pub leader: NodeId,
    /// The selection adds no voters beyond this number.
    pub voters_max: usize,
}

impl VoterSelection<'_> {
    /// Returns the set of voters that should replace `voters`. The result equals `voters` if no change is due.
    ///
    /// The selection ignores whether the remaining voters answer. The caller must check that a majority of them does.
    pub fn next(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let may_vote: BTreeSet<NodeId> = self
            .nodes
            .with_role(Role::MetadataServer)
            .filter(|(_, entry)| !entry.never_votes)
            .filter(|(node, entry)| {
                entry.state == NodeState::Active || voters.contains(node) && self.still_serving.contains(node)
            })
            .map(|(node, _)| node)
            .collect();
        let staying = voters & &may_vote;
        let candidates = &(self.caught_up & &may_vote) - &staying;
        // Add voters only up to an odd number. For example, a second voter would slow down commits without tolerating a
        // failure. Existing votes are not removed to reach an odd number.
        let room = self.voters_max.min(staying.len() + candidates.len());
        let odd = room.saturating_sub(usize::from(room.is_multiple_of(2)));
        let mut next = staying.clone();
        while next.len() < odd
            && let Some(node) = self.least_crowded(&next, &candidates)
        {
            next.insert(node);
        }
        if next.is_empty() {
            // The last voter stays until there is another one, regardless of the document.
            return voters.clone();
        }
        if next != *voters {
            return next;
        }
        self.spread(&staying, &candidates).unwrap_or(next)
    }

    /// Returns `voters` with one follower replaced by a candidate at a location with fewer voters. Returns `None` if no
    /// replacement improves the spread.
    fn spread(&self, voters: &BTreeSet<NodeId>, candidates: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        let followers = voters.iter().filter(|node| **node != self.leader);
        let moves = followers.filter_map(|from| {
            let mut next = voters - &BTreeSet::from([*from]);
            let to = self.least_crowded(&next, candidates)?;
            let before = self.crowd(&next, *from);
            let after = self.crowd(&next, to);
            next.insert(to);
            (after < before).then_some((before, next))
        });
        moves.max().map(|(_, next)| next)
    }

    /// Returns the candidate outside `voters` that has the fewest voters in its region, and among equals the fewest in
    /// its zone.
    fn least_crowded(&self, voters: &BTreeSet<NodeId>, candidates: &BTreeSet<NodeId>) -> Option<NodeId> {
        let others = candidates.difference(voters).copied();
        others.min_by_key(|node| self.crowd(voters, *node))
    }

    /// How many of `voters` are in the region of `node`, and how many in its zone.
    fn crowd(&self, voters: &BTreeSet<NodeId>, node: NodeId) -> (usize, usize) {
        let place = |node: NodeId| {
            let zone = self.nodes.get(node).map_or("", |entry| &entry.location);
            (zone.split('.').next(), zone)
        };
        let (region, zone) = place(node);
        let places = || voters.iter().map(|voter| place(*voter));
        (places().filter(|(other, _)| *other == region).count(), places().filter(|(_, other)| *other == zone).count())
    }
}
