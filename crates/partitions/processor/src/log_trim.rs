//! The rules for trimming a log: which records may be deleted.
//!
//! A record can be deleted when its effects exist elsewhere: on the disks of replicas, or in a snapshot.
//! [`DurabilityMode`] says which of these copies are required. [`point`] computes the *trim point*, the last record
//! that has them.
//!
//! [`Delay`] keeps records for some time longer in the modes where an unreachable replica may still need them.
//! [`abandoned_end`] finds records on nodes that have left the replica set. These are trimmed early, so that the nodes
//! can be removed. [`Copies::check`] tests the result of all these calculations once more, right before a trim.

use std::collections::VecDeque;
use std::time::Duration;

use abide_clock::Instant;
use abide_log::LogChain;
use abide_metadata::{View, keys};
use abide_types::{Lsn, NodeId, PartitionId};

/// Where the effects of records must be stored before the records are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DurabilityMode {
    /// In a snapshot and on the disk of every reachable replica. An unreachable replica does not delay trimming: it
    /// starts from the snapshot when it returns.
    Balanced,
    /// On the disks of all replicas.
    ReplicaSetOnly,
    /// In a snapshot, and applied by every reachable replica, even if only in memory. Without the second condition, a
    /// replica whose copy takes longer than the time between two snapshots would never catch up.
    SnapshotOnly,
    /// In a snapshot and on the disks of all replicas.
    SnapshotAndReplicaSet,
    /// Logs are never trimmed and grow without limit.
    None,
}

impl DurabilityMode {
    /// Whether the log may be trimmed beyond what a replica has applied.
    fn leaves_behind(self) -> bool {
        matches!(self, Self::Balanced | Self::SnapshotOnly)
    }
}

/// The state of a replica other than the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Follower {
    /// The last record that the follower has applied.
    pub applied: Lsn,
    /// The last record whose effects are on the follower's disk.
    pub durable: Lsn,
    /// Whether the follower has reported its progress recently, and so counts as reachable.
    pub in_reach: bool,
}

/// The last record that may be deleted, if any. `own` is the last record whose effects are on the leader's disk.
pub(crate) fn point(mode: DurabilityMode, snapshot_lsn: Option<Lsn>, own: Lsn, followers: &[Follower]) -> Option<Lsn> {
    let all = followers.iter().map(|follower| follower.durable).fold(own, Lsn::min);
    let in_reach = followers.iter().filter(|follower| follower.in_reach);
    match mode {
        DurabilityMode::Balanced => {
            let durable = in_reach.map(|follower| follower.durable);
            Some(durable.fold(snapshot_lsn?.min(own), Lsn::min))
        }
        DurabilityMode::ReplicaSetOnly => Some(all),
        DurabilityMode::SnapshotOnly => {
            let applied = in_reach.map(|follower| follower.applied);
            Some(applied.fold(snapshot_lsn?, Lsn::min))
        }
        DurabilityMode::SnapshotAndReplicaSet => snapshot_lsn.map(|snapshot_lsn| snapshot_lsn.min(all)),
        DurabilityMode::None => None,
    }
}

/// Where the effects of records are stored at the moment of a trim.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Copies<'a> {
    /// The last record that all retained snapshots contain.
    pub snapshot_lsn: Option<Lsn>,
    /// The last record whose effects are on the leader's disk.
    pub own: Lsn,
    pub followers: &'a [Follower],
}

/// The copies that a trim needs. Each variant includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Required {
    /// A snapshot or the leader's disk. This is enough if an operator forces the trim.
    AnyCopy,
    /// A snapshot, or the disks of all replicas.
    SnapshotOrAllDisks,
    /// The disks of the reachable replicas, even beside a snapshot.
    ReachableDisks,
    /// The disks of all replicas.
    AllDisks,
}

