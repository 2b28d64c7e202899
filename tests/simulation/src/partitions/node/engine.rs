//! Lets a scenario examine and damage a node. Start at [`Engine::new`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_log::{BoxFuture, LogChain};
use abide_log_server::LogServer;
use abide_metadata::keys;
use abide_partition_client::PartitionClient;
use abide_partition_store::{PartitionReader, PartitionStores};
use abide_processor::{PartitionManager, PartitionStatus, STATE_MACHINE_VERSION, SnapshotOptions};
use abide_types::{Lsn, PartitionId};
use parking_lot::Mutex;

use super::machine::Machine;
pub(crate) use super::machine::Surroundings;
use super::member::Composition;
use crate::control::hosts::HostId;
use crate::control::node::{DataPlane, JoinedProcess, node_name};
use crate::disk::{Disk, DiskCopy};
use crate::random::Random;

/// The part of a node that serves requests. Clones share it.
#[derive(Clone)]
pub(crate) struct Engine(Arc<Machine>);

/// The logs and the partition stores of a node at some time.
pub(crate) struct EngineCopy {
    logs: DiskCopy,
    stores: tempfile::TempDir,
}

impl Engine {
    /// Creates the engine of one host.
    pub(crate) fn new(host: HostId, surroundings: Surroundings) -> Self {
        let seed = surroundings.settings.seed;
        let old_version = surroundings.settings.old_version.filter(|_| host == 0);
        Self(Arc::new(Machine {
            host,
            disk: Disk::new(seed, &format!("log disk {host}")),
            random: Arc::new(Random::new(seed, &format!("engine {host}"))),
            surroundings,
            version: Mutex::new(old_version.unwrap_or(STATE_MACHINE_VERSION)),
            replicas_max: Mutex::default(),
            stores: Mutex::default(),
            running: Mutex::default(),
            applied_before: Mutex::default(),
        }))
    }

    /// The name of the node.
    pub(crate) fn name(&self) -> String {
        node_name(self.0.host)
    }

    /// The disk of the log server.
    pub(crate) fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Gives the disk room for only so many replicas, or for any number.
    pub(crate) fn limit_replicas(&self, max: Option<usize>) {
        *self.0.replicas_max.lock() = max;
    }

    /// Whether the disk has no free space.
    pub(crate) fn is_full(&self) -> bool {
        self.0.free_bytes() == 0
    }

    /// Copies the directories of a node, as a snapshot of its volume does. The node may run.
    pub(crate) fn copy(&self) -> EngineCopy {
        let stores = tempfile::tempdir_in(&self.0.surroundings.directory).expect("the directory belongs to this run");
        let open = self.0.running.lock().stores.clone();
        let open = open.unwrap_or_else(|| self.0.open_stores());
        open.copy(&stores.path().join("partitions")).expect("the stores are intact");
        EngineCopy { logs: self.0.disk.copy(), stores }
    }

    /// Replaces the directories of a stopped node with a copy.
    pub(crate) fn put_back(&self, copy: EngineCopy) {
        self.remove_stores();
        self.0.disk.restore(copy.logs);
        std::fs::rename(copy.stores.path(), self.0.directory()).expect("the directory belongs to this run");
    }

    /// Replaces the disks of a stopped node with empty ones.
    pub(crate) fn wipe(&self) {
        self.0.disk.wipe();
        self.remove_stores();
    }

    /// Deletes the partition stores of a stopped node.
    pub(crate) fn remove_stores(&self) {
        *self.0.stores.lock() = None;
        let removed = PartitionStores::destroy(self.0.directory());
        removed.expect("the former process has closed the stores");
    }

    /// Deletes one partition store of a stopped node.
    pub(crate) fn remove_store(&self, partition: PartitionId) {
        let removed = self.0.open_stores().drop_partition(partition);
        removed.expect("the former process has closed the store");
    }

    /// Lets the next process report this version of the state machine.
    pub(crate) fn install(&self, version: u32) {
        *self.0.version.lock() = version;
    }

    /// Asks the process to hand its partitions over and to restart.
    pub(crate) fn restart_gracefully(&self) {
        let mut running = self.0.running.lock();
        running.is_stopping = true;
        running.stop.notify_one();
    }

    /// Whether a graceful restart is still to come.
    pub(crate) fn is_stopping(&self) -> bool {
        self.0.running.lock().is_stopping
    }

    /// The log server, if the node runs.
    pub(crate) fn log_server(&self) -> Option<Arc<LogServer>> {
        self.0.running.lock().log_server.clone()
    }

    /// Sends requests to the leaders of partitions, if the node runs.
    pub(crate) fn router(&self) -> Option<PartitionClient> {
        Some(self.partitions()?.router())
    }

    /// Reads the store of a replica on the node.
    pub(crate) fn reader(&self, partition: PartitionId) -> Option<PartitionReader> {
        self.partitions()?.reader(partition)
    }

    /// The last record that the node has applied, also if its process has ended since.
    pub(crate) fn last_applied(&self, partition: PartitionId) -> Option<Lsn> {
        let applied = self.reader(partition).and_then(|reader| reader.applied());
        applied.max(self.0.applied_before.lock().get(&partition).copied())
    }

    /// The status of the replicas on the node.
    pub(crate) fn statuses(&self) -> BTreeMap<PartitionId, PartitionStatus> {
        self.0.statuses()
    }

    /// Whether the node finds that its replica has caught up.
    pub(crate) fn has_caught_up(&self, partition: PartitionId) -> bool {
        self.partitions().is_some_and(|partitions| {
            let status = partitions.statuses().remove(&partition);
            status.is_some_and(|status| partitions.has_caught_up(partition, &status))
        })
    }

    /// The last record whose effects are on the disk, whatever the node reports.
    pub(crate) fn on_disk(&self, partition: PartitionId) -> Lsn {
        self.0.on_disk(partition)
    }

    /// The chain of a log, as far as the node knows it.
    pub(crate) fn chain(&self, partition: PartitionId) -> Option<LogChain> {
        let view = self.0.running.lock().metadata.as_ref()?.view();
        LogChain::from_json(&view.raw(&keys::log(partition))?.value).ok()
    }

    fn partitions(&self) -> Option<Arc<PartitionManager>> {
        self.0.running.lock().partitions.clone()
    }
}

impl DataPlane for Engine {
    fn snapshot_options(&self) -> SnapshotOptions {
        let surroundings = &self.0.surroundings;
        let settings = &surroundings.settings;
        SnapshotOptions {
            staging: self.0.directory().join("staging"),
            destination: settings.has_snapshots.then(|| surroundings.url("snapshots")),
            ..settings.snapshot_options.clone()
        }
    }

    fn run(&self, node: JoinedProcess) -> BoxFuture<'static, String> {
        self.0.running.lock().metadata = Some(node.metadata.clone());
        let machine = Arc::clone(&self.0);
        Box::pin(Composition { machine, node }.run())
    }

    fn close_connections(&self) {
        let partitions = self.0.surroundings.settings.partition_ids();
        let applied = partitions.filter_map(|partition| Some((partition, self.last_applied(partition)?))).collect();
        *self.0.applied_before.lock() = applied;
        self.0.surroundings.streams.close_all(self.0.host);
        self.0.surroundings.ingress.close(self.0.host);
    }

    fn wipe(&self) {
        Self::wipe(self);
    }

    fn on_killed(&self) {
        let running = std::mem::take(&mut *self.0.running.lock());
        if let Some(process) = running.process {
            process.kill();
            self.0.disk.crash();
        }
    }
}
