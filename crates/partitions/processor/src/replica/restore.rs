//! Fills a store from a snapshot: the latest intact one, or the backup that the cluster was restored from.

use abide_partition_store::{ExportError, Exported, PartitionStore};
use abide_probe::{self as probe, Probe};
use abide_snapshots::{Backups, PartitionSnapshots, Provenance, SnapshotRef};
use abide_state_machine::StoreError;
use abide_supervisor::may_block;
use abide_types::{Epoch, Lsn, PartitionId, error_chain};

use super::evidence::Requirement;
use super::progress;
use crate::error::PartitionError;
use crate::node::chain_store::superseded;
use crate::node::context::Context;
use crate::snapshots::{RestoreSource, SnapshotError, read_retained};

/// Bytes of rows that are loaded at a time.
const ROWS_BYTES: usize = 1 << 20;

/// The log whose records a snapshot contains.
#[derive(Debug, Clone, Copy)]
enum Log {
    /// The partition's own log.
    Own,
    /// The log of the cluster that was backed up. The partition's own log begins after it.
    BackedUp,
}

/// The initial state of a partition, if the cluster was restored from a backup and no recovery has done without it.
pub(super) fn origin(context: &Context, partition: PartitionId) -> Option<RestoreSource> {
    let origin = RestoreSource::of(&context.view(), partition)?;
    let chain = context.chains.subscribe(partition).borrow().clone();
    superseded(&chain, Epoch::default(), Lsn(origin.snapshot.lsn)).is_none().then_some(origin)
}

/// Whether any snapshot meets the requirement, judging by its LSN alone. No files are downloaded.
pub(super) async fn has_snapshot(context: &Context, requirement: &Requirement) -> bool {
    for wanted in [Provenance::Own, Provenance::Unproven] {
        for (_, snapshot, _) in sources(context, requirement.partition, wanted, &mut Vec::new()).await {
            if check_position(context, requirement, &snapshot).await.is_ok() {
                return true;
            }
        }
    }
    false
}

/// Checks the LSN of a snapshot before it is downloaded. Its history is stored only in its files, so the check for
/// discarded records is skipped here and done by [`restore`].
async fn check_position(context: &Context, requirement: &Requirement, snapshot: &SnapshotRef) -> Result<(), String> {
    requirement.check(context, Lsn(snapshot.lsn), Epoch(u64::MAX)).await
}

/// Fills the store from the first usable snapshot of the `wanted` provenance that meets the requirement. Returns
/// whether there was one, and adds the problems of the others to `failures`.
pub(super) async fn restore_latest(
    context: &Context,
    store: &mut PartitionStore,
    requirement: &Requirement,
    wanted: Provenance,
    failures: &mut Vec<String>,
) -> Result<bool, PartitionError> {
    let partition = store.partition();
    for (snapshots, snapshot, log) in sources(context, partition, wanted, failures).await {
        if let Err(reason) = check_position(context, requirement, &snapshot).await {
            failures.push(format!("cannot use the snapshot {}: {reason}", snapshot.folder));
            continue;
        }
        match restore(context, store, &snapshots, &snapshot, log).await {
            Ok(rows) => {
                metrics::counter!("abide_partition_restores_total").increment(1);
                probe::reached(Probe::RestoredFromSnapshot);
                let applied = Lsn(snapshot.lsn);
                tracing::info!(%partition, %applied, rows, snapshot = snapshot.folder, "partition store restored from a snapshot");
                return Ok(true);
            }
            Err(SnapshotError::Store(error)) => return Err(error.into()),
            Err(error) => {
                let reason = error_chain(&error);
                tracing::warn!(%partition, snapshot = snapshot.folder, error = reason, "cannot restore from this snapshot");
                failures.push(format!("{}: {reason}", snapshot.folder));
                may_block(|| store.abort_load())?;
            }
        }
    }
    Ok(false)
}

/// Returns the snapshots in the order in which to try them: the retained ones, newest first, and then the backup that
/// the cluster was restored from. Errors are added to `failures`.
async fn sources(
    context: &Context,
    partition: PartitionId,
    wanted: Provenance,
    failures: &mut Vec<String>,
) -> Vec<(PartitionSnapshots, SnapshotRef, Log)> {
    let mut sources = Vec::new();
    if wanted == Provenance::Unproven && !is_last_resort(context, partition) {
        return sources;
    }
    let repository = &context.snapshots;
    let view = context.view();
    if let Some(snapshots) = repository.snapshots_of(&view, partition) {
        let retained = read_retained(&snapshots, &view, partition).await;
        let retained = retained.map_err(|error| failures.push(format!("the latest snapshot: {}", error_chain(&error))));
        let retained = retained.unwrap_or_default().snapshots;
        // The download of a proven snapshot may have failed only for the moment.
        if wanted == Provenance::Unproven && retained.iter().any(|(_, provenance)| *provenance == Provenance::Own) {
            return sources;
        }
        for (snapshot, provenance) in retained.into_iter().rev() {
            let folder = &snapshot.folder;
            match provenance {
                _ if provenance == wanted => sources.push((snapshots.clone(), snapshot, Log::Own)),
                Provenance::Foreign | Provenance::Discarded if wanted == Provenance::Own => {
                    failures.push(format!("{folder} belongs to another history of this cluster"));
                }
                Provenance::Unproven | Provenance::Forgotten => {
                    failures.push(format!("{folder} has no evidence of its history"))
                }
                Provenance::Own | Provenance::Foreign | Provenance::Discarded => {}
            }
        }
    }
    if let Some(origin) = origin(context, partition).filter(|_| wanted == Provenance::Own) {
        match repository.destination(&origin.url) {
            Ok(destination) => {
                let snapshots = Backups::at(destination).shelf(&origin.cluster, partition);
                sources.push((snapshots, origin.snapshot, Log::BackedUp));
            }
            Err(error) => failures.push(format!("the backup: {}", error_chain(&error))),
        }
    }
    sources
}