impl Required {
    /// What the periodic trim needs. Records on a departed node are trimmed without a snapshot in each mode.
    pub fn by(mode: DurabilityMode) -> Self {
        match mode {
            DurabilityMode::SnapshotOnly => Self::SnapshotOrAllDisks,
            DurabilityMode::Balanced => Self::ReachableDisks,
            DurabilityMode::ReplicaSetOnly | DurabilityMode::SnapshotAndReplicaSet | DurabilityMode::None => {
                Self::AllDisks
            }
        }
    }
}

/// Why a trim would delete records that are still needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("cannot trim the log up to record {last}: the leader's disk has only the records up to {durable}")]
    Leader { last: Lsn, durable: Lsn },
    #[error("cannot trim the log up to record {last}: a follower's disk has only the records up to {durable}")]
    Follower { last: Lsn, durable: Lsn },
}

impl Copies<'_> {
    /// Checks that the records up to `last` may be deleted. This must not use [`point`], whose mistakes it is to find.
    pub fn check(&self, last: Lsn, required: Required) -> Result<(), Violation> {
        let has_snapshot = Some(last) <= self.snapshot_lsn;
        let needs_own = !has_snapshot || matches!(required, Required::ReachableDisks | Required::AllDisks);
        if needs_own && self.own < last {
            return Err(Violation::Leader { last, durable: self.own });
        }
        let is_needed = |follower: &&Follower| match required {
            Required::AnyCopy => false,
            Required::SnapshotOrAllDisks => !has_snapshot,
            Required::ReachableDisks => !has_snapshot || follower.in_reach,
            Required::AllDisks => true,
        };
        match self.followers.iter().filter(is_needed).find(|follower| follower.durable < last) {
            Some(follower) => Err(Violation::Follower { last, durable: follower.durable }),
            None => Ok(()),
        }
    }
}

/// How much of a log an operator may trim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The last record that no replica can need: its effects are in all snapshots or on the disks of all replicas.
    pub safe: Lsn,
    /// The last record that is committed and applied. Later records exist only in the log.
    pub possible: Lsn,
}

impl Bounds {
    /// `committed` is the position after the last committed record, `applied` is the last applied record.
    pub fn of(snapshot_lsn: Option<Lsn>, own: Lsn, followers: &[Follower], applied: Lsn, committed: Lsn) -> Self {
        let possible = applied.min(committed.previous());
        let everywhere = point(DurabilityMode::ReplicaSetOnly, None, own, followers);
        let safe = everywhere.max(snapshot_lsn).unwrap_or(Lsn::ZERO).min(possible);
        Self { safe, possible }
    }

    /// Returns the last record to delete when an operator asks to trim up to `to`. Zero stands for [`Self::safe`].
    /// Returns `None` if `to` is beyond [`Self::safe`], or with `force` beyond [`Self::possible`].
    pub fn settle(self, to: Lsn, force: bool) -> Option<Lsn> {
        let limit = if force { self.possible } else { self.safe };
        match to {
            Lsn::ZERO => Some(self.safe),
            to => (to <= limit).then_some(to),
        }
    }
}

/// Holds each trim point back for a while, so that an unreachable replica that returns soon can still catch up from the
/// log.
#[derive(Debug, Default)]
pub(crate) struct Delay {
    reached: VecDeque<(Instant, Lsn)>,
}

/// The number of trim points that wait at most. A point is skipped if it follows the previous one by less than the
/// delay divided by this number.
const WAITING_MAX: u32 = 64;

impl Delay {
    /// Adds a trim point, and returns the latest point whose delay has passed since the previous call, or zero. Returns
    /// `point` itself if there is no delay, or if `mode` does not trim past unreachable replicas.
    pub fn pass(&mut self, mode: DurabilityMode, delay: Duration, now: Instant, point: Lsn) -> Lsn {
        if !mode.leaves_behind() || delay.is_zero() {
            self.reached.clear();
            return point;
        }
        let room = self.reached.back().is_none_or(|(at, last)| *at + delay / WAITING_MAX <= now && *last < point);
        if room {
            self.reached.push_back((now, point));
        }
        let mut passed = Lsn::ZERO;
        while let Some((at, reached)) = self.reached.front().copied()
            && at + delay <= now
        {
            passed = reached;
            self.reached.pop_front();
        }
        // A point can move back, for example when a replica lost its store. Earlier points no longer count then.
        passed.min(point)
    }
}

