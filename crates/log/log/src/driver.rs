//! Performs a takeover: calls the log servers, reads, writes and publishes. The rules are in
//! [`crate::Takeover`]. Start at [`take_over`].

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, simulated, sleep, sleep_until, timeout, timeout_at};
use abide_pacing::Backoff;
use abide_probe::{self as probe, Probe};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::chain::{LogChain, PublishedChain, Segment, StorageId};
use crate::client::{BoxFuture, LogClient, Mailbox};
use crate::message::{ReadOutcome, ReadRequest};
use crate::published::{self, Known};
use crate::record::Record;
use crate::sequencer::{Sequencer, SequencerLimits};
use crate::takeover::{Refused, Takeover, Wants};

/// Stores the chains of all logs. Implemented by the metadata client.
pub trait ChainStore: Send + Sync + 'static {
    /// Loads the chain and its version with a linearizable read. A missing chain has version 0 and
    /// no segments.
    fn load(&self, partition: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>>;

    /// Replaces the chain if its version is `expected`; returns the new version.
    fn publish<'a>(
        &'a self,
        partition: PartitionId,
        expected: u64,
        chain: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>>;

    /// Subscribes to the chain as cached by this node, for readers.
    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Arc<LogChain>>;
}

/// Why the metadata plane did not load or publish a chain.
#[derive(Debug, thiserror::Error)]
pub enum ChainStoreError {
    /// Not published: the chain has another version.
    #[error("the log chain was changed concurrently")]
    Conflict,
    /// Outcome unknown: retry.
    #[error("the metadata plane is unavailable")]
    Unavailable(#[source] Box<dyn Error + Send + Sync>),
}

/// Parameters of a takeover.
#[derive(Debug, Clone)]
pub struct TakeOverRequest {
    /// The log.
    pub partition: PartitionId,
    /// A new epoch that was granted to this node. Used for this call only.
    pub epoch: Epoch,
    /// The replicas of the new segment.
    pub nodes: Vec<NodeId>,
    /// How many replicas must store a record before it is committed.
    pub write_quorum: usize,
    /// Limits of the sequencer.
    pub limits: SequencerLimits,
    /// Timeout of one call to a log server.
    pub call_timeout: Duration,
    /// Timeout of the whole takeover.
    pub deadline: Duration,
    /// Where a log without segments begins. Greater than the first LSN in a cluster restored from a
    /// backup.
    pub origin: Lsn,
}

impl TakeOverRequest {
    /// A request with the default limits.
    pub fn new(partition: PartitionId, epoch: Epoch, nodes: Vec<NodeId>, write_quorum: usize) -> Self {
        Self {
            partition,
            epoch,
            nodes,
            write_quorum,
            limits: SequencerLimits::default(),
            call_timeout: Duration::from_secs(2),
            deadline: Duration::from_secs(30),
            origin: Lsn::FIRST,
        }
    }
}

/// The result of a successful takeover.
pub struct Taken {
    /// The published chain. Its last segment belongs to this node.
    pub chain: LogChain,
    /// Writes the new segment. Everything below [`Self::tail`] is committed.
    pub sequencer: Sequencer,
    /// The committed records at the start of the new segment, `[base, tail)`. Read earlier records
    /// with [`crate::LogReader::read_chain`].
    pub suffix: Vec<Record>,
    /// All records below are committed. The leader must apply them before it acts.
    pub tail: Lsn,
    /// Receives the replies for the sequencer. A caller that registers another callback must drain this mailbox once
    /// more afterwards, so that it misses no reply.
    pub mailbox: Arc<Mailbox>,
}

/// Why a takeover failed. Its epoch cannot be reused.
#[derive(Debug, thiserror::Error)]
pub enum TakeOverError {
    /// The log belongs to a higher epoch, or it changed during the takeover.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// This node has already used this epoch or a higher one for a takeover.
    #[error("{epoch} was already used to take over log {partition}; a new epoch is required")]
    EpochUsed {
        /// The log.
        partition: PartitionId,
        /// The epoch.
        epoch: Epoch,
    },
    /// Outcome unknown: too few log servers or metadata servers answered in time. If the segment
    /// was published, the next takeover finds it in the chain.
    #[error("takeover of log {partition} by {epoch} timed out waiting for {wanted}")]
    TimedOut {
        /// The log.
        partition: PartitionId,
        /// The epoch.
        epoch: Epoch,
        /// What the takeover was waiting for, such as "a fence quorum".
        wanted: &'static str,
    },
}

/// The pauses before an unanswered request is repeated. They grow, so that many takeovers do not overload a slow
/// machine.
const RETRY_AFTER: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(400));
/// Interval of checks for lost appends.
const TICK: Duration = Duration::from_millis(50);
/// How long the publication of a new segment waits for connected replicas whose storage ID is still unknown. If they
/// reply within this time, they start as voters.
const UNRECORDED_REPLICAS_WAIT: Duration = Duration::from_millis(50);
/// The timeout for storing a chain with new voters on a log server.
const STORE_CHAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of one read of the suffix.
const READ_BYTES: usize = 4 << 20;

