//! Starts and stops the partitions of this node as the partition table says.
//!
//! Start at [`PartitionManager::start`]; what a partition does is in [`crate::replica`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_figures::Figures;
use abide_log::LogClient;
use abide_metadata::{Metadata, View};
use abide_partition_client::PartitionClient;
use abide_partition_store::{PartitionReader, PartitionStores};
use abide_rpc::{Fabric, Service};
use abide_schema::Schema;
use abide_types::{NodeIncarnation, PartitionId, error_chain};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::event::queues;
use crate::former::{self, Doubt, Fate};
use crate::limits::ProcessorOptions;
use crate::node::catch_ups::CatchUps;
use crate::node::chain_store::Chains;
use crate::node::context::{Context, DiskFull, Fatal, RunAttempts, threads};
use crate::node::former_stores::{FormerStore, History};
use crate::node::inbox::Inbox;
use crate::node::leader_watch::watch_leaders;
use crate::node::rule_cache::RuleCache;
use crate::node::value_memory::ValueMemory;
use crate::replica::{self, Replica};
use crate::reporting::metrics::Metrics;
use crate::reporting::refusals::{Refusals, RefusedDeletion};
use crate::reporting::status::{PartitionRole, PartitionStatus, Statuses};
use crate::snapshots::{SnapshotRecords, SnapshotRepository};

/// What the partitions of a node need.
pub struct Dependencies {
    /// This node.
    pub node: NodeIncarnation,
    /// Number of partitions of the cluster.
    pub partitions: u16,
    /// Connections to the other nodes.
    pub fabric: Arc<Fabric>,
    /// The metadata plane.
    pub metadata: Metadata,
    /// The log servers.
    pub log: Arc<LogClient>,
    /// The registered services.
    pub schema: watch::Receiver<Arc<Schema>>,
    /// Limits and intervals.
    pub options: ProcessorOptions,
    /// The snapshots of this node's partitions.
    pub snapshots: Arc<SnapshotRepository>,
    /// Returns whether this node's disk is nearly full. Followers wait while it is.
    pub disk_full: DiskFull,
    /// Ends the node when its partition stores are so damaged that only a restart can repair them.
    pub fatal: Fatal,
}

