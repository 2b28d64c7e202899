//! Successive leaders of one partition on a node that keeps orphans. Start at [`Node::start`].
//!
//! The partition is the second one of a [`World`], whose log it uses. Holds are real. The test takes the role of each
//! ordinary attempt.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::simulated::Simulated;
use abide_dial_in::{Holder, Router};
use abide_invoker::api::{Attempt, AttemptHandle, Effect, Effects, PinnedDeployment, ToAttempt};
use abide_invoker::{Abandoned, Invoker, InvokerOptions, Orphan};
use abide_log::{BoxFuture, SegmentWriter, TakeOverRequest, take_over};
use abide_orphans::{Origin, Verb, Wanted};
use abide_partition_client::Responder;
use abide_partition_client::api::Outcome;
use abide_partition_client::protocol::{Mode, Request, Response};
use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_rpc::proto::partition::{Hold, SnapshotRequest, snapshot_request};
use abide_scheduler::Limits;
use abide_service_protocol::RawEntry;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{Epoch, HandlerKind, InvocationId, InvocationTarget, PartitionKey, ServiceKind};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{PIN, holder};
use crate::event::queues;
use crate::leader::tests::{PEER, World, schema_at};
use crate::leader::{Leader, Leadership};
use crate::limits::ProcessorOptions;
use crate::node::catch_ups::CatchUps;
use crate::node::context::{Context, RunAttempts};
use crate::node::rule_cache::RuleCache;
use crate::node::value_memory::ValueMemory;
use crate::reporting::metrics::Metrics;
use crate::reporting::status::Statuses;

pub(super) fn id(number: u8) -> InvocationId {
    InvocationId::new(PartitionKey(u64::MAX), [number; 16])
}

pub(super) struct Node {
    pub(super) context: Arc<Context>,
    epoch: Epoch,
    /// The token that stops the leader, and its task.
    leader: Option<(CancellationToken, JoinHandle<PartitionStore>)>,
    /// Set between two leaders.
    store: Option<PartitionStore>,
    started: mpsc::UnboundedReceiver<Running>,
    world: World,
    _dir: tempfile::TempDir,
    _clock: Simulated,
}

/// An ordinary attempt.
pub(super) struct Running {
    pub(super) attempt: Attempt,
    pub(super) aborted: CancellationToken,
    effects: mpsc::Sender<Effects>,
    _messages: mpsc::Receiver<ToAttempt>,
}

/// An invoker that passes ordinary attempts to the test.
struct Handlers {
    invoker: Invoker,
    runners: Arc<Router>,
    started: mpsc::UnboundedSender<Running>,
}

impl Node {
    /// Starts the leader of epoch 1.
    pub(super) async fn start() -> Self {
        Self::with("http://x/", Limits::default()).await
    }

    /// Like [`Self::start`], with a deployment at `uri`. One new invocation of each lane fits into memory.
    pub(super) async fn with_backlog(uri: &str) -> Self {
        Self::with(uri, Limits { head_max: 1, failing_retries_rate: NonZeroU32::MAX, ..Limits::default() }).await
    }

    async fn with(uri: &str, scheduler: Limits) -> Self {
        let clock = Simulated::begin();
        let world = World::new(ProcessorOptions { scheduler, ..ProcessorOptions::default() }).await;
        let schema = watch::channel(Arc::new(schema_at(uri))).1;
        let invoker = Invoker::new(InvokerOptions::default(), schema.clone());
        invoker.forward_orphans(world.context.fabric.clone(), Holder::new(world.context.node.node, 0));
        let (sender, started) = mpsc::unbounded_channel();
        let handlers = Handlers { invoker, runners: holder::router(), started: sender };
        let context = Arc::new(Context { schema, ..with_handlers(&world.context, handlers) });
        let dir = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(dir.path().join("stores"), StoreOptions::default()).unwrap();
        let store = Some(stores.partition(PEER).unwrap());
        let mut node = Self { context, epoch: Epoch(0), leader: None, store, started, world, _dir: dir, _clock: clock };
        node.lead().await;
        node
    }

