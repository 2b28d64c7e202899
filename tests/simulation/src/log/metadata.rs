//! A small linearizable store of assignments and log chains, in place of the metadata plane.
//!
//! Requests take time and can fail, also after they were executed. Each process has a cache that is
//! updated with a delay. Start at [`MetadataClient`].

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_log::{BoxFuture, ChainStore, ChainStoreError, LogChain};
use abide_types::{Epoch, NodeId, NodeIncarnation, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::flaws::Flaw;
use crate::process::Process;
use crate::random::Random;
use crate::world::World;

/// The replicas and the leader of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) epoch: Epoch,
    pub(super) leader: Option<NodeIncarnation>,
    pub(super) replicas: Vec<NodeId>,
    pub(super) write_quorum: usize,
}

/// Everything that is stored.
#[derive(Debug, Clone, Default)]
pub(super) struct Documents {
    pub(super) assignments: BTreeMap<PartitionId, Assignment>,
    chains: BTreeMap<PartitionId, (u64, Arc<LogChain>)>,
    /// How many published segments had other nodes than their predecessor.
    moves: u64,
}

impl Documents {
    /// Whether the last segment of a log has all current replicas as voters.
    fn is_complete(&self, log: PartitionId) -> bool {
        let last = self.chains.get(&log).and_then(|(_, chain)| chain.last());
        let replicas = &self.assignments[&log].replicas;
        last.is_some_and(|last| last.voters() == replicas.len() && last.nodes().all(|node| replicas.contains(&node)))
    }
}

/// The store. Clones share it.
#[derive(Clone)]
pub(super) struct Metadata(Arc<Inner>);

struct Inner {
    random: Random,
    documents: watch::Sender<Documents>,
    faults: Mutex<MetadataFaults>,
    flaw: Option<Flaw>,
}

/// What is wrong with the metadata plane.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MetadataFaults {
    /// The probability that a request fails.
    pub(super) failures: f64,
    /// The maximum duration of a request in milliseconds.
    pub(super) delay_ms: u64,
    /// A node whose news and changes take much longer. It can finish a takeover long after another
    /// leader has taken over.
    pub(super) remote: Option<NodeId>,
}

/// The maximum delay of [`MetadataFaults::remote`] in milliseconds.
const REMOTE_DELAY_MS: u64 = 2000;

impl MetadataFaults {
    /// The maximum delay of the news and changes of `node` in milliseconds.
    fn delay_ms(&self, node: NodeId) -> u64 {
        if self.remote == Some(node) { REMOTE_DELAY_MS } else { self.delay_ms }
    }
}

impl Metadata {
    pub(super) fn new(world: &World, flaw: Option<Flaw>) -> Self {
        Self(Arc::new(Inner {
            random: world.random("metadata"),
            documents: watch::Sender::default(),
            faults: Mutex::default(),
            flaw,
        }))
    }

    pub(super) fn set_faults(&self, faults: MetadataFaults) {
        *self.0.faults.lock() = faults;
    }

    /// The current state.
    pub(super) fn assignments(&self) -> BTreeMap<PartitionId, Assignment> {
        self.0.documents.borrow().assignments.clone()
    }

    /// The current chain of a log.
    pub(super) fn chain(&self, partition: PartitionId) -> Arc<LogChain> {
        let documents = self.0.documents.borrow();
        let chain = documents.chains.get(&partition);
        chain.map(|(_, chain)| chain.clone()).unwrap_or_default()
    }

    /// Grants a new epoch. `change` can name another leader and other replicas.
    pub(super) fn grant(&self, partition: PartitionId, change: impl FnOnce(&mut Assignment)) {
        self.0.documents.send_modify(|documents| {
            let assignment = documents.assignments.get_mut(&partition);
            let assignment = assignment.expect("all logs are created at the beginning");
            let before = assignment.leader;
            change(assignment);
            let reuses = self.0.flaw == Some(Flaw::ReusedEpoch) && before.is_some();
            if !reuses || before == assignment.leader {
                assignment.epoch = assignment.epoch.next();
            }
            tracing::info!(%partition, epoch = %assignment.epoch, leader = ?assignment.leader,
                replicas = ?assignment.replicas, "assigned");
        });
    }

    /// Everything that is stored.
    pub(super) fn documents(&self) -> Documents {
        self.0.documents.borrow().clone()
    }

    /// Recovers the metadata from a server that has `outdated`. Returns false without a change if a log
    /// has had other replicas since, even if it has moved back.
    pub(super) fn recover(&self, outdated: &Documents) -> bool {
        let ranges = 1 + self.0.random.number(0..1000) as u16;
        let ranges = NonZeroU16::new(ranges).expect("it is positive");
        self.0.documents.send_if_modified(|documents| {
            let mut logs = outdated.assignments.iter();
            let is_same = logs.all(|(log, before)| {
                before.replicas == documents.assignments[log].replicas && outdated.is_complete(*log)
            });
            let is_known = is_same && outdated.moves == documents.moves;
            if is_known {
                let last = outdated.assignments.values().map(|found| found.epoch).max();
                let next = last.unwrap_or_default().next_range(ranges);
                *documents = outdated.clone();
                for assignment in documents.assignments.values_mut() {
                    assignment.epoch = next.expect("there are more ranges than recoveries");
                }
            }
            is_known
        })
    }

