//! The task of one partition on this node, whether it leads or follows.
//!
//! The partition table decides whether the replica leads or follows (`assignment`). `follow` applies the log; `lead`
//! takes it over and runs [`crate::leader`]. The store belongs to this task in either role, so that it never has two
//! writers.
//!
//! `rebuild` and `restore` replace the content of a store that is damaged or too old, and `repair` decides when.
//! Without any intact copy, an operator can order a `salvage`. Start at [`run`].

mod apply;
mod assignment;
mod evidence;
mod follow;
mod lead;
mod progress;
mod rebuild;
mod repair;
mod restore;
mod salvage;
mod state;

use std::convert::Infallible;
use std::time::Duration;

use abide_clock::Instant;
use abide_metadata::Metadata;
use abide_partition_client::protocol::Response;
use abide_partition_store::{PartitionStore, is_damaged_copy, needs_reopening};
use abide_rpc::proto::snapshots::SalvageReply;
use abide_supervisor::may_block;
use abide_types::{Epoch, Lsn, PartitionId, error_chain};
use prost::Message as _;
use tokio_util::sync::CancellationToken;

use self::assignment::{Assignment, hand_over_leadership};
use self::evidence::Effects;
use self::follow::DISK_FULL_INTERVAL;
pub use self::progress::MAX_SETTLED_LAG_RECORDS;
pub(crate) use self::progress::{has_caught_up, has_complete_copy};
use self::rebuild::{Cause, is_state_available, rebuild, until_recovered};
use self::repair::Repair;
pub(crate) use self::state::Replica;
use crate::error::PartitionError;
use crate::node::context::Context;
use crate::node::salvage_requests::SalvageRequest;
use crate::reporting::status::PartitionRole;
use crate::store_writes;

/// Pause before a partition starts again after a panic or a failure, which would probably recur at once.
const RESTART_AFTER: Duration = Duration::from_secs(5);

/// Calls [`run`] and catches its panics. Returns `true` if the caller has to start the partition again; another replica
/// leads meanwhile.
///
/// After a panic or a failure, the state in memory may be inconsistent. A restart is safe, because the store on disk
/// contains only whole records.
pub(crate) async fn run_until_failure(replica: Replica) -> bool {
    let context = replica.context.clone();
    let metadata = replica.metadata.clone();
    let partition = replica.partition;
    let stop = replica.stop.clone();
    let running = abide_supervisor::monitor(format!("partition {partition}"), run(replica));
    match abide_supervisor::catch(running).await {
        Ok(restarts) => restarts,
        Err(panic) => {
            context.log.unregister(partition);
            let reason = format!("panicked {}", panic.description);
            wait_for_restart(&context, &metadata, partition, reason, &stop).await
        }
    }
}

/// Reports a partition that has no open store as stopped, and waits for [`RESTART_AFTER`]. Returns `true` if it has to
/// be started again, and `false` if `stop` was cancelled meanwhile.
pub(crate) async fn wait_for_restart(
    context: &Context,
    metadata: &Metadata,
    partition: PartitionId,
    reason: String,
    stop: &CancellationToken,
) -> bool {
    tracing::error!(%partition, reason, "the partition stopped; starting it again in {RESTART_AFTER:?}");
    let paused = async {
        step_down(context, metadata, partition, reason).await;
        abide_clock::sleep(RESTART_AFTER).await;
    };
    stop.run_until_cancelled(paused).await.is_some()
}

/// Reports a partition as stopped, and lets another replica lead.
async fn step_down(context: &Context, metadata: &Metadata, partition: PartitionId, reason: String) {
    context.metrics.stopped(partition);
    context.statuses.report(partition, |status| {
        status.role = PartitionRole::Stopped;
        status.stopped = Some(reason);
    });
    hand_over_leadership(context, metadata, partition).await;
}

