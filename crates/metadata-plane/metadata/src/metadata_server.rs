//! The metadata server of a node, with the client that uses it. Start at [`MetadataServer::start`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_types::{Generation, NodeId};
use tokio::sync::watch;
use tonic::service::Routes;

use crate::client::{Joined, Metadata, join_until_stopped};
use crate::documents::{ClusterDocument, Nodes};
use crate::errors::{CommitError, JoinError, ProvisionError, RecoveryError, ServerFailure, StartError};
use crate::options::{MetadataOptions, NodeDescription, ProvisionSettings};
use crate::server::{
    Conflicts, Core, Directories, Holdings, LogPosition, Quarantine, ServerStatus, recovery, service, transaction,
};
use crate::succession::has_replaced;
use crate::txn::Txn;
use crate::view::View;

/// A metadata server. Cheap to clone.
#[derive(Clone)]
pub struct MetadataServer {
    core: Arc<Core>,
}

impl MetadataServer {
    /// Opens the store in `directory` and, if it belongs to a cluster, starts raft. Serve
    /// [`Self::routes`] on the node port next, then call [`Self::join`]. If the cluster was
    /// recovered without this store, the store is renamed and the server joins as a new one.
    pub async fn start(directory: &Path, node: NodeDescription, options: MetadataOptions) -> Result<Self, StartError> {
        let core = Core::open(directory, node, options).await?;
        Ok(Self { core })
    }

    /// The gRPC services to mount on the node port.
    pub fn routes(&self) -> Routes {
        service::routes(Arc::clone(&self.core))
    }

    /// Registers this start. Provisions a cluster if that is configured and none exists, otherwise
    /// joins the cluster at the configured addresses. Waits until there is one.
    pub async fn join(&self) -> Result<(Metadata, Joined), JoinError> {
        let core = &self.core;
        if core.node().is_none()
            && core.options.former_directory.is_none()
            && !core.options.has_joined_before
            && let Some(settings) = core.options.auto_provision
        {
            core.provision_automatically(settings).await?;
        }
        let (joined, version) = join_until_stopped(core).await?;
        let mut identity = core.identity();
        if identity.node == 0 {
            core.joined_at(joined.fingerprint, version).await?;
        }
        identity.node = joined.node.0;
        identity.fingerprint = joined.fingerprint;
        identity.generation = identity.generation.max(joined.generation.0);
        identity.successor.take_if(|successor| !has_replaced(&successor.former, joined.fingerprint));
        identity.place = Some(core.place());
        core.store_identity(identity).await?;
        core.start_raft().await?;
        core.begin_to_serve(version).await?;
        core.registered.send_replace(true);
        let metadata = Metadata::local(Arc::clone(core), joined.fingerprint);
        metadata.wait_for_registration(version).await;
        Ok((metadata, joined))
    }

    /// Creates a cluster with this server as its first member. Returns the fingerprint.
    pub async fn provision(&self, settings: ProvisionSettings) -> Result<u64, ProvisionError> {
        self.core.provision(settings, Vec::new()).await
    }

    /// See [`MetadataOptions::has_joined_before`].
    pub fn has_joined_before(&self) -> bool {
        self.core.options.has_joined_before
    }

    /// Returns why [`Self::join`] has not created a cluster yet, although the server is configured to create one.
    /// Returns `None` if it is not waiting for other nodes.
    pub fn provisioning_obstacle(&self) -> Option<String> {
        self.core.provisioning_obstacle.lock().clone()
    }

    /// Returns why this server keeps away from its cluster, if it does.
    pub fn quarantine(&self) -> Option<Quarantine> {
        self.core.quarantine()
    }

