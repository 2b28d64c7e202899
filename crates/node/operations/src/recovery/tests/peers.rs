//! Nodes that answer what a test has scripted, over connections in memory. Start at [`Script`].

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::sync::Arc;

use abide_log::{
    FenceOutcome, FenceReply, FenceRequest, IncomingCall, PublishedChain, RecoveryMark, StorageId, TailReply,
    decode_call, encode_fence_reply, encode_tail_reply,
};
use abide_metadata::{Channel, ChannelError, Connector};
use abide_rpc::proto::cluster::{Answer, NodeStatus, answer};
use abide_rpc::proto::partition::{Request, request};
use abide_rpc::proto::recovery::{MetadataHolding, MetadataSurvey, SnapshotsSurvey};
use abide_rpc::{Dialer, Dialing, Fabric, FabricOptions, Handler, Identity, PREFACE, Peer, Reply, Service, Stream};
use abide_types::{Epoch, Generation, Lsn, NodeId};
use axum::http;
use bytes::{BufMut as _, Bytes};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, watch};
use tonic::body::Body;

use super::losses::status;
use crate::recovery::facts::Facts;

/// What the nodes have, and what they were asked.
#[derive(Default)]
pub(super) struct Script {
    /// A node without a status refuses all calls.
    pub(super) facts: Facts,
    /// The copies of the chain of partition 0 on the log servers.
    pub(super) chains: BTreeMap<u32, PublishedChain>,
    /// The processes that answer over gRPC, by their addresses.
    pub(super) servers: BTreeMap<String, MetadataHolding>,
    /// The repository of those processes.
    pub(super) snapshots: SnapshotsSurvey,
    /// After each call, a leader commits another record on this node, until the node is fenced.
    pub(super) appends_to: Option<u32>,
    /// All calls of this service fail.
    pub(super) failing: Option<Service>,
    /// The recovery that the last fence has announced.
    pub(super) announced: Option<RecoveryMark>,
    /// The requests that the partition stores of the nodes have received.
    pub(super) requests: Vec<(u32, request::Kind)>,
    /// The partition of each of these requests.
    pub(super) requested_partitions: Vec<u32>,
}

impl Script {
    fn answer(&mut self, node: u32, service: Service, payload: Bytes) -> Option<Bytes> {
        let status: NodeStatus = self.facts.status(NodeId(node))?.clone();
        match service {
            _ if self.failing == Some(service) => None,
            Service::Cluster => Some(Answer { body: Some(answer::Body::Node(status)) }.encode_to_vec().into()),
            Service::Log => match decode_call(payload).unwrap() {
                IncomingCall::Fence(request) => Some(encode_fence_reply(&self.fence(node, request))),
                IncomingCall::Tail(partition) => Some(encode_tail_reply(&TailReply {
                    storage: StorageId(status.logs[0].storage),
                    promised: Epoch(status.logs[0].promised),
                    trimmed: Lsn(status.logs[0].trimmed),
                    segments: Vec::new(),
                    chain: self.chains.get(&node).filter(|_| partition.0 == 0).cloned(),
                })),
                _ => None,
            },
            _ => {
                let request = Request::decode(payload).unwrap();
                self.requested_partitions.push(request.partition);
                self.requests.push((node, request.kind.unwrap()));
                Some(Bytes::new())
            }
        }
    }

    fn fence(&mut self, node: u32, request: FenceRequest) -> FenceReply {
        self.announced = request.recovery;
        let log = &mut status(&mut self.facts, node).logs[usize::from(request.partition.0)];
        log.promised = log.promised.max(request.epoch.0);
        let stored = log.segments.iter().find(|stored| stored.epoch == request.segment.0);
        let outcome = if log.promised > request.epoch.0 {
            FenceOutcome::Refused { promised: Epoch(log.promised) }
        } else {
            FenceOutcome::Promised {
                tail: stored.map(|stored| Lsn(stored.tail)),
                committed: Lsn(stored.map_or(0, |stored| stored.committed)),
                trimmed: Lsn(log.trimmed),
                newest: request.segment,
            }
        };
        FenceReply { storage: StorageId(log.storage), outcome }
    }

