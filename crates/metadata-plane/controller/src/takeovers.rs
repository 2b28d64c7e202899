//! Finds leaders that do not take over their log in time, for example because the partition's task
//! hangs on their node. Start at [`Takeovers::overdue`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::Instant;
use abide_log::{LogChain, Segment};
use abide_metadata::{Versioned, View, keys};
use abide_types::{Epoch, NodeIncarnation, PartitionId};

use crate::cluster::Fence;

/// How long a takeover that was too slow counts against its node. The node may lead again afterwards, because the cause
/// may have been a log without a quorum, or busy cores. The time doubles whenever the same process is too slow again.
const FAILURE_MEMORY: Duration = Duration::from_secs(20);
const DOUBLINGS_MAX: u32 = 5;

/// The leader of a partition's current epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node: NodeIncarnation,
    /// Whether the leader has begun the segment of its epoch, which completes the takeover.
    pub(crate) has_taken_over: bool,
    /// Whether an operator has ordered the leader to continue the log without its lost replicas.
    pub(crate) recovers: bool,
}

/// The takeovers that have not finished, and those that were too slow.
#[derive(Debug, Default)]
pub(crate) struct Takeovers {
    begun: BTreeMap<(PartitionId, NodeIncarnation), Begun>,
    /// The takeovers that were too slow, each with the time at which it is forgotten.
    overdue: BTreeMap<(PartitionId, NodeIncarnation), Instant>,
    /// For each process, how often it was too slow again after its first failure, and when its latest failure is
    /// forgotten.
    relapses: BTreeMap<NodeIncarnation, (u32, Instant)>,
}

#[derive(Debug, Clone, Copy)]
struct Begun {
    at: Instant,
    recovers: bool,
}

impl Takeovers {
    /// Returns the takeovers that have recently exceeded `timeout`, and the earliest deadline of those still in
    /// progress. A node that tries the same partition again is left out until it exceeds the timeout again.
    pub(crate) fn overdue(
        &mut self,
        now: Instant,
        leaders: &BTreeMap<PartitionId, Leader>,
        timeout: Duration,
    ) -> (BTreeSet<(PartitionId, NodeIncarnation)>, Option<Instant>) {
        let takes_over = |(partition, node): &(PartitionId, NodeIncarnation)| {
            let leader = leaders.get(partition);
            leader.is_some_and(|leader| leader.node == *node && !leader.has_taken_over)
        };
        let has_finished = |(partition, node): &&(PartitionId, NodeIncarnation)| {
            let leader = leaders.get(partition);
            leader.is_some_and(|leader| leader.node == *node && leader.has_taken_over)
        };
        let finished = self.begun.keys().filter(has_finished);
        let busy: BTreeSet<NodeIncarnation> = finished.map(|(_, node)| *node).collect();
        self.begun.retain(|takeover, _| takes_over(takeover));
        // A node that finishes other takeovers is slow but not stuck, so restart the timeouts of its remaining
        // takeovers. Another leader would have to start them from the beginning.
        for ((_, node), begun) in &mut self.begun {
            if busy.contains(node) && now < begun.at + timeout {
                begun.at = now;
            }
        }
        let mut next: Option<Instant> = None;
        for (partition, leader) in leaders {
            let takeover = (*partition, leader.node);
            if leader.has_taken_over {
                self.overdue.remove(&takeover);
                continue;
            }
            let begins = Begun { at: now, recovers: leader.recovers };
            let begun = self.begun.entry(takeover).or_insert(begins);
            if begun.recovers != leader.recovers {
                // The takeover could not succeed before an operator ordered the recovery, so its timeout starts again.
                *begun = begins;
            }
            let deadline = begun.at + timeout;
            if deadline <= now {
                self.remember(takeover, now);
            } else {
                next = Some(next.map_or(deadline, |next| next.min(deadline)));
            }
        }
        self.overdue.retain(|_, until| now < *until);
        let tries_again = |takeover: &(PartitionId, NodeIncarnation)| {
            let begun = self.begun.get(takeover);
            begun.is_some_and(|begun| now < begun.at + timeout)
        };
        let overdue = self.overdue.keys().copied();
        let overdue = overdue.filter(|takeover| !tries_again(takeover));
        (overdue.collect(), next)
    }

    /// Records that `takeover` is overdue. Takeovers that are too slow while an earlier one is still remembered count
    /// as the same failure of their node.
    fn remember(&mut self, takeover: (PartitionId, NodeIncarnation), now: Instant) {
        let (relapses, until) = self.relapses.entry(takeover.1).or_insert((0, now));
        *relapses += u32::from(*until < now);
        *until = now + FAILURE_MEMORY * (1 << DOUBLINGS_MAX.min(*relapses));
        self.overdue.insert(takeover, *until);
    }
}

/// Caches the epoch of the last segment of each log, so that each version of a chain is parsed only once.
#[derive(Debug, Default)]
pub(crate) struct LogEpochs {
    known: BTreeMap<PartitionId, KnownChain>,
}

/// What the controller needs of one version of a chain.
#[derive(Debug, Default)]
struct KnownChain {
    version: u64,
    /// The epoch of the last segment.
    epoch: Epoch,
    /// Whether an operator has ordered a recovery.
    recovers: bool,
    open: Option<Segment>,
}

