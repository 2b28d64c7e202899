//! The task of one partition on this node, whether it leads or follows.
//!
//! The partition table decides which of the two it does (`assignment`). `follow` applies the log; `lead` takes it over and
//! runs [`crate::leader`]. `rebuild` and `restore` replace the content of a store that is damaged or too old. The store
//! belongs to this task in either role, so that it never has two writers. Start at [`run`].

mod apply;
mod assignment;
mod follow;
mod lead;
mod progress;
mod rebuild;
mod restore;
mod state;

use std::convert::Infallible;
use std::time::Duration;

use abide_metadata::Metadata;
use abide_partition_client::protocol::Response;
use abide_partition_store::{is_corruption, needs_reopening};
use abide_types::{Epoch, Lsn, PartitionId, error_chain};
use tokio_util::sync::CancellationToken;

use self::assignment::{Assignment, hand_over_leadership};
use self::follow::DISK_FULL_INTERVAL;
pub use self::progress::MAX_SETTLED_LAG_RECORDS;
pub(crate) use self::progress::has_caught_up;
use self::rebuild::{Cause, is_state_available, rebuild};
pub(crate) use self::state::Replica;
use crate::context::Context;
use crate::error::PartitionError;
use crate::status::PartitionRole;
use crate::store_writes;

/// When a node stops, stores with fewer unflushed records are not flushed: the next start replays them quickly, while
/// flushing many partitions takes seconds.
const REPLAYED_MAX: u64 = 200;
/// Pause before a partition starts again after a panic or a failure, which would probably recur at once.
const RESTART_AFTER: Duration = Duration::from_secs(5);
/// A store that was damaged more often is on a disk that should not be used.
const DAMAGES_MAX: u32 = 3;

/// Like [`run`], and returns whether the caller has to start the partition again. Meanwhile another replica leads. After a
/// panic or a failure, what is in memory may be inconsistent, but the store on disk contains only whole records.
pub(crate) async fn run_until_failure(replica: Replica) -> bool {
    let (context, metadata) = (replica.context.clone(), replica.metadata.clone());
    let (partition, stop) = (replica.partition, replica.stop.clone());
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

/// Reports a partition without an open store as stopped, and pauses. Returns whether it has to be started again.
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
    let (context, partition, stop) = (
        replica.context.clone(),
        replica.partition,
        replica.stop.clone(),
    );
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
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            never = restart_node(&context, reason), if reopens => match never {},
            () = abide_clock::sleep(RESTART_AFTER), if error.is_temporary() && !reopens => restarts = true,
            never = replica.incoming.refuse_all(&refusal) => match never {},
        }
    }
    let store = &mut replica.store;
    let unflushed = store.durable_applied().until(store.applied());
    if !restarts
        && REPLAYED_MAX < unflushed
        && let Err(error) = store_writes::flush(store)
    {
        tracing::error!(%partition, error = %error_chain(&error), "cannot flush the partition store");
    }
    // The store waits for its last spill, which can be queued behind others.
    store_writes::may_block(|| drop(replica));
    restarts
}

/// Ends the node because its stores must be opened again, as soon as its disk has room for that.
async fn restart_node(context: &Context, reason: String) -> Infallible {
    while (context.disk_full)() {
        abide_clock::sleep(DISK_FULL_INTERVAL).await;
    }
    (context.fatal)(reason);
    std::future::pending().await
}

/// Leads or follows as the partition table says, and rebuilds the store when that repairs a failure.
async fn serve(replica: &mut Replica) -> Result<(), PartitionError> {
    let (context, partition) = (replica.context.clone(), replica.partition);
    let mut led = Epoch::default();
    begin_from_backup(replica).await?;
    loop {
        let end = match Assignment::of(&context, partition) {
            Some(assignment)
                if assignment.leader == Some(context.node) && led < assignment.epoch =>
            {
                led = assignment.epoch;
                lead::lead(replica, &assignment).await
            }
            assignment => follow::follow(replica, assignment, led).await,
        };
        if let Err(error) = end {
            match Cause::of(&error) {
                Some(cause) => recover(replica, &cause).await?,
                None => return Err(error),
            }
        }
    }
}

/// Fills an empty store before the partition follows or leads, if the cluster was restored from a backup.
async fn begin_from_backup(replica: &mut Replica) -> Result<(), PartitionError> {
    let Some(origin) = restore::origin(&replica.context, replica.partition) else {
        return Ok(());
    };
    if replica.store.applied() >= Lsn(origin.snapshot.lsn) {
        return Ok(());
    }
    let cause = Cause::Trimmed {
        first: Lsn(origin.snapshot.lsn).next(),
    };
    let reason = format!("restoring the backup in {}", origin.url);
    rebuild_store(replica, &cause, reason).await
}

/// Repairs a failure by rebuilding the store, while another replica leads.
async fn recover(replica: &mut Replica, cause: &Cause) -> Result<(), PartitionError> {
    let partition = replica.partition;
    if let Cause::LogLost { first } = cause
        && !wait_for_state(replica, *first).await
    {
        return Ok(());
    }
    if let Cause::Damaged(_) = cause {
        replica.damages += 1;
        if DAMAGES_MAX < replica.damages {
            return Err(PartitionError::DamagedAgain(DAMAGES_MAX));
        }
        tracing::error!(%partition, reason = %cause, "the partition store is damaged; rebuilding it");
    } else {
        tracing::warn!(%partition, reason = %cause, "rebuilding the partition store");
    }
    hand_over_leadership(&replica.context, &replica.metadata, partition).await;
    let rebuilt = rebuild_store(replica, cause, format!("being rebuilt: {cause}")).await;
    if let Err(PartitionError::Store(error)) = &rebuilt
        && is_corruption(error)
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

/// Returns whether another replica has the state that the lost records led to. If none has it, the rows of this replica
/// are the best that is left, so they must not be cleared. Then this returns after a pause.
async fn wait_for_state(replica: &mut Replica, first: Lsn) -> bool {
    let (context, partition) = (replica.context.clone(), replica.partition);
    let asked = async {
        let is_available = is_state_available(&context, partition, first).await;
        if !is_available {
            tracing::warn!(%partition, "all copies of the next record are lost, and no other replica has applied it; trying again in {RESTART_AFTER:?}");
            abide_clock::sleep(RESTART_AFTER).await;
        }
        is_available
    };
    tokio::select! {
        is_available = asked => is_available,
        never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
    }
}

/// Rebuilds the store and refuses requests meanwhile. `reason` is shown to operators.
async fn rebuild_store(
    replica: &mut Replica,
    cause: &Cause,
    reason: String,
) -> Result<(), PartitionError> {
    let context = replica.context.clone();
    context.statuses.report(replica.partition, |status| {
        status.role = PartitionRole::Rebuilding;
        status.applied = Lsn::ZERO;
        status.durable = Lsn::ZERO;
        status.stopped = Some(reason);
    });
    tokio::select! {
        rebuilt = rebuild(&context, &mut replica.store, cause) => rebuilt?,
        never = replica.incoming.refuse_all(&Response::NotLeader) => match never {},
    }
    let applied = replica.store.applied();
    context.statuses.report(replica.partition, |status| {
        status.role = PartitionRole::Follower;
        status.applied = applied;
        status.stopped = None;
        status.restore_failure = None;
    });
    Ok(())
}
