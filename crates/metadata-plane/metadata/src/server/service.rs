//! The gRPC services of a metadata server. Start at [`routes`].

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_types::{Generation, NodeId, ReplicationSpec};
use bytes::{Bytes, BytesMut};
use futures::Stream;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::codec::{
    Malformed, entry_from, log_id_to, optional_log_id_from, stored_membership_from, vote_from, vote_to,
};
use super::core::{Core, Raft};
use super::status::status_to;
use super::storage::check_image;
use super::types::{RaftTypes, Snapshot, SnapshotMeta, Vote};
use crate::documents::keys;
use crate::errors::{ProvisionError, ServerFailure};
use crate::identify::InquiryOnly;
use crate::options::ProvisionSettings;
use crate::transport::{Fingerprint, check_fingerprint, check_target};
use crate::view::Change;

/// The number of changes that can wait in the queue of one watcher. While the queue is full, further changes are
/// combined into one.
const WATCH_QUEUE: usize = 2;

/// How often a watcher receives a message if nothing changes.
const WATCH_HEARTBEAT: Duration = Duration::from_millis(500);

/// Implements the services of one server.
#[derive(Clone)]
pub(crate) struct Service {
    core: Arc<Core>,
}

/// Returns the services of a server.
pub(crate) fn routes(core: Arc<Core>) -> Routes {
    let bytes_max = core.options.message_bytes_max;
    let service = Arc::new(Service { core });
    let raft = pb::raft_server::RaftServer::from_arc(Arc::clone(&service))
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
    let metadata = pb::metadata_server::MetadataServer::from_arc(service)
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
    Routes::new(raft).add_service(metadata)
}

fn malformed(error: Malformed) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("raft is unavailable: {error}"))
}

#[allow(clippy::result_large_err, reason = "tonic's handlers return a Status")]
impl Service {
    fn check<T>(&self, request: &Request<T>, fingerprint: Fingerprint) -> Result<(), Status> {
        check_fingerprint(request, self.core.fingerprint(), fingerprint)
    }

    /// Returns the raft instance after checking that the call is meant for this cluster.
    fn raft<T>(&self, request: &Request<T>) -> Result<Raft, Status> {
        self.check(request, Fingerprint::Required)?;
        check_target(request, self.core.node())?;
        self.core.raft().ok_or_else(|| Status::unavailable("raft is not running on this server"))
    }

    /// Rejects a message of raft while this directory may be outdated.
    fn check_sender(&self, vote: &Vote) -> Result<(), Status> {
        if self.core.admits(vote.leader_id.node_id) {
            Ok(())
        } else {
            Err(Status::cancelled("the server has not verified that its data directory is current"))
        }
    }

    /// Rejects a request of a client if this directory is outdated, or may belong to another history. A copy would
    /// otherwise send the client on to the leader of its original, or register it as the only voter.
    fn check_directory(&self) -> Result<(), Status> {
        if !self.core.is_cleared() {
            let reason = self.core.quarantine().map_or("it is starting".to_owned(), |found| found.to_string());
            return Err(Status::unavailable(format!("this server has not joined its cluster: {reason}")));
        }
        match self.core.progress.borrow().outdated_by() {
            None => Ok(()),
            Some(_) => Err(Status::unavailable("the directory of this server is outdated")),
        }
    }

    /// Fails this server if a later leader has different entries at positions that this server has already applied.
    /// That can happen only if a majority has forgotten committed entries.
    fn check_history(&self, raft: &Raft, append: &AppendEntriesRequest<RaftTypes>) -> Result<(), Status> {
        let Some(applied) = self.core.shared.read(|state| state.applied) else {
            return Ok(());
        };
        let entries = append.entries.iter().map(|entry| entry.log_id);
        let mut positions = append.prev_log_id.into_iter().chain(entries);
        if positions.any(|position| position.index <= applied.index && applied.leader_id < position.leader_id)
            && raft.server_metrics().borrow_watched().vote.leader_id <= append.vote.leader_id
        {
            let node = NodeId(u32::try_from(append.vote.leader_id.node_id).unwrap_or(0));
            self.core.fail(ServerFailure::Diverged { node });
            return Err(Status::data_loss("the logs have diverged"));
        }
        Ok(())
    }
}

fn vote_request_from(request: &pb::VoteRequest, raft: &Raft) -> Result<VoteRequest<RaftTypes>, Malformed> {
    let mut message = VoteRequest::new(vote_from(request.vote.as_ref())?, optional_log_id_from(request.last.as_ref())?);
    if request.leadership_transfer {
        // Openraft ends only the lease of the leader that a request names. The message names none, and ends any lease.
        // That is safe, because reads ask a majority instead of relying on the lease.
        message.leadership_transfer_from = Some(raft.metrics().borrow_watched().vote);
    }
    Ok(message)
}

