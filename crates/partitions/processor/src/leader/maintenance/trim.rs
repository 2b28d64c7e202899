//! Trims the log: periodically, after a snapshot, or when an operator requests it.
//!
//! The rules are in [`crate::log_trim`]. This module collects their input, which is how many records each replica has
//! on disk. Start at [`Trimming::run`].

use std::collections::BTreeMap;

use abide_clock::Instant;
use abide_log::Sequencer;
use abide_rpc::proto::partition::{Progress, ReplicaDisk, TrimLog, TrimState, snapshot_reply::Kind as Answer};
use abide_state_machine::StoreError;
use abide_state_machine::proto::command::Kind;
use abide_types::{Lsn, NodeId, error_chain};

use super::background::{BackgroundTasks, Outcome};
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::log_trim::{self, Bounds, Copies, Delay, DurabilityMode, Follower, Required, abandoned_end};
use crate::reporting::refusals::Deletion;
use crate::store_writes;

/// A follower counts as unreachable if this many reports of its progress are missing, even if its node is connected.
const MISSED_REPORTS_MAX: u32 = 6;

/// What the leader knows of the log's beginning and of the replicas that may still need it.
pub(super) struct Trimming {
    replicas: Vec<NodeId>,
    /// When this leader began, or its replicas last changed.
    since: Instant,
    /// The last report of each follower, and when it arrived.
    reports: BTreeMap<NodeId, (Progress, Instant)>,
    delay: Delay,
    /// The first record that this leader has not trimmed.
    first: Lsn,
    /// The first record when this leader began.
    inherited: Lsn,
}

/// A trim that the rules have chosen, and what its last check needs.
#[derive(Clone, Copy)]
struct Cut<'a> {
    /// The last record to delete.
    last: Lsn,
    required: Required,
    copies: Copies<'a>,
}

impl Trimming {
    pub(super) fn new(first: Lsn, now: Instant) -> Self {
        Self {
            replicas: Vec::new(),
            since: now,
            reports: BTreeMap::new(),
            delay: Delay::default(),
            first,
            inherited: first,
        }
    }

    pub(super) fn set_replicas(&mut self, replicas: &[NodeId]) {
        if self.replicas != replicas {
            self.since = abide_clock::now();
            replicas.clone_into(&mut self.replicas);
        }
    }

    pub(super) fn on_progress(&mut self, node: NodeId, progress: &Progress) {
        self.reports.insert(node, (*progress, abide_clock::now()));
    }

    /// Trims what the configured durability mode allows.
    pub(super) fn run(
        &mut self,
        now: Instant,
        snapshot_lsn: Option<Lsn>,
        partition: &mut Partition<'_>,
        sequencer: &mut Sequencer,
        tasks: &mut BackgroundTasks,
    ) -> Result<(), StoreError> {
        let options = &partition.context.snapshots.options;
        let mode = options.durability;
        let abandoned = match mode {
            DurabilityMode::None => None,
            _ => abandoned_end(&partition.context.view(), partition.id),
        };
        if abandoned.is_some_and(|end| partition.store.durable_applied().next() < end) {
            store_writes::flush(partition.store)?;
        }
        let followers = self.followers(now, partition);
        let own = partition.store.durable_applied();
        let copies = Copies { snapshot_lsn, own, followers: &followers };
        let up_to = |last| Cut { last, required: Required::by(mode), copies };
        let point = log_trim::point(mode, snapshot_lsn, own, &followers)
            .map(|point| self.delay.pass(mode, options.trim_delay, now, point));
        let everywhere = log_trim::point(DurabilityMode::ReplicaSetOnly, None, own, &followers);
        if let Some(end) = abandoned
            && everywhere.is_some_and(|point| end <= point.next())
            && end <= sequencer.committed()
        {
            // A closed segment that ends at `end` has a replica on a node that has left the partition. The removal of
            // that node waits for the segment, so trim at least up to `end`, whatever snapshots exist. This is repeated
            // while the chain has the segment, in case shortening the chain has failed.
            let last = end.previous().max(point.unwrap_or_default());
            self.advance(up_to(last), 1, partition, sequencer);
            self.publish(partition, sequencer, tasks);
        } else if let Some(point) = point {
            let is_large = options.trim_bytes_min <= self.bytes_until(point, partition);
            let records_min = if is_large { 1 } else { options.trim_records_min };
            // Log servers learn the trim point with the next record, which can take long in a quiet partition. A large
            // trim is worth a no-op.
            if self.trim(up_to(point), records_min, partition, sequencer, tasks) && is_large {
                tell_log_servers(partition);
            }
        }
        Ok(())
    }

