//! Reads the committed records of a log across its segments.
//!
//! The chain maps a position to a segment and its replicas. The reader asks the local log server
//! first, then the other replicas, and skips corrupt copies. It never returns uncommitted records:
//! closed segments contain none, and for an open segment a log server returns only what the
//! segment's leader has declared committed. Start at [`LogReader::read`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_pacing::Backoff;
use abide_probe::{self as probe, Probe};
use abide_types::{Lsn, NodeId, PartitionId};
use tokio::sync::watch;

use crate::chain::{LogChain, Segment};
use crate::client::LogClient;
use crate::message::{ReadOutcome, ReadRequest};
use crate::record::Record;

/// Reads one log.
pub struct LogReader {
    client: Arc<LogClient>,
    partition: PartitionId,
    chains: watch::Receiver<Arc<LogChain>>,
    commits: Option<watch::Receiver<Lsn>>,
    /// Tells whether a node was removed from the cluster, which means that its disk will not return.
    is_removed: Box<dyn Fn(NodeId) -> bool + Send + Sync>,
    /// The record that all replicas lack, and when they first replied so. This is kept across reads, because callers
    /// often cancel a read before [`LOST_AFTER`] has passed.
    missing: Option<(Lsn, Instant)>,
    /// The replica of the open segment to ask first.
    preferred: Option<NodeId>,
}

/// Why records cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The records were trimmed. The reader needs a snapshot and can continue at `first`.
    #[error("log {partition} begins at {first}")]
    Trimmed {
        /// The log.
        partition: PartitionId,
        /// The first record that can be read.
        first: Lsn,
    },
    /// The disks with all copies of a committed record are lost. Its effect remains only in the partition stores that
    /// have applied it, and the reader can continue at `next`.
    #[error("all copies of record {lsn} of log {partition} are lost")]
    Lost {
        /// The log.
        partition: PartitionId,
        /// The record.
        lsn: Lsn,
        /// The end of the segment that contained the record.
        next: Lsn,
    },
    /// No reachable replica has an intact copy.
    #[error("no replica within reach has an intact copy of record {lsn} of log {partition}")]
    Unreachable {
        /// The log.
        partition: PartitionId,
        /// The record.
        lsn: Lsn,
    },
    /// The metadata client has stopped because this node is shutting down.
    #[error("cannot follow the chain of log {partition}: the node is shutting down")]
    Gone {
        /// The log.
        partition: PartitionId,
    },
}

/// How long a remote log server waits for new records of an open segment before it replies.
const REMOTE_WAIT: Duration = Duration::from_secs(5);
/// Additional time allowed for one read.
const READ_DEADLINE: Duration = Duration::from_secs(5);
/// How long a reader waits for the local log server to receive new commits. After that, the log server may be
/// disconnected from the leader, so the reader asks the other replicas.
const SILENCE: Duration = Duration::from_secs(10);
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// A record of a closed segment counts as lost if all replicas reply that they lack it, and still do so after this
/// time.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// Committed records in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The records.
    pub records: Vec<Record>,
    /// Whether the records came from another node although this node has a log server. This node may then have no copy
    /// of them. If the other replicas are lost, only a partition store still has their effects.
    pub borrowed: bool,
}

impl Found {
    /// The size of the records.
    pub fn weight(&self) -> usize {
        self.records.iter().map(Record::weight).sum()
    }
}

enum Fetched {
    Records(Found),
    Trimmed(Lsn),
    /// The replicas have no records at this position.
    Nothing,
    /// A replica did not reply or has a corrupt copy.
    Failed,
}

impl LogReader {
    /// Creates a reader of `partition`; `chains` is [`crate::ChainStore::subscribe`].
    pub fn new(client: Arc<LogClient>, partition: PartitionId, chains: watch::Receiver<Arc<LogChain>>) -> Self {
        let commits = client.local().map(|local| local.subscribe(partition));
        Self { client, partition, chains, commits, is_removed: Box::new(|_| false), missing: None, preferred: None }
    }

    /// Makes the reader skip the replicas of closed segments on nodes that were removed from the cluster. Otherwise,
    /// records that only they had would never count as lost.
    #[must_use]
    pub fn without_removed(self, is_removed: impl Fn(NodeId) -> bool + Send + Sync + 'static) -> Self {
        let is_removed = Box::new(is_removed);
        Self { is_removed, ..self }
    }

