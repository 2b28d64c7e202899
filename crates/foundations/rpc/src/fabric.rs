//! Messages and calls between nodes.
//!
//! A node opens one connection to each peer and uses it for its own messages and calls; responses
//! return on the same connection. Requests of a peer arrive on the connection that the peer opened.
//! Messages from one node to another arrive in order. If the connection breaks, some are lost:
//! nothing is sent twice, and nothing is queued while there is no connection. Start at
//! [`Fabric::send`] and [`Fabric::call`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_clock::agreement::Reading;
use abide_clock::timeout;
use abide_types::NodeId;
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{oneshot, watch};

use crate::dialer::Dialer;
use crate::handler::{Handler, NO_HANDLER, Reply, Service};
use crate::options::{FabricOptions, Identity, MayBe, Peer};
use crate::outbox::{CallError, Return, SendError};
use crate::peer_dialer::PeerDialer;
use crate::proto::cluster::LinkFailure;
use crate::shared::{Shared, tick};
use crate::status::PeerState;
use crate::{inbound, outbound};

/// The connections of this node to all others.
pub struct Fabric {
    shared: Arc<Shared>,
}

impl Fabric {
    /// Creates a fabric without peers. Its timer runs on the current tokio runtime.
    pub fn new(identity: Identity, options: FabricOptions) -> Arc<Self> {
        let shared = Arc::new(Shared::new(identity, options));
        abide_supervisor::spawn("heartbeats", &shared.stop, tick(Arc::clone(&shared)));
        Arc::new(Self { shared })
    }

    /// The identity of this node.
    pub fn identity(&self) -> Identity {
        self.shared.identity
    }

    /// Sets the peers. Opens connections to new peers, closes those to removed ones, and reconnects
    /// to peers with a new address or a higher generation. The map may contain this node.
    pub fn set_peers(&self, peers: BTreeMap<NodeId, Peer>) {
        for link in self.shared.set_peers(peers) {
            let name = format!("connection to {}", link.node);
            let stop = link.stop.clone();
            let connection = outbound::keep_connected(Arc::clone(&self.shared), link);
            abide_supervisor::spawn(name, &stop, connection);
        }
    }

    /// Sets the peers that have probably stopped for good. The fabric rarely tries to connect to such a peer, until
    /// the peer connects to this node, restarts, or is missing from a later call.
    pub fn set_departed(&self, departed: &BTreeSet<NodeId>) {
        for (node, link) in self.shared.links.read().iter() {
            link.set_departed(departed.contains(node));
        }
    }

