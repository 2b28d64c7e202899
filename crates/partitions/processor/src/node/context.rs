//! What all partitions of a node share: the log, the metadata, the invoker and the other nodes.
//!
//! The log ([`LogClient`] over [`abide_log::LocalLog`]), its chains, the attempts and the clock are behind traits or
//! functions, so that a test can run a partition in memory.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::agreement::Times;
use abide_dial_in::Router;
use abide_encryption::SecretHeaders;
use abide_figures::Figures;
use abide_invoker::api::{Attempt, AttemptHandle, Effects};
use abide_invoker::{Invoker, Orphans};
use abide_log::{BoxFuture, ChainStore, LogClient};
use abide_metadata::View;
use abide_rpc::proto::partition as wire;
use abide_rpc::{Fabric, Service};
use abide_scheduler::NodeLoad;
use abide_schema::Schema;
use abide_types::{NodeIncarnation, PartitionId, Timestamp};
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use crate::limits::ProcessorOptions;
use crate::node::catch_ups::CatchUps;
use crate::node::inbox::Inbox;
use crate::node::rule_cache::RuleCache;
use crate::node::slot_queue::SlotQueue;
use crate::node::value_memory::ValueMemory;
use crate::reporting::metrics::Metrics;
use crate::reporting::refusals::Refusals;
use crate::reporting::status::Statuses;
use crate::snapshots::SnapshotRepository;

/// Ends the node for the given reason.
pub type Fatal = Arc<dyn Fn(String) + Send + Sync>;

/// Returns whether a node's disk is nearly full.
pub type DiskFull = Arc<dyn Fn() -> bool + Send + Sync>;

/// Returns the time of day. Timers and retention depend on it; intervals use the monotonic clock.
pub(crate) type Clock = fn() -> Times;

/// The largest difference that is expected between the clocks of healthy leaders. A stored time that is further in the
/// future comes from a wrong clock.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);

/// Runs the attempts of invocations.
pub trait RunAttempts: Send + Sync {
    /// Takes a free slot, or returns `None` if there is none. Every attempt needs a slot, and the leader takes it
    /// before it reads the attempt's state.
    fn try_slot(&self) -> Option<OwnedSemaphorePermit>;

    /// Takes a slot from the reserve for parties with few running attempts. Also returns the fraction of the reserve
    /// that was free. Returns `None` if no reserved slot is free.
    fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)>;

    /// Waits for a free slot; `None` if the node stops.
    fn slot(&self) -> BoxFuture<'static, Option<OwnedSemaphorePermit>>;

    /// Starts an attempt, which reports to `effects` until the returned handle is dropped.
    fn start(&self, slot: OwnedSemaphorePermit, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle;

    /// The invoker of the node. A test in memory has none.
    fn invoker(&self) -> Option<&Invoker> {
        None
    }

    /// The access to the services that dial in, if this node has one.
    fn runners(&self) -> Option<&Router> {
        self.invoker()?.runners()
    }

    /// The access to the attempts that have lost their leader, if this node has one.
    fn orphans(&self) -> Option<&Arc<Orphans>> {
        self.invoker()?.orphans()
    }

    /// What decrypts the secret headers for attempts.
    fn secret_headers(&self) -> Option<&SecretHeaders> {
        Some(&self.invoker()?.options().secret_headers)
    }
}

impl RunAttempts for Invoker {
    fn invoker(&self) -> Option<&Invoker> {
        Some(self)
    }

    fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        Invoker::try_slot(self)
    }

    fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        Invoker::try_reserved_slot(self)
    }

    fn slot(&self) -> BoxFuture<'static, Option<OwnedSemaphorePermit>> {
        Box::pin(Invoker::slot(self))
    }

    fn start(&self, slot: OwnedSemaphorePermit, attempt: Attempt, effects: mpsc::Sender<Effects>) -> AttemptHandle {
        Invoker::start(self, slot, attempt, effects)
    }
}

/// What all partitions of a node share.
pub(crate) struct Context {
    pub(crate) node: NodeIncarnation,
    /// Number of partitions of the cluster.
    pub(crate) partitions: u16,
    pub(crate) fabric: Arc<Fabric>,
    /// The node's cache of the metadata.
    pub(crate) views: watch::Receiver<Arc<View>>,
    pub(crate) chains: Arc<dyn ChainStore>,
    pub(crate) log: Arc<LogClient>,
    pub(crate) invoker: Arc<dyn RunAttempts>,
    pub(crate) schema: watch::Receiver<Arc<Schema>>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) load: Arc<NodeLoad>,
    pub(crate) rule_cache: RuleCache,
    pub(crate) slot_queue: Arc<SlotQueue>,
    pub(crate) options: ProcessorOptions,
    pub(crate) snapshots: Arc<SnapshotRepository>,
    pub(crate) snapshot_records: Arc<dyn abide_snapshots::RecordSnapshots>,
    pub(crate) disk_full: DiskFull,
    pub(crate) fatal: Fatal,
    pub(crate) now: Clock,
    pub(crate) metrics: Metrics,
    pub(crate) figures: Arc<Figures>,
    pub(crate) statuses: Statuses,
    pub(crate) refusals: Refusals,
    pub(crate) catch_ups: CatchUps,
    pub(crate) value_memory: ValueMemory,
}

/// The number of threads that run partitions.
pub(crate) fn threads() -> usize {
    tokio::runtime::Handle::current().metrics().num_workers()
}

impl Context {
    /// The metadata as this node knows it now.
    pub(crate) fn view(&self) -> Arc<View> {
        self.views.borrow().clone()
    }

    /// When the cluster was restored from a backup, if it was.
    pub(crate) fn restored_at(&self) -> Option<Timestamp> {
        let at = self.views.borrow().cluster.as_ref()?.restored_at;
        (at > 0).then_some(Timestamp(at))
    }

    /// The time of day.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_system((self.now)().current)
    }

    /// The time by which retention is measured. Earlier than [`Self::now`] while the clock is in doubt or the cluster
    /// is paused.
    pub(crate) fn expiry(&self) -> Timestamp {
        let is_paused = self.views.borrow().is_paused();
        Timestamp::from_system(self.times(is_paused).expiry)
    }

    /// The times for a record. Nothing expires in a paused cluster, because a restored backup can be older than the
    /// retention of the data for which it was restored.
    pub(crate) fn times(&self, is_paused: bool) -> Times {
        let mut times = (self.now)();
        if is_paused {
            times.expiry = std::time::UNIX_EPOCH;
        }
        times
    }

    /// Sends a message to the leader of a partition. Nothing reports a lost message: the sender repeats it.
    pub(crate) fn post(&self, to: PartitionId, kind: wire::post::Kind) {
        let leader = self.views.borrow().partition_table.partitions.get(&to).and_then(|entry| entry.leader);
        let Some(leader) = leader else { return };
        let post = wire::Post { kind: Some(kind) };
        if leader.node == self.node.node {
            self.inbox.post(leader.node, post);
            return;
        }
        let sent = self.fabric.send(leader.node, Service::Partition, post.encode_to_vec().into());
        if let Err(error) = sent {
            tracing::debug!(partition = %to, node = %leader.node, %error, "message not sent");
        }
    }
}
