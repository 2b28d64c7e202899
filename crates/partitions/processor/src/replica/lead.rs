//! Takes the log over, applies what the former leader left, and leads.
//!
//! Start at [`lead`]; what a leader does then is in [`crate::leader`].

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_log::{
    LogChain, LogReader, ReadError, Record, Refused, SegmentWriter, TakeOverError, TakeOverRequest, Taken, take_over,
};
use abide_metadata::{PartitionEntry, View};
use abide_probe::{self as probe, Probe};
use abide_types::{Epoch, Lsn, PartitionId, error_chain};

use super::apply::{Applier, READ_AGAIN_AFTER, check_history};
use super::assignment::{Assignment, request_epoch};
use super::rebuild::until_recovered;
use super::restore::origin;
use super::state::Replica;
use crate::error::PartitionError;
use crate::leader::{Leader, Leadership};
use crate::node::chain_store::GrantedChains;
use crate::node::context::Context;
use crate::reporting::status::{PartitionLoad, PartitionRole};

/// Pause after a failed takeover before another epoch is requested.
const TAKE_OVER_AFTER: Duration = Duration::from_millis(100);
/// A record counts as lost when all log servers have replied for this long that they do not have it.
const LOST_AFTER: Duration = Duration::from_secs(1);
/// The longest time for which the followers of a node wait for a leader that catches up.
const PRECEDENCE_MAX: Duration = Duration::from_secs(5);

/// Takes the log over and leads until a higher epoch is granted.
pub(super) async fn lead(replica: &mut Replica, assignment: &Assignment) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    let partition = replica.partition;
    let epoch = assignment.epoch;
    // A leader with a wrong clock would fire timers at once.
    abide_clock::agreement::compared().await;
    let applied = replica.store.applied();
    context.statuses.report(partition, |status| {
        status.role = PartitionRole::TakingOver;
        status.epoch = epoch;
        status.applied = applied;
    });
    let mut request = TakeOverRequest::new(partition, epoch, assignment.replicas.clone(), assignment.write_quorum);
    request.limits = context.options.sequencer;
    if let Some(origin) = origin(&context, partition) {
        request.origin = Lsn(origin.snapshot.lsn).next();
    }
    let mut views = context.views.clone();
    let reassigned = async {
        let epoch_in = |view: &View| view.partition_table.partitions.get(&partition).map(|entry| entry.epoch);
        // An error means that the node stops.
        let _ = views.wait_for(|view| epoch_in(view).is_some_and(|current| epoch < current)).await;
    };
    let chains = GrantedChains::new(context.chains.clone(), &context.view(), partition);
    let begun = abide_clock::now();
    let taken = tokio::select! {
        taken = take_over(&context.log, &chains, request) => taken,
        () = reassigned => return Ok(()),
    };
    match taken {
        Ok(taken) => return lead_term(replica, epoch, taken, begun).await,
        Err(
            error @ (TakeOverError::Refused(Refused::Overtaken { .. })
            | TakeOverError::TimedOut { .. }
            | TakeOverError::EpochUsed { .. }),
        ) => {
            context.metrics.took_over(abide_clock::now() - begun, false);
            tracing::warn!(%partition, %epoch, error = %error_chain(&error), "takeover failed; requesting another \
                epoch. If the disks of other replicas are lost, run `abidectl recover`");
            probe::reached(Probe::TakeoverRepeated);
            abide_clock::sleep(TAKE_OVER_AFTER).await;
            request_epoch(&context, &replica.metadata, partition, epoch, |_| ()).await;
        }
        Err(error) => {
            context.metrics.took_over(abide_clock::now() - begun, false);
            tracing::info!(%partition, %epoch, error = %error_chain(&error), "takeover abandoned");
            if let TakeOverError::Refused(Refused::Deposed { winner, .. }) = error {
                leave_lost_epochs(replica, epoch, winner).await;
            }
        }
    }
    Ok(())
}

/// Handles a takeover that was refused because the log servers know the higher epoch `winner`.
///
/// If the partition table is still at `epoch`, the grant of `winner` was lost in a recovery of the metadata. Other
/// grants in its range of epochs may be lost as well, so this requests an epoch of a later range.
async fn leave_lost_epochs(replica: &Replica, epoch: Epoch, winner: Epoch) {
    let Some(next) = winner.next_range(NonZeroU16::MIN) else {
        return;
    };
    // Has no effect if a higher epoch was granted.
    let change = |entry: &mut PartitionEntry| entry.epoch = next;
    let context = &replica.context;
    let partition = replica.partition;
    request_epoch(context, &replica.metadata, partition, epoch, change).await;
}

