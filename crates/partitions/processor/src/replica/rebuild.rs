//! Replaces a partition's store that is damaged, lost, or ends before the log begins.
//!
//! The rows come from the latest snapshot if that reaches to where the log begins, else from another replica, preferably
//! the leader. The log is applied from there on. The store does not count as a state before its last row is loaded (see
//! [`PartitionStore::load`]), so that after any failure the rebuild starts over with the next replica. Start at
//! [`rebuild`]; `readers::transfer` has the sender.

use std::time::Duration;

use abide_log::ReadError;
use abide_pacing::Backoff;
use abide_partition_client::protocol::Malformed;
use abide_partition_store::{PartitionStore, is_corruption};
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition::{
    FetchState, Request, StateAnswer, StatePiece, request, state_answer,
};
use abide_rpc::{CallError, Service};
use abide_state_machine::StoreError;
use abide_types::{Epoch, Lsn, NodeId, PartitionId, error_chain};
use bytes::Bytes;
use prost::Message as _;

use super::assignment::Assignment;
use super::{progress, restore};
use crate::context::Context;
use crate::error::PartitionError;
use crate::readers::rows_of;
use crate::store_writes::may_block;

/// The time limit for one piece of a replica's state.
const PIECE_WITHIN: Duration = Duration::from_secs(10);
/// How often a piece is requested before the next replica is tried.
const PIECE_ATTEMPTS: usize = 3;
/// The first and the longest pause before the replicas are tried again.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// How often a rebuild that makes no progress is logged.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// Why a store is rebuilt.
#[derive(Debug, Clone)]
pub(super) enum Cause {
    /// The log begins at `first`, after what is applied.
    Trimmed { first: Lsn },
    /// The disks that stored the next records are lost. Records from `first` on exist.
    LogLost { first: Lsn },
    /// The files do not contain what was written.
    Damaged(String),
    /// The record `at` and later ones are applied, and the log was recovered without them.
    Superseded { at: Lsn },
}

impl Cause {
    /// The cause, if a rebuild repairs this error.
    pub(super) fn of(error: &PartitionError) -> Option<Self> {
        match error {
            PartitionError::Read(ReadError::Trimmed { first, .. }) => {
                Some(Self::Trimmed { first: *first })
            }
            PartitionError::Read(ReadError::Lost { next, .. }) => {
                Some(Self::LogLost { first: *next })
            }
            PartitionError::Superseded { at, .. } => Some(Self::Superseded { at: *at }),
            error => (error.of_store().is_some_and(is_corruption))
                .then(|| Self::Damaged(error_chain(error))),
        }
    }

