//! Looks after the disk of a node: repairs damaged files, and frees the space of deleted rows.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use abide_log_server::LogServer;
use abide_node_status::state::Member;
use abide_partition_store::PartitionStores;
use tokio_util::sync::CancellationToken;

use crate::storage::spare_copies;

/// The time between two checks of the free space, and the shortest pause between two compactions.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a compaction is this many times as long as the compaction, so that a disk that stays full is not
/// rewritten all the time.
const PAUSE_FACTOR: u32 = 3;

/// Starts the thread that keeps [spare copies](spare_copies). It runs from before the join, which writes to the
/// metadata.
pub(crate) fn keep_spare_copies(node_dir: PathBuf, stop: &CancellationToken) {
    let stop = stop.clone();
    let work = move || spare_copies::follow(&node_dir, &stop);
    if let Err(error) = abide_supervisor::spawn_thread("spare-copies", work) {
        tracing::error!(%error, "cannot start the thread that keeps spare copies of the manifests");
    }
}

/// Starts the thread that frees the space of deleted rows, if the node has partition stores.
pub(crate) fn start(member: &Member, stop: &CancellationToken) {
    if let Some(stores) = member.stores.clone() {
        let server = member.log_server.as_ref().map(Arc::downgrade);
        let stop = stop.clone();
        // A thread of its own, because a stopping node waits for the blocking tasks of the runtime.
        let work = move || free_space(&server.unwrap_or_default(), &stores, &stop);
        if let Err(error) = abide_supervisor::spawn_thread("free-space", work) {
            tracing::error!(%error, "cannot start the thread that frees disk space; \
                run `abidectl storage compact` instead");
        }
    }
}

/// Compacts the partition stores while the disk is full, and otherwise where much was deleted. The log server frees
/// its own files.
fn free_space(server: &Weak<LogServer>, stores: &Weak<PartitionStores>, stop: &CancellationToken) {
    let mut next_compaction = Instant::now();
    while !stop.is_cancelled() {
        if let Some(stores) = stores.upgrade() {
            let server = server.upgrade();
            let room = || server.as_ref().map_or(u64::MAX, |server| server.room_for_deletions());
            // This also tells an idle log server that its disk has become full, or has space again.
            room();
            let is_full = server.as_ref().is_some_and(|server| server.is_full());
            stores.set_disk_full(is_full);
            let begun = Instant::now();
            if !is_full {
                stores.reclaim_deleted(&room, begun);
            } else if next_compaction <= begun {
                if let Err(needed) = stores.reclaim(&room) {
                    tracing::warn!(
                        needed,
                        room = room(),
                        "cannot compact all partitions on the full disk; free space by hand"
                    );
                    next_compaction = begun + 10 * CHECK_INTERVAL;
                }
                next_compaction = next_compaction.max(Instant::now() + PAUSE_FACTOR * begun.elapsed());
            }
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}
