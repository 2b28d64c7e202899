//! Bounds the bytes of Raft's log.
//!
//! Openraft counts only entries, but each change of a document stores the whole document. For example, the 6,000 entries
//! that it keeps would be 24 GB with a schema of 4 MB. Start at [`run`].

use std::io;
use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;

use super::core::{Core, Raft};
use super::storage::{Database, LogStore, State};

/// Creates a snapshot after each `snapshot_every_bytes` of transactions, and purges the log up to the snapshot before.
/// The entries between the two remain for followers that lag slightly.
pub(super) async fn run(core: Arc<Core>, raft: Raft) {
    let mut untrimmed = core.shared.untrimmed_bytes.subscribe();
    while untrimmed.wait_for(|bytes| *bytes >= core.options.snapshot_every_bytes).await.is_ok() {
        core.shared.untrimmed_bytes.send_replace(0);
        // Raft purges only what its last snapshot includes.
        let applied = core.shared.read(State::applied_index);
        let purged = raft.trigger().purge_log(applied).await;
        if purged.is_err() || raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

/// Checks the log before Raft starts, and purges all but `bytes_kept` of the entries that `state` includes. Raft then
/// creates a snapshot of that state.
pub(super) async fn check_and_trim(database: &Arc<Database>, state: &State, bytes_kept: usize) -> io::Result<()> {
    let mut log = LogStore::new(Arc::clone(database));
    let Some(last_purged) = log.check(state.applied, bytes_kept)? else {
        return Ok(());
    };
    log.purge(last_purged).await?;
    // RocksDB frees the space only in a compaction, which the few writes of this database may not cause for months. A
    // simulation stays on one thread, so that it is deterministic.
    if !abide_clock::simulated::is_active() {
        let database = Arc::clone(database);
        tokio::task::spawn_blocking(move || database.compact());
    }
    Ok(())
}
