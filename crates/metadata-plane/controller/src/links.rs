//! Finds broken links between running nodes, and decides which nodes must not lead because of them.
//!
//! A link is *down* while one of its two nodes reports that a connection is missing. It is *broken* when it has been
//! down for longer than the nodes need to reconnect.
//!
//! All leaders must reach each other, because partitions exchange messages. [`unfit`] therefore excludes the nodes with
//! the most broken links until the remaining nodes are fully connected. Start at [`Links::assess`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::Instant;
use abide_types::{NodeId, NodeIncarnation};

use crate::cluster::Unfit;
use crate::membership::Membership;

/// The connections between two nodes, in both directions. The lower ID comes first.
pub type Link = (NodeId, NodeId);

/// The broken links, each with the time since which it has counted as broken.
pub(crate) type BrokenLinks = BTreeMap<Link, Instant>;

/// The time that a node has to reconnect before its link counts as broken, in addition to the round trips.
const RECONNECT_TIME: Duration = Duration::from_millis(500);
/// The time that a node has to connect after it has started or returned. It is longer than [`RECONNECT_TIME`], because
/// other nodes may still be waiting for the timeout of an earlier attempt.
const CONNECT_TIME: Duration = Duration::from_millis(2500);
/// The number of round trips that TCP, TLS and the handshake need to open a connection.
const CONNECT_ROUND_TRIPS: u32 = 4;
/// How long a link must stay up before its outage is over. A link that loses only large packets connects and fails
/// again and again, which must count as one outage.
const RECOVERY_TIME: Duration = Duration::from_millis(1500);

/// The link between two nodes.
pub(crate) fn link(one: NodeId, other: NodeId) -> Link {
    (one.min(other), one.max(other))
}

/// Tracks for how long links have been down.
#[derive(Debug, Default)]
pub(crate) struct Links {
    alive_since: BTreeMap<NodeIncarnation, Instant>,
    outages: BTreeMap<Link, Outage>,
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    /// The end of the time for reconnecting. The link is broken if it is down at this time or later.
    broken_at: Instant,
    last_down: Instant,
}

impl Links {
    /// Updates the outages from the links that are `down` now. Returns the broken links among the `living` nodes, and
    /// when to check again if no event occurs.
    pub(crate) fn assess(
        &mut self,
        now: Instant,
        living: &BTreeSet<NodeIncarnation>,
        down: &BTreeSet<Link>,
        round_trip: Duration,
    ) -> (BrokenLinks, Option<Instant>) {
        self.alive_since.retain(|node, _| living.contains(node));
        let stayed: BTreeSet<NodeId> = self.alive_since.keys().map(|incarnation| incarnation.node).collect();
        self.outages.retain(|(one, other), outage| {
            let is_over = outage.last_down + RECOVERY_TIME <= now && !down.contains(&(*one, *other));
            stayed.contains(one) && stayed.contains(other) && !is_over
        });
        let since = |node: &NodeIncarnation| (node.node, *self.alive_since.entry(*node).or_insert(now));
        let since: BTreeMap<NodeId, Instant> = living.iter().map(since).collect();
        let mut next: Option<Instant> = None;
        for link in down {
            let (Some(one), Some(other)) = (since.get(&link.0), since.get(&link.1)) else {
                continue;
            };
            let connected_at = (now + RECONNECT_TIME).max(*one.max(other) + CONNECT_TIME);
            let outage = self
                .outages
                .entry(*link)
                .or_insert(Outage { broken_at: connected_at + round_trip * CONNECT_ROUND_TRIPS, last_down: now });
            outage.last_down = now;
            if now < outage.broken_at {
                next = Some(next.map_or(outage.broken_at, |next| next.min(outage.broken_at)));
            }
        }
        let outages = self.outages.iter();
        let broken = outages.filter(|(_, outage)| outage.broken_at <= outage.last_down);
        let broken = broken.map(|(link, outage)| (*link, outage.broken_at));
        (broken.collect(), next)
    }

    /// Returns the `broken` links, and all other links of their nodes that have an outage but are not broken yet. One
    /// fault breaks several links at slightly different times, and the leaders should move only once.
    pub(crate) fn with_neighbours(&self, broken: &BrokenLinks) -> BrokenLinks {
        let is_affected = |node| unlinked(broken, node).next().is_some();
        let outages = self.outages.iter();
        let near = outages.filter(|(link, _)| is_affected(link.0) || is_affected(link.1));
        near.map(|(link, outage)| (*link, outage.broken_at)).collect()
    }
}

/// The nodes that `node` has a broken link to.
pub(crate) fn unlinked(broken: &BrokenLinks, node: NodeId) -> impl Iterator<Item = NodeId> {
    broken.keys().filter_map(move |link| match *link {
        (one, other) if one == node => Some(other),
        (one, other) if other == node => Some(one),
        _ => None,
    })
}

/// The facts, other than the links, that decide which nodes are cut off.
pub(crate) struct Candidates<'a> {
    /// The node that runs the planner. It is cut off last among equals, because it gives leaders only to nodes that it
    /// reaches.
    pub(crate) own: NodeId,
    /// The number of partitions that each living node leads.
    pub(crate) led: &'a BTreeMap<NodeId, usize>,
    pub(crate) members: &'a Membership,
}