fn vote_reply_to(reply: &VoteResponse<RaftTypes>) -> pb::VoteReply {
    pb::VoteReply {
        vote: Some(vote_to(&reply.vote)),
        granted: reply.vote_granted,
        last: reply.last_log_id.as_ref().map(log_id_to),
    }
}

#[tonic::async_trait]
impl pb::raft_server::Raft for Service {
    async fn append(&self, request: Request<pb::AppendRequest>) -> Result<Response<pb::AppendReply>, Status> {
        use pb::append_reply::{Done, Mismatch, Outcome, Partial};
        let raft = self.raft(&request)?;
        let request = request.into_inner();
        let is_outdated = request.outdated;
        let message = AppendEntriesRequest {
            vote: vote_from(request.vote.as_ref()).map_err(malformed)?,
            prev_log_id: optional_log_id_from(request.previous.as_ref()).map_err(malformed)?,
            entries: request.entries.into_iter().map(entry_from).collect::<Result<_, _>>().map_err(malformed)?,
            leader_commit: optional_log_id_from(request.committed.as_ref()).map_err(malformed)?,
        };
        self.check_sender(&message.vote)?;
        self.check_history(&raft, &message)?;
        let last = message.last_log_id();
        let outcome = match raft.append_entries(message).await.map_err(stopped)? {
            Ok(up_to) if up_to == last => Outcome::Done(Done {}),
            Ok(up_to) => Outcome::Partial(Partial { up_to: up_to.as_ref().map(log_id_to) }),
            Err(AppendError::Conflict { .. }) => Outcome::Mismatch(Mismatch {}),
            Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(vote_to(&vote)),
        };
        if !is_outdated && !matches!(outcome, Outcome::HigherVote(_)) {
            self.core.renew_contact();
        }
        Ok(Response::new(pb::AppendReply { outcome: Some(outcome) }))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        let raft = self.raft(&request)?;
        let message = vote_request_from(request.get_ref(), &raft).map_err(malformed)?;
        self.check_sender(&message.vote)?;
        let reply = raft.vote(message).await.map_err(stopped)?;
        Ok(Response::new(vote_reply_to(&reply)))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        let raft = self.raft(&request)?;
        let message = vote_request_from(request.get_ref(), &raft).map_err(malformed)?;
        self.check_sender(&message.vote)?;
        let reply = raft.pre_vote(message).await.map_err(stopped)?;
        Ok(Response::new(vote_reply_to(&reply)))
    }

