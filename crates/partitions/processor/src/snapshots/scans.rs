//! Reads the rows of an export before it becomes a snapshot or a backup.
//!
//! The checksums of a repository protect a file only after its upload. A file that the leader's disk has damaged
//! earlier would pass every verification. Snapshots and backups with that file would then replace the ones that can be
//! restored.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_partition_store::{Export, ExportError, Exported};
use abide_supervisor::may_block;
use abide_types::PartitionId;
use parking_lot::Mutex;

/// Bytes of rows that are read at a time.
const ROWS_BYTES: usize = 4 << 20;
/// A partition whose scan takes at most this time is scanned before every backup.
const SHORT_SCAN: Duration = Duration::from_secs(1);
/// After a scan longer than [`SHORT_SCAN`], the next one waits for this multiple of the excess time. For example, a
/// scan of 4 seconds is not repeated for 300 seconds. This limits the load of frequent, large backups.
const PAUSE_FACTOR: u32 = 100;

/// For each partition, the time until which backups skip the scan of all rows.
#[derive(Default)]
pub(super) struct ExportChecks(Mutex<BTreeMap<PartitionId, Instant>>);

/// Fails if the rows of an export cannot be restored. Normally this checks only the files that are new since the last
/// export. If damage is found or already known, it reads all rows.
pub(super) async fn check_files(partition: PartitionId, export: &Export) -> Result<(), ExportError> {
    if may_block(|| export.is_intact()) { Ok(()) } else { read_rows(partition, export).await.map(drop) }
}

/// Reads all rows as a restore does. Returns the number of reads.
async fn read_rows(partition: PartitionId, export: &Export) -> Result<usize, ExportError> {
    let mut exported = may_block(|| Exported::open(&export.dir, partition))?;
    let mut reads = 0;
    while !may_block(|| exported.next_rows(ROWS_BYTES))?.is_empty() {
        reads += 1;
        // Lets the task be cancelled.
        tokio::task::yield_now().await;
    }
    Ok(reads)
}

impl ExportChecks {
    /// Checks an export for a backup by reading all rows. If the partition is large and was read recently, this only
    /// calls [`check_files`].
    pub(super) async fn scan(&self, partition: PartitionId, export: &Export) -> Result<(), ExportError> {
        let begun = now();
        if self.0.lock().get(&partition).is_some_and(|at| begun < *at) {
            return check_files(partition, export).await;
        }
        // A busy machine can be slow with a small partition too, and must still check it.
        if read_rows(partition, export).await? <= 1 {
            return Ok(());
        }
        let pause = (now() - begun).saturating_sub(SHORT_SCAN) * PAUSE_FACTOR;
        self.0.lock().insert(partition, now() + pause);
        Ok(())
    }
}