/// Runs until the node stops or the partition is no longer placed here. A failure stops this partition only. Returns
/// whether it has to be started again.
async fn run(mut replica: Replica) -> bool {
    let context = replica.context.clone();
    let partition = replica.partition;
    let stop = replica.stop.clone();
    let end = tokio::select! {
        () = stop.cancelled() => Ok(()),
        end = serve(&mut replica) => end,
    };
    let mut restarts = false;
    if let Err(error) = end {
        let reason = error_chain(&error);
        tracing::error!(%partition, reason, "the partition stopped; other partitions continue");
        step_down(&context, &replica.metadata, partition, reason.clone()).await;
        let reopens = error.of_store().is_some_and(needs_reopening) || replica.store.is_read_only();
        let refusal = Response::Stopped(reason.clone());
        let epoch = context.chains.subscribe(partition).borrow().epoch();
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            never = restart_node(&context, reason), if reopens => match never {},
            () = abide_clock::sleep(RESTART_AFTER), if error.is_temporary() && !reopens => restarts = true,
            () = until_recovered(&context, partition, epoch), if !reopens => restarts = true,
            never = replica.incoming.refuse_all(&refusal) => match never {},
        }
    }
    let store = &mut replica.store;
    // Even a few records are flushed, because they would add up over several restarts.
    if !restarts
        && store.durable_applied() < store.applied()
        && let Err(error) = store_writes::flush(store)
    {
        tracing::error!(%partition, error = %error_chain(&error), "cannot flush the partition store");
    }
    // Dropping the store blocks until its last spill ends, which can be queued behind those of other partitions.
    may_block(|| drop(replica));
    restarts
}

/// Ends the node so that its stores are opened again at the next start. First waits until the disk is no longer full.
async fn restart_node(context: &Context, reason: String) -> Infallible {
    while (context.disk_full)() {
        abide_clock::sleep(DISK_FULL_INTERVAL).await;
    }
    (context.fatal)(reason);
    std::future::pending().await
}

/// Calls [`serve_store`], and calls it again if the disk has damaged a new copy of the store.
async fn serve(replica: &mut Replica) -> Result<(), PartitionError> {
    let mut repair = Repair::new(replica.context.clone(), &replica.store);
    let mut led = Epoch::default();
    loop {
        let reason = match serve_store(replica, &mut repair, &mut led).await {
            Err(PartitionError::Store(error)) if is_damaged_copy(&error) => error_chain(&error),
            end => return end,
        };
        tracing::warn!(partition = %replica.partition, reason, "the new copy of the partition store is damaged");
        may_block(|| replica.store.abort_load())?;
        repair.count_damaged_copy()?;
        report_running(replica);
    }
}

/// Leads or follows as the partition table says, and rebuilds the store when that repairs a failure. For `led`, see
/// [`work`].
async fn serve_store(replica: &mut Replica, repair: &mut Repair, led: &mut Epoch) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    let partition = replica.partition;
    finish_replacement(replica).await?;
    begin_from_backup(replica).await?;
    let reader = replica.store.reader();
    let effects = || Effects::of(&reader);
    let mut salvages = context.inbox.salvages.subscribe(partition);
    let mut halt = Halt::of_store(&replica.store);
    loop {
        let event = tokio::select! {
            biased;
            end = work(replica, led, halt.as_ref()) => Interruption::Ended(end),
            damage = repair.wait_for_source(effects) => Interruption::Repairable(damage),
            Some(request) = salvages.recv() => Interruption::Salvage(request),
        };
        match event {
            Interruption::Ended(Ok(())) => halt = None,
            Interruption::Ended(Err(error)) => match Cause::of(&error) {
                Some(Cause::Damaged(reason)) => {
                    may_block(|| replica.store.discard_partial_record())?;
                    // If applying a record has failed, the replica halts until it is repaired, because no record can be
                    // skipped. If only a read of the leader has failed, the replica resumes after a pause, because that
                    // may not recur.
                    let is_read = !matches!(error, PartitionError::Apply(_));
                    let until = is_read.then(|| abide_clock::now() + repair.next_resumption());
                    halt = Some(Halt { reason, until });
                }
                Some(cause) => _ = recover(replica, &cause).await?,
                None => return Err(error),
            },
            Interruption::Repairable(damage) => {
                lead::end_term(&context, partition);
                repair.begin()?;
                if recover(replica, &Cause::Damaged(damage)).await? {
                    repair.succeeded();
                    halt = None;
                } else {
                    repair.failed();
                }
            }
            Interruption::Salvage(request) => {
                lead::end_term(&context, partition);
                if salvage_on_request(replica, request).await? {
                    repair.succeeded();
                    halt = None;
                }
            }
        }
    }
}

