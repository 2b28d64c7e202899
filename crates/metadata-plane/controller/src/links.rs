//! Finds broken links between nodes that run, and decides which nodes must not lead because of them.
//!
//! Leaders have to reach each other, because they exchange messages. The nodes that remain after [`unfit`] has removed
//! those with the most broken links can do that. Start at [`Links::assess`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::Instant;
use abide_types::{NodeId, NodeIncarnation};

use crate::cluster::Unfit;

/// Both connections between two nodes. The lower ID is first.
pub type Link = (NodeId, NodeId);

/// Since when each link is broken.
pub(crate) type BrokenLinks = BTreeMap<Link, Instant>;

/// The time that a node has to connect again after a connection has ended, apart from round trips.
const RECONNECT_TIME: Duration = Duration::from_millis(500);
/// The same for a node that starts or returns. Others may still wait for the timeout of an earlier attempt.
const CONNECT_TIME: Duration = Duration::from_millis(2500);
/// The round trips of TCP, TLS and the handshake.
const CONNECT_ROUND_TRIPS: u32 = 4;
/// A link that fails again within this time has not recovered. One that loses only large packets looks like that.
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
    /// If the link is down at this time or later, it is broken.
    broken_at: Instant,
    last_down: Instant,
}

impl Links {
    /// Returns the broken links among the `living` nodes, and when to check again without an event.
    pub(crate) fn assess(
        &mut self,
        now: Instant,
        living: &BTreeSet<NodeIncarnation>,
        down: &BTreeSet<Link>,
        round_trip: Duration,
    ) -> (BrokenLinks, Option<Instant>) {
        self.alive_since.retain(|node, _| living.contains(node));
        let stayed: BTreeSet<NodeId> = self.alive_since.keys().map(|it| it.node).collect();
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

    /// The `broken` links, and those of the same nodes that are down and may follow. One fault breaks several links at
    /// slightly different times, and leaders should move once.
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

/// What decides besides the links which nodes are cut off.
pub(crate) struct Candidates<'a> {
    /// The node that plans. It only gives leaders to nodes that it reaches.
    pub(crate) own: NodeId,
    /// The number of partitions that each living node leads.
    pub(crate) led: &'a BTreeMap<NodeId, usize>,
    /// The number of members, including dead ones.
    pub(crate) members: usize,
}

/// The nodes that should not lead because of broken links.
pub(crate) fn unfit(broken: &BrokenLinks, nodes: &Candidates<'_>) -> BTreeMap<NodeId, Unfit> {
    let mut cut_off = BTreeSet::new();
    loop {
        let remaining = nodes.led.iter().filter(|(node, _)| !cut_off.contains(*node));
        let ranked = remaining.map(|(node, led)| {
            let lacks = unlinked(broken, *node).filter(|other| !cut_off.contains(other));
            // A node that has lost its leaders is selected again, so that the decision lasts.
            (lacks.count(), *node != nodes.own, Reverse(*led), *node)
        });
        match ranked.max() {
            Some((1.., _, _, worst)) => cut_off.insert(worst),
            _ => break,
        };
    }
    let mut unfit = BTreeMap::new();
    for node in &cut_off {
        let reached = nodes.led.len().saturating_sub(unlinked(broken, *node).count());
        if nodes.members < 2 * reached {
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
        let since = |(one, other): &(u32, u32)| (link(NodeId(*one), NodeId(*other)), Instant::now());
        let nodes = Candidates {
            own: NodeId(1),
            led: &(1..=members).map(|node| (NodeId(node), 8)).collect(),
            members: members as usize,
        };
        let unfit = unfit(&broken.iter().map(since).collect(), &nodes);
        unfit.into_iter().map(|(node, why)| (node.0, why)).collect()
    }

    #[test]
    fn the_node_that_reaches_both_ends_of_a_broken_link_leads() {
        let expected = [(2, Unfit::PartlyReachable), (3, Unfit::CutOff)];
        assert_eq!(unfit_with(3, &[(2, 3)]), expected);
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
            assert!(broken.iter().all(|it| is_cut_off(it.0) || is_cut_off(it.1)));
            assert!(!(1..=5).all(is_cut_off));
        }
    }

    /// The times at which a link is broken, in tenths of a second.
    fn broken_at(is_down: impl Fn(u64) -> bool) -> Vec<u64> {
        let (start, mut links) = (Instant::now(), Links::default());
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
        assert_eq!(broken_at(|at| 50 <= at), Vec::from_iter(55..100));
    }

    #[test]
    fn a_link_that_fails_again_and_again_is_broken() {
        let broken = broken_at(|at| 48 <= at && at % 12 == 0);
        assert_eq!(broken, Vec::from_iter(60..100));
    }
}
