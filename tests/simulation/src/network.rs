//! The network between the nodes, with the properties of `abide_rpc::Fabric`.
//!
//! Each node has one connection to each other node, for its messages and calls; responses return on
//! the same connection. Messages of a connection arrive in order. When it breaks, some are lost.
//! Messages on different connections overtake each other. A direction can be cut: packets wait until
//! it heals or until the connection is closed because of the silence.
//!
//! Start at [`Network::attach`] and [`Port`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep, sleep_until, timeout};
use abide_rpc::{CallError, SendError, Service};
use abide_types::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};

use crate::process::Process;
use crate::random::Random;

/// Receives the messages and calls for one service of a process.
pub trait Endpoint: Send + Sync + 'static {
    /// Processes a message. Does not block.
    fn on_message(&self, from: NodeId, payload: Bytes);

    /// Processes a call. The response may be sent later.
    fn on_call(&self, from: NodeId, payload: Bytes, reply: Reply);
}

/// Sends the response to a call, or the reason why it was refused.
pub type Reply = Box<dyn FnOnce(Result<Bytes, String>) + Send>;

/// The connections of a node: whether each other node can be reached.
pub type Connections = Arc<BTreeMap<NodeId, bool>>;

/// How often connections are checked.
const TICK: Duration = Duration::from_millis(20);
/// A connection is closed after this time without packets.
const SILENCE: Duration = Duration::from_millis(1500);
/// Limit of the bytes on their way in one direction.
const QUEUE_BYTES_MAX: usize = 256 << 10;

/// The network. Clones share it.
#[derive(Clone)]
pub struct Network(Arc<Inner>);

struct Inner {
    random: Random,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    nodes: BTreeMap<NodeId, Node>,
    /// By the node that opened the connection and the other one.
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// Directions in which no packet passes.
    cuts: BTreeSet<(NodeId, NodeId)>,
    last_id: u64,
    ticking: bool,
    calm: bool,
}

struct Node {
    process: Process,
    /// By the number of the service.
    services: BTreeMap<u8, Arc<dyn Endpoint>>,
    connections: watch::Sender<Connections>,
}

/// The connection that one node opens to another.
struct Link {
    /// Identifies the current connection; `None` while there is none.
    connection: Option<u64>,
    silent: Duration,
    redial_in: Duration,
    queued_bytes: usize,
    /// The last packet of each direction arrives at this time.
    last_at: [Instant; 2],
    lanes: [UnboundedSender<Packet>; 2],
    calls: BTreeMap<u64, oneshot::Sender<Result<Bytes, CallError>>>,
}

/// Index of [`Link::lanes`].
const REQUESTS: usize = 0;
const RESPONSES: usize = 1;

struct Packet {
    connection: u64,
    at: Instant,
    content: Content,
}

enum Content {
    Message(Service, Bytes),
    Call(u64, Service, Bytes),
    Response(u64, Result<Bytes, String>),
}

