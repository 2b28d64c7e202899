//! Finds the snapshots from which a recovery could continue. Start at [`survey`].

use std::time::Duration;

use abide_metadata::View;
use abide_node_status::state::NodeState;
use abide_processor::{RestoreSource, SnapshotRepository, own_snapshots};
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::{PartitionCopy, SnapshotCopies, SurveyPartitions};
use abide_snapshots::{Backups, Depth, PartitionSnapshots, Provenance, RepositoryError};
use abide_types::{PartitionId, Role, error_chain};
use futures::{StreamExt as _, stream};

use super::facts::{Facts, PartitionFacts};
use super::metadata::client;

/// The time that the repository has for all partitions together.
const READ_WITHIN: Duration = Duration::from_secs(30);
const ORIGIN_WITHIN: Duration = Duration::from_secs(10);
const CONCURRENT_READS: usize = 32;

/// Returns one entry for each of `partitions`. If this node has no repository, a worker reads it.
pub(super) async fn survey(
    state: &NodeState,
    repository: &SnapshotRepository,
    view: &View,
    facts: &Facts,
    partitions: &[PartitionId],
) -> Vec<SnapshotCopies> {
    let mut found = read_all(repository, view, partitions).await;
    let workers = facts.running().filter(|(_, member)| member.roles.contains(&Role::Worker));
    let addresses: Vec<String> = workers.map(|(_, member)| member.address.clone()).collect();
    for address in addresses {
        if found.len() < partitions.len() {
            found = ask(state, &address, partitions).await.unwrap_or_default();
        }
    }
    found.resize_with(partitions.len(), SnapshotCopies::default);
    for (partition, snapshots) in partitions.iter().zip(&mut found) {
        // For example, a folder is not mounted. That looks like an empty repository.
        let is_empty = snapshots.copies.is_empty() && snapshots.ignored.is_empty() && snapshots.problem.is_empty();
        if is_empty && !own_snapshots(view, *partition).ids.is_empty() {
            "the cluster has recorded snapshots, but `worker.snapshots.destination` has none"
                .clone_into(&mut snapshots.problem);
        }
    }
    found
}

async fn ask(state: &NodeState, address: &str, partitions: &[PartitionId]) -> Option<Vec<SnapshotCopies>> {
    let request = SurveyPartitions { partitions: partitions.iter().map(|partition| partition.0.into()).collect() };
    let mut worker = client(state, address).await.ok()?;
    let answer = abide_clock::timeout(2 * READ_WITHIN, worker.survey_snapshots(request)).await.ok()?;
    Some(answer.ok()?.into_inner().partitions)
}

/// Reads the repository of this node. Returns nothing if it has none.
pub(crate) async fn read_all(
    repository: &SnapshotRepository,
    view: &View,
    partitions: &[PartitionId],
) -> Vec<SnapshotCopies> {
    let deadline = abide_clock::now() + READ_WITHIN;
    let reads = stream::iter(partitions.to_vec()).map(|partition| async move {
        let snapshots = repository.snapshots_of(view, partition)?;
        let mut found = SnapshotCopies { partition: partition.0.into(), ..SnapshotCopies::default() };
        let read = abide_clock::timeout_at(deadline, read(&snapshots, view, partition, &mut found)).await;
        found.problem = match read {
            Ok(Ok(())) => String::new(),
            Ok(Err(error)) => error_chain(&error),
            Err(_) => format!("no answer within {READ_WITHIN:?}"),
        };
        Some(found)
    });
    let found: Vec<Option<SnapshotCopies>> = reads.buffered(CONCURRENT_READS).collect().await;
    found.into_iter().flatten().collect()
}

async fn read(
    snapshots: &PartitionSnapshots,
    view: &View,
    partition: PartitionId,
    found: &mut SnapshotCopies,
) -> Result<(), RepositoryError> {
    let own = own_snapshots(view, partition);
    let epoch = view.partition_table.partitions.get(&partition).map(|entry| entry.epoch).unwrap_or_default();
    let retained = snapshots.pointer().await?.map(|pointer| pointer.retained);
    for snapshot in retained.unwrap_or_default() {
        let name = format!("the snapshot of record {}", snapshot.lsn);
        match snapshots.check(&snapshot, Depth::Noted).await {
            Ok(_) => {}
            Err(error) if error.is_damage() => {
                found.ignored.push(format!("{name} is damaged: {}", error_chain(&error)));
                continue;
            }
            Err(error) => return Err(error),
        }
        match snapshots.judge(&own, &snapshots.metadata(&snapshot).await?, epoch) {
            Provenance::Foreign | Provenance::Discarded => {
                found.ignored.push(format!("{name} belongs to an abandoned history"))
            }
            provenance => found.copies.push(PartitionCopy {
                kind: Kind::Snapshot.into(),
                name: snapshot.id,
                applied: snapshot.lsn,
                is_proven: provenance == Provenance::Own,
                created_at: snapshot.created_at,
                ..PartitionCopy::default()
            }),
        }
    }
    Ok(())
}

/// Adds the state with which each replica begins, if the cluster was restored from a backup. That backup may have been
/// deleted long ago, so a failure does not stop the recovery.
pub(super) async fn add_origin(repository: &SnapshotRepository, view: &View, partition: &mut PartitionFacts) {
    let Some(origin) = RestoreSource::of(view, partition.id) else {
        return;
    };
    if partition.chain.recoveries().iter().any(|mark| mark.at.0 <= origin.snapshot.lsn) {
        return;
    }
    let check = async {
        let backups = Backups::at(repository.destination(&origin.url)?);
        backups.shelf(&origin.cluster, partition.id).check(&origin.snapshot, Depth::Noted).await
    };
    let checked = abide_clock::timeout(ORIGIN_WITHIN, check).await;
    let reason = match checked {
        Ok(Ok(_)) => {
            partition.snapshots.copies.push(PartitionCopy {
                kind: Kind::Backup.into(),
                name: origin.backup,
                applied: origin.snapshot.lsn,
                is_proven: true,
                created_at: origin.snapshot.created_at,
                ..PartitionCopy::default()
            });
            return;
        }
        Ok(Err(error)) => error_chain(&error),
        Err(_) => format!("no answer within {ORIGIN_WITHIN:?}"),
    };
    partition.snapshots.ignored.push(format!("the restored backup {} cannot be read: {reason}", origin.backup));
}
