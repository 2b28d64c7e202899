//! The calls of [`abide_rpc::Service::Orphans`].

use abide_orphans::Order;
use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Call {
    /// Answered with [`Found`].
    #[prost(message, optional, tag = "1")]
    pub(super) find: Option<Find>,
    /// Answered with a chunk.
    #[prost(message, optional, tag = "2")]
    pub(super) order: Option<Order>,
    /// The name of the runner that `order` is for. Otherwise it is for the node.
    #[prost(string, optional, tag = "3")]
    pub(super) runner: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Find {
    #[prost(uint32, tag = "1")]
    pub(super) partition: u32,
    /// The answer waits until the node's leader of an earlier epoch has stepped down.
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
    /// Empty for the whole partition.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) invocation: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Found {
    #[prost(message, repeated, tag = "1")]
    pub(super) attempts: Vec<FoundAttempt>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct FoundAttempt {
    #[prost(string, tag = "1")]
    pub(super) origin: String,
    /// The name of the runner that has the tail. Otherwise the node has it.
    #[prost(string, optional, tag = "2")]
    pub(super) runner: Option<String>,
}
