//! Uploads and downloads the snapshots of a node's partitions.
//!
//! For an export, the partition's task only hands over the rows that changed since the last spill. Other threads read,
//! hash and upload the files, for a few partitions at a time. Start at [`SnapshotRepository::begin_export`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_log::LogChain;
use abide_metadata::{View, keys};
use abide_pacing::Bandwidth;
use abide_partition_store::{Export, PartitionStore};
use abide_snapshots::{
    Backups, ClusterId, Destination, KnownFiles, PartitionSnapshots, Provenance, RecordSnapshots, RepositoryError,
    Saved, SnapshotMetadata, SnapshotRef,
};
use abide_state_machine::StoreError;
use abide_supervisor::may_block;
use abide_types::{Epoch, Lsn, PartitionId, Role, Timestamp};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::error::SnapshotError;
use super::export::{Exporting, SnapshotAuthor, Staged, remove};
use super::options::SnapshotOptions;
use super::records::own_snapshots;
use super::scans::{ExportChecks, check_files};

/// An upload or download that takes longer is cancelled. The next snapshot sends only the missing files.
const TRANSFERRED_WITHIN: Duration = Duration::from_secs(60 * 60);
/// The time limit for finding the retained snapshots.
const LOOKED_UP_WITHIN: Duration = Duration::from_secs(60);

/// Stores and fetches the snapshots of a node's partitions.
pub struct SnapshotRepository {
    pub(crate) options: SnapshotOptions,
    destination: Option<Destination>,
    known: Arc<KnownFiles>,
    scans: ExportChecks,
    transfers: Arc<Semaphore>,
}

impl SnapshotRepository {
    /// Validates the URL of the destination, and deletes what an earlier process has left in the staging folder.
    ///
    /// # Errors
    /// The destination is invalid.
    pub fn open(options: SnapshotOptions) -> Result<Arc<Self>, RepositoryError> {
        let open = |url: &String| Destination::open(url, &options.store);
        let destination = options.destination.as_ref().map(open).transpose()?;
        remove(&options.staging);
        Ok(Arc::new(Self {
            destination,
            known: Arc::default(),
            scans: ExportChecks::default(),
            transfers: Arc::new(Semaphore::new(options.concurrent_max.max(1))),
            options,
        }))
    }

    /// The URL where snapshots are stored, if one is configured.
    pub fn url(&self) -> Option<&str> {
        self.destination.as_ref().map(Destination::url)
    }

    /// The files that this node has read.
    pub fn known_files(&self) -> &KnownFiles {
        &self.known
    }

    /// Opens the destination at `url`, such as that of a backup, with the configured access settings.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn destination(&self, url: &str) -> Result<Destination, RepositoryError> {
        Destination::open(url, &self.options.store)
    }

    /// The snapshots of a partition, if a destination is configured.
    pub fn snapshots_of(&self, view: &View, partition: PartitionId) -> Option<PartitionSnapshots> {
        let cluster = cluster_id(view)?;
        let destination = self.destination.as_ref()?;
        let former = view.cluster.as_ref()?.former_fingerprints.clone();
        let chain = view.raw(&keys::log(partition)).and_then(|stored| LogChain::from_json(&stored.value).ok());
        let recoveries = chain.iter().flat_map(LogChain::recoveries).map(|mark| (mark.epoch, mark.at)).collect();
        let snapshots = PartitionSnapshots::new(destination, cluster, partition);
        Some(snapshots.with_former_fingerprints(former).with_recoveries(recoveries).with_addresses(addresses(view)))
    }

    /// Returns a new *ticket*: the ID of an export, with which a client asks about its upload. Tickets are unique in
    /// the cluster, because the next leader must not mistake the ticket of a former one for its own. A ticket begins
    /// with the time in milliseconds, so later ones are higher.
    pub(crate) fn ticket(&self) -> u64 {
        let millis = Timestamp::from_system(abide_clock::time_of_day()).0;
        millis << 20 | abide_clock::random::bits() >> 44
    }

    /// A permit to transfer files, if one is free.
    pub(crate) fn try_transfer_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.transfers).try_acquire_owned().ok()
    }

    /// Waits for a permit to transfer files.
    pub(crate) async fn transfer_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.transfers).acquire_owned().await.ok()
    }

    fn folder(&self, partition: PartitionId, ticket: u64) -> PathBuf {
        self.options.staging.join(format!("{partition}-{ticket}"))
    }

    /// Fixes the state of a store and starts to write its files. Returns the last record that the state contains.
    pub(crate) fn begin_export(&self, store: &mut PartitionStore, ticket: u64) -> Result<(Lsn, Exporting), StoreError> {
        let dir = self.folder(store.partition(), ticket);
        let (sender, receiver) = oneshot::channel();
        let staged = Staged(dir.clone());
        let lsn = may_block(|| {
            store.begin_export(dir.clone(), move |export| {
                if sender.send(export).is_err() {
                    // The `Exporting` was dropped and has deleted its folder, but more files may have been written
                    // since.
                    remove(&dir);
                }
            })
        })?;
        Ok((lsn, Exporting { receiver, staged }))
    }

    /// Stores an export as the newest snapshot.
    pub(crate) async fn publish(
        &self,
        snapshots: PartitionSnapshots,
        records: &dyn RecordSnapshots,
        export: &Export,
        author: SnapshotAuthor,
    ) -> Result<Saved, SnapshotError> {
        let checked = check_files(export.partition, export).await;
        checked.map_err(SnapshotError::Unreadable)?;
        let retained = self.options.num_retained;
        let cleanup = self.options.cleanup;
        let snapshot = author.snapshot(export, Timestamp::from_system(abide_clock::time_of_day()));
        let stored = snapshots.publish(snapshot, &self.known, records, retained, cleanup);
        within(TRANSFERRED_WITHIN, stored).await
    }

    /// Stores an export as one partition of a backup. Returns the snapshot and the number of uploaded bytes.
    pub(crate) async fn back_up(
        &self,
        url: &str,
        cluster: &ClusterId,
        partition: PartitionId,
        export: &Export,
        author: SnapshotAuthor,
    ) -> Result<(SnapshotRef, u64), SnapshotError> {
        let scanned = self.scans.scan(partition, export).await;
        scanned.map_err(SnapshotError::Unreadable)?;
        let backups = Backups::at(self.destination(url)?);
        let snapshot = author.snapshot(export, Timestamp::from_system(abide_clock::time_of_day()));
        let stored = backups.store(cluster, partition, snapshot, &self.known);
        within(TRANSFERRED_WITHIN, stored).await
    }

    /// Downloads the files of a snapshot. They are deleted when the returned [`Staged`] is dropped.
    pub(crate) async fn fetch(
        &self,
        partition: PartitionId,
        snapshots: &PartitionSnapshots,
        snapshot: &SnapshotRef,
        bandwidth: &Bandwidth,
    ) -> Result<(SnapshotMetadata, Staged), SnapshotError> {
        let dir = self.folder(partition, self.ticket());
        std::fs::create_dir_all(&dir).map_err(|source| RepositoryError::of_file("make the directory", &dir, source))?;
        let staged = Staged(dir);
        let fetched = snapshots.fetch(snapshot, staged.path(), bandwidth);
        Ok((within(TRANSFERRED_WITHIN, fetched).await?, staged))
    }
}

