//! Two nodes, their runners and a program in memory, with a simulated clock. Start at [`simulate`].
//!
//! The test takes the roles of the handler and of both leaders: that of epoch 1 on the node `old`, and that of epoch 2
//! on the node `new`.

use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Mode, Role, Tokens};
use abide_clock::simulated::{Simulated, advance};
use abide_clock::{sleep, timeout};
use abide_dial_in::{Claimant, ConnectKey, Holder, Router, Runner, RunnerOptions, Signer, Slot};
use abide_invoker::api::{Attempt, AttemptHandle, AttemptId, Effect, Effects, ToAttempt};
use abide_invoker::{Abandoned, Orphan, Orphans};
use abide_orphans::{Assignment, Origin, Wanted};
use abide_rpc::{Dialer, Dialing, Fabric, FabricOptions, Identity, Peer, Sniffed, sniff};
use abide_schema::HttpVersion;
use abide_types::{Epoch, Generation, InvocationId, NodeId, PartitionId, PartitionKey};
use http::Response;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::words::{effects, entry, word};
use crate::secrets::secret_headers;
use crate::support::{DEPLOYMENT, Leader, Stream, TIMEOUT, manifest_json, pinned, serve};

/// The addresses of a deployment that nodes connect to, and of one with runners.
pub const DIRECT: &str = "http://127.0.0.1:9080/";
pub const RUNNERS: &str = "connect://app";
const RUNNER_NAME: &str = "app";

pub const OLD: Assignment = Assignment { partition: PartitionId(3), epoch: Epoch(1), incarnation: 70, start: 2 };
pub const NEW: Assignment = Assignment { epoch: Epoch(2), ..OLD };

/// The clock advances only when all tasks wait, so this is enough for all work that needs no timer.
pub const MOMENT: Duration = Duration::from_millis(1);

/// The attempt of the old leader.
pub fn origin() -> Origin {
    let invocation = InvocationId::new(PartitionKey(1), [1; 16]);
    Origin { invocation, assignment: OLD, attempt: 5, deployment: DEPLOYMENT, protocol: 7, code_version: None }
}

/// Runs a test in a new cluster with a deployment at `uri`.
pub fn simulate<F>(uri: &'static str, test: impl FnOnce(Cluster) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let _clock = Simulated::begin();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().on_thread_park(|| {
        advance();
    });
    let runtime = runtime.build().unwrap();
    let task = runtime.spawn(async move {
        let cluster = Cluster::start(uri).await;
        timeout(Duration::from_secs(600), test(cluster)).await.expect("the test ends");
    });
    runtime.block_on(task).unwrap();
}