/// Returns the nodes that should not lead because of broken links.
///
/// The node with the most broken links is [`Unfit::CutOff`]. This repeats until no broken link is left among the other
/// nodes. A node that is cut off but reaches a majority can still serve clients. The nodes that it does not reach are
/// therefore [`Unfit::PartlyReachable`], which moves leaders away from them if possible.
///
/// For example, if only the link between N1 and N2 is broken, one of them is cut off and the other is partly reachable.
/// The leaders go to N3.
pub(crate) fn unfit(broken: &BrokenLinks, nodes: &Candidates<'_>) -> BTreeMap<NodeId, Unfit> {
    let mut cut_off = BTreeSet::new();
    loop {
        let remaining = nodes.led.iter().filter(|(node, _)| !cut_off.contains(*node));
        let ranked = remaining.map(|(node, led)| {
            let lacks = unlinked(broken, *node).filter(|other| !cut_off.contains(other));
            // Among equals, cut off the node with the fewest leaders. A node that has already lost its leaders is then
            // selected again, so that the decision is stable.
            (lacks.count(), *node != nodes.own, Reverse(*led), *node)
        });
        match ranked.max() {
            Some((1.., _, _, worst)) => cut_off.insert(worst),
            _ => break,
        };
    }
    let mut unfit = BTreeMap::new();
    for node in &cut_off {
        let reaches = |other: &NodeId| nodes.led.contains_key(other) && !broken.contains_key(&link(*node, *other));
        if nodes.members.compare_to_half(reaches).is_gt() {
            unfit.extend(unlinked(broken, *node).map(|other| (other, Unfit::PartlyReachable)));
        }
    }
    unfit.extend(cut_off.into_iter().map(|node| (node, Unfit::CutOff)));
    unfit
}

#[cfg(test)]
mod tests {
    use abide_types::Generation;

    use super::*;

    /// The nodes that node 1 finds unfit if all lead equally much.
    fn unfit_with(members: u32, broken: &[(u32, u32)]) -> Vec<(u32, Unfit)> {
        unfit_with_stopped_ingresses(members, broken, 0)
    }

    fn unfit_with_stopped_ingresses(members: u32, broken: &[(u32, u32)], stopped: u32) -> Vec<(u32, Unfit)> {
        let since = |(one, other): &(u32, u32)| (link(NodeId(*one), NodeId(*other)), Instant::now());
        let nodes = Candidates {
            own: NodeId(1),
            led: &(1..=members).map(|node| (NodeId(node), 8)).collect(),
            members: &Membership {
                all: (1..=members + stopped).map(NodeId).collect(),
                storing: (1..=members).map(NodeId).collect(),
            },
        };
        let unfit = unfit(&broken.iter().map(since).collect(), &nodes);
        unfit.into_iter().map(|(node, why)| (node.0, why)).collect()
    }

    #[test]
    fn the_node_that_reaches_both_ends_of_a_broken_link_leads() {
        let expected = [(2, Unfit::PartlyReachable), (3, Unfit::CutOff)];
        assert_eq!(unfit_with(3, &[(2, 3)]), expected);
        assert_eq!(unfit_with_stopped_ingresses(3, &[(2, 3)], 60), expected);
    }

    #[test]
    fn a_node_without_a_majority_takes_no_leaders_from_others() {
        assert_eq!(unfit_with(3, &[(1, 2), (1, 3)]), [(1, Unfit::CutOff)]);
        let broken = [(2, 1), (2, 3), (2, 4)];
        assert_eq!(unfit_with(5, &broken), [(2, Unfit::CutOff)]);
    }

    #[test]
    fn the_remaining_nodes_reach_each_other_whatever_is_broken() {
        let all: Vec<(u32, u32)> = (1..=5).flat_map(|a| (1..a).map(move |b| (b, a))).collect();
        for selected in 0..1 << all.len() {
            let broken = all.iter().enumerate().filter(|(at, _)| selected >> at & 1 == 1);
            let broken: Vec<(u32, u32)> = broken.map(|(_, link)| *link).collect();
            let unfit = unfit_with(5, &broken);
            let is_cut_off = |node| unfit.contains(&(node, Unfit::CutOff));
            assert!(broken.iter().all(|(one, other)| is_cut_off(*one) || is_cut_off(*other)));
            assert!(!(1..=5).all(is_cut_off));
        }
    }

    /// The times at which a link is broken, in tenths of a second.
    fn broken_at(is_down: impl Fn(u64) -> bool) -> Vec<u64> {
        let start = Instant::now();
        let mut links = Links::default();
        let living = [1, 2].map(|node| NodeIncarnation { node: NodeId(node), generation: Generation(1) });
        let mut is_broken = |tenth: &u64| {
            let now = start + Duration::from_millis(100 * tenth);
            let down = is_down(*tenth).then_some((NodeId(1), NodeId(2)));
            let down = down.into_iter().collect();
            let (broken, _) = links.assess(now, &living.into(), &down, Duration::ZERO);
            !broken.is_empty()
        };
        (0..100).filter(&mut is_broken).collect()
    }

    #[test]
    fn nodes_have_time_to_connect() {
        assert_eq!(broken_at(|at| at < 25 || (50..55).contains(&at)), [0; 0]);
        assert_eq!(broken_at(|at| at < 26), Vec::from_iter(25..40));
        assert_eq!(broken_at(|at| at >= 50), Vec::from_iter(55..100));
    }

    #[test]
    fn a_link_that_fails_again_and_again_is_broken() {
        let broken = broken_at(|at| at >= 48 && at % 12 == 0);
        assert_eq!(broken, Vec::from_iter(60..100));
    }
}
