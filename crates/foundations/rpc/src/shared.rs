//! State shared by the tasks of all connections. Start at [`Shared`].

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use abide_clock::sleep;
use abide_types::NodeId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::frame::{Hello, PROTOCOL_VERSION};
use crate::handler::{Handler, SERVICES, Service};
use crate::link::Link;
use crate::node::Node;
use crate::options::{FabricOptions, Identity, Peer};
use crate::outbox::{Limits, Outbox};
use crate::proto::cluster::link_failure::Answer;
use crate::status::{PeerState, PeerStates};

/// Maximum number of connected nodes that are not peers. A node that has just joined can connect before this node has
/// read the metadata that lists it.
const UNLISTED_NODES_MAX: usize = 4096;

/// State shared by all connection tasks.
pub(crate) struct Shared {
    pub identity: Identity,
    pub options: FabricOptions,
    origin: Instant,
    handlers: [OnceLock<Arc<dyn Handler>>; SERVICES],
    pub links: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    /// The peers, and the other nodes that have connected. Lock `links` first if both are needed.
    nodes: Mutex<HashMap<NodeId, Arc<Node>>>,
    live: Mutex<Vec<Monitored>>,
    states: watch::Sender<PeerStates>,
    pub stop: CancellationToken,
}

/// A connection monitored by the timer.
struct Monitored {
    outbox: Arc<Outbox>,
    pings: bool,
}

impl Shared {
    pub fn new(identity: Identity, options: FabricOptions) -> Self {
        Self {
            identity,
            options,
            origin: abide_clock::now().into_std(),
            handlers: Default::default(),
            links: RwLock::default(),
            nodes: Mutex::default(),
            live: Mutex::default(),
            states: watch::Sender::default(),
            stop: CancellationToken::new(),
        }
    }