/// What interrupts a replica.
enum Interruption {
    /// The role of the replica has changed, its halt is over, or it has failed.
    Ended(Result<(), PartitionError>),
    /// The store has this damage, and an intact copy is available.
    Repairable(String),
    /// An operator has requested a salvage of the store.
    Salvage(SalvageRequest),
}

/// A period in which a replica with a damaged store neither leads nor follows.
struct Halt {
    reason: String,
    /// When the replica resumes. `None` if it can continue only after its store is replaced.
    until: Option<Instant>,
}

impl Halt {
    /// Returns an unlimited halt if the store has lost its applied LSN. Such a replica would apply records twice or
    /// skip some.
    fn of_store(store: &PartitionStore) -> Option<Self> {
        let reason = store.health().damage().filter(|_| store.is_position_lost())?;
        Some(Self { reason, until: None })
    }
}

/// Leads, follows or halts, until that has to change. `led` is the last epoch in which this node led or tried to.
async fn work(replica: &mut Replica, led: &mut Epoch, halt: Option<&Halt>) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    let partition = replica.partition;
    if let Some(Halt { reason, until }) = halt {
        let reason = format!("the partition store is damaged: {reason}");
        let halted = async {
            step_down(&context, &replica.metadata, partition, reason.clone()).await;
            match until {
                Some(until) => abide_clock::sleep_until(*until).await,
                None => std::future::pending().await,
            }
        };
        let refusal = Response::Stopped(reason.clone());
        tokio::select! {
            biased;
            () = halted => report_running(replica),
            never = replica.incoming.refuse_all(&refusal) => match never {},
        }
        return Ok(());
    }
    match Assignment::of(&context, partition) {
        Some(assignment) if assignment.leader == Some(context.node) && *led < assignment.epoch => {
            *led = assignment.epoch;
            lead::lead(replica, &assignment).await
        }
        assignment => follow::follow(replica, assignment, *led).await,
    }
}

/// Answers an operator's request for a salvage. Returns whether the store was replaced.
async fn salvage_on_request(
    replica: &mut Replica,
    SalvageRequest { is_dry_run, reply }: SalvageRequest,
) -> Result<bool, PartitionError> {
    let Some(damage) = replica.store.health().damage() else {
        reply.refuse("no damage is known");
        return Ok(false);
    };
    // An intact copy is better, and may have appeared since the last search.
    if recover(replica, &Cause::Damaged(damage)).await? {
        let repaired = SalvageReply { is_repaired: true, ..SalvageReply::default() };
        reply.send(repaired.encode_to_vec().into());
        return Ok(true);
    }
    report_rebuilding(replica, "being salvaged".to_owned());
    let salvaged = tokio::select! {
        biased;
        salvaged = salvage::salvage(&replica.context, &mut replica.store, is_dry_run) => salvaged?,
        never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
    };
    report_running(replica);
    let is_replaced = salvaged.is_ok() && !is_dry_run;
    match salvaged {
        Ok(salvaged) => reply.send(salvaged.encode_to_vec().into()),
        Err(reason) => reply.refuse(reason),
    }
    Ok(is_replaced)
}

/// Continues a replacement of the store that a stop or a crash has interrupted.
async fn finish_replacement(replica: &mut Replica) -> Result<(), PartitionError> {
    if replica.store.is_installing() {
        report_rebuilding(replica, "continuing an interrupted rebuild".to_owned());
        tokio::select! {
            biased;
            installed = restore::install(&mut replica.store) => installed?,
            never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
        }
        report_running(replica);
    }
    Ok(())
}

