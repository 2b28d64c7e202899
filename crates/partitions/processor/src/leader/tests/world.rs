//! A partition in memory: steps in, a transcript of answers and attempts out.
//!
//! The log, the metadata, the clock and the handlers are under the control of the test. Only the partition store is
//! real. Another partition is on the same node, where the test receives its messages.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use abide_clock::agreement::Times;
use abide_invoker::api::{
    Attempt, AttemptFailure, AttemptHandle, AttemptId, Effect, Effects, RelatedCommand, Retry, ToAttempt,
};
use abide_log::{BoxFuture, FenceRequest, LocalLog as _, LogClient, SegmentWriter, TakeOverRequest, take_over};
use abide_metadata::{ClusterDocument, PartitionEntry, PartitionTable, Versioned, View, keys};
use abide_partition_client::Responder;
use abide_partition_client::api::{DeploymentChoice, Outcome};
use abide_partition_client::protocol::{Mode, Request, Response};
use abide_partition_store::{PartitionReader, PartitionStore, PartitionStores};
use abide_rpc::proto::partition::{
    AskForStarts, Cut, DeliveryAcks, Hold, Position, Post, Progress, SnapshotRequest, post, snapshot_request,
};
use abide_rpc::{Fabric, FabricOptions, Identity};
use abide_schema::{Limits, Precondition, RuleBook, RuleChange, Schema};
use abide_service_protocol::{Failure, MessageType, Notification, RawEntry, proto as protocol};
use abide_state_machine::keys::{Table, table_end, table_start};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{StateMachine, VERSION};
use abide_types::{
    DeploymentId, Epoch, Generation, InvocationId, InvocationTarget, Lsn, NodeId, NodeIncarnation, PartitionId,
    PartitionKey, Timestamp,
};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::deliveries::deliveries;
use super::memory_log::{MemoryChains, MemoryLog};
use super::memory_records::MemoryRecords;
use super::responses::describe;
use super::samples::{clock, command, greeter, id, name, pinned, workflow};
use super::services::{schema, state_of, with_deployment};
use super::slow_disk::SlowDisk;
use crate::event::{Event, Incoming, Notice, queues};
use crate::leader::event_loop::{Leader, Leadership, StepDown};
use crate::limits::ProcessorOptions;
use crate::node::context::{Context, RunAttempts};
use crate::node::inbox::Inbox;
use crate::node::rule_cache::RuleCache;
use crate::reporting::metrics::Metrics;
use crate::reporting::status::Statuses;
use crate::snapshots::{SnapshotOptions, SnapshotRepository};

const PARTITION: PartitionId = PartitionId(0);
/// The other partition.
pub const PEER: PartitionId = PartitionId(1);
const NODE: NodeIncarnation = NodeIncarnation { node: NodeId(1), generation: Generation(1) };

thread_local! {
    /// The time of day. Each test has a thread of its own.
    static NOW: Cell<Timestamp> = const { Cell::new(Timestamp(1_000_000)) };
    /// The time by which things expire, while the clock is in doubt.
    static EXPIRY: Cell<Option<Timestamp>> = const { Cell::new(None) };
}

/// Handlers that do what the test says.
struct Handlers {
    slots: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    started: Mutex<Vec<Running>>,
    /// How often the leader has begun to wait for a slot.
    waits: AtomicUsize,
}

struct Running {
    /// The idempotency key, or the text in the id.
    name: String,
    invocation: InvocationId,
    /// Entries in its journal besides the input.
    entries: usize,
    /// Whether its object has state.
    has_state: bool,
    attempt: AttemptId,
    effects: mpsc::Sender<Effects>,
    _messages: mpsc::Receiver<ToAttempt>,
    _slot: OwnedSemaphorePermit,
}

impl Handlers {
    fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(100)),
            reserved: Arc::new(Semaphore::new(0)),
            started: Mutex::default(),
            waits: AtomicUsize::new(0),
        }
    }
}