    async fn transfer(&self, request: Request<pb::TransferRequest>) -> Result<Response<pb::TransferReply>, Status> {
        let raft = self.raft(&request)?;
        let request = request.into_inner();
        let message = TransferLeaderRequest::new(
            vote_from(request.from.as_ref()).map_err(malformed)?,
            request.to,
            optional_log_id_from(request.last.as_ref()).map_err(malformed)?,
        );
        let reply = raft.handle_transfer_leader(message).await.map_err(stopped)?;
        Ok(Response::new(pb::TransferReply {
            refused: reply.err().map_or_else(String::new, |error| error.to_string()),
        }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let raft = self.raft(&request)?;
        let (header, image) = receive_snapshot(request.into_inner(), self.core.options.message_bytes_max).await?;
        check_image(&image)
            .map_err(|error| Status::invalid_argument(format!("cannot decode the snapshot: {error}")))?;
        let snapshot = Snapshot {
            meta: SnapshotMeta {
                last_log_id: optional_log_id_from(header.last.as_ref()).map_err(malformed)?,
                last_membership: stored_membership_from(header.membership.as_ref()).map_err(malformed)?,
            },
            snapshot: image,
        };
        let vote = vote_from(header.vote.as_ref()).map_err(malformed)?;
        self.check_sender(&vote)?;
        let reply = raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(pb::SnapshotReply { vote: Some(vote_to(&reply.vote)) }))
    }
}

async fn receive_snapshot(
    mut parts: Streaming<pb::SnapshotPart>,
    bytes_max: usize,
) -> Result<(pb::SnapshotHeader, Bytes), Status> {
    let first = parts.message().await?.ok_or_else(|| Status::invalid_argument("the snapshot stream is empty"))?;
    let header = first.header.ok_or_else(|| Status::invalid_argument("the snapshot stream has no header"))?;
    let length = usize::try_from(header.length).ok().filter(|length| *length <= bytes_max).ok_or_else(|| {
        Status::resource_exhausted(format!("the snapshot has {} bytes; the maximum is {bytes_max}", header.length))
    })?;
    let mut image = BytesMut::from(first.data.as_ref());
    while let Some(part) = parts.message().await? {
        image.extend_from_slice(&part.data);
        if image.len() > length {
            break;
        }
    }
    if image.len() != length {
        return Err(Status::data_loss(format!("the snapshot has {} bytes, not {length} as announced", image.len())));
    }
    Ok((header, image.freeze()))
}

#[tonic::async_trait]
impl pb::metadata_server::Metadata for Service {
    async fn identify(&self, mut request: Request<pb::IdentifyRequest>) -> Result<Response<pb::IdentifyReply>, Status> {
        self.check(&request, Fingerprint::Optional)?;
        if request.extensions().get::<InquiryOnly>().is_some() {
            *request.get_mut() = pb::IdentifyRequest::default();
        }
        let core = &self.core;
        let mut marks = None;
        if let Some(from) = &request.get_ref().from {
            // The caller's address affects where raft sends messages, so only members may set it.
            self.check(&request, Fingerprint::Required)?;
            if !core.is_cleared() && core.may_be_copy() {
                return Err(Status::cancelled("the directory of this server may be a copy"));
            }
            core.addresses.learn(NodeId(from.node), Generation(from.generation), &from.address);
            // The caller can be this server itself, if a configured address is another name for it.
            if core.node() != Some(NodeId(from.node)) {
                let theirs = request.get_ref().marks.clone().unwrap_or_default();
                marks = Some(core.marks(core.compare_marks(from.node, &theirs)));
            }
        }
        if let Some(recovered) = &request.get_ref().recovered {
            core.hear_claim(recovered).await;
        }
        if let Some(expected) = &request.get_ref().expected {
            core.note_expectation(request.get_ref().member, expected);
        }
        // A server that creates a cluster stores its fingerprint before it lowers its flag. Reading the flag first
        // therefore guarantees that the caller sees the flag, the fingerprint, or both.
        let is_founding = core.is_founding.load(Ordering::SeqCst);
        let identity = core.identity();
        let former = core.former_fingerprints();
        let origin = core.origin();
        let last_run_ms = core.progress.borrow().last_run_ms();
        Ok(Response::new(pb::IdentifyReply {
            founder: if is_founding { identity.directory } else { 0 },
            name: core.description.name.clone(),
            node: identity.node,
            fingerprint: identity.fingerprint,
            servers: core
                .addresses
                .all()
                .into_iter()
                .map(|(node, generation, address)| pb::ServerAddress {
                    node: node.0,
                    generation: generation.0,
                    address,
                })
                .collect(),
            leader: core.leader.borrow().map_or(0, |node| node.0),
            former,
            member_removed: core.is_removed(NodeId(request.get_ref().member)),
            marks,
            start: core.start(),
            survivors: core.survivors(),
            origin,
            last_run_ms,
            is_registered: *core.registered.borrow(),
            may_be_copy: core.may_be_copy(),
            unproven: core.unproven_successors(),
        }))
    }

