//! Counts the invocations and schedules with secret headers in a backup, for the plan of a restore that loses them.
//!
//! The count reads the partitions, so that creating a backup costs nothing more, and older backups have one too. Start
//! at [`count_secret_headers`].

use std::collections::BTreeSet;

use abide_encryption::SecretHeaders;
use abide_pacing::Bandwidth;
use abide_partition_store::Exported;
use abide_rpc::proto::snapshots::SecretHeaderCounts;
use abide_snapshots::{BackupManifest, Backups, PartitionSnapshots, SnapshotRef};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{Invocation, Schedule, Status};
use abide_state_machine::{StoredEntry, unpack_entries};
use abide_supervisor::may_block;
use abide_types::{InvocationId, PartitionId, error_chain};
use bytes::Bytes;
use prost::Message as _;

use super::create::BackupError;
use crate::snapshots::{SnapshotError, SnapshotRepository};

/// Bytes of rows that are read at a time.
const ROWS_BYTES: usize = 1 << 20;

/// Downloads one partition at a time, and counts its unfinished invocations and its schedules with secret headers.
///
/// # Errors
/// A partition cannot be downloaded or read.
pub async fn count_secret_headers(
    repository: &SnapshotRepository,
    backups: &Backups,
    manifest: &BackupManifest,
) -> Result<SecretHeaderCounts, BackupError> {
    let mut counter = Counter::default();
    for stored in &manifest.snapshots {
        let partition = PartitionId(stored.partition);
        let snapshots = backups.shelf(&manifest.cluster, partition);
        let counted = Box::pin(counter.read(repository, partition, &snapshots, &stored.snapshot)).await;
        counted.map_err(|error| BackupError::Partition { partition, reason: error_chain(&error) })?;
    }
    Ok(counter.counts)
}

#[derive(Default)]
struct Counter {
    /// Has no key, so that each encrypted value is lost.
    keyless: SecretHeaders,
    /// The unfinished invocations of the current partition that are not counted yet.
    unfinished: BTreeSet<InvocationId>,
    counts: SecretHeaderCounts,
}

impl Counter {
    async fn read(
        &mut self,
        repository: &SnapshotRepository,
        partition: PartitionId,
        snapshots: &PartitionSnapshots,
        snapshot: &SnapshotRef,
    ) -> Result<(), SnapshotError> {
        let unlimited = Bandwidth::new(u64::MAX);
        let (_, staged) = repository.fetch(partition, snapshots, snapshot, &unlimited).await?;
        let mut exported = Exported::open(staged.path(), partition)?;
        self.unfinished.clear();
        loop {
            let rows = may_block(|| exported.next_rows(ROWS_BYTES))?;
            if rows.is_empty() {
                return Ok(());
            }
            for (key, row) in rows {
                self.add(&key, row);
            }
            // The client may have disconnected.
            tokio::task::yield_now().await;
        }
    }

    /// Rows come in the order of their keys, so all invocations precede the journals. Skips invalid rows.
    fn add(&mut self, key: &[u8], row: Bytes) {
        let is_in = |table: Table| key.first() == Some(&(table as u8));
        if is_in(Table::Invocation) {
            let is_unfinished = Invocation::decode(row).is_ok_and(|row| row.status() != Status::Completed);
            self.unfinished.extend(keys::parse_invocation(key).filter(|_| is_unfinished));
        } else if is_in(Table::Journal) {
            self.add_journal(key, row);
        } else if is_in(Table::Schedule) {
            let definition = Schedule::decode(row).ok().and_then(|schedule| schedule.definition).unwrap_or_default();
            let has_secret = definition.headers.iter().any(|header| self.keyless.is_lost(&header.key, &header.value));
            self.counts.schedules += u64::from(has_secret);
        }
    }

    fn add_journal(&mut self, key: &[u8], row: Bytes) {
        let Some((id, _)) = keys::parse_journal(key).filter(|(id, _)| self.unfinished.contains(id)) else {
            return;
        };
        let mut entries = unpack_entries(&id, row).into_iter().flatten();
        if entries.any(|entry| self.keyless.has_lost_header(&StoredEntry::from(entry).outline())) {
            self.unfinished.remove(&id);
            self.counts.invocations += 1;
        }
    }
}
