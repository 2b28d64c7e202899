//! What outlives the processes of a node: its disks, and the surroundings that all nodes share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use abide_log_server::LogServer;
use abide_metadata::{Metadata, View, keys};
use abide_partition_store::{Exported, PartitionStores, Simulation};
use abide_processor::{PartitionManager, PartitionStatus};
use abide_schema::Schema;
use abide_types::{Lsn, PartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::attempts::Attempts;
use super::ingress::Ingress;
use crate::control::hosts::HostId;
use crate::control::streams::Streams;
use crate::disk::{Disk, FREE_BYTES_MIN};
use crate::partitions::settings::Settings;
use crate::partitions::visits::Visits;
use crate::process::Process;
use crate::random::Random;

/// What all nodes share.
#[derive(Clone)]
pub(crate) struct Surroundings {
    pub(crate) settings: Arc<Settings>,
    pub(crate) schema: Arc<Schema>,
    pub(crate) streams: Streams,
    pub(crate) ingress: Ingress,
    pub(crate) attempts: Attempts,
    pub(crate) visits: Visits,
    /// Contains the partition stores, the snapshots and the backups.
    pub(crate) directory: PathBuf,
}

impl Surroundings {
    /// The schema that an operator has stored, or else the first one.
    pub(crate) fn schema_in(&self, view: &View) -> Arc<Schema> {
        let Some(stored) = view.raw(keys::SCHEMA) else {
            return Arc::clone(&self.schema);
        };
        let schema = Schema::from_json(&stored.value, self.schema.defaults().clone());
        Arc::new(schema.expect("this version has written it"))
    }

    /// The URL of a directory that all nodes share.
    pub(crate) fn url(&self, name: &str) -> String {
        format!("file://{}", self.directory.join(name).display())
    }
}

/// The machine of one node.
pub(super) struct Machine {
    pub(super) host: HostId,
    pub(super) surroundings: Surroundings,
    pub(super) disk: Disk,
    pub(super) random: Arc<Random>,
    /// The version of the state machine that the node reports from its next start on.
    pub(super) version: Mutex<u32>,
    /// Set if the disk is small: the number of replicas for which it has room.
    pub(super) replicas_max: Mutex<Option<usize>>,
    /// Set if the stores stay open during crashes.
    pub(super) stores: Mutex<Option<Arc<PartitionStores>>>,
    pub(super) running: Mutex<Running>,
    /// The last record of each partition that earlier processes have applied.
    pub(super) applied_before: Mutex<BTreeMap<PartitionId, Lsn>>,
}

/// The parts of the current process.
#[derive(Default)]
pub(super) struct Running {
    pub(super) process: Option<Process>,
    pub(super) metadata: Option<Metadata>,
    pub(super) log_server: Option<Arc<LogServer>>,
    pub(super) stores: Option<Arc<PartitionStores>>,
    pub(super) partitions: Option<Arc<PartitionManager>>,
    /// Asks the process to hand its partitions over and to end.
    pub(super) stop: Arc<Notify>,
    /// Whether it was asked.
    pub(super) is_stopping: bool,
}

impl Machine {
    /// Contains the partition stores.
    pub(super) fn directory(&self) -> PathBuf {
        self.surroundings.directory.join(self.host.to_string())
    }

    /// The free space. A small disk has half a partition to spare, so that one replica too many fills it.
    pub(super) fn free_bytes(&self) -> u64 {
        let Some(max) = *self.replicas_max.lock() else {
            return self.disk.free_bytes();
        };
        let size = Simulation::PARTITION_BYTES;
        let left = max.checked_sub(self.statuses().len());
        left.map_or(0, |left| FREE_BYTES_MIN + size / 2 + size * left as u64)
    }

    /// The status of the replicas.
    pub(super) fn statuses(&self) -> BTreeMap<PartitionId, PartitionStatus> {
        let partitions = self.running.lock().partitions.clone();
        partitions.map_or_else(BTreeMap::new, |partitions| partitions.statuses())
    }

    /// The last record whose effects would survive a crash, read from the disk.
    pub(super) fn on_disk(&self, partition: PartitionId) -> Lsn {
        if let Some(stores) = &*self.stores.lock() {
            return stores.spilled(partition).unwrap_or_default();
        }
        // A compaction, which has a real thread, can delete a file while the others are opened.
        let files = self.directory().join("partitions");
        let opened = (0..3).find_map(|_| Exported::open(&files, partition).ok());
        opened.map_or(Lsn::ZERO, |files| files.applied())
    }

    /// The partition stores for a new process.
    pub(super) fn open_stores(&self) -> Arc<PartitionStores> {
        let mut kept = self.stores.lock();
        let settings = &self.surroundings.settings;
        let mut options = settings.stores;
        // Each column family keeps a file open, and all nodes share one process.
        if settings.founders.is_some_and(|count| count <= self.host) {
            options.expected_partitions = 0;
        }
        let stores = kept.take().unwrap_or_else(|| {
            let opened = PartitionStores::open(self.directory().join("partitions"), options);
            opened.expect("the former process has closed the stores")
        });
        if options.simulation == Some(Simulation::Spills) {
            *kept = Some(Arc::clone(&stores));
        }
        stores
    }
}
