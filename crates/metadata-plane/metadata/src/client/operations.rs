//! The requests to a metadata server. Each implements [`Operation`].

use std::time::Duration;

use crate::connector::Channel;
use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_types::{Generation, NodeId};
use tonic::{Response, Status};

use super::route::{Operation, Outcome};
use crate::server::Core;
use crate::transport::request;

/// The error message for a response that this version does not understand.
const INVALID_RESPONSE: &str = "invalid response";

/// A larger transaction can outlast `hedge_after` at a healthy leader, and further copies would only slow it down.
const HEDGED_BYTES_MAX: usize = 1 << 20;

/// Commits a transaction.
pub(crate) struct Commit(pub(crate) pb::Transaction);

/// The result of a commit.
pub(crate) enum Committed {
    At(u64),
    Conflict(pb::Conflict),
    Invalid(String),
}

impl Operation for Commit {
    type Reply = pb::CommitReply;
    type Done = Committed;

    fn is_hedged(&self) -> bool {
        prost::Message::encoded_len(&self.0) <= HEDGED_BYTES_MAX
    }

    async fn local(&self, core: &Core) -> pb::CommitReply {
        core.commit(self.0.clone()).await
    }

    async fn remote(
        &self,
        mut client: MetadataClient<Channel>,
        fingerprint: u64,
        timeout: Duration,
    ) -> Result<Response<pb::CommitReply>, Status> {
        let message = pb::CommitRequest { transaction: Some(self.0.clone()) };
        client.commit(request(message, fingerprint, timeout)).await
    }

    fn outcome(&self, reply: pb::CommitReply) -> Outcome<Committed> {
        use pb::commit_reply::Outcome as Reply;
        match reply.outcome {
            Some(Reply::Committed(version)) => Outcome::Done(Committed::At(version)),
            Some(Reply::Conflict(conflict)) => Outcome::Done(Committed::Conflict(conflict)),
            Some(Reply::Invalid(detail)) => Outcome::Done(Committed::Invalid(detail)),
            Some(Reply::NotLeader(not_leader)) => Outcome::NotLeader(not_leader),
            Some(Reply::Undecided(_)) | None => Outcome::Undecided,
        }
    }
}

/// Reads keys linearizably.
pub(crate) struct Read(pub(crate) pb::ReadRequest);

impl Read {
    pub(crate) fn new(key: &str, further: &[String]) -> Self {
        Self(pb::ReadRequest { key: key.to_owned(), further_keys: further.to_vec(), known_version: 0 })
    }
}

impl Operation for Read {
    type Reply = pb::ReadReply;
    type Done = pb::read_reply::Found;

    async fn local(&self, core: &Core) -> pb::ReadReply {
        core.read(&self.0).await
    }

    async fn remote(
        &self,
        mut client: MetadataClient<Channel>,
        fingerprint: u64,
        timeout: Duration,
    ) -> Result<Response<pb::ReadReply>, Status> {
        client.read(request(self.0.clone(), fingerprint, timeout)).await
    }

    fn outcome(&self, reply: pb::ReadReply) -> Outcome<Self::Done> {
        use pb::read_reply::Outcome as Reply;
        match reply.outcome {
            Some(Reply::Found(found)) => Outcome::Done(found),
            Some(Reply::NotLeader(not_leader)) => Outcome::NotLeader(not_leader),
            None => Outcome::NotYet(INVALID_RESPONSE),
        }
    }
}

/// The identity of a node after it has joined a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Joined {
    /// The node ID.
    pub node: NodeId,
    /// The generation of this start.
    pub generation: Generation,
    /// The fingerprint of the cluster.
    pub fingerprint: u64,
}

/// Registers the start of a node.
pub(crate) struct Join(pub(crate) pb::JoinRequest);

impl Operation for Join {
    type Reply = pb::JoinReply;
    type Done = Result<(Joined, u64), pb::JoinRefusal>;

    // Each registration increases the generation, and only the last one is valid.
    fn is_hedged(&self) -> bool {
        false
    }

    async fn local(&self, core: &Core) -> pb::JoinReply {
        core.register(&self.0).await
    }

    async fn remote(
        &self,
        mut client: MetadataClient<Channel>,
        fingerprint: u64,
        timeout: Duration,
    ) -> Result<Response<pb::JoinReply>, Status> {
        client.join(request(self.0.clone(), fingerprint, timeout)).await
    }

    fn outcome(&self, reply: pb::JoinReply) -> Outcome<Self::Done> {
        use pb::join_reply::Outcome as Reply;
        match reply.outcome {
            Some(Reply::Joined(reply)) => {
                let joined = Joined {
                    node: NodeId(reply.node),
                    generation: Generation(reply.generation),
                    fingerprint: reply.fingerprint,
                };
                Outcome::Done(Ok((joined, reply.version)))
            }
            Some(Reply::Refused(refusal)) => Outcome::Done(Err(refusal)),
            Some(Reply::NotLeader(not_leader)) => Outcome::NotLeader(not_leader),
            Some(Reply::NotProvisioned(_)) => Outcome::NotYet("the cluster has not been provisioned"),
            None => Outcome::NotYet(INVALID_RESPONSE),
        }
    }
}

/// Removes a node.
pub(crate) struct Remove(pub(crate) NodeId);

impl Operation for Remove {
    type Reply = pb::RemoveReply;
    type Done = Result<u64, String>;

    async fn local(&self, core: &Core) -> pb::RemoveReply {
        core.remove(self.0).await
    }

    async fn remote(
        &self,
        mut client: MetadataClient<Channel>,
        fingerprint: u64,
        timeout: Duration,
    ) -> Result<Response<pb::RemoveReply>, Status> {
        let message = pb::RemoveRequest { node: self.0.0 };
        client.remove(request(message, fingerprint, timeout)).await
    }

    fn outcome(&self, reply: pb::RemoveReply) -> Outcome<Self::Done> {
        use pb::remove_reply::Outcome as Reply;
        match reply.outcome {
            Some(Reply::Removed(version)) => Outcome::Done(Ok(version)),
            Some(Reply::Refused(detail)) => Outcome::Done(Err(detail)),
            Some(Reply::NotLeader(not_leader)) => Outcome::NotLeader(not_leader),
            None => Outcome::NotYet(INVALID_RESPONSE),
        }
    }
}