    /// Creates a log without a leader.
    pub(super) fn create(&self, partition: PartitionId, replicas: Vec<NodeId>, write_quorum: usize) {
        self.0.documents.send_modify(|documents| {
            let assignment = Assignment { epoch: Epoch(0), leader: None, replicas, write_quorum };
            documents.assignments.insert(partition, assignment);
        });
    }

    /// Waits as long as a request takes. Returns false if it fails.
    async fn request(&self) -> bool {
        let faults = *self.0.faults.lock();
        let delay = self.0.random.millis(0..faults.delay_ms + 3);
        if !delay.is_zero() {
            sleep(delay).await;
        }
        !self.0.random.chance(faults.failures)
    }

    fn replace(&self, partition: PartitionId, expected: u64, chain: &LogChain) -> Result<u64, ChainStoreError> {
        let mut outcome = Err(ChainStoreError::Conflict);
        self.0.documents.send_if_modified(|documents| {
            let current = documents.chains.entry(partition).or_default();
            if current.0 != expected {
                return false;
            }
            // Encode and decode the chain, as the metadata plane does.
            let chain = LogChain::from_json(&chain.to_json()).expect("a valid chain");
            let nodes = |chain: &LogChain| chain.last().map(|segment| BTreeSet::from_iter(segment.nodes()));
            documents.moves += u64::from(nodes(&current.1) != nodes(&chain));
            *current = (current.0 + 1, Arc::new(chain));
            outcome = Ok(current.0);
            true
        });
        outcome
    }
}

/// A process's access to the store.
pub(super) struct MetadataClient {
    node: NodeId,
    metadata: Metadata,
    cache: watch::Sender<Documents>,
    chains: Mutex<BTreeMap<PartitionId, watch::Sender<Arc<LogChain>>>>,
}

impl MetadataClient {
    /// Connects a process. Its cache is updated until the process ends.
    pub(super) fn new(metadata: &Metadata, process: &Process) -> Arc<Self> {
        let client = Arc::new(Self {
            node: process.node(),
            metadata: metadata.clone(),
            cache: watch::Sender::new(metadata.0.documents.borrow().clone()),
            chains: Mutex::default(),
        });
        process.spawn(client.clone().follow());
        client
    }

    async fn follow(self: Arc<Self>) {
        let mut documents = self.metadata.0.documents.subscribe();
        loop {
            let news = documents.borrow_and_update().clone();
            for (partition, sender) in &*self.chains.lock() {
                Self::update(&news, *partition, sender);
            }
            self.cache.send_replace(news);
            if documents.changed().await.is_err() {
                return;
            }
            let faults = *self.metadata.0.faults.lock();
            let delay_ms = faults.delay_ms(self.node);
            sleep(self.metadata.0.random.millis(0..delay_ms + 5)).await;
        }
    }

    fn update(documents: &Documents, partition: PartitionId, sender: &watch::Sender<Arc<LogChain>>) {
        if let Some((_, chain)) = documents.chains.get(&partition) {
            sender.send_if_modified(|current| {
                let is_new = !Arc::ptr_eq(current, chain);
                *current = chain.clone();
                is_new
            });
        }
    }

    /// Subscribes to the cache.
    pub(super) fn watch(&self) -> watch::Receiver<Documents> {
        self.cache.subscribe()
    }

    /// Requests the epoch after `used` for the same leader, if nothing has changed since.
    pub(super) async fn request_epoch(&self, partition: PartitionId, used: &Assignment) {
        if !self.metadata.request().await {
            return;
        }
        let same = self.metadata.assignments().get(&partition) == Some(used);
        if same {
            self.metadata.grant(partition, |_| ());
        }
    }
}

impl ChainStore for MetadataClient {
    fn load(&self, partition: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        Box::pin(async move {
            if !self.metadata.request().await {
                return Err(unavailable());
            }
            let loaded = {
                let documents = self.metadata.0.documents.borrow();
                let chain = documents.chains.get(&partition).cloned();
                chain.map_or_else(Default::default, |(version, chain)| (version, (*chain).clone()))
            };
            sleep(Duration::from_millis(self.metadata.0.random.number(0..3))).await;
            Ok(loaded)
        })
    }

    fn publish<'a>(
        &'a self,
        partition: PartitionId,
        expected: u64,
        chain: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        Box::pin(async move {
            if !self.metadata.request().await {
                return Err(unavailable());
            }
            let faults = *self.metadata.0.faults.lock();
            if faults.remote == Some(self.node) {
                sleep(self.metadata.0.random.millis(1..REMOTE_DELAY_MS)).await;
            }
            let published = self.metadata.replace(partition, expected, chain);
            // The response can be lost although the change was made.
            if self.metadata.request().await { published } else { Err(unavailable()) }
        })
    }

    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        let mut chains = self.chains.lock();
        let sender = chains.entry(partition).or_default();
        Self::update(&self.cache.borrow(), partition, sender);
        sender.subscribe()
    }
}

fn unavailable() -> ChainStoreError {
    ChainStoreError::Unavailable("simulated failure".into())
}