    /// A dialer for further connections to peers, which fails at once for [departed](Self::set_departed) ones.
    pub fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::new(PeerDialer(Arc::downgrade(&self.shared)))
    }

    /// Sets the handler of `service`. Without one, messages are dropped and calls are rejected, so
    /// register handlers before the first [`Fabric::accept`].
    ///
    /// # Panics
    /// If the service already has a handler.
    pub fn register(&self, service: Service, handler: Arc<dyn Handler>) {
        let vacant = self.shared.register(service, handler);
        assert!(vacant, "the service already has a handler");
    }

    /// Sends a message without waiting. `Ok` means that it is queued, not that it will arrive.
    ///
    /// # Errors
    /// The message was not sent.
    pub fn send(&self, to: NodeId, service: Service, payload: Bytes) -> Result<(), SendError> {
        if to == self.shared.identity.node {
            if let Some(handler) = self.shared.handler(service as u8) {
                handler.on_message(to, payload);
            }
            return Ok(());
        }
        let links = self.shared.links.read();
        let link = links.get(&to).ok_or(SendError::Unreachable)?;
        link.outbox.send(service as u8, payload)
    }

    /// Sends a call and waits for the response. Dropping the future does not cancel the call on the
    /// other node.
    ///
    /// # Errors
    /// [`CallError`] tells whether the call may have been executed. Pending calls fail immediately
    /// when the connection breaks.
    pub async fn call(
        &self,
        to: NodeId,
        service: Service,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        if to == self.shared.identity.node {
            return self.call_self(service, payload, deadline).await;
        }
        let waiting = {
            let links = self.shared.links.read();
            let link = links.get(&to).ok_or(CallError::Unreachable)?;
            link.outbox.call(service as u8, payload)?
        };
        timeout(deadline, waiting.answer()).await.unwrap_or(Err(CallError::TimedOut))
    }

    async fn call_self(&self, service: Service, payload: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let handler = self.shared.handler(service as u8).ok_or_else(|| CallError::Refused(NO_HANDLER.to_owned()))?;
        let (sender, answer) = oneshot::channel();
        let reply = Reply::new(Return::Local(sender));
        handler.on_call(self.shared.identity.node, payload, reply);
        match timeout(deadline, answer).await {
            Ok(answer) => answer.unwrap_or(Err(CallError::Broken)),
            Err(_) => Err(CallError::TimedOut),
        }
    }

    /// Serves a connection opened by another node until it ends. The caller has consumed the
    /// preface (see [`crate::sniff`]) and should set `TCP_NODELAY`, so that responses are not
    /// delayed.
    pub async fn accept<S>(self: &Arc<Self>, stream: S)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        self.accept_as(stream, &|_| true).await;
    }

    /// The same, but rejects the connection unless `may_be` confirms that the other node has the ID that
    /// it claims.
    pub async fn accept_as<S>(self: &Arc<Self>, stream: S, may_be: MayBe<'_>)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        inbound::serve(&self.shared, stream, may_be).await;
    }

    /// Subscribes to the states of the connections to all peers.
    pub fn peers(&self) -> watch::Receiver<Arc<BTreeMap<NodeId, PeerState>>> {
        self.shared.states()
    }

    /// The last error of each peer to which this node has no connection.
    pub fn link_failures(&self) -> Vec<LinkFailure> {
        let states = Arc::clone(&self.shared.states().borrow());
        let failure = |(node, state): (&NodeId, &PeerState)| {
            Some(LinkFailure {
                node: node.0,
                error: state.problem.as_deref()?.to_owned(),
                answer: state.answer.into(),
                has_inbound: self.is_accepted(*node),
            })
        };
        states.iter().filter_map(failure).collect()
    }

    /// Identifies the current connection to `node`; `None` while there is none. When the number
    /// changes, messages may have been lost. This node is always connected to itself.
    pub fn connection(&self, node: NodeId) -> Option<u64> {
        if node == self.shared.identity.node {
            return Some(0);
        }
        self.shared.links.read().get(&node)?.outbox.connection()
    }

    /// The size of the messages queued for each peer, and the limit per peer.
    pub fn queues(&self) -> (BTreeMap<NodeId, usize>, usize) {
        let links = self.shared.links.read();
        let queued = links.iter().map(|(node, link)| (*node, link.outbox.queued_bytes()));
        (queued.collect(), self.shared.options.queue_bytes_max)
    }

    /// When `node` last sent any data, on any connection.
    pub fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.shared.last_heard(node)
    }

    /// Whether `node` has a connection to this node.
    pub fn is_accepted(&self, node: NodeId) -> bool {
        self.shared.is_accepted(node)
    }

    /// The last reading of the clock of `node`.
    pub fn clock(&self, node: NodeId) -> Option<Reading> {
        self.shared.links.read().get(&node)?.clock.lock().reading()
    }

    /// The time that the network needs for a message to `node` and its answer; zero if it is unknown.
    pub fn round_trip(&self, node: NodeId) -> Duration {
        let links = self.shared.links.read();
        links.get(&node).map_or(Duration::ZERO, |link| link.clock.lock().round_trip())
    }

    /// The longest [`Self::round_trip`] to any connected node.
    pub fn longest_round_trip(&self) -> Duration {
        let links = self.shared.links.read();
        let connected = links.values().filter(|link| link.outbox.is_open());
        let round_trips = connected.map(|link| link.clock.lock().round_trip());
        round_trips.max().unwrap_or_default()
    }

    /// Closes all connections. Pending calls fail, and new messages are rejected.
    pub fn close(&self) {
        self.shared.close();
    }
}

impl Drop for Fabric {
    fn drop(&mut self) {
        self.shared.close();
    }
}