    /// Asks `node` first for records of the open segment, unless the local log server stores that segment. A replica
    /// that has lost contact with the leader keeps a reader waiting for seconds, so the caller names one that is up to
    /// date.
    pub fn prefer(&mut self, node: Option<NodeId>) {
        self.preferred = node;
    }

    /// Reads committed records from `from` on: at least one, and about `bytes_max` in total. Waits
    /// until there is one. Cancel-safe.
    pub async fn read(&mut self, from: Lsn, bytes_max: usize) -> Result<Found, ReadError> {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut silent = false;
        loop {
            let chain = self.chains.borrow_and_update().clone();
            if let Some(commits) = &mut self.commits {
                commits.borrow_and_update();
            }
            let Some(segment) = chain.segment_at(from) else {
                self.check_trimmed(&chain, from)?;
                self.wait(None).await?;
                continue;
            };
            let is_open = segment.end().is_none();
            let follows = is_open && self.arrives_locally(segment);
            let mut sources = self.sources(segment, from);
            let fetched = if follows && !silent {
                // The leader sends commit notices to the local server. The others do not know more.
                self.fetch(segment, from, bytes_max, &sources[..1], Duration::ZERO).await
            } else if is_open && !follows {
                sources.sort_by_key(|node| Some(*node) != self.preferred);
                let chains = &mut self.chains;
                let fetch =
                    Self::fetch_from(&self.client, self.partition, segment, from, bytes_max, &sources, REMOTE_WAIT);
                tokio::select! {
                    fetched = fetch => fetched,
                    changed = chains.changed() => {
                        self.check_gone(changed.is_ok())?;
                        continue;
                    }
                }
            } else {
                self.fetch(segment, from, bytes_max, &sources, Duration::ZERO).await
            };
            match fetched {
                Fetched::Records(found) => return Ok(found),
                Fetched::Trimmed(first) => return Err(self.trimmed(first)),
                Fetched::Nothing if follows => {
                    // After a timeout, ask the others once, then wait for the local server again.
                    silent = !self.wait(Some(SILENCE)).await? && !silent;
                }
                Fetched::Nothing if is_open => {}
                Fetched::Failed if follows && !silent => silent = true,
                // All records of a closed segment are committed, so a record that no replica has is lost.
                Fetched::Nothing if self.missing_for(from) >= LOST_AFTER => {
                    return Err(ReadError::Lost {
                        partition: self.partition,
                        lsn: from,
                        next: segment.end().unwrap_or(from),
                    });
                }
                Fetched::Nothing | Fetched::Failed => {
                    tracing::warn!(partition = %self.partition, lsn = %from, "cannot read a record from any replica; retrying");
                    self.wait(Some(backoff.next_pause())).await?;
                    silent = follows;
                }
            }
        }
    }

    /// Whether the local log server receives the records of an open segment, so that the reader can wait for them
    /// there.
    ///
    /// A log server with a full disk rejects the records that the other replicas can commit without it. The reader must
    /// then fetch them from another node, because they can be the deletions that free the disk.
    fn arrives_locally(&self, segment: &Segment) -> bool {
        let is_member = segment.nodes().any(|node| node == self.client.node());
        let is_alone = segment.members().len() == 1;
        is_member && self.client.local().is_some_and(|local| is_alone || !local.is_full())
    }

    /// Notes that no replica has the record. Returns for how long that has been so.
    fn missing_for(&mut self, lsn: Lsn) -> Duration {
        self.missing.take_if(|(missing, _)| *missing != lsn);
        now() - self.missing.get_or_insert((lsn, now())).1
    }

    fn trimmed(&self, first: Lsn) -> ReadError {
        probe::reached(Probe::ReaderMetTrim);
        ReadError::Trimmed { partition: self.partition, first }
    }