impl RunAttempts for Handlers {
    fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.slots.clone().try_acquire_owned().ok()
    }

    fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        Some((self.reserved.clone().try_acquire_owned().ok()?, 1.0))
    }

    fn slot(&self) -> BoxFuture<'static, Option<OwnedSemaphorePermit>> {
        self.waits.fetch_add(1, Ordering::Relaxed);
        let slots = self.slots.clone();
        Box::pin(async move { slots.acquire_owned().await.ok() })
    }

    fn start(&self, slot: OwnedSemaphorePermit, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        let (sender, messages) = mpsc::channel(16);
        self.started.lock().push(Running {
            name: attempt.idempotency_key.unwrap_or_else(|| name(attempt.invocation)),
            invocation: attempt.invocation,
            entries: attempt.journal.len() - 1,
            has_state: !attempt.state.is_empty(),
            attempt: attempt.attempt,
            effects,
            _messages: messages,
            _slot: slot,
        });
        AttemptHandle { sender, guard: CancellationToken::new().drop_guard() }
    }
}

/// Advances a simulated monotonic clock, and lets the leader run at each of its deadlines.
async fn pass(time: Duration) {
    let end = abide_clock::sleep(time);
    let end = tokio::spawn(end);
    loop {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        if end.is_finished() {
            return;
        }
        assert!(abide_clock::simulated::advance(), "the clock is simulated");
    }
}

type LeaderTask = JoinHandle<(StepDown, PartitionStore, Incoming)>;

pub struct World {
    /// It is dropped first, because a stalled read would keep the store from closing.
    disk: SlowDisk,
    rows: PartitionReader,
    pub(crate) context: Arc<Context>,
    log: Arc<MemoryLog>,
    handlers: Arc<Handlers>,
    views: watch::Sender<Arc<View>>,
    schemas: watch::Sender<Arc<Schema>>,
    rules: RuleBook,
    epoch: Epoch,
    leader: Option<LeaderTask>,
    running: BTreeMap<String, Running>,
    pub(crate) peer: Incoming,
    /// What the other partition has received and not acknowledged.
    received: Vec<Position>,
    /// By the step that sent the request.
    clients: Vec<(usize, oneshot::Receiver<Response>)>,
    /// Number of requests, which makes their ids unique.
    requests: u64,
    /// The completion of the last step that a handler began.
    last_run: u32,
    /// The last record that a count included.
    counted: Lsn,
    step: usize,
    transcript: String,
    dir: tempfile::TempDir,
}

impl World {
    /// Starts a partition, which leads when this returns.
    pub async fn new(options: ProcessorOptions) -> Self {
        Self::with_snapshots(options, SnapshotOptions::default()).await
    }