/// A process's access to the network.
#[derive(Clone)]
pub struct Port {
    network: Network,
    process: Process,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Inner { random: Random::new(seed, "network"), state: Mutex::default() }))
    }

    /// Connects a process. It replaces the former process of the same node.
    pub fn attach(&self, process: &Process) -> Port {
        let mut state = self.0.state.lock();
        let node = Node { process: process.clone(), services: BTreeMap::new(), connections: watch::Sender::default() };
        state.nodes.insert(process.node(), node);
        // A restart can be faster than a tick, which would have closed the connections of the former process.
        for ((from, to), link) in &mut state.links {
            if [*from, *to].contains(&process.node()) {
                link.close();
            }
        }
        if !state.ticking {
            state.ticking = true;
            tokio::spawn(self.clone().tick());
        }
        Port { network: self.clone(), process: process.clone() }
    }

    /// Forgets all processes, which refer to the network.
    pub(crate) fn close(&self) {
        let nodes = std::mem::take(&mut self.0.state.lock().nodes);
        drop(nodes);
    }

    /// Drops all packets from one node to another until [`Self::heal`].
    pub fn cut(&self, from: NodeId, to: NodeId) {
        tracing::info!(%from, %to, "cut");
        self.0.state.lock().cuts.insert((from, to));
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        tracing::info!("cuts healed");
        self.0.state.lock().cuts.clear();
    }

    /// Breaks the connection that `from` opened to `to`. It is opened again at once or later.
    pub fn reset(&self, from: NodeId, to: NodeId) {
        tracing::info!(%from, %to, "connection reset");
        let mut state = self.0.state.lock();
        if let Some(link) = state.links.get_mut(&(from, to)) {
            link.close();
            link.redial_in = if self.0.random.chance(0.5) { Duration::ZERO } else { self.0.random.millis(0..300) };
        }
    }

    /// Whether unusual delays end.
    pub fn set_calm(&self, calm: bool) {
        self.0.state.lock().calm = calm;
    }

    async fn tick(self) {
        loop {
            sleep(TICK).await;
            let mut state = self.0.state.lock();
            let state = &mut *state;
            let nodes: Vec<NodeId> = state.nodes.keys().copied().collect();
            for from in &nodes {
                for to in nodes.iter().filter(|to| *to != from) {
                    let key = (*from, *to);
                    let link = state.links.entry(key).or_insert_with(|| self.link(key));
                    let a = &state.nodes[from].process;
                    let b = &state.nodes[to].process;
                    let dead = !a.is_alive() || !b.is_alive();
                    let cut = state.cuts.contains(&key) || state.cuts.contains(&(*to, *from));
                    let silent = dead || cut || !a.is_running() || !b.is_running();
                    link.tick(dead, silent, &mut state.last_id, &self.0.random);
                }
            }
            for (from, node) in &state.nodes {
                let connected = |to: &NodeId| state.links[&(*from, *to)].connection.is_some();
                let others = nodes.iter().filter(|to| *to != from);
                let now: BTreeMap<NodeId, bool> = others.map(|to| (*to, connected(to))).collect();
                // The news can be late, so that short interruptions are never seen.
                if **node.connections.borrow() != now && self.0.random.chance(0.5) {
                    node.connections.send_replace(Arc::new(now));
                }
            }
        }
    }

    fn link(&self, key: (NodeId, NodeId)) -> Link {
        let (requests, sent) = unbounded_channel();
        let (responses, returned) = unbounded_channel();
        tokio::spawn(self.clone().carry(key, key, sent));
        tokio::spawn(self.clone().carry(key, (key.1, key.0), returned));
        Link {
            connection: None,
            silent: Duration::ZERO,
            redial_in: Duration::ZERO,
            queued_bytes: 0,
            last_at: [now(); 2],
            lanes: [requests, responses],
            calls: BTreeMap::new(),
        }
    }

    /// Carries the packets of the connection `key` in one direction.
    async fn carry(self, key: (NodeId, NodeId), direction: (NodeId, NodeId), mut packets: UnboundedReceiver<Packet>) {
        while let Some(packet) = packets.recv().await {
            sleep_until(packet.at).await;
            loop {
                let (process, cut) = {
                    let state = self.0.state.lock();
                    let process = |node| state.nodes[node].process.clone();
                    let ends = (process(&direction.0), process(&direction.1));
                    (ends, state.cuts.contains(&direction))
                };
                process.0.running().await;
                process.1.running().await;
                if !cut || !self.is_current(key, packet.connection) {
                    break;
                }
                sleep(TICK).await;
            }
            self.deliver(key, packet);
        }
    }

    fn is_current(&self, key: (NodeId, NodeId), connection: u64) -> bool {
        let state = self.0.state.lock();
        state.links[&key].connection == Some(connection)
    }

    fn deliver(&self, key: (NodeId, NodeId), packet: Packet) {
        let (from, to) = key;
        let connection = packet.connection;
        {
            let mut state = self.0.state.lock();
            let Some(link) = state.links.get_mut(&key) else {
                return;
            };
            if link.connection != Some(connection) {
                return;
            }
            link.queued_bytes = link.queued_bytes.saturating_sub(packet.content.bytes());
        }
        match packet.content {
            Content::Message(service, payload) => self.message(from, to, service, payload),
            Content::Call(call, service, payload) => {
                let network = self.clone();
                let reply = move |response| {
                    let content = Content::Response(call, response);
                    // Lost if the connection has been closed.
                    let _ = network.push(key, RESPONSES, Some(connection), content);
                };
                self.call(from, to, service, payload, Box::new(reply));
            }
            Content::Response(call, response) => {
                let waiting = {
                    let mut state = self.0.state.lock();
                    let link = state.links.get_mut(&key);
                    link.and_then(|link| link.calls.remove(&call))
                };
                if let Some(waiting) = waiting {
                    // The caller may no longer wait.
                    let _ = waiting.send(response.map_err(CallError::Refused));
                }
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, service: Service, payload: Bytes) {
        if let Some(endpoint) = self.endpoint(to, service) {
            endpoint.on_message(from, payload);
        }
    }

    fn call(&self, from: NodeId, to: NodeId, service: Service, payload: Bytes, reply: Reply) {
        match self.endpoint(to, service) {
            Some(endpoint) => endpoint.on_call(from, payload, reply),
            None => reply(Err("this node does not provide the service".to_owned())),
        }
    }

    fn endpoint(&self, node: NodeId, service: Service) -> Option<Arc<dyn Endpoint>> {
        let state = self.0.state.lock();
        state.nodes.get(&node)?.services.get(&(service as u8)).cloned()
    }

    fn push(
        &self,
        key: (NodeId, NodeId),
        lane: usize,
        expected: Option<u64>,
        content: Content,
    ) -> Result<(), SendError> {
        let mut state = self.0.state.lock();
        let calm = state.calm;
        let link = state.links.get_mut(&key).ok_or(SendError::Unreachable)?;
        let connection = link.connection.ok_or(SendError::Unreachable)?;
        if expected.is_some_and(|expected| expected != connection) {
            return Err(SendError::Unreachable);
        }
        let bytes = content.bytes();
        if lane == REQUESTS && link.queued_bytes > 0 && link.queued_bytes + bytes > QUEUE_BYTES_MAX {
            return Err(SendError::Full);
        }
        link.queued_bytes += bytes;
        let random = &self.0.random;
        let delay = match random.number(0..100) {
            0 if !calm => random.millis(10..400),
            0..50 => Duration::ZERO,
            _ => random.millis(1..4),
        };
        let at = link.last_at[lane].max(now() + delay);
        link.last_at[lane] = at;
        let packet = Packet { connection, at, content };
        // The receiver ends with the run.
        let _ = link.lanes[lane].send(packet);
        Ok(())
    }
}

impl Content {
    fn bytes(&self) -> usize {
        64 + match self {
            Self::Message(_, payload) | Self::Call(_, _, payload) => payload.len(),
            Self::Response(_, response) => response.as_ref().map_or(0, Bytes::len),
        }
    }
}

impl Link {
    fn tick(&mut self, dead: bool, silent: bool, last_id: &mut u64, random: &Random) {
        if self.connection.is_some() {
            self.silent = if silent { self.silent + TICK } else { Duration::ZERO };
            if dead || self.silent > SILENCE {
                self.close();
                self.redial_in = random.millis(0..200);
            }
        } else if silent {
            self.redial_in = random.millis(0..200);
        } else if self.redial_in > TICK {
            self.redial_in -= TICK;
        } else {
            *last_id += 1;
            self.connection = Some(*last_id);
            self.silent = Duration::ZERO;
            self.queued_bytes = 0;
        }
    }

    fn close(&mut self) {
        self.connection = None;
        for (_, waiting) in std::mem::take(&mut self.calls) {
            let _ = waiting.send(Err(CallError::Broken));
        }
    }
}

impl Port {
    /// The process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Sets the receiver of a service's messages and calls.
    pub fn register(&self, service: Service, endpoint: Arc<dyn Endpoint>) {
        let mut state = self.network.0.state.lock();
        if let Some(node) = state.nodes.get_mut(&self.process.node()) {
            node.services.insert(service as u8, endpoint);
        }
    }

    /// Subscribes to the connections that this process has opened. Short interruptions may be
    /// missing.
    pub fn connections(&self) -> watch::Receiver<Connections> {
        let state = self.network.0.state.lock();
        state.nodes[&self.process.node()].connections.subscribe()
    }

    /// Identifies the current connection to `to`, as [`abide_rpc::Fabric::connection`].
    pub fn connection(&self, to: NodeId) -> Option<u64> {
        let own = self.process.node();
        if to == own {
            return Some(0);
        }
        let state = self.network.0.state.lock();
        state.links.get(&(own, to))?.connection
    }

    /// Sends a message. `Ok` means that it may arrive.
    ///
    /// # Errors
    /// The message was not sent.
    pub fn send(&self, to: NodeId, service: Service, payload: Bytes) -> Result<(), SendError> {
        if !self.process.is_alive() {
            return Err(SendError::Unreachable);
        }
        let own = self.process.node();
        if to == own {
            self.network.message(own, own, service, payload);
            return Ok(());
        }
        let content = Content::Message(service, payload);
        self.network.push((own, to), REQUESTS, None, content)
    }

    /// Sends a call and waits for the response.
    ///
    /// # Errors
    /// As [`abide_rpc::Fabric::call`].
    pub async fn call(
        &self,
        to: NodeId,
        service: Service,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let own = self.process.node();
        let (sender, response) = oneshot::channel();
        if !self.process.is_alive() {
            return Err(CallError::Unreachable);
        }
        if to == own {
            let reply = |response: Result<_, String>| {
                let _ = sender.send(response.map_err(CallError::Refused));
            };
            self.network.call(own, own, service, payload, Box::new(reply));
        } else {
            let call = {
                let mut state = self.network.0.state.lock();
                state.last_id += 1;
                let call = state.last_id;
                let link = state.links.get_mut(&(own, to));
                let link = link.filter(|link| link.connection.is_some());
                link.ok_or(CallError::Unreachable)?.calls.insert(call, sender);
                call
            };
            let content = Content::Call(call, service, payload);
            self.network.push((own, to), REQUESTS, None, content)?;
        }
        match timeout(deadline, response).await {
            Ok(response) => response.unwrap_or(Err(CallError::Broken)),
            Err(_) => Err(CallError::TimedOut),
        }
    }
}