    /// Reads committed records of the closed segments of `chain`: at least one, about `bytes_max` in total, and none
    /// from `end` on. A new leader uses this function to catch up to the base of its own segment. Nodes that were
    /// removed from the cluster are skipped; see [`Self::without_removed`].
    pub async fn read_chain(
        client: &Arc<LogClient>,
        partition: PartitionId,
        chain: &LogChain,
        from: Lsn,
        end: Lsn,
        bytes_max: usize,
        is_removed: impl Fn(NodeId) -> bool,
    ) -> Result<Found, ReadError> {
        let Some(segment) = chain.segment_at(from) else {
            return Err(ReadError::Trimmed { partition, first: chain.first_lsn() });
        };
        let replicas = segment.nodes().filter(|node| !is_removed(*node)).collect();
        match Self::fetch_now(client, partition, segment, from, bytes_max, replicas).await {
            Fetched::Records(mut found) => {
                found.records.retain(|record| record.lsn() < end);
                Ok(found)
            }
            Fetched::Trimmed(first) => Err(ReadError::Trimmed { partition, first }),
            Fetched::Nothing => Err(ReadError::Lost { partition, lsn: from, next: segment.end().unwrap_or(from) }),
            Fetched::Failed => Err(ReadError::Unreachable { partition, lsn: from }),
        }
    }

    /// Reads from any of `replicas` of a segment without waiting for new records.
    async fn fetch_now(
        client: &Arc<LogClient>,
        partition: PartitionId,
        segment: &Segment,
        from: Lsn,
        bytes_max: usize,
        replicas: Vec<NodeId>,
    ) -> Fetched {
        let sources = order(client, replicas, from);
        let wait = Duration::ZERO;
        Self::fetch_from(client, partition, segment, from, bytes_max, &sources, wait).await
    }

    /// Reads a page of committed records of `chain` from `from` on, about `bytes_max` in total.
    /// Returns an empty page at the end of the log. Does not wait. Used to inspect a log.
    ///
    /// # Errors
    /// The log begins after `from`, or no reachable replica has the record.
    pub async fn read_page(
        client: &Arc<LogClient>,
        partition: PartitionId,
        chain: &LogChain,
        from: Lsn,
        bytes_max: usize,
    ) -> Result<Vec<Record>, ReadError> {
        let Some(segment) = chain.segment_at(from) else {
            let first = chain.first_lsn();
            // A log without segments has no records.
            return if chain.segments().is_empty() || first <= from {
                Ok(Vec::new())
            } else {
                Err(ReadError::Trimmed { partition, first })
            };
        };
        let replicas = segment.nodes().collect();
        match Self::fetch_now(client, partition, segment, from, bytes_max, replicas).await {
            Fetched::Records(found) => Ok(found.records),
            Fetched::Nothing if segment.end().is_none() => Ok(Vec::new()),
            Fetched::Trimmed(first) => Err(ReadError::Trimmed { partition, first }),
            Fetched::Nothing | Fetched::Failed => Err(ReadError::Unreachable { partition, lsn: from }),
        }
    }

    /// Reads records of the leader's own open segment from any of its replicas, for one that fell
    /// behind (see [`crate::Sequencer::poll_reads`]). The records may have been trimmed.
    pub async fn read_own(
        client: &Arc<LogClient>,
        request: ReadRequest,
        replicas: Vec<NodeId>,
    ) -> Result<Vec<Record>, ReadError> {
        let partition = request.partition;
        let from = request.from;
        let sources = order(client, replicas, from);
        match Self::ask(client, request, &sources, Duration::ZERO).await {
            Fetched::Records(found) => Ok(found.records),
            Fetched::Trimmed(first) => Err(ReadError::Trimmed { partition, first }),
            Fetched::Nothing | Fetched::Failed => Err(ReadError::Unreachable { partition, lsn: from }),
        }
    }

    fn check_trimmed(&self, chain: &LogChain, from: Lsn) -> Result<(), ReadError> {
        if !chain.segments().is_empty() && from < chain.first_lsn() {
            return Err(self.trimmed(chain.first_lsn()));
        }
        Ok(())
    }

    fn check_gone(&self, alive: bool) -> Result<(), ReadError> {
        if alive { Ok(()) } else { Err(ReadError::Gone { partition: self.partition }) }
    }

    fn sources(&self, segment: &Segment, from: Lsn) -> Vec<NodeId> {
        let is_closed = segment.end().is_some();
        let nodes = segment.nodes();
        let nodes = nodes.filter(|node| !is_closed || !(self.is_removed)(*node));
        order(&self.client, nodes.collect(), from)
    }

