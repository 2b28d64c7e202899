//! The calls that a test sends to a server, in the role of a peer or a client.

use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_rpc::proto::metadata::raft_client::RaftClient;
use abide_types::NodeId;
use tonic::{Code, Request};

use super::machine::Machine;
use super::network::TEST;
use super::store::Store;
use crate::Channel;
use crate::server::codec::{entry_to, log_id_to, stored_membership_to, vote_to};
use crate::server::types::{Entry, LogId, Snapshot, Vote};
use crate::transport::{meant_for, request};

/// The node whose part the test plays.
const PEER: u32 = 2;

pub(super) const RAFT_CALLS: [&str; 4] = ["append", "vote", "pre-vote", "snapshot"];
pub(super) const CLIENT_CALLS: [&str; 4] = ["join", "read", "commit", "watch"];
pub(super) const NO_CALLS: [&str; 0] = [];

pub(super) struct Caller {
    pub(super) fingerprint: u64,
    pub(super) target: NodeId,
    channel: Channel,
}

impl Caller {
    pub(super) async fn of(machine: &Machine) -> Self {
        let channel = machine.network.connector(TEST).connect(machine.address).await.unwrap();
        Self { fingerprint: machine.fingerprint(), target: machine.holdings().node.unwrap_or(NodeId(0)), channel }
    }