    /// The approximate size of the records that a trim up to the record `last` would delete.
    fn bytes_until(&self, last: Lsn, partition: &Partition<'_>) -> u64 {
        let records = self.first..last.next();
        let local = partition.context.log.local().filter(|_| !records.is_empty());
        local.map_or(0, |local| local.stored_bytes(partition.id, records))
    }

    /// Checks that the effects of the records which this leader has trimmed are still stored elsewhere.
    pub(super) fn check_invariants(&self, snapshot_lsn: Option<Lsn>, durable: Lsn) {
        let first = self.first;
        assert!(
            first == self.inherited || first <= durable.max(snapshot_lsn.unwrap_or_default()).next(),
            "the records before {first} are on this disk ({durable}) or in all snapshots ({snapshot_lsn:?})"
        );
    }

    /// Trims what is in all snapshots and on the disk of every reachable replica.
    pub(super) fn trim_to_snapshot(
        &mut self,
        snapshot_lsn: Option<Lsn>,
        partition: &mut Partition<'_>,
        sequencer: &mut Sequencer,
        tasks: &mut BackgroundTasks,
    ) {
        // The store may not have noticed yet that the export has made its rows durable.
        if Some(partition.store.durable_applied()) < snapshot_lsn
            && let Err(error) = store_writes::flush(partition.store)
        {
            tracing::warn!(partition = %partition.id, error = error_chain(&error), "cannot flush the store before trimming");
        }
        let followers = self.followers(abide_clock::now(), partition);
        let own = partition.store.durable_applied();
        let point = log_trim::point(DurabilityMode::Balanced, snapshot_lsn, own, &followers);
        let copies = Copies { snapshot_lsn, own, followers: &followers };
        if let Some(last) = point
            && self.trim(Cut { last, required: Required::ReachableDisks, copies }, 1, partition, sequencer, tasks)
        {
            tell_log_servers(partition);
        }
    }

    /// Trims the log as an operator requests, if that is allowed and the request is not a dry run. Returns the state of
    /// the log whether or not it was trimmed, unless flushing the store fails.
    pub(super) fn trim_on_request(
        &mut self,
        request: &TrimLog,
        snapshot_lsn: Option<Lsn>,
        partition: &mut Partition<'_>,
        sequencer: &mut Sequencer,
        tasks: &mut BackgroundTasks,
    ) -> Answer {
        let disks = self.disks(abide_clock::now(), partition);
        let followers: Vec<Follower> = disks.iter().map(|(_, follower)| *follower).collect();
        let bounds = Bounds::of(
            snapshot_lsn,
            partition.store.durable_applied(),
            &followers,
            partition.store.applied(),
            sequencer.committed(),
        );
        let last = bounds.settle(Lsn(request.to), request.force);
        let mut done = false;
        if let Some(last) = last
            && !request.dry_run
        {
            // Before the records are deleted, their effects must be durable at least on this node's disk.
            if partition.store.durable_applied() < last
                && let Err(error) = store_writes::flush(partition.store)
            {
                return Answer::Refused(error_chain(&error));
            }
            let required = if request.force { Required::AnyCopy } else { Required::SnapshotOrAllDisks };
            let copies = Copies { snapshot_lsn, own: partition.store.durable_applied(), followers: &followers };
            if self.trim(Cut { last, required, copies }, 1, partition, sequencer, tasks) {
                tracing::warn!(partition = %partition.id, first = %self.first, force = request.force, "an operator trimmed the log");
                tell_log_servers(partition);
            }
            if self.first <= last {
                return Answer::Refused(
                    "the trim has failed its last check; `abidectl status` has the cause".to_owned(),
                );
            }
            done = true;
        }
        Answer::Trim(self.describe(bounds, &disks, snapshot_lsn, done, partition))
    }