async fn within<T>(
    limit: Duration,
    operation: impl Future<Output = Result<T, RepositoryError>>,
) -> Result<T, SnapshotError> {
    let done = abide_clock::timeout(limit, abide_supervisor::catch(operation)).await;
    Ok(done.map_err(|_| SnapshotError::TimedOut(limit))?.map_err(|_| SnapshotError::Panicked)??)
}

/// The addresses of the metadata servers. A recovered copy still lists the nodes of its original, so this leaves out
/// the servers that a recovery has replaced and that have not returned, and all nodes without the role.
pub fn addresses(view: &View) -> Vec<String> {
    let former = view.cluster.as_ref().map_or(&[][..], |cluster| &cluster.former_addresses);
    let nodes = view.nodes.with_role(Role::MetadataServer).map(|(_, node)| node);
    let present = nodes.filter(|node| node.directory != 0 || !former.contains(&node.address));
    present.map(|node| with_machine(&node.address)).collect()
}

/// A node without configured addresses runs at `localhost`, and so would its copy on another machine.
fn with_machine(address: &str) -> String {
    match address.strip_prefix("localhost:") {
        Some(port) => format!("{}:{port}", abide_config::host_name()),
        None => address.to_owned(),
    }
}

/// The name of this cluster in repositories.
pub(crate) fn cluster_id(view: &View) -> Option<ClusterId> {
    let cluster = view.cluster.as_ref()?;
    Some(ClusterId::new(&cluster.name, cluster.fingerprint))
}

/// The snapshots of a partition that the repository lists.
#[derive(Default)]
pub(crate) struct Retained {
    /// The epoch of the leader that wrote the list.
    pub(crate) epoch: Epoch,
    /// The oldest first.
    pub(crate) snapshots: Vec<(SnapshotRef, Provenance)>,
    pub(crate) bytes_set_aside: u64,
}

/// Reads the list of a partition's snapshots, and judges their history by `view`.
pub(crate) async fn read_retained(
    snapshots: &PartitionSnapshots,
    view: &View,
    partition: PartitionId,
) -> Result<Retained, SnapshotError> {
    let own = own_snapshots(view, partition);
    let epoch = view.partition_table.partitions.get(&partition).map(|entry| entry.epoch).unwrap_or_default();
    let read = async {
        let Some(pointer) = snapshots.pointer().await? else {
            return Ok(Retained::default());
        };
        let mut judged = Vec::new();
        for snapshot in pointer.retained {
            let provenance = match snapshots.metadata(&snapshot).await {
                Ok(metadata) => snapshots.judge(&own, &metadata, epoch),
                // No leader trims for it, and a replica that tries it reports the damage.
                Err(error) if error.is_damage() => Provenance::Unproven,
                Err(error) => return Err(error),
            };
            judged.push((snapshot, provenance));
        }
        let bytes_set_aside = snapshots.bytes_set_aside().await?;
        Ok(Retained { epoch: Epoch(pointer.epoch), snapshots: judged, bytes_set_aside })
    };
    within(LOOKED_UP_WITHIN, read).await
}