/// Takes over a log: fences the last segment, writes its uncommitted suffix under the new epoch and
/// publishes the new segment. When it returns, all records below [`Taken::tail`] are committed.
pub async fn take_over(
    client: &Arc<LogClient>,
    store: &dyn ChainStore,
    request: TakeOverRequest,
) -> Result<Taken, TakeOverError> {
    let partition = request.partition;
    let epoch = request.epoch;
    if !client.attempt(partition, epoch) {
        return Err(TakeOverError::EpochUsed { partition, epoch });
    }
    let mut wanted = "the log chain";
    let until = now() + request.deadline;
    let drive = Drive { client, store, request: &request, wanted: &mut wanted, pauses: Mutex::new(RETRY_AFTER) };
    match timeout_at(until, drive.run()).await {
        Ok(outcome) => outcome,
        Err(_) => {
            client.unregister(partition);
            Err(TakeOverError::TimedOut { partition, epoch, wanted })
        }
    }
}

struct Drive<'a> {
    client: &'a Arc<LogClient>,
    store: &'a dyn ChainStore,
    request: &'a TakeOverRequest,
    wanted: &'a mut &'static str,
    pauses: Mutex<Backoff>,
}

impl Drive<'_> {
    async fn run(self) -> Result<Taken, TakeOverError> {
        let request = self.request;
        let (version, chain) = self.load_first().await;
        let mut takeover = Takeover::new(
            request.partition,
            request.epoch,
            version,
            chain,
            request.nodes.clone(),
            request.write_quorum,
            request.limits,
        )?
        .beginning_at(request.origin)?;
        let mailbox = Mailbox::new();
        loop {
            match takeover.wants() {
                Wants::Fence { segment, .. } => {
                    *self.wanted = "a fence quorum";
                    let fenced = self.fence(&mut takeover, segment);
                    let fenced = timeout(request.call_timeout * 2, fenced).await;
                    match fenced {
                        Ok(fenced) => fenced?,
                        Err(_) => self.find_lost_chain(&mut takeover).await?,
                    }
                }
                Wants::Reload => {
                    *self.wanted = "the log chain";
                    self.reload(&mut takeover).await?;
                }
                Wants::Read { segment, from, end, silent, sources } => {
                    *self.wanted = "an intact copy of the suffix";
                    let read = ReadRequest {
                        partition: request.partition,
                        epoch: segment,
                        from,
                        end: Some(end),
                        bytes_max: READ_BYTES,
                    };
                    if !self.read(&mut takeover, read, &sources).await? {
                        self.fence_silent(&mut takeover, silent).await?;
                        takeover.on_unreadable()?;
                        sleep(self.next_pause()).await;
                    }
                }
                Wants::Write => {
                    *self.wanted = "a write quorum";
                    self.client.register(request.partition, mailbox.callback());
                    self.write(&mut takeover, &mailbox).await?;
                }
                Wants::Publish { expected, chain } => {
                    *self.wanted = "the metadata plane";
                    return self.publish(takeover, expected, chain, mailbox).await;
                }
                Wants::Nothing => {
                    // Only a published takeover has nothing left to do, and it has already
                    // returned.
                    return Err(TakeOverError::TimedOut {
                        partition: request.partition,
                        epoch: request.epoch,
                        wanted: "nothing",
                    });
                }
            }
        }
    }

    fn next_pause(&self) -> Duration {
        self.pauses.lock().next_pause()
    }

    async fn load(&self) -> (u64, LogChain) {
        loop {
            match self.store.load(self.request.partition).await {
                Ok(loaded) => return loaded,
                Err(error) => {
                    tracing::debug!(partition = %self.request.partition, %error, "cannot load the log chain");
                    sleep(self.next_pause()).await;
                }
            }
        }
    }

    /// Loads the chain at the beginning of the takeover. Restores it if this node's log server has a copy that the
    /// metadata plane has lost. If the loaded chain is empty, all connected replicas are asked for their copies too.
    async fn load_first(&self) -> (u64, LogChain) {
        let loaded = self.load().await;
        let is_new = loaded.1.segments().is_empty();
        let is_asked = |node: &NodeId| {
            if *node == self.client.node() {
                self.client.local().is_some()
            } else {
                is_new && self.client.connection(*node).is_some()
            }
        };
        let nodes = self.request.nodes.iter().copied().filter(is_asked);
        let nodes: Vec<NodeId> = nodes.collect();
        let known = self.ask_for_chain(&nodes).await;
        self.restore(loaded, known.newest).await
    }

    /// Loads the chain again, because the replies to the fence name a later segment. If the metadata plane has lost
    /// that segment, restores the chain from the copies on those log servers.
    async fn reload(&self, takeover: &mut Takeover) -> Result<(), Refused> {
        let loaded = self.load().await;
        let known = self.ask_for_chain(&takeover.ahead()).await;
        if !known.silent.is_empty() {
            takeover.on_silent(&known.silent);
            sleep(self.next_pause()).await;
            return Ok(());
        }
        let (version, chain) = self.restore(loaded, known.newest).await;
        takeover.on_reloaded(version, chain)
    }

    /// Asks log servers for the newest chain that was published.
    async fn ask_for_chain(&self, nodes: &[NodeId]) -> Known {
        let Self { client, request, .. } = self;
        published::newest(client, request.partition, nodes, request.call_timeout).await
    }

    /// Asks all replicas for a later chain, after a fence has timed out. If the metadata plane has lost the latest
    /// chain, the takeover is fencing an old segment, and too few of its voters may be left.
    async fn find_lost_chain(&self, takeover: &mut Takeover) -> Result<(), Refused> {
        let loaded = self.load().await;
        let members = loaded.1.last().into_iter().flat_map(Segment::nodes);
        let nodes: BTreeSet<NodeId> = members.chain(self.request.nodes.iter().copied()).collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let known = self.ask_for_chain(&nodes).await;
        let (version, chain) = self.restore(loaded, known.newest).await;
        takeover.on_restored(version, chain)
    }

    /// Publishes `known`, the copy from the log servers, if the metadata plane has lost it. Returns the version and the
    /// chain that the metadata plane has afterwards.
    async fn restore(
        &self,
        (mut version, mut chain): (u64, LogChain),
        known: Option<PublishedChain>,
    ) -> (u64, LogChain) {
        let partition = self.request.partition;
        while let Some(lost) = &known
            && lost.is_lost(version, &chain)
        {
            probe::reached(Probe::LostChainRestored);
            tracing::warn!(
                %partition, known = %chain.epoch(), restored = %lost.chain.epoch(),
                "the metadata has lost segments or voters of the log; restoring them from the log servers"
            );
            if let Err(ChainStoreError::Unavailable(_)) = self.store.publish(partition, version, &lost.chain).await {
                sleep(self.next_pause()).await;
            }
            (version, chain) = self.load().await;
        }
        (version, chain)
    }

    async fn fence(&self, takeover: &mut Takeover, segment: Epoch) -> Result<(), Refused> {
        let fence = takeover.fence_request();
        let deadline = self.request.call_timeout;
        let mut calls = JoinSet::new();
        let ask = |calls: &mut JoinSet<_>, node: NodeId, after: Duration| {
            let client = self.client.clone();
            calls.spawn(async move {
                if !after.is_zero() {
                    sleep(after).await;
                }
                (node, client.fence(node, fence, deadline).await)
            });
        };
        if let Wants::Fence { nodes, .. } = takeover.wants() {
            for node in nodes {
                ask(&mut calls, node, Duration::ZERO);
            }
        }
        while let Some(call) = calls.join_next().await {
            let Ok((node, answer)) = call else {
                continue;
            };
            match answer {
                Ok(reply) => takeover.on_fenced(node, reply)?,
                Err(error) => {
                    tracing::debug!(partition = %fence.partition, %node, %error, "cannot fence the log on a replica");
                }
            }
            match takeover.wants() {
                Wants::Fence { segment: same, nodes } if same == segment => {
                    if nodes.contains(&node) {
                        ask(&mut calls, node, self.next_pause());
                    }
                }
                _ => return Ok(()),
            }
        }
        // All replicas answered without forming a quorum. Retry until the deadline.
        sleep(self.next_pause()).await;
        Ok(())
    }

    /// Fences the voters that have not replied yet, in case their tails prove that a record was never committed.
    async fn fence_silent(&self, takeover: &mut Takeover, nodes: Vec<NodeId>) -> Result<(), Refused> {
        let fence = takeover.fence_request();
        let mut calls = JoinSet::new();
        for node in nodes {
            let client = self.client.clone();
            let deadline = self.request.call_timeout;
            calls.spawn(async move { (node, client.fence(node, fence, deadline).await) });
        }
        while let Some(call) = calls.join_next().await {
            if let Ok((node, Ok(reply))) = call {
                takeover.on_fenced(node, reply)?;
            }
        }
        Ok(())
    }

    /// Reads the next records of the suffix. Returns false if no source returned any.
    async fn read(&self, takeover: &mut Takeover, read: ReadRequest, sources: &[NodeId]) -> Result<bool, Refused> {
        let deadline = self.request.call_timeout;
        for node in sources {
            let partition = read.partition;
            match self.client.read(*node, read, Duration::ZERO, deadline).await {
                Ok(reply) => match reply.outcome {
                    ReadOutcome::Records { records, .. } if !records.is_empty() => {
                        return takeover.on_records(records).map(|()| true);
                    }
                    ReadOutcome::Trimmed { trimmed } => {
                        return takeover.on_trimmed(trimmed).map(|()| true);
                    }
                    ReadOutcome::Corrupt { lsn } => {
                        tracing::error!(%partition, %node, %lsn, "corrupt record; reading another replica");
                    }
                    ReadOutcome::Records { .. } | ReadOutcome::Unknown => {}
                },
                Err(error) => {
                    tracing::debug!(%partition, %node, %error, "cannot read the suffix from a replica");
                }
            }
        }
        Ok(false)
    }

    async fn write(&self, takeover: &mut Takeover, mailbox: &Arc<Mailbox>) -> Result<(), Refused> {
        let mut next_tick = now();
        let mut out = Vec::new();
        let mut replies = Vec::new();
        let mut unrecorded_until: Option<Instant> = None;
        loop {
            let Some(sequencer) = takeover.sequencer() else {
                return Ok(());
            };
            if next_tick <= now() {
                next_tick = now() + TICK;
                sequencer.follow_connections(|node| self.client.connection(node));
                sequencer.tick();
            }
            self.client.send(sequencer, &mut out);
            if simulated::is_active() {
                sequencer.check_invariants();
            }
            if sequencer.is_safe_to_publish() {
                let until = *unrecorded_until.get_or_insert(now() + UNRECORDED_REPLICAS_WAIT);
                if !has_unrecorded_replicas(sequencer) || until <= now() {
                    return Ok(());
                }
            }
            let wake = unrecorded_until.map_or(next_tick, |until| until.min(next_tick));
            tokio::select! {
                () = mailbox.take(&mut replies) => {
                    for (node, reply) in replies.drain(..) {
                        takeover.on_append_reply(node, reply)?;
                    }
                }
                () = sleep_until(wake) => {}
            }
        }
    }

    async fn publish(
        &self,
        mut takeover: Takeover,
        mut expected: u64,
        mut chain: LogChain,
        mailbox: Arc<Mailbox>,
    ) -> Result<Taken, TakeOverError> {
        let partition = self.request.partition;
        takeover.begin_publishing();
        let version = loop {
            match self.store.publish(partition, expected, &chain).await {
                Ok(version) => break version,
                Err(error) => {
                    // An earlier iteration may have published the chain although its reply was lost, which causes a
                    // conflict now.
                    tracing::debug!(%partition, %error, "cannot publish the log chain");
                    let (version, now) = self.load().await;
                    if takeover.on_conflict(version, now)? {
                        break version;
                    }
                    if let ChainStoreError::Unavailable(_) = error {
                        sleep(self.next_pause()).await;
                    }
                }
            }
            if let Wants::Publish { expected: version, chain: wanted } = takeover.wants() {
                expected = version;
                chain = wanted;
            }
        };
        let copy = Arc::new(PublishedChain { version, chain });
        while !published::store(self.client, partition, &copy, self.request.call_timeout).await {
            sleep(self.next_pause()).await;
        }
        let suffix = takeover.sequencer().map(|writer| writer.held().cloned().collect());
        let Some((chain, sequencer)) = takeover.on_published() else {
            return Err(TakeOverError::TimedOut { partition, epoch: self.request.epoch, wanted: "nothing" });
        };
        if sequencer.base() < sequencer.next() {
            probe::reached(Probe::SuffixCopied);
        }
        tracing::info!(
            %partition, epoch = %sequencer.epoch(), base = %sequencer.base(), tail = %sequencer.next(),
            "log taken over"
        );
        Ok(Taken { chain, suffix: suffix.unwrap_or_default(), tail: sequencer.committed(), sequencer, mailbox })
    }
}