    /// Starts the leader of the next epoch.
    pub(super) async fn lead(&mut self) {
        self.epoch = self.epoch.next();
        let context = self.context.clone();
        let request = TakeOverRequest::new(PEER, self.epoch, vec![context.node.node], 1);
        let taken = take_over(&context.log, &*context.chains, request).await.unwrap();
        let leadership = Leadership {
            epoch: self.epoch,
            log: SegmentWriter::new(context.log.clone(), context.chains.clone(), taken.sequencer, taken.mailbox),
            first: taken.chain.first_lsn(),
            begun: abide_clock::now(),
        };
        let mut store = self.store.take().unwrap();
        let (senders, mut incoming) = queues(&context.options);
        context.inbox.insert(PEER, senders, store.reader());
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let leader = Leader::new(&context, &mut store, &mut incoming, leadership);
            stopped.run_until_cancelled(leader.run()).await;
            store
        });
        self.leader = Some((stop, task));
        settle().await;
    }

    pub(super) async fn reelect(&mut self) {
        self.step_down().await;
        self.lead().await;
    }

    /// Stops the leader, and loses its orphans.
    pub(super) async fn crash(&mut self) {
        self.step_down().await;
        self.context.invoker.orphans().unwrap().dismiss(self.orphans().await, Verb::Release);
        settle().await;
    }

    async fn step_down(&mut self) {
        let (stop, task) = self.leader.take().unwrap();
        stop.cancel();
        self.store = Some(task.await.unwrap());
    }

    /// The store, while no leader runs.
    pub(super) fn store(&mut self) -> &mut PartitionStore {
        self.store.as_mut().unwrap()
    }

    /// Offers an attempt under the name `origin`, as a runner does after a crash. Its tail follows this many `commands`.
    pub(super) fn leave(&self, origin: Origin, commands: u32, former: Running) -> Running {
        let (effects, reported) = mpsc::channel(8);
        let (running, handle) = Running::new(former.attempt, effects);
        let abandoned = Abandoned { origin, commands, notifications: 0, unapplied: Vec::new(), handle: Some(handle) };
        self.context.invoker.orphans().unwrap().begin_term(PEER, self.epoch).end(vec![abandoned], reported);
        running
    }

    pub(super) async fn orphans(&self) -> Vec<Orphan> {
        Arc::clone(self.context.invoker.orphans().unwrap()).find(Wanted::Partition(PEER), self.epoch).await
    }

    /// The next ordinary attempt that a leader has started.
    pub(super) fn started(&mut self) -> Option<Running> {
        self.started.try_recv().ok()
    }

    /// Holds the partition as a backup does, so that further proposals of this leader are never committed.
    pub(super) async fn stop_appending(&self) {
        let kind = Some(snapshot_request::Kind::Hold(Hold { id: 1, lease_ms: 30_000 }));
        self.ask(Request::SnapshotRepository(SnapshotRequest { kind })).await.unwrap();
    }

    pub(super) async fn invoke(&mut self, number: u8) -> Running {
        self.send(number).await;
        self.started().unwrap()
    }

    /// Starts three invocations after a pause, in which the last two have moved to the backlog.
    pub(super) async fn invoke_through_backlog(&mut self) -> [Running; 3] {
        self.run("rule service:Clock paused").await;
        for number in 1..=3 {
            self.send(number).await;
        }
        self.run("rule service:Clock open").await;
        std::array::from_fn(|_| self.started().unwrap())
    }

    /// Changes the rules or the time; see [`World::run`].
    pub(super) async fn run(&mut self, step: &str) {
        self.world.run(step).await;
        settle().await;
    }

    pub(super) async fn send(&self, number: u8) {
        let target = InvocationTarget {
            service: "Clock".to_owned(),
            key: Some("key".to_owned()),
            handler: "tick".to_owned(),
            service_kind: ServiceKind::VirtualObject,
            handler_kind: HandlerKind::Shared,
        };
        let invoke = state::Invoke {
            id: id(number).into(),
            target: Some(state::Target::from(&target)),
            input: RawEntry::input(Vec::new(), Bytes::new()).payload,
            completion_retention_ms: 60_000,
            request_id: vec![number].into(),
            ..Default::default()
        };
        self.ask(Request::Invoke { invoke, mode: Mode::Send }).await.unwrap();
    }

    pub(super) async fn operate(&self, number: u8, operation: state::Operation) {
        let operate = state::Operate { id: id(number).into(), operation: operation as i32, ..Default::default() };
        self.ask(Request::Propose(Kind::Operate(operate))).await.unwrap();
    }

    /// The value that an invocation has returned.
    pub(super) async fn output(&self, number: u8) -> Option<Bytes> {
        let Response::Finished(finished) = self.ask(Request::Output(id(number))).await? else { return None };
        match finished.outcome {
            Outcome::Value(value) => Some(value),
            Outcome::Failure(_) => None,
        }
    }

    async fn ask(&self, request: Request) -> Option<Response> {
        let (sender, response) = oneshot::channel();
        self.context.inbox.ask(PEER, request, Responder::Local(sender));
        settle().await;
        tokio::time::timeout(Duration::from_secs(60), response).await.unwrap().ok()
    }
}