    /// Sends each of [`RAFT_CALLS`] with a term that is too old to have an effect. Returns those that Raft answers.
    pub(super) async fn answered_raft_calls(&self) -> Vec<&'static str> {
        let vote = pb::VoteRequest { vote: Some(vote_to(&Vote::new(0, PEER.into()))), ..Default::default() };
        let results = [
            self.append(0, None, &[]).await.is_ok(),
            self.raft().vote(self.request(vote)).await.is_ok(),
            self.raft().pre_vote(self.request(vote)).await.is_ok(),
            self.snapshot(snapshot_part(0, &Store::empty().snapshot().await)).await.is_ok(),
        ];
        answered(RAFT_CALLS, results)
    }

    /// Sends each of [`CLIENT_CALLS`], and returns those that the server answers.
    pub(super) async fn answered_client_calls(&self) -> Vec<&'static str> {
        let commit = pb::CommitRequest { transaction: Some(pb::Transaction::default()) };
        let results = [
            self.metadata().join(self.request(pb::JoinRequest::default())).await.is_ok(),
            self.metadata().read(self.request(pb::ReadRequest::default())).await.is_ok(),
            self.metadata().commit(self.request(commit)).await.is_ok(),
            self.metadata().watch(self.request(pb::WatchRequest::default())).await.is_ok(),
        ];
        answered(CLIENT_CALLS, results)
    }

    pub(super) async fn append(&self, term: u64, previous: Option<LogId>, entries: &[Entry]) -> Result<(), Code> {
        let message = pb::AppendRequest {
            vote: Some(leader_vote(term)),
            previous: previous.as_ref().map(log_id_to),
            entries: entries.iter().map(entry_to).collect(),
            ..Default::default()
        };
        self.raft().append(self.request(message)).await.map(drop).map_err(|status| status.code())
    }

    pub(super) async fn snapshot(&self, part: pb::SnapshotPart) -> Result<(), Code> {
        let parts = tokio_stream::iter([part]);
        self.raft().snapshot(self.request(parts)).await.map(drop).map_err(|status| status.code())
    }

    pub(super) async fn announce(&self, marks: pb::Marks) -> Result<(), Code> {
        let from = pb::ServerAddress { node: PEER, generation: 1, address: format!("n{PEER}") };
        let message = pb::IdentifyRequest { from: Some(from), marks: Some(marks), ..Default::default() };
        self.metadata().identify(self.request(message)).await.map(drop).map_err(|status| status.code())
    }

    /// Reports that the server's cluster was recovered without it. The recovery has no survivor, so it needs no proof.
    pub(super) async fn supersede(&self) {
        let recovered = pb::RecoveredCluster { fingerprint: 7, former: vec![self.fingerprint], ..Default::default() };
        self.claim(recovered).await;
    }

    /// Presents a recovered cluster.
    pub(super) async fn claim(&self, recovered: pb::RecoveredCluster) {
        let message = pb::IdentifyRequest { recovered: Some(recovered), ..Default::default() };
        self.metadata().identify(message).await.unwrap();
    }

    /// Registers a node without roles.
    pub(super) async fn register(&self, name: &str) -> NodeId {
        let message = pb::JoinRequest {
            cluster_name: "test".into(),
            name: name.into(),
            address: name.into(),
            ..Default::default()
        };
        match self.metadata().join(message).await.unwrap().into_inner().outcome {
            Some(pb::join_reply::Outcome::Joined(joined)) => NodeId(joined.node),
            other => panic!("cannot register {name}: {other:?}"),
        }
    }

    pub(super) async fn remove(&self, node: NodeId) -> Result<(), Code> {
        let message = pb::RemoveRequest { node: node.0 };
        self.metadata().remove(self.request(message)).await.map(drop).map_err(|status| status.code())
    }

    pub(super) async fn can_read(&self) -> bool {
        let reply = self.metadata().read(self.request(pb::ReadRequest::default())).await.unwrap();
        matches!(reply.into_inner().outcome, Some(pb::read_reply::Outcome::Found(_)))
    }

    /// Creates a cluster from a backup that has one document.
    pub(super) async fn restore(&self, key: &str) -> pb::provision_reply::Outcome {
        self.restore_document(key, "{}".to_owned()).await
    }

    /// Creates a cluster from a backup of the cluster with `fingerprint`.
    pub(super) async fn restore_backup_of(&self, fingerprint: u64, ancestors: &[u64]) {
        let hex = |fingerprint: &u64| format!("{fingerprint:016x}");
        let origin = serde_json::json!({
            "cluster": {"name": "test", "fingerprint": hex(&fingerprint)},
            "ancestors": ancestors.iter().map(hex).collect::<Vec<_>>(),
        });
        let outcome = self.restore_document("origin/0", origin.to_string()).await;
        assert!(matches!(outcome, pb::provision_reply::Outcome::Provisioned(_)), "{outcome:?}");
    }

    async fn restore_document(&self, key: &str, value: String) -> pb::provision_reply::Outcome {
        let documents = vec![pb::FirstDocument { key: key.into(), value: value.into() }];
        let spec = Some(pb::ProvisionSpec { documents, ..Default::default() });
        self.metadata().provision(pb::ProvisionRequest { spec }).await.unwrap().into_inner().outcome.unwrap()
    }

    fn raft(&self) -> RaftClient<Channel> {
        RaftClient::new(self.channel.clone())
    }

    fn metadata(&self) -> MetadataClient<Channel> {
        MetadataClient::new(self.channel.clone())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        meant_for(request(message, self.fingerprint, Duration::from_secs(10)), self.target)
    }
}

/// A whole snapshot in one message.
pub(super) fn snapshot_part(term: u64, snapshot: &Snapshot) -> pb::SnapshotPart {
    let header = pb::SnapshotHeader {
        vote: Some(leader_vote(term)),
        last: snapshot.meta.last_log_id.as_ref().map(log_id_to),
        membership: Some(stored_membership_to(&snapshot.meta.last_membership)),
        length: snapshot.snapshot.len() as u64,
    };
    pb::SnapshotPart { header: Some(header), data: snapshot.snapshot.clone() }
}

fn leader_vote(term: u64) -> pb::Vote {
    vote_to(&Vote::new_committed(term, PEER.into()))
}

fn answered(names: [&'static str; 4], results: [bool; 4]) -> Vec<&'static str> {
    names.into_iter().zip(results).filter_map(|(name, is_answered)| is_answered.then_some(name)).collect()
}
