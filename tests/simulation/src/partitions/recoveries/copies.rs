//! Copies the directories of running nodes one after the other, and puts all of them back. Start at [`Copies::take`].

use std::collections::BTreeMap;
use std::ops::Range;

use abide_processor::DurabilityMode;
use abide_types::PartitionId;
use tempfile::TempDir;

use super::remains::Remains;
use crate::control::cluster::ControlPlane;
use crate::control::disk::MetadataCopy;
use crate::control::hosts::HostId;
use crate::coverage;
use crate::partitions::durability::Past;
use crate::partitions::node::engine::EngineCopy;
use crate::partitions::operators::backups::run_lost_jobs_again;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// The milliseconds between two copies. Metadata servers recognize a copy that is more than two seconds old.
const APART_MS: Range<u64> = 2200..3000;

/// A copy of the volume of each node.
pub(super) struct Copies {
    /// The hosts, from the oldest copy to the latest.
    pub(super) order: Vec<HostId>,
    volumes: BTreeMap<HostId, (MetadataCopy, EngineCopy)>,
    remains: BTreeMap<PartitionId, Remains>,
    /// The repository at the time of the latest copy, if the manual says to copy it too.
    snapshots: Option<TempDir>,
    past: Past,
}

impl Copies {
    pub(super) fn take(cluster: &mut ControlPlane, parts: &Parts) -> Result<Self, Violation> {
        let order = cluster.random().sample((0..cluster.count()).collect(), cluster.count());
        let mut volumes = BTreeMap::new();
        let mut remains: BTreeMap<PartitionId, Remains> = BTreeMap::new();
        for &host in &order {
            if !volumes.is_empty() {
                cluster.run_for(cluster.random().millis(APART_MS))?;
            }
            tracing::info!(host, "copy the directories");
            volumes.insert(host, (cluster.copy_disk(host), parts.engines[host].copy()));
            let view = cluster.checks().newest_view();
            for partition in parts.settings().partition_ids() {
                remains.entry(partition).or_default().read_host(parts, &view, partition, host);
            }
        }
        let view = cluster.checks().newest_view();
        remains.iter_mut().for_each(|(partition, remains)| remains.compare_with(&view, *partition));
        parts.durability.check_all().map_err(Violation)?;
        let needs_snapshots = parts.settings().snapshot_options.durability == DurabilityMode::SnapshotOnly;
        let snapshots = needs_snapshots.then(|| parts.durability.repository.copy());
        Ok(Self { order, volumes, remains, snapshots, past: parts.durability.past() })
    }

    /// Stops all nodes, and replaces their directories. Returns what these have of each partition.
    pub(super) fn put_back(
        mut self,
        cluster: &mut ControlPlane,
        parts: &Parts,
    ) -> Result<BTreeMap<PartitionId, Remains>, Violation> {
        tracing::info!(order = ?self.order, "put all directories back");
        parts.durability.check_all().map_err(Violation)?;
        let mut metadata = Vec::new();
        for (host, (disk, data)) in self.volumes {
            coverage::count_fault();
            cluster.cut_power(host);
            parts.engines[host].put_back(data);
            metadata.push(disk);
        }
        cluster.restore_unequal_disks(metadata);
        if let Some(snapshots) = &self.snapshots {
            parts.durability.repository.put_back(snapshots);
        }
        parts.durability.return_to(self.past);
        for (partition, remains) in &mut self.remains {
            remains.read_repository(parts, *partition);
        }
        run_lost_jobs_again(cluster, parts)?;
        Ok(self.remains)
    }
}