    /// The first record that can be applied to the rebuilt store, as far as it is known.
    fn first(&self) -> Lsn {
        match self {
            Self::Trimmed { first } | Self::LogLost { first } => *first,
            Self::Damaged(_) | Self::Superseded { .. } => Lsn::ZERO,
        }
    }
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Trimmed { first } => {
                write!(
                    f,
                    "the log begins at {first}, after the last applied record"
                )
            }
            Self::LogLost { first } => {
                write!(f, "all copies of the records before {first} are lost")
            }
            Self::Damaged(reason) => f.write_str(reason),
            Self::Superseded { at } => write!(
                f,
                "the log was recovered without the records from {at} on that are applied"
            ),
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
    #[error("invalid answer")]
    Malformed(#[from] Malformed),
    #[error("this node's store failed")]
    Store(#[source] StoreError),
}

/// Replaces the content of the store with a snapshot or with the state of another replica. If neither is available, the
/// store begins empty and the log is replayed, unless the log is known to begin later: then this tries again until a
/// replica answers.
pub(super) async fn rebuild(
    context: &Context,
    store: &mut PartitionStore,
    cause: &Cause,
) -> Result<(), PartitionError> {
    let partition = store.partition();
    let mut backoff = Backoff::new(RETRY_AFTER.0, RETRY_AFTER.1);
    let mut warn_at = abide_clock::now();
    may_block(|| store.clear())?;
    // The leader must not trim the records that this replica needs next.
    progress::report(context, store, Assignment::of(context, partition).as_ref());
    loop {
        let mut failures = Vec::new();
        if restore::restore_latest(context, store, cause.first(), &mut failures).await? {
            return Ok(());
        }
        let restore_failure = (!failures.is_empty()).then(|| failures.join("; "));
        let sources = Assignment::of(context, partition)
            .map_or_else(Vec::new, |assignment| assignment.others(context.node.node));
        if fetch_from_any(context, store, &sources, cause.first(), &mut failures).await? {
            return Ok(());
        }
        if !matches!(cause, Cause::Trimmed { .. } | Cause::LogLost { .. }) {
            tracing::warn!(%partition, ?failures, "no other replica sends its state; replaying the log");
            return Ok(may_block(|| store.begin_empty())?);
        }
        if sources.is_empty() && failures.is_empty() {
            return Err(PartitionError::Lost {
                first: cause.first(),
            });
        }
        context
            .statuses
            .report(partition, |status| status.restore_failure = restore_failure);
        if warn_at <= abide_clock::now() {
            warn_at = abide_clock::now() + WARN_INTERVAL;
            tracing::warn!(%partition, ?failures, "no state from a snapshot or another replica; trying again");
        }
        backoff.wait().await;
    }
}

/// Whether another replica can send a state after which the records from `first` on can be applied.
pub(super) async fn is_state_available(
    context: &Context,
    partition: PartitionId,
    first: Lsn,
) -> bool {
    let ask = FetchState {
        transfer: 0,
        first: first.0,
        after: Bytes::new(),
    };
    let sources = Assignment::of(context, partition)
        .map_or_else(Vec::new, |assignment| assignment.others(context.node.node));
    for node in sources {
        if fetch_piece(context, partition, node, &ask).await.is_ok() {
            return true;
        }
    }
    false
}

/// Fills the empty store with the state of the first of `sources` that sends it. Returns whether one did.
async fn fetch_from_any(
    context: &Context,
    store: &mut PartitionStore,
    sources: &[NodeId],
    first: Lsn,
    failures: &mut Vec<String>,
) -> Result<bool, PartitionError> {
    let partition = store.partition();
    let _permit = context.catch_ups.copy().await;
    for node in sources {
        match fetch(context, store, *node, first).await {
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
                may_block(|| store.clear())?;
            }
        }
    }
    Ok(false)
}

struct Fetched {
    applied: Lsn,
    rows: usize,
}

/// Fills the empty store with the state of `node`, piece by piece.
async fn fetch(
    context: &Context,
    store: &mut PartitionStore,
    node: NodeId,
    first: Lsn,
) -> Result<Fetched, FetchError> {
    let partition = store.partition();
    let mut ask = FetchState {
        transfer: 0,
        first: first.0,
        after: Bytes::new(),
    };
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
        count += rows.len();
        let slices = rows.iter().map(|(key, value)| (&key[..], &value[..]));
        may_block(|| store.load(slices)).map_err(FetchError::Store)?;
        progress::count_copied(context, partition, piece.rows.len());
        context
            .catch_ups
            .bandwidth
            .pay(piece.rows.len() as u64)
            .await;
        if piece.done {
            let applied = Lsn(expected);
            if applied.next() < first {
                return Err(Malformed("state: it ends before the log begins").into());
            }
            store.set_history(Epoch(piece.history));
            may_block(|| store.finish_load(applied)).map_err(FetchError::Store)?;
            return Ok(Fetched {
                applied,
                rows: count,
            });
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
    let request = Request {
        partition: partition.0.into(),
        kind: Some(request::Kind::FetchState(ask.clone())),
    };
    let payload = Bytes::from(request.encode_to_vec());
    let mut attempts = 0;
    let answer = loop {
        attempts += 1;
        let call = (context.fabric).call(node, Service::Partition, payload.clone(), PIECE_WITHIN);
        match call.await {
            Ok(answer) => break answer,
            Err(CallError::TimedOut | CallError::Full) if attempts < PIECE_ATTEMPTS => {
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
