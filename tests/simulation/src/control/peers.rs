//! The connections that a controller watches, with the properties of `abide_rpc::Fabric`: pings in
//! both directions, and a connection is closed after a silence. Start at [`Connections::open`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::agreement::Reading;
use abide_clock::{Instant, now, sleep, timeout};
use abide_controller::Peers;
use abide_rpc::PeerState;
use abide_types::{NodeId, NodeIncarnation};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use super::hosts::HostId;
use super::links::Links;

const PING_INTERVAL: Duration = Duration::from_millis(100);
/// A connection is closed after this time without packets.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The processes that accept connections, by host. Clones share them.
#[derive(Clone, Default)]
pub struct Mesh(Arc<Mutex<BTreeMap<HostId, Inbox>>>);

#[derive(Clone)]
struct Inbox {
    process: NodeIncarnation,
    packets: mpsc::UnboundedSender<Packet>,
}

struct Packet {
    from: NodeIncarnation,
    /// Empty in a ping.
    notice: Option<Bytes>,
    /// Set in a handshake, which a frozen process does not answer.
    accepted: Option<oneshot::Sender<()>>,
}

/// The connections of one process to all others.
pub struct Connections {
    host: HostId,
    own: NodeIncarnation,
    mesh: Mesh,
    links: Links,
    hosts: Mutex<BTreeMap<NodeId, HostId>>,
    heard: Mutex<BTreeMap<NodeId, Instant>>,
    states: watch::Sender<Arc<BTreeMap<NodeId, PeerState>>>,
}

impl Connections {
    /// Accepts connections, and passes notices of other nodes to `on_notice`.
    pub fn open(
        host: HostId,
        own: NodeIncarnation,
        mesh: Mesh,
        links: Links,
        on_notice: impl Fn(NodeId, Bytes) + Send + 'static,
    ) -> Arc<Self> {
        let (packets, mut arrived) = mpsc::unbounded_channel::<Packet>();
        let process = own;
        mesh.0.lock().insert(host, Inbox { process, packets });
        let connections = Arc::new(Self {
            host,
            own,
            mesh,
            links,
            hosts: Mutex::default(),
            heard: Mutex::default(),
            states: watch::Sender::default(),
        });
        let own = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Some(packet) = arrived.recv().await {
                // After a freeze, the controller may act before the packets were processed.
                sleep(own.links.processing_time()).await;
                own.heard.lock().insert(packet.from.node, now());
                if let Some(accepted) = packet.accepted {
                    let _ = accepted.send(());
                }
                if let Some(notice) = packet.notice {
                    on_notice(packet.from.node, notice);
                }
            }
        });
        connections
    }

    /// Connects to another node. Has no effect if that was done before.
    pub fn add(self: &Arc<Self>, peer: NodeId, host: HostId) {
        if peer != self.own.node && self.hosts.lock().insert(peer, host).is_none() {
            tokio::spawn(Arc::clone(self).maintain(peer, host));
        }
    }

    async fn maintain(self: Arc<Self>, peer: NodeId, host: HostId) {
        loop {
            match timeout(SILENCE_MAX, self.dial(host)).await {
                Ok(Some(inbox)) => {
                    self.report(peer, &inbox.process, true);
                    self.heard.lock().insert(peer, now());
                    self.ping(peer, host, &inbox).await;
                    self.report(peer, &inbox.process, false);
                }
                Ok(None) => {
                    self.change(peer, |state| state.refused = true);
                    sleep(PING_INTERVAL).await;
                }
                Err(_) => self.change(peer, |state| state.refused = false),
            }
        }
    }

    /// Returns the process on a host, or `None` if there is none.
    async fn dial(&self, host: HostId) -> Option<Inbox> {
        self.links.pass(self.host, host).await;
        let inbox = self.mesh.0.lock().get(&host).cloned();
        if let Some(inbox) = &inbox {
            let (accepted, answer) = oneshot::channel();
            let _ = inbox.packets.send(Packet {
                from: self.own,
                notice: None,
                accepted: Some(accepted),
            });
            // An error means that the process has ended.
            let _ = answer.await;
        }
        self.links.pass(host, self.host).await;
        inbox.filter(|inbox| !inbox.packets.is_closed())
    }

    /// Sends pings until the connection ends.
    async fn ping(&self, peer: NodeId, host: HostId, inbox: &Inbox) {
        loop {
            let silent_since = self.heard.lock().get(&peer).copied();
            if silent_since.is_none_or(|heard| heard + SILENCE_MAX <= now()) {
                return;
            }
            if inbox.packets.is_closed() {
                // The host closes the connections of a process that ended.
                let _ = timeout(SILENCE_MAX, self.links.pass(host, self.host)).await;
                return;
            }
            self.send(host, inbox.clone(), None);
            sleep(PING_INTERVAL).await;
        }
    }

    fn send(&self, host: HostId, to: Inbox, notice: Option<Bytes>) {
        let (links, own_host, from) = (self.links.clone(), self.host, self.own);
        tokio::spawn(async move {
            let arrived = timeout(SILENCE_MAX, links.pass(own_host, host)).await;
            if arrived.is_ok() {
                // The process may have ended.
                let _ = to.packets.send(Packet {
                    from,
                    notice,
                    accepted: None,
                });
            }
        });
    }

    fn report(&self, peer: NodeId, process: &NodeIncarnation, connected: bool) {
        self.change(peer, |state| {
            state.generation = process.generation;
            (state.connected, state.refused) = (connected, false);
        });
    }

    fn change(&self, peer: NodeId, change: impl FnOnce(&mut PeerState)) {
        self.states.send_if_modified(|states| {
            let before = states.get(&peer).cloned();
            let mut state = before.clone().unwrap_or(PeerState {
                generation: self.own.generation,
                connected: false,
                last_heard: None,
                refused: false,
                problem: None,
            });
            change(&mut state);
            let is_new = before.as_ref() != Some(&state);
            if is_new {
                Arc::make_mut(states).insert(peer, state);
            }
            is_new
        });
    }
}

impl Peers for Connections {
    fn own(&self) -> NodeIncarnation {
        self.own
    }

    fn states(&self) -> watch::Receiver<Arc<BTreeMap<NodeId, PeerState>>> {
        self.states.subscribe()
    }

    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.heard.lock().get(&node).copied()
    }

    fn is_accepted(&self, _: NodeId) -> bool {
        true
    }

    fn clock(&self, _: NodeId) -> Option<Reading> {
        None
    }

    fn longest_round_trip(&self) -> Duration {
        Duration::ZERO
    }

    fn notify(&self, node: NodeId, notice: Bytes) {
        let host = self.hosts.lock().get(&node).copied();
        let inbox = host.and_then(|host| self.mesh.0.lock().get(&host).cloned());
        if let (Some(host), Some(inbox)) = (host, inbox) {
            self.send(host, inbox, Some(notice));
        }
    }
}
