//! Applies the log as a follower, until the partition table changes.
//!
//! A follower reads the log every [`FOLLOW_INTERVAL`] and applies the new records in one batch. It reports its progress
//! to the leader and refuses requests. A learner is a follower that reads all records from other nodes; see
//! [`learner`]. Start at [`follow`].

mod learner;

use std::pin::pin;
use std::time::Duration;

use abide_clock::Instant;
use abide_log::{Found, LogChain, LogReader, ReadError};
use abide_memory::Reservation;
use abide_partition_client::protocol::Response;
use abide_types::{Epoch, Lsn, PartitionId};
use tokio::sync::SemaphorePermit;

use self::learner::Learner;
use super::apply::{Applier, READ_AGAIN_AFTER, TURN_BYTES, check_history};
use super::assignment::{Assignment, request_epoch};
use super::progress;
use super::state::Replica;
use crate::error::PartitionError;
use crate::log_trim::abandoned_end;
use crate::node::catch_ups::LogReads;
use crate::node::context::Context;
use crate::reporting::status::PartitionRole;
use crate::store_writes;

/// How often a follower reads the log, unless it is behind. The delay only makes its store slightly stale, because a
/// follower catches up before it leads.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(40);
/// A follower that is behind pauses only to let other tasks run.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(1);
/// How often a follower reports its progress while records arrive, and for [`BUSY_FOR`] afterwards, in which it may
/// flush them. Frequent reports let the leader trim these records soon.
const BUSY_PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_FOR: Duration = Duration::from_secs(6);
/// How often a replica checks whether a full disk has room again.
pub(super) const DISK_FULL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node that failed to lead requests another epoch.
const EPOCH_REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// Applies the log until the assignment changes. `led` is the last epoch in which this node led or tried to.
pub(super) async fn follow(
    replica: &mut Replica,
    assignment: Option<Assignment>,
    led: Epoch,
) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    let partition = replica.partition;
    let is_learner = |assignment: &&Assignment| !assignment.replicas.contains(&context.node.node);
    let Some(learning) = assignment.as_ref().filter(is_learner).cloned() else {
        return apply_log(replica, assignment, led, None).await;
    };
    let learner = Learner::default();
    let end = tokio::select! {
        biased;
        never = learner.watch_voters(&context, partition, &learning) => match never {},
        end = apply_log(replica, assignment, led, Some(&learner)) => end,
    };
    context.statuses.report(partition, |status| status.learner = None);
    end
}