    async fn provision(&self, request: Request<pb::ProvisionRequest>) -> Result<Response<pb::ProvisionReply>, Status> {
        use pb::provision_reply::Outcome;
        self.check(&request, Fingerprint::Optional)?;
        let mut spec = request.into_inner().spec.unwrap_or_default();
        let documents = std::mem::take(&mut spec.documents);
        let settings = check_documents(&documents).and_then(|()| settings_from(&self.core, &spec));
        let outcome = match settings {
            Err(detail) => Outcome::Invalid(detail),
            Ok(settings) => {
                // Provision in a separate task, so that a cancelled request does not interrupt the work.
                let core = Arc::clone(&self.core);
                let provisioned = tokio::spawn(async move { core.provision(settings, documents).await });
                match provisioned.await.map_err(stopped)? {
                    Ok(fingerprint) => Outcome::Provisioned(fingerprint),
                    Err(ProvisionError::AlreadyProvisioned { fingerprint }) => Outcome::AlreadyProvisioned(fingerprint),
                    Err(ProvisionError::Invalid(detail)) => Outcome::Invalid(detail),
                    Err(ProvisionError::Waiting(detail) | ProvisionError::Refused(detail)) => Outcome::Waiting(detail),
                    Err(error) => return Err(Status::unavailable(error.to_string())),
                }
            }
        };
        Ok(Response::new(pb::ProvisionReply { outcome: Some(outcome) }))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinReply>, Status> {
        self.check(&request, Fingerprint::Optional)?;
        let pb::JoinRequest { cluster_name, name, address, .. } = request.get_ref();
        if *cluster_name == self.core.description.cluster_name {
            self.core.addresses.note_waiting(name, address);
        }
        self.check_directory()?;
        Ok(Response::new(self.core.register(request.get_ref()).await))
    }

    async fn read(&self, request: Request<pb::ReadRequest>) -> Result<Response<pb::ReadReply>, Status> {
        self.check(&request, Fingerprint::Required)?;
        self.check_directory()?;
        Ok(Response::new(self.core.read(request.get_ref()).await))
    }

    async fn commit(&self, request: Request<pb::CommitRequest>) -> Result<Response<pb::CommitReply>, Status> {
        self.check(&request, Fingerprint::Required)?;
        self.check_directory()?;
        let transaction = request
            .into_inner()
            .transaction
            .ok_or_else(|| Status::invalid_argument("the request contains no transaction"))?;
        Ok(Response::new(self.core.commit(transaction).await))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<pb::WatchReply, Status>> + Send>>;

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        self.raft(&request)?;
        self.check_directory()?;
        let (queue, changes) = mpsc::channel(WATCH_QUEUE);
        let core = Arc::clone(&self.core);
        let from = request.get_ref().from_version;
        self.core.spawn(async move {
            feed(&core, from, &queue).await;
        });
        let stream = ReceiverStream::new(changes).map(|change| Ok(reply_of(change)));
        Ok(Response::new(Box::pin(stream)))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusReply>, Status> {
        self.check(&request, Fingerprint::Optional)?;
        Ok(Response::new(status_to(&self.core.status())))
    }

    async fn remove(&self, request: Request<pb::RemoveRequest>) -> Result<Response<pb::RemoveReply>, Status> {
        self.check(&request, Fingerprint::Required)?;
        let node = NodeId(request.get_ref().node);
        Ok(Response::new(self.core.remove(node).await))
    }
}

/// Sends changes to one watcher until it disconnects, and heartbeats while this server is in contact
/// with a majority.
async fn feed(core: &Core, from: u64, queue: &mpsc::Sender<Change>) {
    let mut version = from;
    let mut applied = core.shared.applied();
    // The first message tells the watcher that this server sends heartbeats.
    let mut heartbeat = true;
    loop {
        applied.borrow_and_update();
        let change = core.shared.read(|state| state.changes_since(version));
        let unchanged = || Change { version, ..Change::default() };
        if let Some(change) = change.or_else(|| heartbeat.then(unchanged)) {
            version = change.version;
            if queue.send(change).await.is_err() {
                return;
            }
        }
        tokio::select! {
            biased;
            () = queue.closed() => return,
            ended = applied.changed() => if ended.is_err() { return },
            () = abide_clock::sleep(WATCH_HEARTBEAT) => heartbeat = core.is_current(),
        }
    }
}

fn reply_of(change: Change) -> pb::WatchReply {
    pb::WatchReply {
        version: change.version,
        full: change.full,
        documents: change
            .documents
            .into_iter()
            .map(|(key, stored)| pb::Document { key, version: stored.version, value: stored.value })
            .collect(),
        deleted: change.deleted,
        heartbeat_ms: u32::try_from(WATCH_HEARTBEAT.as_millis()).unwrap_or(u32::MAX),
    }
}

/// Checks the initial documents. They must not replace those that provisioning or the cluster
/// itself writes.
fn check_documents(documents: &[pb::FirstDocument]) -> Result<(), String> {
    let own = |key: &str| [keys::CLUSTER, keys::NODES, keys::PARTITION_TABLE].contains(&key) || key.starts_with("log/");
    match documents.iter().find(|document| own(&document.key)) {
        Some(document) => Err(format!("invalid initial document '{}'", document.key)),
        None => Ok(()),
    }
}

/// The settings for provisioning: those of the request, with this server's own as defaults.
fn settings_from(core: &Core, spec: &pb::ProvisionSpec) -> Result<ProvisionSettings, String> {
    let own = core.options.auto_provision.unwrap_or(core.options.provision_defaults);
    let name = &core.description.cluster_name;
    if !spec.cluster_name.is_empty() && spec.cluster_name != *name {
        return Err(format!("this node is configured for the cluster '{name}', not '{}'", spec.cluster_name));
    }
    let small =
        |what: &str, number: u32| u8::try_from(number).map_err(|_| format!("{what} must not exceed 255: {number}"));
    let settings = ProvisionSettings {
        partitions: match spec.partitions {
            0 => own.partitions,
            partitions => u16::try_from(partitions)
                .map_err(|_| format!("the number of partitions must not exceed {}: {partitions}", u16::MAX))?,
        },
        replication: match spec {
            pb::ProvisionSpec { replicas: 0, write_quorum: 0, .. } => own.replication,
            spec => ReplicationSpec {
                replicas: small("the number of replicas", spec.replicas)?,
                write_quorum: small("the write quorum", spec.write_quorum)?,
                zones: small("the number of zones", spec.zones)?,
                regions: small("the number of regions", spec.regions)?,
            },
        },
    };
    settings.validate().map(|()| settings)
}
