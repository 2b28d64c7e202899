//! The status of the partition replicas on this node.

use std::sync::Weak;
use std::time::Duration;

use abide_clock::now;
use abide_controller::ReplicaReport;
use abide_log::LocalLog;
pub use abide_processor::MAX_SETTLED_LAG_RECORDS;
use abide_processor::{LogCopies, PartitionRole, PartitionStatus, SnapshotHealth};
use abide_rpc::proto::cluster::{
    DiskStatus, FormerStore, HotSpot, LogCopy, RefusedDeletion, ReplicaStatus, SnapshotState, StoreEnd, Throughput,
    UnreadableMessage,
};
use abide_rpc::{ReplicaRole, ReplicaState};
use abide_types::{Lsn, PartitionId};

use crate::state::{Member, NodeState};

/// A follower that has more records left to apply is shown as catching up.
const MAX_LAG_RECORDS: u64 = 2000;

/// All replicas on this node.
pub fn statuses(member: &Member) -> Vec<ReplicaStatus> {
    let Some(processors) = member.processors.get() else {
        return Vec::new();
    };
    let statuses = processors.statuses().into_iter();
    let statuses = statuses.map(|(partition, status)| ReplicaStatus {
        stalled_ms: (!processors.has_caught_up(partition, &status))
            .then(|| millis(stalled(member, partition, &status))),
        store_bytes: store_bytes(member, partition),
        store: processors.reader(partition).and_then(|store| {
            Some(StoreEnd {
                applied: store.applied()?.0,
                last_recovery: store.history().0,
                is_loading: store.is_loading(),
            })
        }),
        ..replica(partition, status, committed(member, partition))
    });
    statuses.collect()
}

/// The stores of partitions that have moved to other nodes.
pub(crate) fn former_stores(member: &Member) -> Vec<FormerStore> {
    let stores = member.processors.get().map(|processors| processors.former_stores()).unwrap_or_default();
    let describe = |store: abide_processor::FormerStore| FormerStore {
        partition: store.partition.0.into(),
        applied: store.applied.0,
        is_proven: store.is_proven,
        epoch: store.epoch.0,
        last_recovery: store.last_recovery.0,
    };
    stores.into_iter().map(describe).collect()
}

pub(crate) fn refused_deletions(member: &Member) -> Vec<RefusedDeletion> {
    let refused = member.processors.get().map(|processors| processors.refused_deletions()).unwrap_or_default();
    let describe = |refused: abide_processor::RefusedDeletion| RefusedDeletion {
        partition: refused.partition.0.into(),
        cause: refused.cause,
    };
    refused.into_iter().map(describe).collect()
}

pub(crate) fn bytes_set_aside(member: &Member) -> u64 {
    member.stores.as_ref().and_then(Weak::upgrade).map_or(0, |stores| stores.bytes_set_aside())
}

/// For how long a replica that has not caught up has made no progress.
fn stalled(member: &Member, partition: PartitionId, status: &PartitionStatus) -> Duration {
    let view = member.metadata.view();
    let entry = view.partition_table.partitions.get(&partition);
    let has_new_epoch = entry.is_some_and(|entry| status.epoch < entry.epoch);
    match status.role {
        // It was idle until a moment ago.
        PartitionRole::Leader | PartitionRole::Follower if has_new_epoch => Duration::ZERO,
        PartitionRole::Rebuilding => {
            let fetched = member.processors.get().and_then(|processors| processors.since_last_fetch());
            (now() - status.advanced_at).min(fetched.unwrap_or(Duration::MAX))
        }
        _ => now() - status.advanced_at,
    }
}

/// The replicas of this node that lag, those that have caught up, and the room for further ones.
pub fn report(state: &NodeState, member: &Member) -> ReplicaReport {
    let mut report =
        ReplicaReport { room: disk(state, member).and_then(|disk| disk.room()), ..ReplicaReport::default() };
    let Some(processors) = member.processors.get() else {
        return report;
    };
    for (partition, status) in processors.statuses() {
        report.sizes.insert(partition, store_bytes(member, partition));
        if processors.has_caught_up(partition, &status) {
            report.caught_up.insert(partition);
            continue;
        }
        if processors.has_complete_copy(partition, &status) {
            report.complete.insert(partition);
        }
        if !replica(partition, status, committed(member, partition)).state().is_current() {
            report.behind.insert(partition);
        }
    }
    report
}

pub(super) fn disk(state: &NodeState, member: &Member) -> Option<DiskStatus> {
    let server = member.log_server.as_ref()?;
    Some(DiskStatus {
        is_full: server.status().is_full,
        free_bytes: server.free_bytes(),
        free_bytes_min: state.config.log_server.min_free_space.0,
    })
}

fn store_bytes(member: &Member, partition: PartitionId) -> u64 {
    member.stores.as_ref().and_then(Weak::upgrade).map_or(0, |stores| stores.bytes_of(partition))
}

fn committed(member: &Member, partition: PartitionId) -> Option<Lsn> {
    let server = member.log_server.as_deref()?;
    Some(*LocalLog::subscribe(server, partition).borrow())
}

