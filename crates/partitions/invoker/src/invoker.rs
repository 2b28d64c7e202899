//! The entry point of the crate: starts attempts and enforces the limits of a node.

use std::borrow::Cow;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use abide_memory::MemoryPool;
use abide_schema::Schema;
use abide_service_protocol::ErrorCode;
use abide_service_protocol::replay::{Recording, Verdict};
use abide_types::DeploymentId;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::api::{Attempt, AttemptHandle, Effect, Effects};
use crate::attempt;
use crate::attempt::handover::Reporter;
use crate::attempt::hold;
use crate::attempt::idle_limits::IdleLimits;
use crate::attempt::request_limits::RequestLimits;
use crate::attempt::shared::Shared;
use crate::attempt::slots::{Claim, Slots};
use crate::attempt::unfinished::Unfinished;
use crate::failure::AttemptError;
use crate::metrics::Metrics;
use crate::options::InvokerOptions;
use crate::orphans::directory::{Orphan, Orphans};
use crate::outages::Outage;
use crate::probes;
use crate::registry::balancer::{Balancers, NoInstance};
use crate::registry::instances::{InstanceSource, RegistryUri};
use crate::transport::pool::Pool;
use crate::transport::sockets::Sockets;

/// Names no header, so that all such invocations of a handler are one incident.
const LOST_HEADERS: &str = "the restore of a backup has lost the secret headers of this invocation, such as \
    'authorization'; resume it to run it without them, or kill it";

/// Runs attempts. Cheap to clone; all clones share connections, slots and memory.
#[derive(Clone)]
pub struct Invoker {
    /// The shared state, behind a trait object to save compile time. Otherwise the compiler would prove `Send` for all
    /// its fields again in each async trait method that uses an invoker. The public methods return boxed futures for
    /// the same reason.
    shared: Arc<dyn Deref<Target = Shared> + Send + Sync>,
}

/// The current use of an invoker's limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvokerLoad {
    /// Maximum number of concurrent attempts.
    pub slots: usize,
    /// Number of running attempts.
    pub slots_used: usize,
    /// Memory limit of all attempts.
    pub memory_bytes: usize,
    /// The memory that attempts use for journals, state and large messages.
    pub memory_bytes_used: usize,
    /// Open HTTP/2 connections to deployments.
    pub connections: usize,
    /// Number of streams on the open HTTP/2 connections.
    pub streams: usize,
}

impl Invoker {
    /// Creates an invoker that resolves services with the current schema.
    pub fn new(options: InvokerOptions, schema: watch::Receiver<Arc<Schema>>) -> Self {
        let options = Arc::new(options);
        let metrics = Arc::new(Metrics::new(options.concurrency_max));
        let sockets = Arc::new(Sockets::new(options.sockets_max));
        let shared = Arc::new_cyclic(|shared| Shared {
            slots: Slots::new(options.concurrency_max, options.memory_bytes_max - options.message_memory_bytes()),
            memory: MemoryPool::new("messages", options.message_memory_bytes()),
            pool: Pool::new(options.clone(), metrics.clone(), sockets.clone()),
            balancers: Balancers::new(options.clone(), metrics.clone(), sockets),
            unfinished: Unfinished::default(),
            idle_limits: IdleLimits::default(),
            request_limits: RequestLimits::default(),
            orphans: std::sync::OnceLock::new(),
            outages: probes::outages(shared.clone()),
            options,
            schema,
            metrics,
        });
        Self { shared: Arc::new(shared) }
    }

    /// Sets the source of the registered instances of services. Until this is called, deployments with the scheme
    /// `registry` cannot run.
    pub fn follow_instances(&self, source: Arc<dyn InstanceSource>) {
        self.shared.balancers.set_source(source);
    }

    /// Lets attempts outlive their leaders, through `fabric`. Tails get as much memory as the messages of attempts.
    pub fn forward_orphans(&self, fabric: Arc<abide_rpc::Fabric>, holder: Arc<abide_dial_in::Holder>) {
        let shared = &self.shared;
        let memory_bytes = shared.options.message_memory_bytes();
        shared.orphans.get_or_init(|| Orphans::start(fabric, holder, shared.schema.clone(), memory_bytes));
    }

    /// The access to the attempts that have lost their leader, after [`Self::forward_orphans`].
    pub fn orphans(&self) -> Option<&Arc<Orphans>> {
        self.shared.orphans.get()
    }