/// The partitions of this node, and a client for all partitions of the cluster.
pub struct PartitionManager {
    context: Option<Arc<Context>>,
    router: PartitionClient,
    schema: watch::Receiver<Arc<Schema>>,
    figures: Arc<Figures>,
    stop: CancellationToken,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl PartitionManager {
    /// Starts the partitions that the partition table places here. `worker` is `None` on a node without the worker
    /// role, which only routes requests.
    pub fn start(
        dependencies: Dependencies,
        worker: Option<(Arc<PartitionStores>, Arc<dyn RunAttempts>)>,
    ) -> Arc<Self> {
        let inbox = Arc::new(Inbox::new(&dependencies.options));
        dependencies.fabric.register(Service::Partition, inbox.clone());
        let figures = Arc::<Figures>::default();
        dependencies.fabric.register(Service::Figures, figures.clone());
        let router = PartitionClient::new(
            dependencies.fabric.clone(),
            watch_leaders(dependencies.metadata.watch()),
            inbox.clone(),
            dependencies.partitions,
            dependencies.options.give_up_after,
        )
        .with_service_keys(dependencies.metadata.view().service_keys());
        let stop = CancellationToken::new();
        let schema = dependencies.schema.clone();
        let mut task = None;
        let mut context = None;
        if let Some((stores, invoker)) = worker {
            let chains = Chains::new(dependencies.metadata.clone());
            let shared = Arc::new(Context {
                node: dependencies.node,
                partitions: dependencies.partitions,
                fabric: dependencies.fabric,
                views: dependencies.metadata.watch(),
                chains: chains.clone(),
                log: dependencies.log,
                invoker,
                schema: dependencies.schema,
                inbox,
                load: Arc::default(),
                rule_cache: RuleCache::default(),
                slot_queue: Arc::default(),
                catch_ups: CatchUps::new(threads(), &dependencies.options),
                value_memory: ValueMemory::new(&dependencies.options),
                options: dependencies.options,
                snapshots: dependencies.snapshots,
                snapshot_records: Arc::new(SnapshotRecords(dependencies.metadata.clone())),
                disk_full: dependencies.disk_full,
                fatal: dependencies.fatal,
                now: abide_clock::times,
                metrics: Metrics::new(dependencies.partitions),
                figures: figures.clone(),
                statuses: Statuses::new(dependencies.partitions),
                refusals: Refusals::default(),
            });
            let placement = Placement {
                context: shared.clone(),
                metadata: dependencies.metadata,
                stores,
                client: router.clone(),
                stop: stop.clone(),
            };
            task = Some(abide_supervisor::spawn("partitions", &stop, placement.follow(chains)));
            context = Some(shared);
        }
        Arc::new(Self { context, router, schema, figures, stop, task: Mutex::new(task) })
    }

    /// The registered services, as this node knows them.
    pub fn schema(&self) -> Arc<Schema> {
        Arc::clone(&self.schema.borrow())
    }

    /// A client for all partitions of the cluster.
    pub fn router(&self) -> PartitionClient {
        self.router.clone()
    }

    /// The figures of handlers that the leaders on this node have counted.
    pub fn figures(&self) -> &Arc<Figures> {
        &self.figures
    }

    /// The status of each partition on this node.
    pub fn statuses(&self) -> BTreeMap<PartitionId, PartitionStatus> {
        self.context.as_ref().map(|context| context.statuses.all()).unwrap_or_default()
    }

    /// Whether the replica with this status could replace any other replica of the partition.
    pub fn has_caught_up(&self, partition: PartitionId, status: &PartitionStatus) -> bool {
        self.context.as_ref().is_some_and(|context| replica::has_caught_up(context, partition, status))
    }

    /// Whether the replica with this status could fill a new replica, without help from former ones.
    pub fn has_complete_copy(&self, partition: PartitionId, status: &PartitionStatus) -> bool {
        self.context.as_ref().is_some_and(|context| replica::has_complete_copy(context, partition, status))
    }

    /// The time since a replica of this node last fetched data. This includes files of a snapshot whose rows are not
    /// loaded yet.
    pub fn since_last_fetch(&self) -> Option<std::time::Duration> {
        let bandwidth = &self.context.as_ref()?.catch_ups.bandwidth;
        bandwidth.idle_for(abide_clock::now())
    }

    /// Reads the rows of a partition. `None` if the partition does not run on this node.
    pub fn reader(&self, partition: PartitionId) -> Option<PartitionReader> {
        self.context.as_ref()?.inbox.reader(partition)
    }

    /// The stores that this node keeps of partitions that have moved to other nodes.
    pub fn former_stores(&self) -> Vec<FormerStore> {
        self.context.as_ref().map(|context| context.inbox.former_stores.list()).unwrap_or_default()
    }

    /// The deletions that this node has refused, because they failed their last check.
    pub fn refused_deletions(&self) -> Vec<RefusedDeletion> {
        self.context.as_ref().map(|context| context.refusals.list()).unwrap_or_default()
    }

    /// The number of partitions that this node leads.
    pub fn leading(&self) -> usize {
        self.context.as_ref().map_or(0, |context| context.statuses.leading())
    }

    /// Stops all partitions and waits until their stores are flushed.
    pub async fn stop(&self) {
        self.stop.cancel();
        let task = self.task.lock().take();
        if let Some(task) = task {
            // A panic in it was reported when it happened.
            let _ = task.await;
        }
        if let Some(context) = &self.context {
            context.inbox.end_transfers();
        }
    }
}

/// A running partition.
struct Placed {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// Keeps the running partitions equal to those that the partition table places here.
struct Placement {
    context: Arc<Context>,
    metadata: Metadata,
    stores: Arc<PartitionStores>,
    client: PartitionClient,
    stop: CancellationToken,
}

impl Placement {
    async fn follow(self, chains: Arc<Chains>) {
        let chains = tokio::spawn(abide_supervisor::guard("log chains", chains.follow()));
        let (failed, mut restarts) = mpsc::unbounded_channel();
        let own = self.context.node.node;
        let mut views = self.metadata.watch();
        let mut placed: BTreeMap<PartitionId, Placed> = BTreeMap::new();
        let (released, mut releases) = mpsc::unbounded_channel();
        let mut former: BTreeMap<PartitionId, JoinHandle<()>> = BTreeMap::new();
        for partition in self.stop.run_until_cancelled(self.moved_stores()).await.unwrap_or_default() {
            former.insert(partition, self.keep(partition, History::Unknown, released.clone()));
        }
        while !self.stop.is_cancelled() {
            let table = views.borrow_and_update().partition_table.clone();
            let is_here =
                |partition: &PartitionId| table.partitions.get(partition).is_some_and(|entry| entry.holds(own));
            for partition in table.partitions.keys() {
                if is_here(partition) && !former.contains_key(partition) {
                    placed.entry(*partition).or_insert_with(|| self.start(*partition, failed.clone()));
                }
            }
            let removed = placed.extract_if(.., |partition, _| !is_here(partition));
            for (partition, task) in removed.collect::<Vec<_>>() {
                // A replica that has not stopped has followed the log until now.
                let history = match self.context.statuses.all().get(&partition) {
                    Some(status) if status.role == PartitionRole::Stopped => History::Unknown,
                    _ => History::Prefix,
                };
                self.end(partition, task).await;
                tracing::info!(%partition, "no longer placed here");
                former.insert(partition, self.keep(partition, history, released.clone()));
            }
            tokio::select! {
                () = self.stop.cancelled() => break,
                Some((partition, fate)) = releases.recv() => {
                    former.remove(&partition);
                    // Also if the partition has left again meanwhile, so that the store has an owner.
                    if fate == Fate::Reuse {
                        placed.insert(partition, self.start(partition, failed.clone()));
                    }
                }
                changed = views.changed() => if changed.is_err() {
                    break;
                },
                // The next iteration of the loop starts the partition again.
                Some(partition) = restarts.recv() => if let Some(task) = placed.remove(&partition) {
                    self.end(partition, task).await;
                },
            }
        }
        self.stop.cancel();
        for (partition, task) in placed {
            self.end(partition, task).await;
        }
        for task in former.into_values() {
            // A panic in the task was reported when it happened.
            let _ = task.await;
        }
        chains.abort();
    }