/// Fills an empty store before the partition follows or leads, if the cluster was restored from a backup.
async fn begin_from_backup(replica: &mut Replica) -> Result<(), PartitionError> {
    let Some(origin) = restore::origin(&replica.context, replica.partition) else {
        return Ok(());
    };
    if replica.store.applied() >= Lsn(origin.snapshot.lsn) || replica.store.is_position_lost() {
        return Ok(());
    }
    let cause = Cause::Trimmed { first: Lsn(origin.snapshot.lsn).next() };
    let reason = format!("restoring the backup in {}", origin.url);
    rebuild_store(replica, &cause, reason).await.map(drop)
}

/// Repairs a failure by rebuilding the store, while another replica leads. Returns whether the store was replaced.
async fn recover(replica: &mut Replica, cause: &Cause) -> Result<bool, PartitionError> {
    let partition = replica.partition;
    if let Cause::LogLost { first } = cause
        && !wait_for_state(replica, *first).await
    {
        return Ok(false);
    }
    tracing::warn!(%partition, reason = %cause, "rebuilding the partition store");
    hand_over_leadership(&replica.context, &replica.metadata, partition).await;
    if let Cause::Superseded { .. } = cause {
        set_aside(&mut replica.store)?;
    }
    let rebuilt = rebuild_store(replica, cause, format!("being rebuilt: {cause}")).await;
    if let Err(PartitionError::Store(error)) = &rebuilt
        && replica.store.is_stopped_by_damage()
    {
        // RocksDB has stopped all writes of all partitions. Only a new process with new files can continue.
        let reason = error_chain(error);
        if let Err(error) = replica.store.condemn_all(&reason) {
            tracing::error!(%partition, error = %error_chain(&error), "cannot mark the stores as damaged for the next start");
        }
        (replica.context.fatal)(reason);
    }
    rebuilt
}

/// Moves the rows of a store that is ahead of a recovered log out of the database. They can be the last trace of
/// acknowledged calls.
fn set_aside(store: &mut PartitionStore) -> Result<(), PartitionError> {
    let folder = may_block(|| store.set_aside()).map_err(|error| PartitionError::SetAside(Box::new(error)))?;
    tracing::warn!(partition = %store.partition(), folder, "set a store aside, because it is ahead of the recovered log");
    Ok(may_block(|| store.begin_empty())?)
}

/// Handles the loss of the log's records before `first`. Returns `true` if another replica has applied them and can
/// send its state.
///
/// Otherwise returns `false` after a pause. The rows of this replica must then stay: they are the best state that is
/// left, and a recovery of the log needs their position.
async fn wait_for_state(replica: &mut Replica, first: Lsn) -> bool {
    let context = replica.context.clone();
    let partition = replica.partition;
    let asked = async {
        let is_available = is_state_available(&context, partition, first).await;
        if !is_available {
            tracing::warn!(%partition, "all copies of the next record are lost, and no other replica has applied it; \
                trying again in {RESTART_AFTER:?}");
            abide_clock::sleep(RESTART_AFTER).await;
        }
        is_available
    };
    tokio::select! {
        is_available = asked => is_available,
        never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
    }
}

/// Rebuilds the store and refuses requests meanwhile. Returns whether it was replaced. `reason` is shown to operators.
async fn rebuild_store(replica: &mut Replica, cause: &Cause, reason: String) -> Result<bool, PartitionError> {
    let context = replica.context.clone();
    report_rebuilding(replica, reason);
    let is_replaced = tokio::select! {
        rebuilt = rebuild(&context, &mut replica.store, cause) => rebuilt?,
        never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
    };
    report_running(replica);
    Ok(is_replaced)
}

fn report_rebuilding(replica: &Replica, reason: String) {
    replica.context.statuses.report(replica.partition, |status| {
        status.role = PartitionRole::Rebuilding;
        status.applied = Lsn::ZERO;
        status.durable = Lsn::ZERO;
        status.stopped = Some(reason);
    });
}

fn report_running(replica: &Replica) {
    let applied = replica.store.applied();
    replica.context.metrics.resumed(replica.partition);
    replica.context.statuses.report(replica.partition, |status| {
        status.role = PartitionRole::Follower;
        status.applied = applied;
        status.stopped = None;
        status.restore_failure = None;
    });
}

#[cfg(test)]
mod tests;