pub async fn pass_seconds(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

pub struct Cluster {
    pub old: Node,
    pub new: Node,
    network: Network,
    requests: mpsc::UnboundedReceiver<Stream>,
    key: ConnectKey,
}

pub struct Node {
    pub leader: Leader,
    pub holder: Arc<Holder>,
}

/// An attempt that the old leader has left to its node.
pub struct Left {
    pub origin: Origin,
    pub aborted: CancellationToken,
    messages: mpsc::Receiver<ToAttempt>,
    effects: mpsc::Sender<Effects>,
}

impl Cluster {
    async fn start(uri: &str) -> Self {
        let (program, requests) = mpsc::unbounded_channel();
        let network = Network { program, access: Arc::new(AccessControl::new(Mode::Off)), ports: Arc::default() };
        let old = Node::start(1, uri, &network);
        let new = Node::start(2, uri, &network);
        let mut tokens = Tokens::default();
        let key = ConnectKey {
            environment: "env_1".to_owned(),
            token: tokens.create(RUNNER_NAME, [Role::Runner], 0, None).unwrap(),
            signing_key: old.holder.public_key().unwrap().to_owned(),
            addresses: vec!["tunnels".to_owned()],
        };
        network.access.set_tokens(&tokens);
        let cluster = Self { old, new, network, requests, key };
        cluster.direct_runners_to(Some(&cluster.old));
        pass_seconds(1).await;
        cluster
    }

    /// Starts a runner. It drains and exits when the returned token is cancelled.
    pub async fn start_runner(&self) -> CancellationToken {
        let runner = Runner::new(RunnerOptions {
            key: self.key.clone(),
            name: RUNNER_NAME.to_owned(),
            id: "runner".to_owned(),
            slots: None,
            cluster: Arc::new(self.network.clone()),
            program: Arc::new(self.network.clone()),
            address: "program".to_owned(),
            path: String::new(),
        });
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        tokio::spawn(async move {
            stopped.run_until_cancelled(runner.run(|_| ())).await;
            runner.drain().await;
        });
        sleep(MOMENT).await;
        stop
    }

    /// Chooses the node that gets further tunnels. With `None`, runners cannot connect.
    pub fn direct_runners_to(&self, node: Option<&Node>) {
        self.network.ports.lock().holder = node.map(|node| Arc::clone(&node.holder));
    }

    pub fn cut_tunnels(&self) {
        std::mem::take(&mut self.network.ports.lock().cut).cancel();
    }

    /// Accepts the next attempt that reaches the program.
    pub async fn handler(&mut self) -> Stream {
        let mut stream = self.requests.recv().await.unwrap();
        stream.accept();
        sleep(MOMENT).await;
        stream
    }

    /// The old leader steps down during an attempt, after it has applied this many `commands`, including the input.
    pub fn leave(&self, origin: Origin, commands: u32, unapplied: Vec<Effect>) -> Left {
        let (sender, messages) = mpsc::channel(8);
        let (effects, reported) = mpsc::channel(8);
        let aborted = CancellationToken::new();
        let handle = Some(AttemptHandle { guard: aborted.clone().drop_guard(), sender });
        let term = self.old.orphans().begin_term(origin.assignment.partition, origin.assignment.epoch);
        term.end(vec![Abandoned { origin, commands, notifications: 0, unapplied, handle }], reported);
        Left { origin, aborted, messages, effects }
    }

    /// The orphans that the new leader finds when it takes over.
    pub async fn find(&self) -> Vec<Orphan> {
        self.new.orphans().find(Wanted::Partition(NEW.partition), NEW.epoch).await
    }

    /// The new leader holds the invocation, whose journal has these words after its input.
    pub async fn hold(&mut self, journal: &str) -> AttemptHandle {
        let attempt = self.new.attempt(NEW, journal);
        self.hold_instead_of(attempt).await
    }

    pub async fn hold_instead_of(&self, attempt: Attempt) -> AttemptHandle {
        let leader = &self.new.leader;
        let handle = leader.invoker.hold(self.find().await, attempt, leader.sender.clone());
        sleep(MOMENT).await;
        handle
    }
}

impl Node {
    fn start(id: u32, uri: &str, network: &Network) -> Self {
        let dialer: Arc<dyn Dialer> = Arc::new(network.clone());
        let generation = Generation(1);
        let identity = Identity { fingerprint: 1, node: NodeId(id), generation };
        let fabric = Fabric::new(identity, FabricOptions { dialer: Arc::clone(&dialer), ..FabricOptions::default() });
        network.ports.lock().fabrics.push(Arc::clone(&fabric));
        let other = if id == 1 { 2 } else { 1 };
        fabric.set_peers([(NodeId(other), Peer { address: format!("node{other}"), generation })].into());
        let holder = Holder::new(identity.node, 100);
        holder.enable(|| Signer::derived_from(b"secret"));
        let leader = Leader::with(uri, "BIDI_STREAM", 7, HttpVersion::Http2, |options| {
            options.runners = Some(Router::new(Arc::clone(&holder), Arc::clone(&dialer), identity.fingerprint));
            options.dialer = Some(dialer);
            options.secret_headers = secret_headers(1);
        });
        leader.invoker.forward_orphans(fabric, Arc::clone(&holder));
        Self { leader, holder }
    }

    pub fn orphans(&self) -> Arc<Orphans> {
        Arc::clone(self.leader.invoker.orphans().unwrap())
    }

    /// A slot at a runner whose tunnel this node holds.
    pub async fn slot(&self) -> Slot {
        self.leader.invoker.runners().unwrap().route(RUNNER_NAME).reserve(Claimant::default()).await
    }

    /// An attempt whose journal has these words after its input.
    pub fn attempt(&mut self, assignment: Assignment, journal: &str) -> Attempt {
        let mut attempt = self.leader.attempt("Plain", "h");
        attempt.invocation = origin().invocation;
        attempt.attempt = AttemptId(origin().attempt);
        attempt.assignment = Some(assignment);
        attempt.journal.extend(journal.split_whitespace().map(entry));
        attempt.pinned = pinned(7).filter(|_| !journal.is_empty());
        attempt
    }

    /// Fills the leader's queue of effects until the result is dropped.
    pub fn stall(&self) -> Vec<mpsc::OwnedPermit<Effects>> {
        std::iter::from_fn(|| self.leader.sender.clone().try_reserve_owned().ok()).collect()
    }

    /// The words for the effects that the leader has received since the last call.
    pub async fn reported(&mut self) -> String {
        sleep(MOMENT).await;
        let batches = std::iter::from_fn(|| self.leader.effects.try_recv().ok());
        let words: Vec<_> = batches.flat_map(|batch| batch.effects).filter_map(|effect| word(&effect)).collect();
        words.join(" ")
    }
}

impl Left {
    pub async fn report(&self, words: &str) {
        let effects = Effects {
            invocation: self.origin.invocation,
            attempt: AttemptId(self.origin.attempt),
            effects: effects(words),
            memory: Default::default(),
            sent: Default::default(),
            has_request_ended: false,
        };
        self.effects.send(effects).await.unwrap();
        sleep(MOMENT).await;
    }

    /// Whether the node still waits for the results of the attempt.
    pub fn is_kept(&self) -> bool {
        !self.messages.is_closed()
    }
}

/// Skips what a handler has received, and returns whether its request has ended.
pub async fn has_request_ended(handler: &mut Stream) -> bool {
    timeout(MOMENT, async { while handler.frame().await.is_some() {} }).await.is_ok()
}

/// The ports of the nodes and of the program.
#[derive(Clone)]
struct Network {
    program: mpsc::UnboundedSender<Stream>,
    access: Arc<AccessControl>,
    ports: Arc<Mutex<Ports>>,
}

#[derive(Default)]
struct Ports {
    fabrics: Vec<Arc<Fabric>>,
    holder: Option<Arc<Holder>>,
    /// Ends the open tunnels.
    cut: CancellationToken,
}

impl Network {
    async fn serve_fabric(self, index: usize, stream: DuplexStream) {
        let fabric = Arc::clone(&self.ports.lock().fabrics[index]);
        if let Ok(Sniffed::Fabric(stream)) = sniff(stream, TIMEOUT).await {
            fabric.accept(stream).await;
        }
    }

    async fn serve_tunnel(self, stream: DuplexStream) {
        let Some(holder) = self.ports.lock().holder.clone() else { return };
        let cut = self.ports.lock().cut.clone();
        let tunnel = holder.accept(Box::new(stream), None, &self.access).await.unwrap();
        cut.run_until_cancelled(tunnel.serve()).await;
    }

    async fn serve_program(self, stream: DuplexStream) {
        let script = Arc::new(move |request| self.clone().respond(request));
        serve(h2::server::Builder::new(), stream, 0, script).await;
    }

    /// Answers a discovery, and passes any other request to the test.
    async fn respond(self, mut request: Stream) {
        if request.path != "/discover" {
            let _ = self.program.send(request);
            return;
        }
        let head = Response::builder().header("content-type", "application/vnd.restate.endpointmanifest.v4+json");
        request.answer(head.body(()).unwrap(), false);
        request.send(manifest_json("BIDI_STREAM", 7).to_string());
        request.finish().await;
    }
}

impl Dialer for Network {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        let (near, far) = tokio::io::duplex(64 << 10);
        match address {
            "node1" => tokio::spawn(self.clone().serve_fabric(0, far)),
            "node2" => tokio::spawn(self.clone().serve_fabric(1, far)),
            "tunnels" => tokio::spawn(self.clone().serve_tunnel(far)),
            _ => tokio::spawn(self.clone().serve_program(far)),
        };
        Box::pin(async move { Ok(Box::new(near) as Box<dyn abide_rpc::Stream>) })
    }
}

impl std::fmt::Debug for Network {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Network")
    }
}