impl LogEpochs {
    /// Returns the leader of each partition that has one, and whether that leader has taken over the log.
    pub(crate) fn leaders(&mut self, view: &View) -> BTreeMap<PartitionId, Leader> {
        let table = view.partition_table.partitions.iter();
        let leaders = table.filter_map(|(partition, entry)| {
            let KnownChain { epoch, recovers, .. } = *self.of(view, *partition);
            let leader = Leader { node: entry.leader?, has_taken_over: entry.epoch <= epoch, recovers };
            Some((*partition, leader))
        });
        leaders.collect()
    }

    /// Returns what the next takeover has to fence, for each log that has a segment.
    pub(crate) fn fences(&mut self, view: &View) -> BTreeMap<PartitionId, Fence> {
        let fences = view.partition_table.partitions.iter().filter_map(|(partition, entry)| {
            let open = self.of(view, *partition).open.as_ref()?;
            let voters = open.nodes().filter(|node| open.storage(*node).is_some()).collect();
            Some((*partition, Fence { voters, needed: open.fence_quorum(entry.epoch) }))
        });
        fences.collect()
    }

    fn of(&mut self, view: &View, partition: PartitionId) -> &KnownChain {
        let known = self.known.entry(partition).or_default();
        match view.raw(&keys::log(partition)) {
            Some(stored) if stored.version == known.version => {}
            Some(stored) => *known = KnownChain::parse(stored),
            None => *known = KnownChain::default(),
        }
        known
    }
}

impl KnownChain {
    fn parse(stored: &Versioned) -> Self {
        let version = stored.version;
        let Ok(chain) = LogChain::from_json(&stored.value) else {
            // An invalid chain counts as taken over, so that the leader stays and reports the error. Another leader
            // could not read the chain either.
            return Self { version, epoch: Epoch(u64::MAX), ..Self::default() };
        };
        Self { version, epoch: chain.epoch(), recovers: chain.order().is_some(), open: chain.last().cloned() }
    }
}

#[cfg(test)]
mod tests {
    use abide_types::{Generation, NodeId};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    fn node(node: u32) -> NodeIncarnation {
        NodeIncarnation { node: NodeId(node), generation: Generation(1) }
    }

    fn led_by(leader: u32, has_taken_over: bool) -> BTreeMap<PartitionId, Leader> {
        let node = node(leader);
        let leader = Leader { node, has_taken_over, recovers: false };
        BTreeMap::from([(PartitionId(0), leader)])
    }

    #[test]
    fn a_leader_is_overdue_until_it_takes_over() {
        let start = abide_clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut takeovers = Takeovers::default();
        let mut check = |seconds, leaders, expected: &[u32], next: Option<u64>| {
            let (overdue, due) = takeovers.overdue(at(seconds), &leaders, TIMEOUT);
            let overdue: Vec<u32> = overdue.iter().map(|(_, node)| node.node.0).collect();
            assert_eq!(overdue, expected, "after {seconds} s");
            assert_eq!(due, next.map(at), "after {seconds} s");
        };
        check(0, led_by(1, false), &[], Some(5));
        check(4, led_by(1, false), &[], Some(5));
        check(5, led_by(1, false), &[1], None);
        check(6, led_by(2, false), &[1], Some(11));
        check(7, led_by(2, true), &[1], None);
        // An operator returns the partition to the first node.
        check(8, led_by(1, false), &[], Some(13));
        check(9, led_by(1, true), &[], None);
    }

    #[test]
    fn a_node_that_finishes_other_takeovers_is_not_overdue() {
        let start = abide_clock::now();
        let mut takeovers = Takeovers::default();
        for finished in 0..10 {
            let leader = |partition| led_by(1, partition < finished)[&PartitionId(0)];
            let leaders = (0..10).map(|partition| (PartitionId(partition), leader(partition)));
            let now = start + TIMEOUT / 2 * u32::from(finished);
            let (overdue, _) = takeovers.overdue(now, &leaders.collect(), TIMEOUT);
            assert!(overdue.is_empty(), "after {finished} takeovers");
        }
    }

    #[test]
    fn a_leader_has_new_time_when_its_log_is_recovered() {
        let start = abide_clock::now();
        let mut takeovers = Takeovers::default();
        let mut leaders = led_by(1, false);
        takeovers.overdue(start, &leaders, TIMEOUT);
        let late = start + TIMEOUT * 2;
        assert_eq!(takeovers.overdue(late, &leaders, TIMEOUT).0.len(), 1);
        leaders.values_mut().for_each(|leader| leader.recovers = true);
        let (overdue, next) = takeovers.overdue(late, &leaders, TIMEOUT);
        assert!(overdue.is_empty());
        assert_eq!(next, Some(late + TIMEOUT));
    }

    #[test]
    fn a_leader_that_was_overdue_may_try_again_later() {
        let mut now = abide_clock::now();
        let mut takeovers = Takeovers::default();
        let waits = [(); 7].map(|()| {
            takeovers.overdue(now, &led_by(1, false), TIMEOUT);
            now += TIMEOUT;
            let late = now;
            takeovers.overdue(now, &led_by(1, false), TIMEOUT);
            while !takeovers.overdue(now, &led_by(2, true), TIMEOUT).0.is_empty() {
                now += Duration::from_secs(1);
            }
            (now - late).as_secs()
        });
        assert_eq!(waits, [20, 40, 80, 160, 320, 640, 640]);
    }
}