    async fn end(&self, partition: PartitionId, placed: Placed) {
        placed.stop.cancel();
        // A panic in the task was reported when it happened.
        let _ = placed.task.await;
        self.context.metrics.removed(partition);
        self.context.inbox.remove(partition);
        self.context.statuses.remove(partition);
    }

    /// The stores of partitions whose voters are other nodes at the start of this one, and those that an earlier
    /// process has left without proof.
    async fn moved_stores(&self) -> Vec<PartitionId> {
        let own = self.context.node;
        // An earlier view could lack a move to this node.
        let is_current =
            |view: &Arc<View>| view.nodes.get(own.node).is_some_and(|entry| entry.generation >= own.generation);
        let Ok(view) = self.metadata.watch().wait_for(is_current).await.map(|view| Arc::clone(&view)) else {
            return Vec::new();
        };
        let stored = (0..self.context.partitions).map(PartitionId).filter(|partition| self.stores.contains(*partition));
        let has_moved = |partition: &PartitionId| {
            let entry = view.partition_table.partitions.get(partition);
            entry.is_some_and(|entry| !entry.replicas.is_empty() && !entry.replicas.contains(&own.node))
                || Doubt::about(&self.stores, *partition).is_noted()
        };
        stored.filter(has_moved).collect()
    }

    /// Starts to look after a former store. Reports its fate to `released`.
    fn keep(
        &self,
        partition: PartitionId,
        history: History,
        released: mpsc::UnboundedSender<(PartitionId, Fate)>,
    ) -> JoinHandle<()> {
        let context = self.context.clone();
        let client = self.client.clone();
        let stores = self.stores.clone();
        let stop = self.stop.clone();
        let task = async move {
            let kept = former::keep(&context, &client, &stores, partition, history);
            match stop.run_until_cancelled(kept).await {
                // After the manager has stopped, no replica needs to start.
                Some(fate) => drop(released.send((partition, fate))),
                None => context.inbox.former_stores.remove(partition),
            }
        };
        tokio::spawn(abide_supervisor::guard("former store", task))
    }

    /// Starts a partition. Reports it to `failed` when it has to be started again.
    fn start(&self, partition: PartitionId, failed: mpsc::UnboundedSender<PartitionId>) -> Placed {
        let context = self.context.clone();
        let metadata = self.metadata.clone();
        let stop = self.stop.child_token();
        context.metrics.placed();
        let opened = self.stores.partition(partition).map(|store| {
            let (senders, incoming) = queues(&context.options);
            context.inbox.insert(partition, senders, store.reader());
            Replica::new(context.clone(), metadata.clone(), store, incoming, stop.clone())
        });
        let stopped = stop.clone();
        let task = async move {
            let restarts = match opened {
                Ok(replica) => replica::run_until_failure(replica).await,
                Err(error) => {
                    let reason = error_chain(&error);
                    replica::wait_for_restart(&context, &metadata, partition, reason, &stopped).await
                }
            };
            if restarts {
                // After the manager has stopped, nothing needs to be started again.
                let _ = failed.send(partition);
            }
        };
        Placed { task: tokio::spawn(task), stop }
    }
}