/// Whether this replica may load a snapshot without evidence, if no other replica sends its state.
///
/// A replica that does not answer may only be starting. A follower therefore waits for its leader, and a leader waits
/// until it reaches a write quorum, without which the partition cannot serve anyway.
fn is_last_resort(context: &Context, partition: PartitionId) -> bool {
    let view = context.view();
    let peers = context.fabric.peers().borrow().clone();
    let (Some(cluster), Some(entry)) = (&view.cluster, view.partition_table.partitions.get(&partition)) else {
        return false;
    };
    let others = entry.replicas.iter().filter(|node| **node != context.node.node);
    let reached = others.filter(|node| peers.get(node).is_some_and(|peer| peer.connected)).count();
    entry.leader == Some(context.node) && entry.quorum(cluster.replication) <= 1 + reached
}

/// Fetches a snapshot, checks that it fits the partition's log and loads its rows. Returns their number.
async fn restore(
    context: &Context,
    store: &mut PartitionStore,
    snapshots: &PartitionSnapshots,
    snapshot: &SnapshotRef,
    log: Log,
) -> Result<usize, SnapshotError> {
    let partition = store.partition();
    let _permit = context.snapshots.transfer_permit().await;
    let bandwidth = &context.catch_ups.bandwidth;
    let fetched = context.snapshots.fetch(partition, snapshots, snapshot, bandwidth);
    let (metadata, staged) = fetched.await?;
    let unexpected = |found: String| ExportError::Unexpected {
        dir: staged.path().to_owned(),
        partition,
        expected: Lsn(snapshot.lsn),
        found,
    };
    if metadata.partitions != context.partitions {
        let count = metadata.partitions;
        return Err(unexpected(format!("they are of a cluster with {count} partitions")).into());
    }
    let mut exported = Exported::open(staged.path(), partition)?;
    let applied = exported.applied();
    if applied != Lsn(snapshot.lsn) {
        return Err(unexpected(format!("they end with record {applied}")).into());
    }
    let history = match log {
        Log::Own => exported.history(),
        Log::BackedUp => Epoch::default(),
    };
    let chain = context.chains.subscribe(partition).borrow().clone();
    if let Some(mark) = superseded(&chain, history, applied) {
        let at = mark.at;
        let found = format!("they contain record {at}, which the log was recovered without");
        return Err(unexpected(found).into());
    }
    load(context, store, &mut exported, history).await
}

async fn load(
    context: &Context,
    store: &mut PartitionStore,
    exported: &mut Exported,
    history: Epoch,
) -> Result<usize, SnapshotError> {
    may_block(|| store.begin_load()).map_err(SnapshotError::Store)?;
    let mut count = 0;
    loop {
        let rows = exported.next_rows(ROWS_BYTES)?;
        if rows.is_empty() {
            break;
        }
        check_room(context).map_err(SnapshotError::NoRoom)?;
        count += rows.len();
        let slices = rows.iter().map(|(key, value)| (&key[..], &value[..]));
        may_block(|| store.load(slices)).map_err(SnapshotError::Store)?;
        let bytes = rows.iter().map(|(key, value)| key.len() + value.len());
        progress::count_copied(context, store.partition(), bytes.sum());
        // Other partitions of the node share this thread.
        tokio::task::yield_now().await;
    }
    let finished = finish(store, exported.applied(), history).await;
    finished.map_err(SnapshotError::Store)?;
    Ok(count)
}

/// Fails if the disk is full while new rows are loaded. Continuing the copy would stop the node's log server as well.
pub(super) fn check_room(context: &Context) -> Result<(), String> {
    if (context.disk_full)() { Err("the disk has no room for it".to_owned()) } else { Ok(()) }
}

/// Completes a load, and lets its rows replace the former ones.
pub(super) async fn finish(store: &mut PartitionStore, applied: Lsn, history: Epoch) -> Result<(), StoreError> {
    may_block(|| store.finish_load(applied, history))?;
    install(store).await
}

/// Installs a complete replacement, if the store has one.
pub(super) async fn install(store: &mut PartitionStore) -> Result<(), StoreError> {
    while store.is_installing() {
        // The node can stop here, and continues after its next start.
        tokio::task::yield_now().await;
        may_block(|| store.install_some())?;
    }
    Ok(())
}
