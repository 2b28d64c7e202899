//! Reports the progress of a replica to its leader, to the controller and to operators.

use abide_log::Segment;
use abide_partition_store::PartitionStore;
use abide_rpc::Service;
use abide_rpc::proto::partition as wire;
use abide_types::PartitionId;
use prost::Message as _;

use super::assignment::Assignment;
use crate::node::context::Context;
pub use crate::reporting::status::MAX_SETTLED_LAG_RECORDS;
use crate::reporting::status::{PartitionRole, PartitionStatus};

/// Reports to the leader how much of the log is applied and durable here. The leader trims the log accordingly.
pub(super) fn report(context: &Context, store: &PartitionStore, assignment: Option<&Assignment>) {
    let Some(leader) = assignment.and_then(|assignment| assignment.leader) else {
        return;
    };
    let progress = wire::Progress {
        partition: store.partition().0.into(),
        applied: store.applied().0,
        durable: store.durable_applied().0,
    };
    let post = wire::Post { kind: Some(wire::post::Kind::Progress(progress)) };
    // The next report makes up for a lost one.
    let _ = context.fabric.send(leader.node, Service::Partition, post.encode_to_vec().into());
}

/// Whether this replica could replace any other replica of the partition.
///
/// The replica must follow or lead the latest epoch, with an undamaged store. It must have applied all earlier
/// segments, which only other nodes may have, and almost all committed records of the open segment. Its log server must
/// be a voter of that segment. For a learner, the disk must instead have room to become one.
pub(crate) fn has_caught_up(context: &Context, partition: PartitionId, status: &PartitionStatus) -> bool {
    let chain = context.chains.subscribe(partition).borrow().clone();
    let assignment = Assignment::of(context, partition);
    let (Some(assignment), Some(open), Some(server)) = (assignment, chain.last(), context.log.local()) else {
        return false;
    };
    let has_open_segment = match status.learner {
        Some(target) => target.is_reached(status.applied) && !(context.disk_full)(),
        None => {
            let committed = *server.subscribe(partition).borrow();
            open.storage(context.node.node).is_some()
                && open.base() < committed
                && status.applied.next().until(committed) <= MAX_SETTLED_LAG_RECORDS
        }
    };
    matches!(status.role, PartitionRole::Follower | PartitionRole::Leader)
        && assignment.epoch == open.epoch()
        && status.epoch == open.epoch()
        && open.base() <= status.applied
        && has_open_segment
        && status.damage.is_none()
}

/// Whether this replica has an intact store, and its own log server has all closed segments that the store still needs.
/// A takeover provides the open segment, so such a replica can restart a partition that has stopped.
pub(crate) fn has_complete_copy(context: &Context, partition: PartitionId, status: &PartitionStatus) -> bool {
    let Some(server) = context.log.local() else {
        return false;
    };
    let chain = context.chains.subscribe(partition).borrow().clone();
    let stored = server.tail(partition);
    let next = status.applied.next();
    let is_here = |segment: &Segment| match segment.end() {
        Some(end) => end <= next || stored.segments.iter().any(|own| own.epoch == segment.epoch() && own.tail >= end),
        None => segment.storage(context.node.node) == Some(stored.storage),
    };
    !matches!(status.role, PartitionRole::Rebuilding | PartitionRole::Stopped)
        && status.damage.is_none()
        && chain.first_lsn().max(stored.trimmed) <= next
        && chain.segments().iter().all(is_here)
}

/// Counts bytes that the replica has fetched from another node or from a snapshot.
pub(super) fn count_copied(context: &Context, partition: PartitionId, bytes: usize) {
    context.metrics.copied(bytes);
    context.statuses.report(partition, |status| status.copied_bytes += bytes as u64);
}