    fn describe(
        &self,
        bounds: Bounds,
        disks: &[(NodeId, Follower)],
        snapshot_lsn: Option<Lsn>,
        done: bool,
        partition: &Partition<'_>,
    ) -> TrimState {
        let own = ReplicaDisk {
            node: partition.context.node.node.0,
            durable: partition.store.durable_applied().0,
            in_reach: true,
        };
        let others = disks.iter().map(|(node, follower)| ReplicaDisk {
            node: node.0,
            durable: follower.durable.0,
            in_reach: follower.in_reach,
        });
        // Former leaders may have trimmed more than the chain shows.
        let local = partition.context.log.local();
        let stored = local.map_or(Lsn::ZERO, |local| local.tail(partition.id).trimmed);
        TrimState {
            first: self.first.max(stored).0,
            safe: bounds.safe.0,
            possible: bounds.possible.0,
            snapshot_lsn: snapshot_lsn.unwrap_or_default().0,
            disks: std::iter::once(own).chain(others).collect(),
            done,
        }
    }

    fn followers(&self, now: Instant, partition: &Partition<'_>) -> Vec<Follower> {
        let disks = self.disks(now, partition).into_iter();
        disks.map(|(_, follower)| follower).collect()
    }

    /// Returns the progress and the reachability of every other replica.
    fn disks(&self, now: Instant, partition: &Partition<'_>) -> Vec<(NodeId, Follower)> {
        let own = partition.context.node.node;
        let peers = partition.context.fabric.peers();
        let peers = peers.borrow();
        let connected = |node: &NodeId| peers.get(node).is_some_and(|peer| peer.connected);
        let patience = partition.context.options.progress_interval * MISSED_REPORTS_MAX;
        let others = self.replicas.iter().filter(|node| **node != own);
        let disks = others.map(|node| {
            // A new replica reports within moments. Until its first report is overdue, it counts as reachable if its
            // node is connected.
            let (report, at) = self.reports.get(node).copied().unwrap_or((Progress::default(), self.since));
            let follower = Follower {
                applied: Lsn(report.applied),
                durable: Lsn(report.durable),
                in_reach: connected(node) && now < at + patience,
            };
            (*node, follower)
        });
        disks.collect()
    }

    /// Trims the log, if that deletes at least `records_min` records. Returns whether it did.
    fn trim(
        &mut self,
        cut: Cut<'_>,
        records_min: u64,
        partition: &Partition<'_>,
        sequencer: &mut Sequencer,
        tasks: &mut BackgroundTasks,
    ) -> bool {
        let has_advanced = self.advance(cut, records_min, partition, sequencer);
        if has_advanced {
            self.publish(partition, sequencer, tasks);
        }
        has_advanced
    }

    /// Raises `self.first` by at least `records_min`, and returns whether it did. No other code raises it, so each trim
    /// passes this check of its rule.
    fn advance(&mut self, cut: Cut<'_>, records_min: u64, partition: &Partition<'_>, sequencer: &Sequencer) -> bool {
        let first = cut.last.next().min(sequencer.committed());
        if self.first.until(first) < records_min.max(1) {
            return false;
        }
        let checked = cut.copies.check(first.previous(), cut.required);
        if !partition.context.refusals.allow(partition.id, Deletion::Trim, checked) {
            return false;
        }
        self.first = first;
        true
    }

    /// Deletes all records before `self.first`. The sequencer tells the log servers, and a background task shortens the
    /// chain.
    fn publish(&self, partition: &Partition<'_>, sequencer: &mut Sequencer, tasks: &mut BackgroundTasks) {
        let context = partition.context.clone();
        let epoch = partition.epoch;
        let partition = partition.id;
        let first = self.first;
        sequencer.on_trimmed(first);
        tasks.spawn(async move {
            let loaded = context.chains.load(partition).await;
            if let Ok((version, chain)) = loaded
                && chain.epoch() == epoch
            {
                let shorter = chain.trimmed(first);
                if shorter.segments().len() < chain.segments().len()
                    && let Err(error) = context.chains.publish(partition, version, &shorter).await
                {
                    tracing::debug!(%partition, %error, "cannot shorten the log chain; trying again later");
                }
            }
            Outcome::ChainTrimmed
        });
    }
}

/// Proposes a no-op, because log servers learn the trim point only with the next record.
fn tell_log_servers(partition: &mut Partition<'_>) {
    partition.proposals.propose(Kind::no_op(), Callback::None);
}

#[cfg(test)]
mod tests;
