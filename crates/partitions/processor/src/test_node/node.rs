//! The context of the node, and the handles with which a test changes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_invoker::api::{Attempt, AttemptHandle, Effects};
use abide_log::{BoxFuture, LogChain, LogClient};
use abide_metadata::{ClusterDocument, PartitionEntry, Versioned, View, keys};
use abide_rpc::{Fabric, Handler, Service};
use abide_snapshots::{OwnSnapshots, RecordSnapshots, RepositoryError, SnapshotRef};
use abide_types::{Epoch, Generation, NodeId, NodeIncarnation, PartitionId};
use tempfile::TempDir;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use super::chains::TestChains;
use super::log::TestLog;
use super::network::Network;
use crate::limits::ProcessorOptions;
use crate::node::catch_ups::CatchUps;
use crate::node::context::{Context, RunAttempts};
use crate::node::inbox::Inbox;
use crate::node::value_memory::ValueMemory;
use crate::reporting::metrics::Metrics;
use crate::reporting::status::Statuses;
use crate::snapshots::{SnapshotOptions, SnapshotRepository};

pub(crate) const OWN: NodeId = NodeId(1);
pub(crate) const PARTITION: PartitionId = PartitionId(0);

/// Node 1 of a cluster with one partition. No replica runs on it.
pub(crate) struct TestNode {
    pub(crate) context: Arc<Context>,
    pub(crate) log: Arc<TestLog>,
    pub(crate) chains: Arc<TestChains>,
    views: watch::Sender<Arc<View>>,
    is_disk_full: Arc<AtomicBool>,
    network: Arc<Network>,
    peers: Vec<Arc<Fabric>>,
    _staging: TempDir,
    _clock: Simulated,
}

impl TestNode {
    pub(crate) fn new() -> Self {
        Self::with(SnapshotOptions::default())
    }

    pub(crate) fn with(snapshots: SnapshotOptions) -> Self {
        let clock = Simulated::begin();
        let staging = tempfile::tempdir().unwrap();
        let snapshots = SnapshotOptions { staging: staging.path().join("staging"), ..snapshots };
        let options = ProcessorOptions::default();
        let network = Arc::<Network>::default();
        let fabric = network.join(OWN);
        let inbox = Arc::new(Inbox::new(&options));
        fabric.register(Service::Partition, inbox.clone());
        let log = Arc::<TestLog>::default();
        let chains = Arc::<TestChains>::default();
        let mut view = View::default();
        view.cluster = Some(Arc::default());
        let views = watch::Sender::new(Arc::new(view));
        let is_disk_full = Arc::<AtomicBool>::default();
        let is_full = is_disk_full.clone();
        let context = Arc::new(Context {
            node: incarnation(OWN.0),
            partitions: 1,
            log: LogClient::new(OWN, fabric.clone(), Some(log.clone())),
            fabric,
            views: views.subscribe(),
            chains: chains.clone(),
            invoker: Arc::new(NoLeader),
            schema: watch::channel(Arc::default()).1,
            inbox,
            load: Arc::default(),
            rule_cache: Default::default(),
            slot_queue: Arc::default(),
            catch_ups: CatchUps::new(1, &options),
            value_memory: ValueMemory::new(&options),
            options,
            snapshots: SnapshotRepository::open(snapshots).unwrap(),
            snapshot_records: Arc::new(NoLeader),
            disk_full: Arc::new(move || is_full.load(Ordering::Relaxed)),
            fatal: Arc::new(|reason| panic!("{reason}")),
            now: abide_clock::times,
            metrics: Metrics::new(1),
            figures: Arc::default(),
            statuses: Statuses::new(1),
            refusals: Default::default(),
        });
        Self { context, log, chains, views, is_disk_full, network, peers: Vec::new(), _staging: staging, _clock: clock }
    }

    /// Changes the entry of the partition in the partition table.
    pub(crate) fn place(&self, change: impl FnOnce(&mut PartitionEntry)) {
        self.views.send_modify(|view| {
            let table = Arc::make_mut(&mut Arc::make_mut(view).partition_table);
            change(table.partitions.entry(PARTITION).or_default());
        });
    }

    /// Replaces the chain in the metadata plane and in the node's caches.
    pub(crate) fn set_chain(&self, chain: LogChain) {
        self.set_document(&keys::log(PARTITION), chain.to_json());
        self.chains.stored.lock().clone_from(&chain);
        self.chains.cached.send_replace(Arc::new(chain));
    }

    pub(crate) fn set_document(&self, key: &str, value: Vec<u8>) {
        let stored = Versioned { version: 1, value: value.into() };
        self.views.send_modify(|view| Arc::make_mut(view).set_raw(key, stored));
    }

    pub(crate) fn set_cluster(&self, cluster: ClusterDocument) {
        self.views.send_modify(|view| Arc::make_mut(view).cluster = Some(Arc::new(cluster)));
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        self.is_disk_full.store(is_full, Ordering::Relaxed);
    }

    /// Connects another node, which has no partitions until the test adds them to the returned inbox.
    pub(crate) async fn connect(&mut self, node: u32) -> Arc<Inbox> {
        let inbox = Arc::new(Inbox::new(&self.context.options));
        self.connect_to(node, inbox.clone()).await;
        inbox
    }

    /// Connects another node, on which `partitions` receives the requests for partitions.
    pub(crate) async fn connect_to(&mut self, node: u32, partitions: Arc<dyn Handler>) {
        let node = NodeId(node);
        let fabric = self.network.join(node);
        fabric.register(Service::Partition, partitions);
        self.peers.push(fabric);
        let mut peers = self.context.fabric.peers();
        peers.wait_for(|peers| peers.get(&node).is_some_and(|peer| peer.connected)).await.unwrap();
    }
}

/// Advances the clock, and lets all tasks run at each of their deadlines.
pub(crate) async fn pass(time: Duration) {
    let end = tokio::spawn(abide_clock::sleep(time));
    loop {
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
        if end.is_finished() {
            return;
        }
        assert!(simulated::advance(), "the clock is simulated");
    }
}

pub(crate) fn nodes(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

pub(crate) fn incarnation(node: u32) -> NodeIncarnation {
    NodeIncarnation { node: NodeId(node), generation: Generation(1) }
}

/// Takes the place of the services that only the loop of a leader uses.
struct NoLeader;

impl RunAttempts for NoLeader {
    fn try_slot(&self) -> Option<OwnedSemaphorePermit> {
        None
    }

    fn try_reserved_slot(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        None
    }

    fn slot(&self) -> BoxFuture<'static, Option<OwnedSemaphorePermit>> {
        Box::pin(async { None })
    }

    fn start(&self, _: OwnedSemaphorePermit, _: Attempt, _: mpsc::Sender<Effects>) -> AttemptHandle {
        panic!("an attempt has started without a leader")
    }
}

impl RecordSnapshots for NoLeader {
    fn record<'a>(
        &'a self,
        _: PartitionId,
        _: Epoch,
        id: &'a str,
        _: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        panic!("the snapshot {id} was taken without a leader")
    }
}