/// Leads with a log that was taken over. `begun` is when the takeover started.
async fn lead_term(replica: &mut Replica, epoch: Epoch, taken: Taken, begun: Instant) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    let partition = replica.partition;
    // The leader may wait for records on dead nodes, which a recovery then does without.
    let end = tokio::select! {
        biased;
        caught_up = catch_up(replica, &taken.chain, taken.suffix, taken.tail) => caught_up.err().map(Err),
        () = until_recovered(&context, partition, epoch) => Some(Ok(())),
    };
    if let Some(end) = end {
        context.log.unregister(partition);
        return end;
    }
    replica.on_caught_up();
    let log = context.log.clone();
    let chains = context.chains.clone();
    let leadership = Leadership {
        epoch,
        begun,
        log: SegmentWriter::new(log, chains, taken.sequencer, taken.mailbox),
        first: taken.chain.first_lsn(),
    };
    let term = Term { context: &context, partition };
    let leader = Leader::new(&context, &mut replica.store, &mut replica.incoming, leadership);
    let step_down = leader.run().await;
    drop(term);
    let step_down = step_down?;
    tracing::info!(%partition, %epoch, ?step_down, "no longer leads");
    Ok(())
}

/// Calls [`end_term`] when it is dropped, because a leader can also be cancelled or panic.
struct Term<'a> {
    context: &'a Context,
    partition: PartitionId,
}

impl Drop for Term<'_> {
    fn drop(&mut self) {
        end_term(self.context, self.partition);
    }
}

/// Unregisters the log of a leader that has ended or was cancelled, and resets its status and metrics.
pub(super) fn end_term(context: &Context, partition: PartitionId) {
    context.log.unregister(partition);
    context.statuses.report(partition, |status| {
        status.role = PartitionRole::Follower;
        status.invoked = 0;
        status.log_copies = Default::default();
        status.rule_book_version = None;
        status.snapshot_lsn = Lsn::ZERO;
        status.snapshots = None;
        status.snapshot_bytes_set_aside = 0;
        status.load = PartitionLoad::default();
        status.backlogs = Arc::default();
        status.open_failures = Arc::default();
    });
    context.metrics.term_ended(partition);
}

/// Applies all records below `tail`. The takeover has already read the last ones, `suffix`, and the others are read
/// from the log servers. Fails if the log servers have lost records, so that a replica whose store contains them can
/// lead.
async fn catch_up(
    replica: &mut Replica,
    chain: &LogChain,
    suffix: Vec<Record>,
    tail: Lsn,
) -> Result<(), PartitionError> {
    let context = &replica.context;
    let partition = replica.partition;
    let store = &mut replica.store;
    check_history(store, chain)?;
    let mut applier = Applier::new(partition, context.partitions);
    let base = suffix.first().map_or(tail, Record::lsn);
    let bytes_max = context.options.read_bytes_max;
    let begun = abide_clock::now();
    let mut progress_at = begun;
    let mut precedence = Some(context.catch_ups.leader());
    let mut reads = context.catch_ups.reads();
    while store.applied().next() < base {
        precedence.take_if(|_| begun + PRECEDENCE_MAX <= abide_clock::now());
        let from = store.applied().next();
        let log = &context.log;
        let is_removed = |node| context.view().nodes.is_removed(node);
        let read = LogReader::read_chain(log, partition, chain, from, base, bytes_max, is_removed);
        match reads.read(read).await {
            Ok(None) => {}
            Ok(Some((found, memory))) => {
                applier.apply_found(context, store, found, memory).await?;
                progress_at = abide_clock::now();
            }
            Err(error @ ReadError::Lost { .. }) if progress_at + LOST_AFTER <= abide_clock::now() => {
                return Err(error.into());
            }
            Err(ReadError::Unreachable { lsn, .. } | ReadError::Lost { lsn, .. }) => {
                tracing::warn!(%partition, %lsn, "no reachable log server has a record; trying again");
                abide_clock::sleep(READ_AGAIN_AFTER).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    applier.apply(context, store, suffix).await?;
    // A store that is ahead of the log would skip the first records of this leader.
    PartitionError::check_sequence(store.applied(), tail)
}