    fn append(&mut self) {
        let Some(node) = self.appends_to else {
            return;
        };
        let log = &mut status(&mut self.facts, node).logs[0];
        let open = log.segments.last_mut().unwrap();
        if open.epoch >= log.promised {
            open.tail += 1;
        }
    }
}

/// The scripted nodes. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Peers {
    pub(super) script: Arc<Mutex<Script>>,
    /// The service whose calls wait.
    held: watch::Sender<Option<Service>>,
    arrived: Arc<Notify>,
}

impl Peers {
    /// Runs `command`. Its first calls of `service` wait until `event` has happened.
    pub(super) async fn interrupt<T>(
        &self,
        command: impl Future<Output = T>,
        service: Service,
        event: impl Future<Output = ()>,
    ) -> T {
        self.held.send_replace(Some(service));
        let arrived = self.arrived.notified();
        let mut command = Box::pin(command);
        tokio::select! {
            _ = &mut command => panic!("the command has not called the service {service:?}"),
            () = arrived => event.await,
        }
        self.held.send_replace(None);
        command.await
    }

    /// The connections of a node, which answer from the script.
    pub(super) fn fabric(&self, node: u32) -> Arc<Fabric> {
        let identity = Identity { fingerprint: 1, node: NodeId(node), generation: Generation(1) };
        let fabric =
            Fabric::new(identity, FabricOptions { dialer: Arc::new(self.clone()), ..FabricOptions::default() });
        for service in [Service::Cluster, Service::Log, Service::Partition] {
            fabric.register(service, Arc::new(Endpoint { peers: self.clone(), node, service }));
        }
        fabric
    }
}

/// Connects `fabric` to exactly these nodes.
pub(super) async fn connect(fabric: &Fabric, nodes: &[u32]) {
    let peer = |node: &u32| (NodeId(*node), Peer { address: node.to_string(), generation: Generation(1) });
    let mut states = fabric.peers();
    fabric.set_peers(nodes.iter().map(peer).collect());
    while nodes.iter().any(|node| fabric.connection(NodeId(*node)).is_none()) {
        states.changed().await.unwrap();
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Peers")
    }
}

impl Dialer for Peers {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        let fabric = self.fabric(address.parse().unwrap());
        let (near, mut far) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            far.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
            fabric.accept(far).await;
        });
        Box::pin(ready(Ok(Box::new(near) as Box<dyn Stream>)))
    }
}

impl Connector for Peers {
    fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let script = self.script.lock();
        let Some(server) = script.servers.get(address) else {
            return Box::pin(ready(Err(format!("nothing listens at {address}"))));
        };
        let metadata = MetadataSurvey { servers: vec![server.clone()], ..MetadataSurvey::default() }.encode_to_vec();
        let snapshots = script.snapshots.encode_to_vec();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let message = if request.uri().path().ends_with("/Metadata") { &metadata } else { &snapshots };
            ready(Ok::<_, ChannelError>(grpc_response(message)))
        });
        Box::pin(ready(Ok(Channel::new(service))))
    }
}

fn grpc_response(message: &[u8]) -> http::Response<Body> {
    let mut frame = vec![0];
    frame.put_u32(message.len().try_into().unwrap());
    frame.put_slice(message);
    let body = Body::new(axum::body::Body::from(frame));
    http::Response::builder().header("grpc-status", "0").body(body).unwrap()
}

/// One service of one node.
#[derive(Clone)]
struct Endpoint {
    peers: Peers,
    node: u32,
    service: Service,
}

impl Handler for Endpoint {
    fn on_message(&self, _: NodeId, _: Bytes) {}

    fn on_call(&self, _: NodeId, payload: Bytes, reply: Reply) {
        let Self { peers, node, service } = self.clone();
        tokio::spawn(async move {
            if *peers.held.borrow() == Some(service) {
                peers.arrived.notify_waiters();
                peers.held.subscribe().wait_for(Option::is_none).await.unwrap();
            }
            let mut script = peers.script.lock();
            match script.answer(node, service, payload) {
                Some(answer) => reply.send(answer),
                None => reply.refuse("the node does not answer"),
            }
            script.append();
        });
    }
}