/// `committed` is the end of the committed records that this node's log server knows of.
fn replica(partition: PartitionId, status: PartitionStatus, committed: Option<Lsn>) -> ReplicaStatus {
    // The log server of a learner stores none of the records.
    let committed = status.learner.map(|learner| learner.committed).or(committed).unwrap_or(Lsn::ZERO);
    let is_learning = status.learner.is_some_and(|target| !target.is_reached(status.applied));
    let tail = match status.role {
        PartitionRole::Leader => status.tail,
        _ => committed.max(status.applied.next()),
    };
    let lag = status.applied.next().until(tail);
    let (role, state) = match status.role {
        PartitionRole::Leader => (ReplicaRole::Leader, ReplicaState::Active),
        PartitionRole::TakingOver => (ReplicaRole::Leader, ReplicaState::TakingOver),
        PartitionRole::Follower if is_learning || lag > MAX_LAG_RECORDS => {
            (ReplicaRole::Follower, ReplicaState::CatchingUp)
        }
        PartitionRole::Follower => (ReplicaRole::Follower, ReplicaState::Active),
        PartitionRole::Rebuilding => (ReplicaRole::Follower, ReplicaState::Rebuilding),
        PartitionRole::Stopped => (ReplicaRole::Follower, ReplicaState::Stopped),
    };
    ReplicaStatus {
        partition: partition.0.into(),
        role: role.name().to_owned(),
        state: state.name().to_owned(),
        epoch: status.epoch.0,
        applied: status.applied.0,
        durable: status.durable.0,
        snapshot_lsn: status.snapshot_lsn.0,
        snapshot_bytes_set_aside: status.snapshot_bytes_set_aside,
        snapshots: status.snapshots.map(snapshots),
        tail: tail.0,
        problem: status.stopped.unwrap_or_default(),
        damage: status.damage.unwrap_or_default(),
        restore_failure: status.restore_failure.unwrap_or_default(),
        rule_book_version: status.rule_book_version,
        uncommitted_ms: status.load.oldest_uncommitted.map_or(0, |since| millis(now() - since)),
        expiry_lag_ms: millis(status.load.expiry_lag),
        log_copies: match status.role {
            PartitionRole::Leader => log_copies(&status.log_copies),
            _ => Vec::new(),
        },
        copied_bytes: status.copied_bytes,
        store_bytes: 0,
        store: None,
        unreadable_messages: match status.role {
            PartitionRole::Leader => status.unreadable_messages.into_iter().map(unreadable_message).collect(),
            _ => Vec::new(),
        },
        stalled_ms: None,
        epoch_age_ms: Some(millis(now() - status.epoch_since)),
        throughput: (status.role == PartitionRole::Leader).then(|| throughput(status.throughput)),
    }
}

fn unreadable_message(message: abide_processor::UnreadableMessage) -> UnreadableMessage {
    UnreadableMessage { from: message.from.0.into(), to: message.to.0.into(), cause: message.cause }
}

fn throughput(measured: abide_processor::Throughput) -> Throughput {
    Throughput {
        per_second: measured.per_second,
        committing_percent: measured.committing_percent,
        hot_spot: measured.hot_spot.map(|spot| HotSpot {
            service: spot.service.unwrap_or_default(),
            name: spot.name,
            per_second: spot.per_second,
            queue_length: spot.queue_length,
        }),
    }
}

fn log_copies(copies: &LogCopies) -> Vec<LogCopy> {
    let copies = copies.iter(now());
    let copies = copies.map(|(copy, behind)| LogCopy {
        node: copy.node.0,
        connected: copy.connected,
        end: copy.acknowledged.0,
        behind_ms: millis(behind),
    });
    copies.collect()
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn snapshots(health: SnapshotHealth) -> SnapshotState {
    SnapshotState {
        age_ms: health.age.map(millis),
        overdue_ms: millis(health.overdue),
        overdue_ms_max: millis(health.overdue_max),
        problem: health.problem.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_types::Epoch;

    fn status(role: PartitionRole, applied: u64, tail: u64) -> PartitionStatus {
        PartitionStatus { role, epoch: Epoch(3), applied: Lsn(applied), tail: Lsn(tail), ..PartitionStatus::new(now()) }
    }

    #[test]
    fn a_follower_lags_behind_the_records_that_its_log_server_knows() {
        let replica = |applied, committed| {
            let status = status(PartitionRole::Follower, applied, 0);
            let replica = replica(PartitionId(0), status, Some(Lsn(committed)));
            (replica.state, replica.tail)
        };
        assert_eq!(replica(10, 11), ("active".to_owned(), 11));
        assert_eq!(replica(10, 5000), ("catching-up".to_owned(), 5000));
        assert_eq!(replica(10, 1), ("active".to_owned(), 11));
    }

    #[test]
    fn a_learner_is_catching_up_until_it_has_the_records_of_the_voters() {
        let replica = |applied| {
            let mut status = status(PartitionRole::Follower, applied, 0);
            let target = status.learner.insert(Default::default());
            target.committed = Lsn(31);
            target.required = Some(Lsn(31));
            let replica = replica(PartitionId(0), status, Some(Lsn::ZERO));
            (replica.state, replica.tail)
        };
        assert_eq!(replica(10), ("catching-up".to_owned(), 31));
        assert_eq!(replica(30), ("active".to_owned(), 31));
    }

    #[test]
    fn a_leader_reports_its_own_tail() {
        let status = status(PartitionRole::Leader, 10, 14);
        let replica = replica(PartitionId(0), status, Some(Lsn(11)));
        assert_eq!((replica.role.as_str(), replica.state.as_str(), replica.tail), ("leader", "active", 14));
    }
}