/// Whether a connected replica has no recorded storage, so that it would start without a vote.
fn has_unrecorded_replicas(sequencer: &Sequencer) -> bool {
    let members = sequencer.members();
    let mut connected = sequencer.replicas().filter(|found| found.1);
    connected.any(|(node, ..)| {
        let mut same = members.iter().filter(|member| member.node == node);
        same.any(|member| member.storage.is_none())
    })
}

/// The result of promoting replicas to voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// The chain records the storage IDs of the new voters: call [`Sequencer::on_promoted`].
    Promoted,
    /// The segment is no longer the last of the chain: step down.
    Deposed,
    /// The chain changed or the metadata plane is unavailable: retry later.
    Later,
}

/// Makes the replicas that [`Sequencer::promotable`] returned voters, by recording their storage IDs in the chain. From
/// then on, they count toward write and fence quorums.
///
/// All replicas are promoted in one change, because a write quorum of voters must store the new chain. If several disks
/// were replaced, a chain with only some of the new IDs may have too few voters for that.
pub async fn promote_voters(
    client: &Arc<LogClient>,
    store: &dyn ChainStore,
    partition: PartitionId,
    epoch: Epoch,
    voters: &[(NodeId, StorageId)],
) -> Promotion {
    let Ok((version, chain)) = store.load(partition).await else {
        return Promotion::Later;
    };
    if chain.epoch() != epoch {
        return Promotion::Deposed;
    }
    let Some(promoted) = chain.promoted(epoch, voters) else {
        return Promotion::Later;
    };
    let version = if promoted == chain {
        version
    } else {
        match store.publish(partition, version, &promoted).await {
            Ok(version) => version,
            Err(_) => return Promotion::Later,
        }
    };
    let chain = promoted;
    let copy = Arc::new(PublishedChain { version, chain });
    if published::store(client, partition, &copy, STORE_CHAIN_TIMEOUT).await {
        Promotion::Promoted
    } else {
        Promotion::Later
    }
}