    /// Like [`Self::new`], on a node with these options for snapshots.
    pub async fn with_snapshots(options: ProcessorOptions, snapshots: SnapshotOptions) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let stores = PartitionStores::open(dir.path().join("stores"), SlowDisk::options());
        let store = stores.and_then(|stores| stores.partition(PARTITION));
        let store = store.expect("a new store");
        let identity = Identity { fingerprint: 1, node: NODE.node, generation: NODE.generation };
        let fabric = Fabric::new(identity, FabricOptions::default());
        let log = Arc::new(MemoryLog::default());
        let handlers = Arc::new(Handlers::new());
        let views = watch::Sender::new(Arc::new(view(Epoch(1))));
        let schemas = watch::Sender::new(Arc::new(schema()));
        let inbox = Arc::new(Inbox::new(&options));
        let (senders, incoming) = queues(&options);
        inbox.insert(PARTITION, senders, store.reader());
        let (senders, peer) = queues(&options);
        inbox.insert(PEER, senders, store.reader());
        let snapshots = SnapshotRepository::open(SnapshotOptions { staging: dir.path().join("staging"), ..snapshots });
        let context = Arc::new(Context {
            value_memory: crate::node::value_memory::ValueMemory::new(&options),
            figures: Arc::default(),
            catch_ups: crate::node::catch_ups::CatchUps::new(1, &options),
            node: NODE,
            partitions: 2,
            log: LogClient::new(NODE.node, fabric.clone(), Some(log.clone())),
            fabric,
            views: views.subscribe(),
            chains: Arc::new(MemoryChains::default()),
            invoker: handlers.clone(),
            schema: schemas.subscribe(),
            inbox,
            load: Arc::default(),
            rule_cache: RuleCache::default(),
            slot_queue: Arc::default(),
            options,
            snapshots: snapshots.expect("a valid destination"),
            snapshot_records: Arc::new(MemoryRecords(views.clone())),
            disk_full: Arc::new(|| false),
            fatal: Arc::new(|reason| panic!("{reason}")),
            now: times,
            metrics: Metrics::new(1),
            statuses: Statuses::new(2),
            refusals: Default::default(),
        });
        let mut world = Self {
            disk: SlowDisk::of(&store),
            rows: store.reader(),
            context,
            log,
            handlers,
            views,
            schemas,
            rules: RuleBook::default(),
            epoch: Epoch(0),
            leader: None,
            running: BTreeMap::new(),
            peer,
            received: Vec::new(),
            clients: Vec::new(),
            requests: 0,
            last_run: 0,
            counted: Lsn::ZERO,
            step: 0,
            transcript: String::new(),
            dir,
        };
        world.lead(store, incoming).await;
        world.count_records();
        world.transcript.clear();
        world
    }

    /// Takes the log over with the next epoch and leads.
    async fn lead(&mut self, mut store: PartitionStore, mut incoming: Incoming) {
        self.epoch = self.epoch.next();
        let context = self.context.clone();
        let epoch = self.epoch;
        let request = TakeOverRequest::new(PARTITION, epoch, vec![NODE.node], 1);
        let taken = take_over(&context.log, &*context.chains, request).await;
        let taken = taken.expect("the log server is reachable");
        let mut machine = StateMachine::new(PARTITION, 2);
        for record in taken.suffix {
            let lsn = record.lsn();
            if store.applied() < lsn {
                let batch = StateMachine::decode(lsn, record.into_payload()).expect("a batch");
                let applied = machine.apply(&mut store, lsn, batch);
                applied.expect("an intact store");
                store.set_applied(lsn);
            }
        }
        self.leader = Some(tokio::spawn(async move {
            let log = context.log.clone();
            let chains = context.chains.clone();
            let leadership = Leadership {
                epoch,
                log: SegmentWriter::new(log, chains, taken.sequencer, taken.mailbox),
                first: taken.chain.first_lsn(),
                begun: abide_clock::now(),
            };
            let leader = Leader::new(&context, &mut store, &mut incoming, leadership);
            let step_down = leader.run().await.expect("no failure");
            (step_down, store, incoming)
        }));
        self.settle().await;
    }

    /// Carries out a step and notes what follows from it. The leader sees all actions of a step at once.
    pub async fn run(&mut self, step: &str) {
        self.step += 1;
        for action in step.split("; ") {
            self.carry_out(action).await;
        }
        self.settle().await;
    }

    #[expect(clippy::too_many_lines, reason = "a flat match")]
    async fn carry_out(&mut self, step: &str) {
        let words: Vec<&str> = step.split_whitespace().collect();
        match words[..] {
            ["call", name] => self.invoke(name, &greeter(), Mode::Call, Duration::ZERO),
            ["call", name, "to", key] => {
                let exclusive = InvocationTarget { handler_kind: abide_types::HandlerKind::Exclusive, ..clock(key) };
                self.invoke(name, &exclusive, Mode::Call, Duration::ZERO);
            }
            ["send", name] => self.invoke(name, &greeter(), Mode::Send, Duration::ZERO),
            ["send", name, "to", key] => self.invoke(name, &clock(key), Mode::Send, Duration::ZERO),
            ["send", name, "in", delay] => self.invoke(name, &greeter(), Mode::Send, seconds(delay)),
            ["send", name, count, "times"] => {
                for _ in 0..count.parse().expect("a number") {
                    self.invoke(name, &greeter(), Mode::Send, Duration::ZERO);
                }
            }
            ["run", "workflow", name] => self.invoke(name, &workflow(name), Mode::Send, Duration::ZERO),
            ["schedule", "every", interval] => self.schedule(seconds(interval)),
            ["attach", name] => self.ask(Request::Attach(id(name))),
            ["output", name] => self.ask(Request::Output(id(name))),
            ["finish", name, result] => self.finish(name, result).await,
            ["propose", "purge"] => self.propose(Kind::no_op()),
            ["fail", name] => self.fail(name, Duration::from_secs(3600)).await,
            ["retry", name] => self.fail(name, Duration::ZERO).await,
            ["occupy", "all", "slots"] => {
                // Also the next one that an attempt returns.
                let slots = &self.handlers.slots;
                slots.forget_permits(usize::MAX);
                self.wait_for_slot().await;
            }
            ["pass", "a", "slot"] => {
                self.wait_for_slot().await;
                self.handlers.slots.add_permits(1);
            }
            ["free", "a", "slot"] => self.handlers.slots.add_permits(1),
            ["reserve", "a", "slot"] => self.handlers.reserved.add_permits(1),
            ["count"] => self.count(),
            ["describe", name] => self.ask(Request::Get(id(name))),
            ["ask", "for", "starts"] | ["report", "all", "attempts"] => {
                let complete = words[0] == "report";
                let ask = AskForStarts { from: PEER.0.into(), number: 1, complete, ..Default::default() };
                let kind = Some(post::Kind::AskForStarts(ask));
                self.context.inbox.post(NODE.node, Post { kind });
            }
            ["write", name, count, "MiB"] => {
                for number in 0..count.parse().expect("a number") {
                    let result = Bytes::from(vec![0; 1 << 20]);
                    let entry = Notification::run(number, Outcome::Value(result)).into_entry();
                    let effects = vec![pinned(), Effect::RunProposal { entry }];
                    self.report(name, effects).await;
                }
            }
            ["begin", "step", "of", name] => self.begin_step(name, false).await,
            ["begin", "step", "of", name, "with", "ack"] => self.begin_step(name, true).await,
            ["end", "step", "of", name] => {
                let result = Outcome::Value(Bytes::new());
                let entry = Notification::run(self.last_run, result).into_entry();
                self.report(name, vec![Effect::RunProposal { entry }]).await;
            }
            ["read", size, "kB", "in", name] => {
                let size: usize = size.parse().expect("a number");
                let read = protocol::GetEagerStateCommand {
                    key: vec![b'k'; 1000 * size].into(),
                    name: String::new(),
                    result: Some(protocol::get_eager_state_command::Result::Void(protocol::Void::default())),
                };
                let read = command(MessageType::GetEagerState, &read, false);
                self.report(name, vec![read]).await;
            }
            ["set", "state", "in", name] => {
                let set = protocol::SetStateCommand { value: Some(protocol::Value::default()), ..Default::default() };
                let set = command(MessageType::SetState, &set, false);
                self.report(name, vec![set]).await;
            }
            ["break", "stream", "of", name] => self.end_attempt(name, Retry::Resend).await,
            ["refuse", "connection", "of", name] => self.end_attempt(name, Retry::NotStarted).await,
            ["count", "records"] => self.count_records(),
            ["count", "rows"] => self.count_rows(),
            ["signal", peer, "from", name] => self.signal(name, peer).await,
            ["cancel", name] => self.operate(name, state::Operation::Cancel),
            ["kill", name] => self.operate(name, state::Operation::Kill),
            ["pause", name] => self.operate(name, state::Operation::Pause),
            ["rule", subject, "paused"] => self.limit(subject, Limits { paused: true, ..Limits::default() }),
            ["rule", subject, "open"] => self.limit(subject, Limits::default()),
            ["rule", subject, "at", "most", count] => {
                self.limit(subject, Limits { concurrency: Some(count.parse().expect("a number")), ..Limits::default() })
            }
            ["hold", "deployment", number] => {
                let id = DeploymentId(number.parse().expect("a number"));
                self.limit(&format!("deployment:{id}"), Limits { paused: true, ..Limits::default() });
            }
            ["register", "a", "fix"] => {
                self.schemas.send_modify(|schema| *schema = Arc::new(with_deployment(schema, 2, "http://fix/")));
            }
            ["wait", time] => self.set_time(NOW.get().plus(seconds(time))),
            ["set", "clock", "to", time] => self.set_time(Timestamp(0).plus(seconds(time))),
            ["pass", millis, "ms"] => pass(Duration::from_millis(millis.parse().expect("a number"))).await,
            ["pass", micros, "us"] => pass(Duration::from_micros(micros.parse().expect("a number"))).await,
            ["doubt", "clock"] => EXPIRY.set(Some(NOW.get())),
            ["trust", "clock"] => EXPIRY.set(None),
            ["store", "state", "of", key] => self.propose(state_of(key)),
            ["purge", name] => self.operate(name, state::Operation::Purge),
            ["disk", "is", state] => self.log.set_full(state == "full"),
            ["pause", "the", "cluster"] => self.pause_cluster(true),
            ["resume", "the", "cluster"] => self.pause_cluster(false),
            ["stall", "log"] => self.log.stall(),
            ["stall", "reads"] => self.disk.stall(),
            ["resume", "reads"] => self.disk.resume(),
            ["resume", "log"] => self.log.resume(),
            ["resume", name] => self.ask(Request::Resume(id(name), DeploymentChoice::Keep)),
            ["commit", count] => self.log.answer(count.parse().expect("a number")),
            ["deliver", ..] => self.context.inbox.post(NODE.node, deliveries(&words[1..])),
            ["acknowledge"] => self.acknowledge(),
            ["fence", "log"] => self.fence(),
            ["reelect"] => self.reelect().await,
            [verb @ ("hold" | "cut" | "release")] => self.ask_for_backup(verb, 1),
            [verb, "for", "another", "backup"] => self.ask_for_backup(verb, 2),
            _ => panic!("unknown action '{step}'"),
        }
    }

    fn count(&mut self) {
        let status = &self.context.statuses.all()[&PARTITION];
        let step = self.step;
        let invoked = status.invoked;
        let on_disk = status.load.on_disk;
        let _ = writeln!(self.transcript, "{step} {invoked} invoked, {on_disk} on disk");
    }

    /// Notes the number of records that were applied since the last count.
    fn count_records(&mut self) {
        let applied = self.context.statuses.all()[&PARTITION].applied;
        let count = std::mem::replace(&mut self.counted, applied).until(applied);
        let _ = writeln!(self.transcript, "{} records: {count}", self.step);
    }

    fn count_rows(&mut self) {
        let view = self.rows.view().expect("no record is being applied");
        let [invocations, states] = [Table::Invocation, Table::State].map(|table| {
            let mut rows = 0;
            let scanned = view.scan(&table_start(table), &table_end(table), &mut |_, _| {
                rows += 1;
                ControlFlow::Continue(())
            });
            scanned.map(|()| rows).expect("an intact store")
        });
        let _ = writeln!(self.transcript, "{} invocations: {invocations}, states: {states}", self.step);
    }

    fn set_time(&self, time: Timestamp) {
        NOW.set(time);
        // The leader's timers follow the monotonic clock. Any message makes it look at the time.
        let kind = Some(post::Kind::Progress(Progress::default()));
        self.context.inbox.post(NODE.node, Post { kind });
    }

    fn invoke(&mut self, name: &str, target: &InvocationTarget, mode: Mode, delay: Duration) {
        let execute_at = match delay {
            Duration::ZERO => 0,
            delay => NOW.get().plus(delay).0,
        };
        self.requests += 1;
        let invoke = state::Invoke {
            id: Bytes::copy_from_slice(&id(name).to_bytes()),
            target: Some(state::Target::from(target)),
            input: RawEntry::input(Vec::new(), Bytes::new()).payload,
            execute_at,
            completion_retention_ms: 60_000,
            request_id: Bytes::copy_from_slice(&self.requests.to_be_bytes()),
            ..Default::default()
        };
        self.ask(Request::Invoke { invoke, mode });
    }

    /// Creates a schedule whose runs belong to this partition. It may be late by 20 seconds.
    fn schedule(&mut self, interval: Duration) {
        let definition = state::ScheduleDefinition {
            times: Some(state::ScheduleTimes { interval_ms: interval.as_millis() as u64, ..Default::default() }),
            service: "Clock".to_owned(),
            key: Some("k1".to_owned()),
            handler: "tick".to_owned(),
            overlap: state::Overlap::Allow as i32,
            catch_up_ms: 20_000,
            ..Default::default()
        };
        self.propose(Kind::ChangeSchedule(Box::new(state::ChangeSchedule {
            name: "k1".to_owned(),
            change: Some(state::change_schedule::Change::Put(definition)),
            ..Default::default()
        })));
    }

    fn propose(&mut self, command: Kind) {
        self.ask(Request::Propose(command));
    }

    fn ask(&mut self, request: Request) {
        let (sender, receiver) = oneshot::channel();
        let inbox = &self.context.inbox;
        inbox.ask(PARTITION, request, Responder::Local(sender));
        self.clients.push((self.step, receiver));
    }

    fn ask_for_backup(&mut self, verb: &str, id: u64) {
        let url = format!("file://{}/backups", self.dir.path().display());
        let kind = match verb {
            "hold" => snapshot_request::Kind::Hold(Hold { id, lease_ms: 30_000 }),
            "cut" => snapshot_request::Kind::Cut(Cut { id, url }),
            "release" => snapshot_request::Kind::Release(id),
            _ => panic!("unknown request '{verb}'"),
        };
        self.ask(Request::SnapshotRepository(SnapshotRequest { kind: Some(kind) }));
    }

    fn operate(&mut self, name: &str, operation: state::Operation) {
        self.propose(Kind::Operate(state::Operate {
            id: Bytes::copy_from_slice(&id(name).to_bytes()),
            operation: operation as i32,
            ..Default::default()
        }));
    }

    /// The other partition has stored what it received.
    fn acknowledge(&mut self) {
        let acks = DeliveryAcks {
            from: PARTITION.0.into(),
            to: PEER.0.into(),
            positions: std::mem::take(&mut self.received),
            resend: false,
        };
        let kind = Some(post::Kind::DeliveryAcks(acks));
        self.context.inbox.post(NODE.node, Post { kind });
    }

    /// The handler of an invocation does something.
    async fn report(&self, name: &str, effects: Vec<Effect>) {
        let running = self.running.get(name).expect("a running handler");
        let effects = Effects {
            invocation: running.invocation,
            attempt: running.attempt,
            effects,
            memory: Default::default(),
            sent: Default::default(),
            has_request_ended: false,
        };
        let sent = running.effects.send(effects).await;
        sent.expect("the leader that started the attempt");
    }

    /// Another leader waits for a slot, and keeps it.
    async fn wait_for_slot(&self) {
        let slot = self.handlers.slots.clone().acquire_owned();
        tokio::spawn(async { slot.await.expect("an open semaphore").forget() });
        tokio::task::yield_now().await;
    }

    /// The attempt fails and is repeated after `delay`.
    async fn fail(&mut self, name: &str, delay: Duration) {
        self.end_attempt(name, Retry::After(delay)).await;
    }

    async fn end_attempt(&mut self, name: &str, retry: Retry) {
        let failure = AttemptFailure {
            failure: Failure::new(500, "failed"),
            code: None,
            related: RelatedCommand::default(),
            deployment: None,
            retry,
            bumps_retry_count: true,
            is_unreached: retry == Retry::NotStarted,
        };
        self.report(name, vec![Effect::Failed(failure)]).await;
        self.running.remove(name);
    }

    async fn begin_step(&mut self, name: &str, ack: bool) {
        self.last_run += 1;
        let run = protocol::RunCommand { result_completion_id: self.last_run, ..Default::default() };
        let effects = vec![pinned(), command(MessageType::Run, &run, ack)];
        self.report(name, effects).await;
    }

    /// The handler sends a signal to an invocation of the other partition.
    async fn signal(&mut self, name: &str, peer: &str) {
        let mut uuid = [0; 16];
        uuid[..peer.len()].copy_from_slice(peer.as_bytes());
        let target = InvocationId::new(PartitionKey(u64::MAX), uuid);
        let signal = protocol::SendSignalCommand {
            target_invocation_id: target.to_string(),
            signal_id: Some(protocol::send_signal_command::SignalId::Idx(17)),
            result: Some(protocol::send_signal_command::Result::Void(protocol::Void::default())),
            ..Default::default()
        };
        let signal = command(MessageType::SendSignal, &signal, false);
        self.report(name, vec![signal]).await;
    }

    /// The handler of an invocation returns `result`.
    async fn finish(&mut self, name: &str, result: &str) {
        let output = protocol::OutputCommand {
            result: Some(protocol::output_command::Result::Value(protocol::Value {
                content: Bytes::copy_from_slice(result.as_bytes()),
            })),
            ..Default::default()
        };
        let output = command(MessageType::Output, &output, false);
        let effects = vec![pinned(), output, Effect::End];
        self.report(name, effects).await;
        self.running.remove(name);
    }

    /// Another node takes the log over, and this one has not heard of it.
    fn fence(&self) {
        let fence =
            FenceRequest { partition: PARTITION, epoch: self.epoch.next(), segment: self.epoch, recovery: None };
        self.log.fence(fence, Box::new(|_| ()));
    }

    /// The partition table grants this node another epoch.
    async fn reelect(&mut self) {
        let epoch = self.epoch.next();
        self.publish(|view| view.partition_table = table(epoch));
        let leader = self.leader.take().expect("a leader");
        let (_, store, incoming) = leader.await.expect("no panic");
        self.running.clear();
        self.lead(store, incoming).await;
    }

    /// Changes the metadata.
    pub fn publish(&self, change: impl FnOnce(&mut View)) {
        let mut view = View::clone(&self.context.view());
        view.version += 1;
        change(&mut view);
        self.views.send_replace(Arc::new(view));
    }

    fn pause_cluster(&self, is_paused: bool) {
        let version = 1;
        let value = Bytes::new();
        self.publish(|view| {
            if is_paused {
                view.set_raw(keys::PAUSED, Versioned { version, value })
            } else {
                view.remove_raw(keys::PAUSED)
            }
        });
    }

    /// Writes a rule.
    fn limit(&mut self, subject: &str, limits: Limits) {
        let change = RuleChange {
            pattern: subject.parse().expect("a subject"),
            limits,
            description: None,
            disabled: false,
            precondition: Precondition::None,
        };
        let rules = self.rules.with(&[change], NOW.get());
        self.rules = rules.expect("no precondition");
        let stored = Versioned { version: self.rules.version(), value: self.rules.to_json().into() };
        self.publish(|view| view.set_raw(keys::LIMITS, stored));
    }

    /// Lets the leader run until it waits for the next message.
    async fn settle(&mut self) {
        self.disk.settle().await;
        let mut lines = Vec::new();
        if self.leader.as_ref().is_some_and(JoinHandle::is_finished)
            && let Some(leader) = self.leader.take()
        {
            let (step_down, ..) = leader.await.expect("no panic");
            lines.push(format!("the leader steps down: {step_down:?}"));
        }
        for running in self.handlers.started.lock().drain(..) {
            let name = running.name.clone();
            lines.push(match running.entries {
                0 if running.has_state => format!("{name} starts with state"),
                0 => format!("{name} starts"),
                entries => format!("{name} starts with {entries} entries"),
            });
            self.running.insert(name, running);
        }
        for _ in 0..self.handlers.waits.swap(0, Ordering::Relaxed) {
            lines.push("the leader waits for a slot".to_owned());
        }
        while let Ok(notice) = self.peer.notices.try_recv() {
            if let Notice::GrantStarts(answer) = notice {
                lines.push("the peer receives an answer of the keeper".to_owned());
                lines.extend(answer.report_again_ms.map(|millis| format!("the peer must report again in {millis} ms")));
            }
        }
        while let Ok(event) = self.peer.events.try_recv() {
            match event {
                Event::Deliveries(deliveries) => {
                    for message in deliveries.messages {
                        lines.push(format!("the peer receives {}", show(message.message)));
                        self.received.extend(message.position);
                    }
                }
                Event::DeliveryAcks(DeliveryAcks { resend: true, .. }) => {
                    lines.push("the peer is asked for its messages".to_owned());
                }
                Event::DeliveryAcks(acks) => {
                    lines.extend(acks.positions.iter().map(|at| format!("message {} is acknowledged", at.lsn)));
                }
                _ => {}
            }
        }
        self.clients.retain_mut(|(step, client)| {
            let answer = match client.try_recv() {
                Ok(response) => describe(response),
                Err(oneshot::error::TryRecvError::Empty) => return true,
                Err(oneshot::error::TryRecvError::Closed) => "nothing".to_owned(),
            };
            lines.push(format!("client {step} receives {answer}"));
            false
        });
        for same in lines.chunk_by(|first, second| first == second) {
            let times = match same.len() {
                1 => String::new(),
                count => format!(" ({count} times)"),
            };
            let _ = writeln!(self.transcript, "{} {}{times}", self.step, same[0]);
        }
    }

    /// What followed from the steps, with their numbers.
    pub fn transcript(&self) -> &str {
        &self.transcript
    }

    /// Returns the directory of the store. It must outlive the leader's task, because an export can hang without it.
    pub fn into_directory(self) -> tempfile::TempDir {
        self.dir
    }
}

