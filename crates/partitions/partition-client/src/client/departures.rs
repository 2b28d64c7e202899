//! Tells a leader that a client has stopped waiting, so that its call no longer competes with those of clients that
//! still wait.
//!
//! The message can get lost. The leader then notices the departure after [`WAIT_MAX`](crate::protocol::WAIT_MAX). Start
//! at [`PartitionClient::awaiting`].

use abide_rpc::Service;
use abide_rpc::proto::partition as wire;
use abide_types::InvocationId;
use prost::Message as _;

use super::PartitionClient;

/// A guard that reports the client's departure to the leader if it is dropped before [`Self::end`].
pub(super) struct Awaiting<'a>(Option<(&'a PartitionClient, InvocationId)>);

impl Awaiting<'_> {
    /// Ends the wait without reporting a departure, because the request has returned.
    pub(super) fn end(mut self) {
        self.0 = None;
    }
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        if let Some((client, id)) = self.0 {
            client.report_departure(id);
        }
    }
}

impl PartitionClient {
    /// Begins a wait for the result of an invocation.
    pub(super) fn awaiting(&self, id: InvocationId) -> Awaiting<'_> {
        Awaiting(Some((self, id)))
    }

    fn report_departure(&self, id: InvocationId) {
        let partition = self.partition_of(&id);
        let fabric = &self.inner.fabric;
        let Some(leader) = self.inner.leaders.borrow().node_of(partition) else {
            return;
        };
        if leader == fabric.identity().node {
            return self.inner.local.depart(partition, id);
        }
        let kind = Some(wire::post::Kind::Departure(wire::Departure { to: partition.0.into(), invocation: id.into() }));
        let post = wire::Post { kind }.encode_to_vec();
        let _ = fabric.send(leader, Service::Partition, post.into());
    }
}