impl Running {
    fn new(attempt: Attempt, effects: mpsc::Sender<Effects>) -> (Self, AttemptHandle) {
        let (sender, messages) = mpsc::channel(16);
        let aborted = CancellationToken::new();
        let handle = AttemptHandle { guard: aborted.clone().drop_guard(), sender };
        (Self { attempt, aborted, effects, _messages: messages }, handle)
    }

    pub(super) fn origin(&self) -> Origin {
        let Attempt { invocation, assignment, attempt, .. } = self.attempt;
        let PinnedDeployment { deployment, protocol, code_version } = PIN;
        Origin { invocation, assignment: assignment.unwrap(), attempt: attempt.0, deployment, protocol, code_version }
    }

    /// The journal with which the attempt has begun, without its input.
    pub(super) fn entries(&self) -> &[RawEntry] {
        &self.attempt.journal[1..]
    }

    pub(super) async fn report(&self, effects: Vec<Effect>) {
        let effects = Effects {
            invocation: self.attempt.invocation,
            attempt: self.attempt.attempt,
            effects,
            memory: Default::default(),
            sent: Default::default(),
            has_request_ended: false,
        };
        self.effects.send(effects).await.unwrap();
        settle().await;
    }
}

impl RunAttempts for Handlers {
    fn invoker(&self) -> Option<&Invoker> {
        Some(&self.invoker)
    }

    fn runners(&self) -> Option<&Router> {
        Some(&self.runners)
    }

    fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.invoker.try_slot()
    }

    fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        self.invoker.try_reserved_slot()
    }

    fn slot(&self) -> BoxFuture<'static, Option<OwnedSemaphorePermit>> {
        Box::pin(self.invoker.slot())
    }

    fn start(&self, _: OwnedSemaphorePermit, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        let (running, handle) = Running::new(attempt, effects);
        let _ = self.started.send(running);
        handle
    }
}

fn with_handlers(context: &Context, handlers: Handlers) -> Context {
    Context {
        invoker: Arc::new(handlers),
        node: context.node,
        partitions: context.partitions,
        fabric: context.fabric.clone(),
        views: context.views.clone(),
        chains: context.chains.clone(),
        log: context.log.clone(),
        schema: context.schema.clone(),
        inbox: context.inbox.clone(),
        options: context.options.clone(),
        snapshots: context.snapshots.clone(),
        snapshot_records: context.snapshot_records.clone(),
        disk_full: context.disk_full.clone(),
        fatal: context.fatal.clone(),
        now: context.now,
        load: Arc::default(),
        slot_queue: Arc::default(),
        figures: Arc::default(),
        rule_cache: RuleCache::default(),
        metrics: Metrics::new(2),
        statuses: Statuses::new(2),
        refusals: Default::default(),
        catch_ups: CatchUps::new(1, &context.options),
        value_memory: ValueMemory::new(&context.options),
    }
}

/// Lets the leader and its holds run until they wait.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}