/// Returns the end of the last closed segment that is stored on a node outside of the partition's replica set, if there
/// is one. The records below it should be trimmed as soon as every replica has their effects on disk.
pub(crate) fn abandoned_end(view: &View, partition: PartitionId) -> Option<Lsn> {
    let entry = view.partition_table.partitions.get(&partition)?;
    let stored = view.raw(&keys::log(partition))?;
    // An invalid chain is ignored here, because `node::chain_store` logs the error.
    let chain = LogChain::from_json(&stored.value).ok()?;
    abandoned(&chain, &entry.replicas)
}

fn abandoned(chain: &LogChain, replicas: &[NodeId]) -> Option<Lsn> {
    let left = |node: NodeId| !replicas.contains(&node);
    chain
        .segments()
        .iter()
        .rev()
        .filter_map(|segment| Some((segment.end()?, segment)))
        .find(|(_, segment)| segment.nodes().any(left))
        .map(|(end, _)| end)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_log::{Segment, SegmentReplica};
    use abide_types::Epoch;

    use super::*;

    fn follower(durable: u64, in_reach: bool) -> Follower {
        Follower { applied: Lsn(durable + 15), durable: Lsn(durable), in_reach }
    }

    #[test]
    fn each_mode_waits_for_what_it_says() {
        let followers = [follower(70, true), follower(10, false)];
        let of =
            |mode, snapshot_lsn: Option<u64>| point(mode, snapshot_lsn.map(Lsn), Lsn(90), &followers).map(|lsn| lsn.0);
        assert_eq!(of(DurabilityMode::Balanced, Some(80)), Some(70));
        assert_eq!(of(DurabilityMode::Balanced, Some(50)), Some(50));
        assert_eq!(of(DurabilityMode::Balanced, None), None);
        assert_eq!(of(DurabilityMode::ReplicaSetOnly, Some(80)), Some(10));
        assert_eq!(of(DurabilityMode::ReplicaSetOnly, None), Some(10));
        assert_eq!(of(DurabilityMode::SnapshotOnly, Some(80)), Some(80));
        assert_eq!(of(DurabilityMode::SnapshotOnly, Some(88)), Some(85));
        assert_eq!(of(DurabilityMode::SnapshotOnly, None), None);
        assert_eq!(of(DurabilityMode::SnapshotAndReplicaSet, Some(80)), Some(10));
        assert_eq!(of(DurabilityMode::SnapshotAndReplicaSet, None), None);
        assert_eq!(of(DurabilityMode::None, Some(80)), None);
    }

    #[test]
    fn the_last_check_stops_each_kind_of_trim_at_its_own_limit() {
        let followers = [follower(70, true), follower(10, false)];
        for (required, snapshot_lsn, limit) in [
            (Required::AnyCopy, None, 90),
            (Required::AnyCopy, Some(95), 95),
            (Required::SnapshotOrAllDisks, None, 10),
            (Required::SnapshotOrAllDisks, Some(95), 95),
            (Required::ReachableDisks, None, 10),
            (Required::ReachableDisks, Some(50), 50),
            (Required::ReachableDisks, Some(95), 70),
            (Required::AllDisks, Some(95), 10),
        ] {
            let copies = Copies { snapshot_lsn: snapshot_lsn.map(Lsn), own: Lsn(90), followers: &followers };
            assert_eq!(copies.check(Lsn(limit), required), Ok(()), "{required:?} {snapshot_lsn:?}");
            assert!(copies.check(Lsn(limit + 1), required).is_err(), "{required:?} {snapshot_lsn:?}");
        }
        let alone = Copies { snapshot_lsn: Some(Lsn(95)), own: Lsn(90), followers: &[] };
        for required in [Required::ReachableDisks, Required::AllDisks] {
            assert_eq!(alone.check(Lsn(91), required), Err(Violation::Leader { last: Lsn(91), durable: Lsn(90) }));
        }
    }

    #[test]
    fn an_operator_trims_what_snapshots_or_all_disks_have_and_more_only_by_force() {
        let followers = [follower(70, true), follower(10, false)];
        let of = |snapshot_lsn: Option<u64>, applied, committed| {
            let snapshot_lsn = snapshot_lsn.map(Lsn);
            Bounds::of(snapshot_lsn, Lsn(90), &followers, Lsn(applied), Lsn(committed))
        };
        let bounds = of(Some(50), 100, 121);
        assert_eq!((bounds.safe, bounds.possible), (Lsn(50), Lsn(100)));
        assert_eq!(of(None, 100, 121).safe, Lsn(10));
        assert_eq!(of(Some(5), 100, 8).safe, Lsn(7));
        assert_eq!(of(None, 100, 0).possible, Lsn::ZERO);

        let settled = |to, force| bounds.settle(Lsn(to), force).map(|lsn| lsn.0);
        assert_eq!(settled(0, false), Some(50));
        assert_eq!(settled(0, true), Some(50));
        assert_eq!(settled(50, false), Some(50));
        assert_eq!(settled(51, false), None);
        assert_eq!(settled(100, true), Some(100));
        assert_eq!(settled(u64::MAX, true), None);
    }

    #[test]
    fn a_replica_that_is_alone_goes_by_its_own_disk() {
        assert_eq!(point(DurabilityMode::ReplicaSetOnly, None, Lsn(5), &[]), Some(Lsn(5)));
        assert_eq!(point(DurabilityMode::Balanced, Some(Lsn(9)), Lsn(5), &[]), Some(Lsn(5)));
    }

    #[test]
    fn a_point_waits_for_its_time_only_where_somebody_may_be_left_behind() {
        let start = abide_clock::now();
        let delay = Duration::from_secs(60);
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut waiting = Delay::default();
        let mut pass = |mode, seconds, lsn| waiting.pass(mode, delay, at(seconds), Lsn(lsn)).0;
        assert_eq!(pass(DurabilityMode::Balanced, 0, 10), 0);
        assert_eq!(pass(DurabilityMode::Balanced, 30, 20), 0);
        assert_eq!(pass(DurabilityMode::Balanced, 60, 30), 10);
        assert_eq!(pass(DurabilityMode::Balanced, 90, 40), 20);
        // A follower returned with less.
        assert_eq!(pass(DurabilityMode::Balanced, 130, 15), 15);
        assert_eq!(pass(DurabilityMode::ReplicaSetOnly, 131, 50), 50);
    }

    #[test]
    fn few_points_wait_however_often_it_is_asked() {
        let start = abide_clock::now();
        let delay = Duration::from_secs(64);
        let mut waiting = Delay::default();
        for step in 0..10_000_u32 {
            let now = start + Duration::from_millis(10) * step;
            waiting.pass(DurabilityMode::SnapshotOnly, delay, now, Lsn(step.into()));
        }
        assert!(waiting.reached.len() <= WAITING_MAX as usize + 1);
    }
    fn segment(epoch: u64, base: u64, nodes: &[u32]) -> Segment {
        let member = |node: &u32| SegmentReplica { node: NodeId(*node), storage: None };
        let members = nodes.iter().map(member).collect();
        Segment::open(Epoch(epoch), Lsn(base), members, 1).unwrap()
    }

    #[test]
    fn only_closed_segments_on_nodes_that_left_are_abandoned() {
        let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let chain = LogChain::default()
            .extended(segment(1, 1, &[1, 2]))
            .extended(segment(2, 10, &[2, 3]))
            .extended(segment(3, 20, &[2, 3, 4]));
        assert_eq!(abandoned(&chain, &nodes(&[1, 2, 3, 4])), None);
        assert_eq!(abandoned(&chain, &nodes(&[2, 3, 4])), Some(Lsn(10)));
        assert_eq!(abandoned(&chain, &nodes(&[2, 4])), Some(Lsn(20)));
        assert_eq!(abandoned(&chain.trimmed(Lsn(10)), &nodes(&[2, 3, 4])), None);
    }
}
