//! Replaces a partition's store that is damaged, lost, or ends before the log begins.
//!
//! The sources are tried in this order: the latest snapshot of this history that is recent enough, another replica (the
//! leader first), the store of a learner or a former replica, the log alone, and a snapshot of an earlier version, whose
//! history is unknown. `evidence` decides what
//! is recent enough. The store keeps its own rows until the new ones are complete (see [`PartitionStore::begin_load`]),
//! so a source can fail at any moment. Start at [`rebuild`]; `readers::transfer` has the sender.

use std::convert::Infallible;
use std::time::Duration;

use abide_log::{LogReader, ReadError};
use abide_pacing::Backoff;
use abide_partition_client::protocol::Malformed;
use abide_partition_store::{PartitionStore, is_corruption};
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition::{
    FetchState, Progress, Request, StateAnswer, StatePiece, post, request, state_answer,
};
use abide_rpc::{CallError, Service};
use abide_snapshots::Provenance;
use abide_state_machine::StoreError;
use abide_supervisor::may_block;
use abide_types::{Epoch, Lsn, NodeId, PartitionId, Role, error_chain};
use bytes::Bytes;
use prost::Message as _;

use super::assignment::Assignment;
use super::evidence::{Effects, Requirement};
use super::{progress, restore};
use crate::error::PartitionError;
use crate::node::context::Context;
use crate::readers::{PIECE_WITHIN, pay_for_piece, rows_of};

/// How many times a piece of a transfer is requested before the next replica is tried.
const PIECE_ATTEMPTS: usize = 3;
/// The first and the longest pause before the replicas are tried again.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// How often a rebuild that makes no progress is logged.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// Why a store is rebuilt.
#[derive(Debug, Clone)]
pub(super) enum Cause {
    /// The log begins at `first`, so the next record that the store needs was trimmed.
    Trimmed { first: Lsn },
    /// The disks that stored the next records are lost. Records from `first` on exist.
    LogLost { first: Lsn },
    /// The files do not contain what was written.
    Damaged(String),
    /// The store has applied the records from `at` on, but a recovery of the log has discarded them.
    Superseded { at: Lsn },
}

impl Cause {
    /// Returns the cause for a rebuild that repairs this error, or `None` if a rebuild would not help.
    pub(super) fn of(error: &PartitionError) -> Option<Self> {
        match error {
            PartitionError::Read(ReadError::Trimmed { first, .. }) => Some(Self::Trimmed { first: *first }),
            PartitionError::Read(ReadError::Lost { next, .. }) => Some(Self::LogLost { first: *next }),
            PartitionError::Superseded { at, .. } => Some(Self::Superseded { at: *at }),
            error => error.of_store().is_some_and(is_corruption).then(|| Self::Damaged(error_chain(error))),
        }
    }

    /// What the replacement of `store` has to provide.
    fn requirement(&self, store: &PartitionStore) -> Requirement {
        let first = match self {
            Self::Trimmed { first } | Self::LogLost { first } => *first,
            Self::Damaged(_) | Self::Superseded { .. } => Lsn::ZERO,
        };
        Requirement { partition: store.partition(), first, effects: Effects::of(&store.reader()) }
    }
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Trimmed { first } => {
                write!(f, "the log begins at {first}, after the last applied record")
            }
            Self::LogLost { first } => {
                write!(f, "all copies of the records before {first} are lost")
            }
            Self::Damaged(reason) => f.write_str(reason),
            Self::Superseded { at } => {
                write!(f, "the log was recovered without the records from {at} on that are applied")
            }
        }
    }
}