async fn apply_log(
    replica: &mut Replica,
    assignment: Option<Assignment>,
    led: Epoch,
    learner: Option<&Learner>,
) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    let partition = replica.partition;
    let epoch = assignment.as_ref().map(|assignment| assignment.epoch);
    context.statuses.report(partition, |status| {
        status.role = PartitionRole::Follower;
        status.epoch = epoch.unwrap_or_default();
    });
    let chains = context.chains.subscribe(partition);
    let mut newest = chains.clone();
    let mut views = context.views.clone();
    let nodes = views.clone();
    let mut reader = LogReader::new(context.log.clone(), partition, chains)
        .without_removed(move |node| nodes.borrow().nodes.is_removed(node));
    let mut schedule = Schedule::new(&context, assignment.as_ref(), led);
    let mut reads = context.catch_ups.reads();
    let mut read_after = abide_clock::now();
    let mut applier = Applier::new(partition, context.partitions);
    loop {
        let applied = replica.store.applied();
        let durable = replica.store.durable_applied();
        context.statuses.report(partition, |status| {
            status.applied = applied;
            status.durable = durable;
        });
        views.mark_unchanged();
        if Assignment::of(&context, partition) != assignment {
            return Ok(());
        }
        let chain = newest.borrow_and_update().clone();
        check_history(&mut replica.store, &chain)?;
        reader.prefer(learner.and_then(Learner::source));
        let keeps_place = reads.needs_memory();
        let mut reading = pin!(read(&context, &mut reader, &mut reads, applied.next(), read_after));
        let found = loop {
            tokio::select! {
                biased;
                // An error means that the metadata client or the chain store has ended: the node stops.
                changed = views.changed() => if changed.is_err() {
                    replica.stop.cancelled().await;
                },
                never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
                changed = newest.changed() => if changed.is_err() {
                    replica.stop.cancelled().await;
                },
                found = &mut reading => break found,
                () = abide_clock::sleep_until(schedule.next()) => {
                    schedule.run_due(replica, assignment.as_ref(), led).await?;
                    // A new read would wait for memory behind all other replicas, and might never get enough time.
                    if keeps_place {
                        continue;
                    }
                }
            }
            break Ok(None);
        };
        match found {
            Ok(Some((found, memory, _permit))) => {
                // The log may have been recovered without these records while they were read.
                let chain = newest.borrow().clone();
                if !check_history(&mut replica.store, &chain)? {
                    let is_behind = is_behind(&context, &chain, &found);
                    let paid_at = spend_bandwidth(&context, partition, &found, learner);
                    applier.apply_found(&context, &mut replica.store, found, memory).await?;
                    if !is_behind {
                        replica.on_caught_up();
                        store_writes::maintain(&mut replica.store).await?;
                    }
                    let pause = if is_behind { CATCH_UP_PAUSE } else { FOLLOW_INTERVAL };
                    let now = abide_clock::now();
                    read_after = paid_at.max(now + pause);
                    schedule.on_records(now);
                }
            }
            Ok(None) => {}
            Err(ReadError::Gone { .. }) => replica.stop.cancelled().await,
            Err(ReadError::Unreachable { .. }) => read_after = abide_clock::now() + READ_AGAIN_AFTER,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Whether more records probably follow those of a read: it was large, or its segment is closed. A read never continues
/// in the next segment, and each takeover adds one.
fn is_behind(context: &Context, chain: &LogChain, found: &Found) -> bool {
    let segment = found.records.last().and_then(|record| chain.segment_at(record.lsn()));
    let is_closed = segment.is_some_and(|segment| segment.end().is_some());
    is_closed || found.weight() >= context.options.read_bytes_max / 2
}

/// Charges records that came from other nodes to the node's bandwidth for copies, except for those that are new to a
/// learner. Returns the time at which the bandwidth allows the next read.
fn spend_bandwidth(context: &Context, partition: PartitionId, found: &Found, learner: Option<&Learner>) -> Instant {
    let now = abide_clock::now();
    if !found.borrowed || learner.is_some_and(|learner| learner.are_new(&found.records)) {
        return now;
    }
    let bytes = found.weight();
    progress::count_copied(context, partition, bytes);
    context.catch_ups.bandwidth.spend(bytes as u64, now)
}

/// Reads the next records. Waits for their memory if one is large, and for a permit to apply them if they are many.
/// After `None`, the caller reads again.
async fn read<'a>(
    context: &'a Context,
    reader: &mut LogReader,
    reads: &mut LogReads,
    from: Lsn,
    read_after: Instant,
) -> Result<Option<(Found, Reservation, Option<SemaphorePermit<'a>>)>, ReadError> {
    abide_clock::sleep_until(read_after).await;
    // Applying records needs disk space as well, so wait while the disk is full. The log keeps the records meanwhile.
    while (context.disk_full)() {
        abide_clock::sleep(DISK_FULL_INTERVAL).await;
    }
    let Some((found, memory)) = reads.read(reader.read(from, context.options.read_bytes_max)).await? else {
        return Ok(None);
    };
    // The permit waits for leaders, so a follower must not hold memory meanwhile that a leader may need.
    let is_many = memory.bytes() == 0 && found.weight() > TURN_BYTES;
    Ok(Some((found, memory, if is_many { context.catch_ups.follower().await } else { None })))
}

/// The times of a follower's periodic work: maintaining the store, reporting progress and requesting an epoch.
struct Schedule {
    progress_at: Instant,
    busy_until: Instant,
    /// When to request a new epoch. Set if the table still names this node as leader, in an epoch that it has already
    /// used.
    request_epoch_at: Option<Instant>,
}

impl Schedule {
    fn new(context: &Context, assignment: Option<&Assignment>, led: Epoch) -> Self {
        let now = abide_clock::now();
        let has_failed_to_lead =
            assignment.is_some_and(|assignment| assignment.leader == Some(context.node) && assignment.epoch == led);
        Self {
            progress_at: now + context.options.progress_interval,
            busy_until: now,
            request_epoch_at: has_failed_to_lead.then(|| now + EPOCH_REQUEST_INTERVAL),
        }
    }

    fn next(&self) -> Instant {
        self.request_epoch_at.map_or(self.progress_at, |at| at.min(self.progress_at))
    }

    fn on_records(&mut self, now: Instant) {
        self.busy_until = now + BUSY_FOR;
        self.progress_at = self.progress_at.min(now + BUSY_PROGRESS_INTERVAL);
    }

    async fn run_due(
        &mut self,
        replica: &mut Replica,
        assignment: Option<&Assignment>,
        led: Epoch,
    ) -> Result<(), PartitionError> {
        let context = &replica.context;
        let partition = replica.partition;
        let now = abide_clock::now();
        if self.request_epoch_at.is_some_and(|at| at <= now) {
            request_epoch(context, &replica.metadata, partition, led, |_| ()).await;
            self.request_epoch_at = Some(now + EPOCH_REQUEST_INTERVAL);
        }
        if self.progress_at <= now {
            let interval = context.options.progress_interval;
            self.progress_at =
                if now < self.busy_until { now + interval.min(BUSY_PROGRESS_INTERVAL) } else { now + interval };
            store_writes::maintain(&mut replica.store).await?;
            // The leader trims records on nodes that left the replica set as soon as they are durable everywhere.
            let abandoned = abandoned_end(&context.view(), partition);
            if abandoned.is_some_and(|end| replica.store.durable_applied().next() < end) {
                store_writes::flush(&mut replica.store)?;
            }
            progress::report(context, &replica.store, assignment);
        }
        Ok(())
    }
}
