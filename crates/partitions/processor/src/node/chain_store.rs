//! Stores the chains of all logs as documents of the metadata plane.
//!
//! [`Chains`] implements [`ChainStore`]: takeovers replace a chain by compare-and-set, and readers subscribe to it. The
//! requests of all partitions are sent in batches, because a node often takes many partitions over at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_log::{BoxFuture, ChainStore, ChainStoreError, LogChain, RecoveryMark};
use abide_metadata::{CommitError, Metadata, Txn, Versioned, View, keys};
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

/// Reads and replaces chains, and updates subscribers from the node's cache.
pub struct Chains {
    metadata: Metadata,
    followed: Mutex<BTreeMap<PartitionId, Followed>>,
    loads: mpsc::Sender<Load>,
    publications: mpsc::Sender<Publication>,
    /// The receiving ends of `loads` and `publications`, until [`Self::follow`] takes them.
    requests: Mutex<Option<(mpsc::Receiver<Load>, mpsc::Receiver<Publication>)>>,
}

struct Followed {
    version: u64,
    chain: watch::Sender<Arc<LogChain>>,
}

impl Chains {
    /// Creates a store over `metadata`. It works while [`Self::follow`] runs.
    pub fn new(metadata: Metadata) -> Arc<Self> {
        let (loads, to_load) = mpsc::channel(COMBINED_MAX);
        let (publications, to_publish) = mpsc::channel(COMBINED_MAX);
        Arc::new(Self {
            metadata,
            loads,
            publications,
            requests: Mutex::new(Some((to_load, to_publish))),
            followed: Mutex::default(),
        })
    }

    /// Sends the queued reads and writes to the metadata plane, and updates subscribers when the node's metadata cache
    /// changes. Returns when the cache shuts down.
    pub async fn follow(self: Arc<Self>) {
        let Some((loads, publications)) = self.requests.lock().take() else {
            return;
        };
        tokio::select! {
            biased;
            () = self.follow_cache() => {}
            () = combine(loads, |loads| load_all(&self.metadata, loads)) => {}
            () = combine(publications, |waiting| publish_all(&self.metadata, waiting)) => {}
        }
    }

    async fn follow_cache(&self) {
        let mut views = self.metadata.watch();
        loop {
            let view = views.borrow_and_update().clone();
            for (partition, followed) in &mut *self.followed.lock() {
                Self::update(*partition, followed, &view);
            }
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    fn update(partition: PartitionId, followed: &mut Followed, view: &View) {
        let Some(stored) = view.raw(&keys::log(partition)) else {
            return;
        };
        if stored.version == followed.version {
            return;
        }
        followed.version = stored.version;
        match LogChain::from_json(&stored.value) {
            Ok(chain) => drop(followed.chain.send_replace(Arc::new(chain))),
            Err(error) => {
                tracing::error!(%partition, %error, "invalid log chain; the previous one stays in use")
            }
        }
    }
}

impl ChainStore for Chains {
    fn load(&self, partition: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        let key = keys::log(partition);
        Box::pin(ask(&self.loads, |answer| Load { key, answer }))
    }

    fn publish<'a>(
        &'a self,
        partition: PartitionId,
        expected: u64,
        chain: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        Box::pin(ask(&self.publications, move |answer| Publication {
            key: keys::log(partition),
            expected,
            chain: chain.to_json().into(),
            answer,
        }))
    }

    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        let mut followed = self.followed.lock();
        let followed = followed
            .entry(partition)
            .or_insert_with(|| Followed { version: 0, chain: watch::Sender::new(Arc::new(LogChain::default())) });
        Self::update(partition, followed, &self.metadata.view());
        followed.chain.subscribe()
    }
}

/// The maximum number of requests in one batch.
const COMBINED_MAX: usize = 256;
/// The maximum number of batches in flight to the metadata plane. Reads and writes are counted separately.
const IN_FLIGHT_MAX: usize = 4;

type Answer<T> = oneshot::Sender<Result<T, ChainStoreError>>;

struct Load {
    key: String,
    answer: Answer<(u64, LogChain)>,
}

struct Publication {
    key: String,
    expected: u64,
    chain: Bytes,
    answer: Answer<u64>,
}

