//! Reports to the leader how much of the log a replica has applied.

use abide_partition_store::PartitionStore;
use abide_rpc::Service;
use abide_rpc::proto::partition as wire;
use prost::Message as _;

use super::assignment::Assignment;
use crate::context::Context;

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
    let post = wire::Post {
        kind: Some(wire::post::Kind::Progress(progress)),
    };
    // The next report makes up for a lost one.
    let _ = (context.fabric).send(leader.node, Service::Partition, post.encode_to_vec().into());
}