    pub fn hello(&self) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            fingerprint: self.identity.fingerprint,
            node: self.identity.node,
            generation: self.identity.generation,
        }
    }

    pub fn limits(&self) -> Limits {
        Limits { payload_bytes_max: self.options.payload_bytes_max, queue_bytes_max: self.options.queue_bytes_max }
    }

    /// Sets the handler of a service. Returns false if it has one.
    pub fn register(&self, service: Service, handler: Arc<dyn Handler>) -> bool {
        self.handlers[service as usize].set(handler).is_ok()
    }

    pub fn handler(&self, service: u8) -> Option<&Arc<dyn Handler>> {
        self.handlers.get(usize::from(service))?.get()
    }

    /// The state of a node that connects. `None` if it is not a peer, and too many such nodes are connected.
    pub fn node(&self, node: NodeId) -> Option<Arc<Node>> {
        // While `set_peers` replaces a link, the state of its peer looks unused.
        let links = self.links.read();
        let mut nodes = self.nodes.lock();
        if let Some(known) = nodes.get(&node) {
            return Some(Arc::clone(known));
        }
        forget_unused(&mut nodes);
        if nodes.len() >= links.len() + UNLISTED_NODES_MAX {
            return None;
        }
        let known = Arc::new(Node::new(self.origin));
        nodes.insert(node, Arc::clone(&known));
        Some(known)
    }

    /// Monitors a connection: closes it if it is silent and, if this node opened it, sends pings.
    pub fn monitor(&self, outbox: &Arc<Outbox>, pings: bool) {
        let mut live = self.live.lock();
        if !live.iter().any(|one| Arc::ptr_eq(&one.outbox, outbox)) {
            let outbox = Arc::clone(outbox);
            live.push(Monitored { outbox, pings });
        }
    }

    /// Replaces the peers. Returns the new links, which are not connected yet.
    pub fn set_peers(&self, mut peers: BTreeMap<NodeId, Peer>) -> Vec<Arc<Link>> {
        if self.stop.is_cancelled() {
            return Vec::new();
        }
        peers.remove(&self.identity.node);
        let mut links = self.links.write();
        let mut kept = BTreeMap::new();
        links.retain(|node, link| {
            let stays = peers.get(node).is_some_and(|peer| link.serves(peer));
            if stays {
                kept.insert(*node, ());
            } else {
                link.stop();
                if !peers.contains_key(node)
                    && let Some(known) = self.nodes.lock().get(node)
                    && let Some(inbound) = &*known.inbound.lock()
                {
                    inbound.outbox.close();
                }
            }
            stays
        });
        let mut started = Vec::new();
        for (&node, peer) in &peers {
            let known = self.peer_state(node);
            known.learn(peer.generation);
            if !kept.contains_key(&node) {
                let link = Arc::new(Link::new(node, peer.clone(), known, self.limits()));
                links.insert(node, Arc::clone(&link));
                started.push(link);
            }
        }
        forget_unused(&mut self.nodes.lock());
        self.states.send_if_modified(|states| {
            let next = peers
                .iter()
                .map(|(node, peer)| {
                    let state = match states.get(node) {
                        Some(state) if kept.contains_key(node) => state.clone(),
                        _ => PeerState {
                            generation: peer.generation,
                            connected: false,
                            last_heard: states.get(node).and_then(|state| state.last_heard),
                            refused: false,
                            problem: None,
                            answer: Answer::None,
                        },
                    };
                    (*node, state)
                })
                .collect();
            let changed = **states != next;
            *states = Arc::new(next);
            changed
        });
        started
    }

    /// The state of a node that the metadata lists. No limit applies to those.
    fn peer_state(&self, node: NodeId) -> Arc<Node> {
        let mut nodes = self.nodes.lock();
        let known = nodes.entry(node).or_insert_with(|| Arc::new(Node::new(self.origin)));
        Arc::clone(known)
    }

    /// Subscribes to the states of the connections to all peers.
    pub fn states(&self) -> watch::Receiver<PeerStates> {
        self.states.subscribe()
    }

    /// Signals a change that the states do not show.
    pub fn wake_watchers(&self) {
        self.states.send_modify(|_| ());
    }

    /// Whether the connection that `node` has opened is open.
    pub fn is_accepted(&self, node: NodeId) -> bool {
        let known = self.nodes.lock().get(&node).cloned();
        known.is_some_and(|known| {
            let inbound = known.inbound.lock();
            inbound.as_ref().is_some_and(|connection| connection.outbox.is_open())
        })
    }

    /// When `node` last sent any data, on any connection.
    pub fn last_heard(&self, node: NodeId) -> Option<Instant> {
        let nodes = self.nodes.lock();
        nodes.get(&node).and_then(|node| node.heard.last())
    }

    /// Publishes a link's new state, unless the link has been replaced.
    pub fn update(&self, link: &Link, change: impl FnOnce(&mut PeerState)) {
        self.states.send_if_modified(|states| {
            // Checked while the states are locked, because `set_peers` stops a link before it
            // publishes.
            let Some(state) = states.get(&link.node) else {
                return false;
            };
            if link.is_stopped() {
                return false;
            }
            let mut next = state.clone();
            change(&mut next);
            if next == *state {
                return false;
            }
            next.last_heard = link.known.heard.last();
            Arc::make_mut(states).insert(link.node, next);
            true
        });
    }

    /// Closes all connections, and opens no new ones.
    pub fn close(&self) {
        self.stop.cancel();
        let links = mem::take(&mut *self.links.write());
        for link in links.into_values() {
            link.stop();
        }
        for live in self.live.lock().drain(..) {
            live.outbox.close();
        }
    }
}

/// Forgets the nodes that have neither a link nor a connection. IDs are never reused, so a cluster that autoscales would
/// collect thousands of them.
fn forget_unused(nodes: &mut HashMap<NodeId, Arc<Node>>) {
    nodes.retain(|_, known| Arc::strong_count(known) > 1);
}

/// One timer for all connections, so that an idle node wakes up once per heartbeat interval.
pub(crate) async fn tick(shared: Arc<Shared>) {
    let every = shared.options.heartbeat_interval.max(Duration::from_millis(1));
    let silent_ticks_max = shared.options.silence_timeout.as_nanos().div_ceil(every.as_nanos());
    let silent_ticks_max = u32::try_from(silent_ticks_max).unwrap_or(u32::MAX);
    loop {
        tokio::select! {
            () = shared.stop.cancelled() => return,
            () = sleep(every) => {}
        }
        shared.live.lock().retain(|live| {
            live.outbox.tick(live.pings, silent_ticks_max);
            live.outbox.is_open()
        });
    }
}