    /// Subscribes to the known leader.
    pub fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.core.leader.subscribe()
    }

    /// Whether this server is the leader.
    pub fn is_leader(&self) -> bool {
        self.core.is_leader()
    }

    /// Commits a transaction if this server is the leader, and returns the new version. Unlike [`Metadata::commit`],
    /// this never forwards the transaction, because a decision of a former leader must not take effect through its
    /// successor.
    pub async fn commit_as_leader(&self, txn: Txn) -> Result<u64, CommitError> {
        use abide_rpc::proto::metadata::commit_reply::Outcome;
        let reply = self.core.commit(transaction(txn)).await;
        match reply.outcome {
            Some(Outcome::Committed(version)) => Ok(version),
            Some(Outcome::Conflict(conflict)) => {
                Err(CommitError::Conflict { key: conflict.key, expected: conflict.expected, actual: conflict.actual })
            }
            Some(Outcome::Invalid(detail)) => Err(CommitError::Refused { detail }),
            Some(Outcome::NotLeader(_)) => {
                Err(CommitError::Unavailable { detail: "this server is not the leader".into() })
            }
            Some(Outcome::Undecided(_)) | None => {
                Err(CommitError::Unknown { detail: "the leader did not reach a quorum in time".into() })
            }
        }
    }

    /// Starts an election immediately. Call this on a follower that knows that the leader has failed, for example
    /// because its port refuses connections. Has no effect on a leader or on a server without a vote.
    pub async fn trigger_election(&self) {
        self.core.trigger_election().await;
    }

    /// How much longer than usual the caller should wait before it replaces a leader that does not answer. It is zero
    /// unless this process has stalled repeatedly, which suggests that the leader is only overloaded as well.
    pub fn patience(&self) -> Duration {
        self.core.patience()
    }

    /// Asks another voter to lead. Has no effect unless this server is the leader.
    pub async fn transfer_leadership(&self, to: NodeId) {
        if let Some(raft) = self.core.raft()
            && let Err(error) = raft.trigger().transfer_leader(to.0.into()).await
        {
            tracing::warn!(%error, "cannot transfer the leadership of the metadata plane");
        }
    }

    /// Returns the signs that this server's directory has gone back in time, or that its configured addresses lead to
    /// another cluster.
    pub fn conflicts(&self) -> Conflicts {
        self.core.conflicts()
    }

    /// Returns the status of this server.
    pub fn status(&self) -> ServerStatus {
        self.core.status()
    }

    /// A RocksDB property such as `rocksdb.estimate-live-data-size`; `None` if it does not exist.
    pub fn property(&self, name: &str) -> Option<u64> {
        self.core.database.property(name)
    }

    /// Compacts the database into as few files as possible. Blocks until that is done; other
    /// operations continue.
    pub fn compact(&self) {
        self.core.database.compact();
    }

    /// Signals a permanent failure, after which the node must stop. Stays `None` after a normal
    /// shutdown.
    pub fn failure(&self) -> watch::Receiver<Option<ServerFailure>> {
        self.core.failure()
    }

    /// Describes the metadata that this server's directory contains, for an operator who prepares a recovery. Works
    /// without a majority.
    pub fn holdings(&self) -> Result<Holdings, RecoveryError> {
        recovery::holdings(&self.core).map_err(|error| RecoveryError::Storage(error.to_string()))
    }

    /// The nodes of the cluster, as far as this server has applied their changes. Needs no majority.
    pub fn nodes(&self) -> Arc<Nodes> {
        self.core.nodes()
    }

    /// The `host:port` of each member. Also has those of which other servers have told this one, because a new server
    /// must accept the leader before it receives the documents.
    pub fn member_addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.core.addresses.all().into_iter().map(|(_, _, address)| address).collect();
        addresses.extend(self.nodes().members().map(|(_, entry)| entry.address.clone()));
        addresses
    }

    /// The `host:port` of each server that a recovery has replaced. If such a server still runs, it must be able to ask
    /// for the proof that ends its cluster: see [`crate::InquiryOnly`].
    pub fn replaced_addresses(&self) -> Vec<String> {
        self.core.document::<ClusterDocument>().map(|cluster| cluster.former_addresses).unwrap_or_default()
    }

    /// The current and the former fingerprints of this server's cluster. Empty if it belongs to none.
    pub fn fingerprints(&self) -> Vec<u64> {
        let mut all = self.core.former_fingerprints();
        all.extend(self.core.node().map(|_| self.core.fingerprint()));
        all
    }

    /// All documents, as far as this server has applied their changes. Needs no majority.
    pub fn view(&self) -> View {
        let all = self.core.shared.read(|state| state.changes_since(0));
        View::default().with(&all.unwrap_or_default())
    }

    /// Orders this server to continue as the only voter after its next start, and returns the cluster's new
    /// fingerprint. The process should exit afterwards.
    ///
    /// `last` is the last log entry that the operator has confirmed. Later entries that only other servers have are
    /// lost, so the caller must ensure that most voters are lost permanently.
    pub async fn order_recovery(&self, last: LogPosition, directories: Directories) -> Result<u64, RecoveryError> {
        recovery::order(&self.core, last, directories).await
    }

    /// Records the address of another server, for example after it connected.
    pub fn learn_address(&self, node: NodeId, generation: Generation, address: &str) {
        self.core.addresses.learn(node, generation, address);
    }

    /// Transfers leadership if this server is the leader, then stops and closes the store.
    pub async fn shutdown(&self) {
        self.core.shutdown().await;
    }

    /// Stops and closes the store immediately. Followers of this leader must detect its failure.
    pub async fn stop(&self) {
        self.core.stop().await;
    }
}