/// Why a replica did not send its state.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("no answer")]
    Call(#[source] CallError),
    #[error("refused: {0}")]
    Unavailable(String),
    #[error("cannot use its state: {0}")]
    Unsuitable(String),
    #[error("invalid answer")]
    Malformed(#[from] Malformed),
    #[error("this node's store failed")]
    Store(#[source] StoreError),
}

/// Replaces the content of the store, and returns `true` if it was replaced. For a damaged store, each source is tried
/// once, because its replica can continue without a rebuild. For other causes, this tries again until a source answers,
/// or until a recovery has changed which records the log has.
pub(super) async fn rebuild(
    context: &Context,
    store: &mut PartitionStore,
    cause: &Cause,
) -> Result<bool, PartitionError> {
    let partition = store.partition();
    tokio::select! {
        biased;
        never = hold_back_trimming(context, partition) => match never {},
        rebuilt = try_sources(context, store, cause) => rebuilt,
    }
}

async fn try_sources(context: &Context, store: &mut PartitionStore, cause: &Cause) -> Result<bool, PartitionError> {
    let partition = store.partition();
    let requirement = cause.requirement(store);
    let mut backoff = Backoff::new(RETRY_AFTER.0, RETRY_AFTER.1);
    let mut warn_at = abide_clock::now();
    let known_recovery = store.history();
    loop {
        let mut failures = Vec::new();
        if restore::restore_latest(context, store, &requirement, Provenance::Own, &mut failures).await? {
            return Ok(true);
        }
        let sources = sources(context, partition);
        let mut refusals = Vec::new();
        if fetch_from_any(context, store, &sources, &requirement, &mut refusals).await? {
            return Ok(true);
        }
        if is_log_complete(context, &requirement).await {
            tracing::warn!(%partition, ?failures, ?refusals, "no other replica sends its state; replaying the log");
            may_block(|| store.begin_empty())?;
            return Ok(true);
        }
        if restore::restore_latest(context, store, &requirement, Provenance::Unproven, &mut failures).await? {
            tracing::warn!(%partition, ?refusals, "the only source was a snapshot without evidence of its history; \
                if the data directories were put back after it was made, restore a backup");
            return Ok(true);
        }
        if let Cause::Damaged(_) = cause {
            tracing::warn!(%partition, ?failures, ?refusals, "nothing can replace the damaged store; keeping it");
            return Ok(false);
        }
        if other_voters(context, partition).is_empty() && failures.is_empty() && requirement.first > Lsn::ZERO {
            let lost = PartitionError::Lost { first: requirement.first };
            // Any other node may still return with a former store, also one that lacks the role of a worker at present.
            if context.view().nodes.members().count() == 1 {
                return Err(lost);
            }
            failures.push(lost.to_string());
        }
        failures.dedup();
        let restore_failure = (!failures.is_empty()).then(|| failures.join("; "));
        context.statuses.report(partition, |status| status.restore_failure = restore_failure);
        if warn_at <= abide_clock::now() {
            warn_at = abide_clock::now() + WARN_INTERVAL;
            tracing::warn!(%partition, ?failures, ?refusals, "no state from a snapshot or another replica; trying again");
        }
        tokio::select! {
            biased;
            () = until_recovered(context, partition, known_recovery) => return Ok(false),
            () = backoff.wait() => {}
        }
        if let Cause::Trimmed { first } = cause
            && begins_before(context, partition, store.applied().next(), *first).await
        {
            return Ok(false);
        }
    }
}

/// Whether a reader at `from` now finds that the log begins before `first`. A log server lowers its trim point only when
/// the first leader after a recovery reaches it, so a follower can have read the former one.
async fn begins_before(context: &Context, partition: PartitionId, from: Lsn, first: Lsn) -> bool {
    let chain = context.chains.subscribe(partition).borrow().clone();
    if chain.recoveries().is_empty() {
        return false;
    }
    match LogReader::read_page(&context.log, partition, &chain, from, 1).await {
        Ok(_) => true,
        Err(error) => matches!(error, ReadError::Trimmed { first: now, .. } if now < first),
    }
}

/// Waits until the log has been recovered in a later epoch than `known`.
pub(super) async fn until_recovered(context: &Context, partition: PartitionId, known: Epoch) {
    let mut chains = context.chains.subscribe(partition);
    if chains.wait_for(|chain| chain.recoveries().iter().any(|mark| mark.epoch > known)).await.is_err() {
        // The node stops.
        std::future::pending().await
    }
}

/// Whether a rebuild would find a source now. This does not read the source, which can still turn out to be damaged.
pub(super) async fn has_source(context: &Context, requirement: &Requirement) -> bool {
    is_state_available(context, requirement.partition, requirement.first).await
        || restore::has_snapshot(context, requirement).await
        || is_log_complete(context, requirement).await
}

/// Whether the log is complete enough to rebuild the store from an empty one.
async fn is_log_complete(context: &Context, requirement: &Requirement) -> bool {
    let empty = requirement.check(context, Lsn::ZERO, Epoch::default());
    empty.await.is_ok()
}

/// Keeps reporting to the leader that this replica has applied no record, whatever the present store contains. This
/// stops the leader from trimming its log during the rebuild.
///
/// The leader may trim without regard to a replica that does not report. If a copy took longer than the time between
/// two snapshots, the records after it would be gone when it ends. The rebuild would then start again forever.
async fn hold_back_trimming(context: &Context, partition: PartitionId) -> Infallible {
    loop {
        let progress = Progress { partition: partition.0.into(), ..Progress::default() };
        context.post(partition, post::Kind::Progress(progress));
        abide_clock::sleep(context.options.progress_interval).await;
    }
}

/// The nodes that may have a state of the partition: the other voters, and then all other connected workers. Those send
/// the store of a learner, or a [former store](crate::former) whose history is proven.
fn sources(context: &Context, partition: PartitionId) -> Vec<NodeId> {
    let mut sources = other_voters(context, partition);
    for (node, _) in context.view().nodes.with_role(Role::Worker) {
        if node != context.node.node && !sources.contains(&node) && context.fabric.connection(node).is_some() {
            sources.push(node);
        }
    }
    sources
}

fn other_voters(context: &Context, partition: PartitionId) -> Vec<NodeId> {
    Assignment::of(context, partition).map_or_else(Vec::new, |assignment| assignment.others(context.node.node))
}

/// Whether another replica can send a state after which the records from `first` on can be applied.
pub(super) async fn is_state_available(context: &Context, partition: PartitionId, first: Lsn) -> bool {
    let ask = FetchState { transfer: 0, first: first.0, after: Bytes::new() };
    for node in sources(context, partition) {
        if fetch_piece(context, partition, node, &ask).await.is_ok() {
            return true;
        }
    }
    false
}

/// Fills the store with the state of the first of `sources` that sends it. Returns whether one did.
async fn fetch_from_any(
    context: &Context,
    store: &mut PartitionStore,
    sources: &[NodeId],
    requirement: &Requirement,
    failures: &mut Vec<String>,
) -> Result<bool, PartitionError> {
    let partition = store.partition();
    let _permit = context.catch_ups.copy().await;
    for node in sources {
        match fetch(context, store, *node, requirement).await {
            Ok(Fetched { applied, rows }) => {
                context.metrics.rebuilt();
                probe::reached(Probe::RebuiltFromPeer);
                tracing::info!(%partition, %applied, rows, from = %node, "partition store rebuilt from another replica");
                return Ok(true);
            }
            Err(FetchError::Store(error)) => return Err(error.into()),
            Err(error) => {
                let reason = error_chain(&error);
                tracing::debug!(%partition, from = %node, error = reason, "cannot fetch the state of a replica");
                failures.push(format!("{node}: {reason}"));
                may_block(|| store.abort_load())?;
            }
        }
    }
    Ok(false)
}

struct Fetched {
    applied: Lsn,
    rows: usize,
}

/// Fills the store with the state of `node`, piece by piece.
async fn fetch(
    context: &Context,
    store: &mut PartitionStore,
    node: NodeId,
    requirement: &Requirement,
) -> Result<Fetched, FetchError> {
    let partition = store.partition();
    let mut ask = FetchState { transfer: 0, first: requirement.first.0, after: Bytes::new() };
    let mut applied = None;
    let mut count = 0;
    loop {
        let piece = fetch_piece(context, partition, node, &ask).await?;
        let expected = *applied.get_or_insert(piece.applied);
        let begins = ask.transfer == 0;
        if piece.applied != expected || !begins && piece.transfer != ask.transfer {
            return Err(Malformed("piece of a state: it belongs to another transfer").into());
        }
        let rows = rows_of(&piece, &ask.after)?;
        let applied = Lsn(expected);
        let history = Epoch(piece.history);
        if begins {
            let checked = requirement.check(context, applied, history).await;
            checked.map_err(FetchError::Unsuitable)?;
            may_block(|| store.begin_load()).map_err(FetchError::Store)?;
        }
        restore::check_room(context).map_err(FetchError::Unsuitable)?;
        count += rows.len();
        let slices = rows.iter().map(|(key, value)| (&key[..], &value[..]));
        may_block(|| store.load(slices)).map_err(FetchError::Store)?;
        progress::count_copied(context, partition, piece.rows.len());
        pay_for_piece(&context.catch_ups.bandwidth, &piece).await;
        if piece.done {
            let finished = restore::finish(store, applied, history).await;
            finished.map_err(FetchError::Store)?;
            return Ok(Fetched { applied, rows: count });
        }
        ask.transfer = piece.transfer;
        if let Some((key, _)) = rows.last() {
            ask.after = Bytes::copy_from_slice(key);
        }
    }
}

/// Requests one piece, several times if necessary.
async fn fetch_piece(
    context: &Context,
    partition: PartitionId,
    node: NodeId,
    ask: &FetchState,
) -> Result<StatePiece, FetchError> {
    let request = Request { partition: partition.0.into(), kind: Some(request::Kind::FetchState(ask.clone())) };
    let payload = Bytes::from(request.encode_to_vec());
    let mut attempts = 0;
    let answer = loop {
        attempts += 1;
        let call = context.fabric.call(node, Service::Partition, payload.clone(), PIECE_WITHIN);
        match call.await {
            Ok(answer) => break answer,
            Err(CallError::TimedOut | CallError::Full | CallError::NoRoomForResponse) if attempts < PIECE_ATTEMPTS => {
                abide_clock::sleep(RETRY_AFTER.0).await;
            }
            Err(error) => return Err(FetchError::Call(error)),
        }
    };
    match StateAnswer::decode(answer).map(|answer| answer.kind) {
        Ok(Some(state_answer::Kind::Piece(piece))) => Ok(piece),
        Ok(Some(state_answer::Kind::Unavailable(reason))) => Err(FetchError::Unavailable(reason)),
        Ok(None) | Err(_) => Err(Malformed("answer").into()),
    }
}

#[cfg(test)]
mod tests {
    use abide_partition_store::{PartitionStores, StoreOptions};

    use super::*;
    use crate::event::Notice;
    use crate::leader::tests::{PEER, World};
    use crate::limits::ProcessorOptions;

    #[tokio::test]
    async fn a_slow_rebuild_keeps_reporting_that_it_needs_all_records() {
        // Without a permit, the copy never ends.
        let options =
            ProcessorOptions { copies_max: 0, progress_interval: Duration::from_millis(10), ..Default::default() };
        let mut world = World::new(options).await;
        let dir = tempfile::tempdir().expect("a directory");
        let stores = PartitionStores::open(dir.path().join("stores"), StoreOptions::default());
        let mut store = stores.and_then(|stores| stores.partition(PEER)).expect("a new store");
        let cause = Cause::Trimmed { first: Lsn(10) };
        let mut rebuilding = Box::pin(rebuild(&world.context, &mut store, &cause));
        for _ in 0..3 {
            let notice = tokio::select! {
                biased;
                rebuilt = &mut rebuilding => panic!("the rebuild ended: {rebuilt:?}"),
                notice = abide_clock::timeout(Duration::from_secs(30), world.peer.notices.recv()) => notice,
            };
            assert!(matches!(notice, Ok(Some(Notice::Progress(_, Progress { applied: 0, durable: 0, .. })))));
        }
    }
}