fn times() -> Times {
    let system = |at: Timestamp| UNIX_EPOCH + Duration::from_millis(at.0);
    Times { current: system(NOW.get()), expiry: system(EXPIRY.get().unwrap_or(NOW.get())), latest: system(NOW.get()) }
}

/// This node leads both partitions, one of them in this epoch.
fn table(epoch: Epoch) -> Arc<PartitionTable> {
    let entry = |epoch| PartitionEntry { epoch, leader: Some(NODE), replicas: vec![NODE.node], ..Default::default() };
    Arc::new(PartitionTable {
        version: epoch.0,
        partitions: [(PARTITION, entry(epoch)), (PEER, entry(Epoch(1)))].into(),
    })
}

fn view(epoch: Epoch) -> View {
    let cluster = ClusterDocument { state_machine: VERSION, ..Default::default() };
    let mut view = View::default();
    view.version = epoch.0;
    view.cluster = Some(Arc::new(cluster));
    view.partition_table = table(epoch);
    view
}

/// Describes a message to the other partition.
fn show(message: Bytes) -> String {
    match state::Message::decode(message).expect("a message").kind {
        Some(state::message::Kind::Signal(signal)) => {
            let target = InvocationId::from_bytes(&signal.id).expect("an id");
            format!("a signal for {}", name(target))
        }
        other => format!("{other:?}"),
    }
}

fn seconds(text: &str) -> Duration {
    let seconds = text.strip_suffix('s').and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.expect("seconds, as in '10s'"))
}