/// Passes the queued requests to `send` in batches. Requests accumulate while [`IN_FLIGHT_MAX`] batches are in flight.
async fn combine<R, F: Future<Output = ()>>(mut requests: mpsc::Receiver<R>, send: impl FnMut(Vec<R>) -> F) {
    let requests = stream::poll_fn(move |context| requests.poll_recv(context));
    let combined = requests.ready_chunks(COMBINED_MAX);
    combined.for_each_concurrent(IN_FLIGHT_MAX, send).await;
}

async fn load_all(metadata: &Metadata, loads: Vec<Load>) {
    let keys: Vec<String> = loads.iter().map(|load| load.key.clone()).collect();
    let found = metadata.read_all(&keys).await;
    for load in loads {
        let found = found.as_ref().map_err(unavailable);
        let chain = found.and_then(|found| parse(found.get(&load.key)));
        // The takeover may have been abandoned.
        let _ = load.answer.send(chain);
    }
}

/// Writes chains in one transaction. If one chain conflicts, its request fails, and the transaction is repeated with
/// the others.
async fn publish_all(metadata: &Metadata, mut waiting: Vec<Publication>) {
    loop {
        waiting.retain(|publication| !publication.answer.is_closed());
        // A transaction can write each key only once, so further requests for a key wait for the next one.
        let mut keys = BTreeSet::new();
        let first = waiting.extract_if(.., |write| keys.insert(write.key.clone()));
        let combined: Vec<Publication> = first.collect();
        if combined.is_empty() {
            return;
        }
        let txn = combined
            .iter()
            .fold(Txn::new(), |txn, write| txn.expect(&write.key, write.expected).put(&write.key, write.chain.clone()));
        let committed = metadata.commit(txn).await;
        for publication in combined {
            let outcome = match &committed {
                Ok(version) => Ok(*version),
                Err(CommitError::Conflict { key, .. }) if *key != publication.key => {
                    waiting.push(publication);
                    continue;
                }
                Err(CommitError::Conflict { .. }) => Err(ChainStoreError::Conflict),
                Err(error) => Err(unavailable(error)),
            };
            let _ = publication.answer.send(outcome);
        }
    }
}

fn parse(stored: Option<&Versioned>) -> Result<(u64, LogChain), ChainStoreError> {
    let Some(stored) = stored else {
        return Ok((0, LogChain::default()));
    };
    let chain = LogChain::from_json(&stored.value).map_err(unavailable)?;
    Ok((stored.version, chain))
}

fn unavailable(error: impl ToString) -> ChainStoreError {
    ChainStoreError::Unavailable(error.to_string().into())
}

/// Queues a request and waits for its answer.
async fn ask<R, T>(queue: &mpsc::Sender<R>, request: impl FnOnce(Answer<T>) -> R) -> Result<T, ChainStoreError> {
    let (answer, answered) = oneshot::channel();
    queue.send(request(answer)).await.map_err(unavailable)?;
    answered.await.map_err(unavailable)?
}

/// The chain store for one takeover. It answers the first read from the cached metadata that granted the epoch, which
/// saves two round trips.
///
/// This is safe, because it equals a read at the time of the grant. Any read can be outdated as soon as it is answered,
/// so a takeover has to handle later changes anyway.
pub(crate) struct GrantedChains {
    chains: Arc<dyn ChainStore>,
    first: Mutex<Option<(u64, LogChain)>>,
}

impl GrantedChains {
    pub(crate) fn new(chains: Arc<dyn ChainStore>, view: &View, partition: PartitionId) -> Self {
        let stored = view.raw(&keys::log(partition));
        let first = Mutex::new(stored.and_then(|stored| parse(Some(stored)).ok()));
        Self { chains, first }
    }
}

impl ChainStore for GrantedChains {
    fn load(&self, partition: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        match self.first.lock().take() {
            Some(first) => Box::pin(std::future::ready(Ok(first))),
            None => self.chains.load(partition),
        }
    }

    fn publish<'a>(
        &'a self,
        partition: PartitionId,
        expected: u64,
        chain: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        self.chains.publish(partition, expected, chain)
    }

    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        self.chains.subscribe(partition)
    }
}

/// Checks whether a state contains records that a recovery of the log has discarded. The state has applied the records
/// up to `applied`, and knows the recoveries up to the epoch `history`. Returns the first later recovery that discarded
/// one of these records, or `None` if the state is valid.
pub(crate) fn superseded(chain: &LogChain, history: Epoch, applied: Lsn) -> Option<&RecoveryMark> {
    let mut later = chain.recoveries().iter().filter(|mark| history < mark.epoch);
    later.find(|mark| mark.at <= applied)
}