    /// Waits for a change of the chain or of the commit position, at most for `limit`. Returns
    /// false after a timeout.
    async fn wait(&mut self, limit: Option<Duration>) -> Result<bool, ReadError> {
        let limit = async {
            match limit {
                Some(limit) => sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        let commits = self.commits.as_mut();
        let committed = async {
            match commits {
                Some(commits) => commits.changed().await.is_ok(),
                None => std::future::pending().await,
            }
        };
        let woken = tokio::select! {
            alive = committed => alive.then_some(true),
            changed = self.chains.changed() => changed.is_ok().then_some(true),
            () = limit => Some(false),
        };
        self.check_gone(woken.is_some())?;
        Ok(woken == Some(true))
    }

    async fn fetch(
        &self,
        segment: &Segment,
        from: Lsn,
        bytes_max: usize,
        sources: &[NodeId],
        wait: Duration,
    ) -> Fetched {
        let client = &self.client;
        let partition = self.partition;
        Self::fetch_from(client, partition, segment, from, bytes_max, sources, wait).await
    }

    async fn fetch_from(
        client: &Arc<LogClient>,
        partition: PartitionId,
        segment: &Segment,
        from: Lsn,
        bytes_max: usize,
        sources: &[NodeId],
        wait: Duration,
    ) -> Fetched {
        let request = ReadRequest { partition, epoch: segment.epoch(), from, end: segment.end(), bytes_max };
        match (Self::ask(client, request, sources, wait).await, segment.end()) {
            // The replica may have missed a recovery that ended the segment, and wrote other records after it.
            (Fetched::Trimmed(first), Some(end)) => Fetched::Trimmed(first.min(end)),
            (fetched, _) => fetched,
        }
    }

    /// Asks one replica after another until one returns records.
    async fn ask(client: &Arc<LogClient>, request: ReadRequest, sources: &[NodeId], wait: Duration) -> Fetched {
        let partition = request.partition;
        let from = request.from;
        let mut failed = false;
        let mut forgotten: Option<Lsn> = None;
        for node in sources {
            match client.read(*node, request, wait, READ_DEADLINE).await {
                Ok(reply) => match reply.outcome {
                    ReadOutcome::Records { records, .. } => {
                        let records = matching(&request, records);
                        if !records.is_empty() {
                            if *node != sources[0] {
                                probe::reached(Probe::ReaderUsedOtherReplica);
                            }
                            let borrowed = client.local().is_some() && *node != client.node();
                            return Fetched::Records(Found { records, borrowed });
                        }
                    }
                    ReadOutcome::Trimmed { trimmed } => {
                        forgotten = forgotten.max(Some(trimmed));
                    }
                    ReadOutcome::Corrupt { lsn } => {
                        failed = true;
                        tracing::error!(%partition, %node, %lsn, "corrupt record; reading another replica");
                    }
                    ReadOutcome::Unknown => {}
                },
                Err(error) => {
                    failed = true;
                    tracing::debug!(%partition, %node, lsn = %from, %error, "cannot read a record from a replica");
                }
            }
        }
        match forgotten {
            Some(first) => Fetched::Trimmed(first),
            None if failed => Fetched::Failed,
            None => Fetched::Nothing,
        }
    }
}

/// Orders the replicas of a segment for a read. The local one is first, and the others are rotated by `from` to spread
/// the reads.
fn order(client: &LogClient, mut nodes: Vec<NodeId>, from: Lsn) -> Vec<NodeId> {
    if !nodes.is_empty() {
        let turn = usize::try_from(from.0).unwrap_or(0) % nodes.len();
        nodes.rotate_left(turn);
    }
    let is_local = |node: &NodeId| client.local().is_some() && *node == client.node();
    nodes.sort_by_key(|node| !is_local(node));
    nodes
}

/// Keeps the leading records that have the requested epoch and LSNs. A faulty peer may send others.
fn matching(request: &ReadRequest, mut records: Vec<Record>) -> Vec<Record> {
    let expected = |(index, record): &(usize, &Record)| {
        let lsn = request.from.advance(*index as u64);
        record.lsn() == lsn && record.epoch() == request.epoch && request.end.is_none_or(|end| lsn < end)
    };
    let fitting = records.iter().enumerate().take_while(expected).count();
    records.truncate(fitting);
    records
}