    /// Resolves a `registry` address to the URI of a random instance. Returns any other address unchanged.
    pub(crate) async fn any_uri<'u>(&self, uri: &'u str) -> Result<Cow<'u, str>, NoInstance> {
        let Some(registry) = RegistryUri::parse(uri) else {
            return Ok(Cow::Borrowed(uri));
        };
        let instance = self.shared.balancers.any(&registry).await?;
        Ok(Cow::Owned(registry.at(&instance)))
    }

    /// The access to the services that dial in.
    pub fn runners(&self) -> Option<&abide_dial_in::Router> {
        self.shared.options.runners.as_deref()
    }

    /// Returns a free slot, if there is one. Every attempt needs one. Acquire it before reading the
    /// invocation's state, to limit memory.
    pub fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.shared.slots.try_acquire()
    }

    /// Returns one of the slots that are reserved for parties with few running attempts, if one is free. Also returns
    /// the fraction of the reserved slots that was free, from 0 to 1.
    pub fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        self.shared.slots.try_acquire_reserved()
    }

    /// Waits for a free slot. Handlers that only wait are asked to suspend meanwhile.
    pub fn slot(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + Send + use<> {
        let shared = self.shared.clone();
        async move { shared.slots.acquire().await }
    }

    /// The part of the slots that is in use, from 0 to 1.
    pub fn used_slots(&self) -> f64 {
        self.shared.slots.used() as f64 / self.shared.options.concurrency_max as f64
    }

    /// The current use of the limits.
    pub fn load(&self) -> InvokerLoad {
        let shared = &self.shared;
        let options = &shared.options;
        let (connections, streams) = shared.pool.counts();
        InvokerLoad {
            slots: options.concurrency_max,
            slots_used: shared.slots.used(),
            memory_bytes: options.memory_bytes_max,
            memory_bytes_used: shared.slots.memory_used() + shared.memory.used(),
            connections,
            streams,
        }
    }

    /// The deployments that this node cannot reach while invocations wait for them.
    pub fn outages(&self) -> Vec<Outage> {
        let schema = self.shared.schema.borrow().clone();
        self.shared.outages.list(&schema)
    }

    /// The options of this invoker.
    pub fn options(&self) -> &InvokerOptions {
        &self.shared.options
    }

    /// Replays a journal against a deployment without executing its steps. Has no timeout.
    pub fn replay(&self, deployment: DeploymentId, recording: Recording) -> BoxFuture<'_, Verdict> {
        let replayed = attempt::replay(&self.shared, deployment, recording);
        Box::pin(replayed.map(|verdict| verdict.unwrap_or_else(Verdict::Unknown)))
    }

    /// Starts an attempt. `slot` is released after the last effect. An aborted attempt sends no
    /// more effects.
    pub fn start(&self, slot: OwnedSemaphorePermit, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        self.spawn(Task::Run(self.shared.slots.claim(slot, &attempt)), attempt, effects)
    }

    /// Waits for the steps of `orphans` in place of `attempt`. That needs no slot, because each orphan has kept its own.
    pub fn hold(&self, orphans: Vec<Orphan>, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        assert!(!orphans.is_empty(), "a hold waits for something");
        self.spawn(Task::Hold(orphans), attempt, effects)
    }

    fn spawn(&self, task: Task, mut attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        let at = attempt.pinned.map(|pinned| pinned.deployment);
        let target = &attempt.target;
        let can_replay = self.shared.schema.borrow().can_replay(at, &target.service, &target.handler);
        // An overflow suspends the handler. Without a replay, it would make all its calls again, and overflow again.
        let messages_max = if can_replay { self.shared.options.messages_max } else { Semaphore::MAX_PERMITS };
        let (sender, messages) = mpsc::channel(messages_max.max(2));
        let token = CancellationToken::new();
        let guard = token.clone().drop_guard();
        let shared = self.shared.clone();
        // Without the box, the runtime would copy this large future several times.
        tokio::spawn(Box::pin(async move {
            let begun = Instant::now();
            shared.metrics.started();
            let invocation = attempt.invocation;
            let reporter = Reporter { invocation, attempt: attempt.attempt, sender: effects };
            let task = if attempt.may_have_orphan { Box::pin(task.or_hold(&shared, &attempt)).await } else { task };
            let tails = attempt.large_values.values_mut().map(|value| &mut value.tail);
            let entries = attempt.journal.iter_mut().chain(tails);
            let decrypted = shared.options.secret_headers.decrypt(entries);
            let error = if decrypted.is_ok() || attempt.accepts_lost_headers {
                let run = match task {
                    Task::Run(claim) => {
                        attempt::run(&shared, claim, attempt, reporter.clone(), messages, &token).left_future()
                    }
                    Task::Hold(orphans) => {
                        Box::pin(hold::run(&shared, attempt, orphans, reporter.clone(), (messages, &token)))
                            .right_future()
                    }
                };
                // Report a panic as a failure. Otherwise the leader would wait forever.
                let panicked = AssertUnwindSafe(run).catch_unwind().await.is_err();
                panicked.then(|| {
                    tracing::error!(invocation = %invocation, "attempt panicked");
                    AttemptError::internal("internal error: the attempt panicked")
                })
            } else {
                Some(AttemptError::coded(ErrorCode::Rt0026, LOST_HEADERS).pausing().unreached())
            };
            if let Some(error) = error {
                reporter.send(vec![Effect::Failed(error.into_attempt_failure(None))]).await;
            }
            shared.metrics.ended(begun.elapsed());
        }));
        AttemptHandle { sender, guard }
    }
}

/// What the task of an attempt does.
enum Task {
    Run(Claim),
    Hold(Vec<Orphan>),
}

impl Task {
    /// Becomes a hold if an earlier attempt is found after all.
    async fn or_hold(self, shared: &Shared, attempt: &Attempt) -> Self {
        let (Some(directory), Some(assignment)) = (shared.orphans.get(), attempt.assignment) else {
            return self;
        };
        let found = hold::find(directory, attempt.invocation, assignment).await;
        if found.is_empty() { self } else { Self::Hold(found) }
    }
}
