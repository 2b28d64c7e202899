//! Backs up the whole cluster at one point in time.
//!
//! The node that runs the backup pauses all partitions. Each leader then fixes the state for its snapshot, which is
//! called a *cut* (`leader::maintenance::backup`). The node resumes the partitions and waits until the snapshots are
//! uploaded. The backup starts again if a partition changes its leader meanwhile. Start at [`back_up`].

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use abide_clock::{now, sleep, time_of_day, timeout};
use abide_encryption::BackupKey;
use abide_log::LogChain;
use abide_metadata::{Metadata, View, keys};
use abide_partition_client::PartitionClient;
use abide_rpc::proto::partition::{
    Cut, Hold, SnapshotRequest, snapshot_reply::Kind as Answer, snapshot_request::Kind as Ask,
};
use abide_rpc::proto::snapshots::backup_progress::Step;
use abide_snapshots::{
    Ancestry, BackedUpDocument, BackedUpPartition, BackupManifest, Backups, ClusterId, Destination, MADE_WITHIN,
    RepositoryError, RestoredFrom, SnapshotRef,
};
use abide_types::{PartitionId, Timestamp};
use futures::future::join_all;
use tokio::sync::mpsc;

use crate::snapshots::{RestoreSource, cluster_id};

/// The time that a leader has to answer a request, such as one to pause or to cut its snapshot.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// A paused partition resumes on its own after this time, in case this node fails.
const PAUSE_LEASE: Duration = Duration::from_secs(12);
/// Attempts before the backup fails.
const MAX_ATTEMPTS: u32 = 5;
/// Pause between attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often leaders are asked whether their snapshot is uploaded.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The metadata documents in a backup: settings of users, but neither nodes nor placement.
const DOCUMENTS: [&str; 5] =
    [keys::CLUSTER, keys::MANY_SERVICE_KEYS, keys::SCHEMA, keys::LIMITS, keys::INCIDENT_HANDLER];

/// The metadata documents with secrets. A backup contains them only if it has a key to encrypt them.
const SECRETS: [&str; 2] = [keys::ACCESS, keys::HEADER_KEY];

/// A backup to create.
pub struct Order {
    /// The ID of the backup, from [`abide_snapshots::new_id`].
    pub id: String,
    /// Where the backup is stored.
    pub destination: Destination,
    /// The key that encrypts the access tokens and the key for secret headers. With `None`, the backup omits both.
    pub key: Option<BackupKey>,
    /// Whether a schedule creates the backup, and may therefore delete it later.
    pub is_scheduled: bool,
    /// From [`abide_snapshots::OwnBackups::add`]. The metadata must already list the backup.
    pub ancestry: Ancestry,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The node has just joined.
    #[error("this node does not know the cluster's settings yet")]
    NoCluster,
    /// A leader did not store its partition.
    #[error("partition {partition}: {reason}")]
    Partition {
        /// The partition.
        partition: PartitionId,
        /// The answer of the leader, or why there was none.
        reason: String,
    },
    /// A metadata document cannot be stored.
    #[error("cannot read document '{key}': {reason}")]
    Document {
        /// The key of the document.
        key: String,
        /// Why it cannot be stored.
        reason: String,
    },
    /// The destination failed.
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    /// This node does not find a file that a leader has stored.
    #[error("the backup is incomplete; check that all nodes share the destination")]
    Incomplete(#[source] RepositoryError),
    /// The time limit was exceeded.
    #[error("the backup took longer than {0:?}")]
    TimedOut(Duration),
    /// The client has disconnected.
    #[error("the client disconnected")]
    Abandoned,
}

/// Receives the steps of a backup for the client.
pub type Progress = mpsc::Sender<Step>;

/// Sends one step. Fails if the client has disconnected, which ends the backup.
///
/// # Errors
/// [`BackupError::Abandoned`].
pub async fn notify(progress: &Progress, step: Step) -> Result<(), BackupError> {
    let sent = progress.send(step).await;
    sent.map_err(|_| BackupError::Abandoned)
}

// Boxed, because the futures below nest too deeply for the compiler.
type Attempt<'a> = Pin<Box<dyn Future<Output = Result<BackupManifest, BackupError>> + Send + 'a>>;
type Reading<'a> = Pin<Box<dyn Future<Output = Result<Vec<BackedUpDocument>, BackupError>> + Send + 'a>>;

/// Backs the cluster up.
///
/// # Errors
/// No backup was created.
pub async fn back_up(
    metadata: &Metadata,
    router: &PartitionClient,
    order: &Order,
    progress: &Progress,
) -> Result<BackupManifest, BackupError> {
    let backups = Backups::at(order.destination.clone());
    let cluster = cluster_id(&metadata.view()).ok_or(BackupError::NoCluster)?;
    let begun = Timestamp::from_system(time_of_day());
    let marker = backups.begin(&order.id, order.is_scheduled.then_some(&cluster), begun.0).await?;
    let making: Attempt<'_> = Box::pin(attempts(metadata, router, &backups, order, progress));
    let made = timeout(MADE_WITHIN, making).await;
    marker.remove().await;
    made.unwrap_or(Err(BackupError::TimedOut(MADE_WITHIN)))
}

async fn attempts(
    metadata: &Metadata,
    router: &PartitionClient,
    backups: &Backups,
    order: &Order,
    progress: &Progress,
) -> Result<BackupManifest, BackupError> {
    let mut attempt = 1;
    loop {
        let outcome: Attempt<'_> = Box::pin(one_attempt(metadata, router, backups, order, progress));
        match outcome.await {
            Err(error @ BackupError::Partition { .. }) if attempt < MAX_ATTEMPTS => {
                tracing::warn!(%error, attempt, "backup failed, retrying");
                notify(progress, Step::Doing(format!("retrying: {error}"))).await?;
                attempt += 1;
                sleep(RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }
}

async fn one_attempt(
    metadata: &Metadata,
    router: &PartitionClient,
    backups: &Backups,
    order: &Order,
    progress: &Progress,
) -> Result<BackupManifest, BackupError> {
    let view = metadata.view();
    let cluster = view.cluster.as_ref().ok_or(BackupError::NoCluster)?;
    let cluster_id = ClusterId::new(&cluster.name, cluster.fingerprint);
    let partitions: Vec<_> = (0..cluster.partitions).map(PartitionId).collect();
    let hold: u64 = abide_clock::random::bits();
    let begun = now();
    let created_at = Timestamp::from_system(time_of_day());
    let cuts = cuts(router, &partitions, hold, order.destination.url()).await;
    // Resumes all partitions, also after a failure.
    let release = partitions
        .iter()
        .map(|partition| router.ask_about_snapshots(*partition, request(Ask::Release(hold)), ANSWER_TIMEOUT));
    join_all(release).await;
    let held = now() - begun;
    let cuts = cuts?;
    tracing::info!(?held, partitions = partitions.len(), "paused all partitions for a backup");
    notify(progress, Step::HeldMicros(u64::try_from(held.as_micros()).unwrap_or(u64::MAX))).await?;
    // Read the documents after the cuts, so that they contain everything that the partitions refer to.
    let plain = |_: &str, value: &[u8]| String::from_utf8(value.to_vec()).ok();
    let reading: Reading<'_> = Box::pin(read(metadata, &DOCUMENTS, plain));
    let mut documents = reading.await?;
    let reading: Reading<'_> = Box::pin(read(metadata, &[keys::BACKUPS], plain));
    // Under its own key, the schedule would make a test restore write to the destination of production.
    let schedule = reading.await?.pop();
    documents.extend(schedule.map(|found| BackedUpDocument { key: keys::FORMER_BACKUPS.to_owned(), ..found }));
    documents.extend(subscription_offsets(&view));
    let mut secrets = Vec::new();
    if let Some(key) = &order.key {
        let reading: Reading<'_> = Box::pin(read(metadata, &SECRETS, |name, value| key.encrypt(name, value)));
        secrets = reading.await?;
    }
    let snapshots = wait_for_uploads(router, cuts, progress).await?;
    let manifest = BackupManifest {
        format: 1,
        id: order.id.clone(),
        cluster: cluster_id,
        partitions: cluster.partitions,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        created_at: created_at.0,
        snapshots,
        documents,
        secrets,
        scheduled: order.is_scheduled,
        restored_from: restored_from(&view),
        recoveries: recoveries(&view),
        former_fingerprints: cluster.former_fingerprints.clone(),
        ancestry: Some(order.ancestry.clone()),
    };
    match backups.finish(&manifest).await {
        Err(error @ RepositoryError::Missing { .. }) => Err(BackupError::Incomplete(error)),
        finished => Ok(finished.map(|()| manifest)?),
    }
}

/// The documents that say where the Kafka subscriptions are in their topics. `view` must be from before the cuts, so
/// that the snapshots contain each record that these documents count as accepted.
fn subscription_offsets(view: &View) -> Vec<BackedUpDocument> {
    let document = |key: &str| {
        let value = String::from_utf8(view.raw(key)?.value.to_vec()).ok()?;
        Some(BackedUpDocument { key: key.to_owned(), value })
    };
    view.keys().filter(|key| key.starts_with(keys::SUBSCRIPTION_PREFIX)).filter_map(document).collect()
}

/// How many recoveries all logs together have had. The number never decreases, because chains keep their marks.
pub fn recoveries(view: &View) -> usize {
    let documents = view.partition_table.partitions.keys().filter_map(|partition| view.raw(&keys::log(*partition)));
    let chains = documents.filter_map(|document| LogChain::from_json(&document.value).ok());
    chains.map(|chain| chain.recoveries().len()).sum()
}

/// The backup from which this cluster was restored, if its id is known.
fn restored_from(view: &View) -> Option<RestoredFrom> {
    let RestoreSource { backup, cluster, ancestors, .. } = RestoreSource::of(view, PartitionId(0))?;
    (!backup.is_empty()).then_some(RestoredFrom { backup, cluster, ancestors })
}

fn request(kind: Ask) -> SnapshotRequest {
    SnapshotRequest { kind: Some(kind) }
}

fn failed(partition: PartitionId, reason: impl ToString) -> BackupError {
    BackupError::Partition { partition, reason: reason.to_string() }
}

/// Pauses all partitions, and then cuts a snapshot of each. Returns a *ticket* for each partition: the ID with which to
/// ask its leader about the upload.
async fn cuts(
    router: &PartitionClient,
    partitions: &[PartitionId],
    id: u64,
    url: &str,
) -> Result<BTreeMap<PartitionId, u64>, BackupError> {
    let lease_ms = u32::try_from(PAUSE_LEASE.as_millis()).unwrap_or(u32::MAX);
    let held = partitions.iter().map(async |partition| {
        let hold = request(Ask::Hold(Hold { id, lease_ms }));
        match router.ask_about_snapshots(*partition, hold, ANSWER_TIMEOUT).await {
            Ok(Answer::Held(_)) => Ok(()),
            Ok(Answer::Refused(reason)) => Err(failed(*partition, reason)),
            Ok(other) => Err(failed(*partition, format!("unexpected answer {other:?}"))),
            Err(error) => Err(failed(*partition, error)),
        }
    });
    for outcome in join_all(held).await {
        outcome?;
    }
    let cut = partitions.iter().map(async |partition| {
        let url = url.to_owned();
        let cut = request(Ask::Cut(Cut { id, url }));
        match router.ask_about_snapshots(*partition, cut, ANSWER_TIMEOUT).await {
            Ok(Answer::Begun(begun)) => Ok((*partition, begun.ticket)),
            Ok(Answer::Refused(reason)) => Err(failed(*partition, reason)),
            Ok(other) => Err(failed(*partition, format!("unexpected answer {other:?}"))),
            Err(error) => Err(failed(*partition, error)),
        }
    });
    join_all(cut).await.into_iter().collect()
}

/// Waits until all snapshots are uploaded.
async fn wait_for_uploads(
    router: &PartitionClient,
    mut waiting: BTreeMap<PartitionId, u64>,
    progress: &Progress,
) -> Result<Vec<BackedUpPartition>, BackupError> {
    let mut snapshots = Vec::new();
    loop {
        let asked = waiting.iter().map(async |(partition, ticket)| {
            let ask = request(Ask::Ticket(*ticket));
            (*partition, router.ask_about_snapshots(*partition, ask, ANSWER_TIMEOUT).await)
        });
        for (partition, answer) in join_all(asked).await {
            match answer.map_err(|error| failed(partition, error))? {
                Answer::Running(_) => {}
                Answer::Done(json) => {
                    let snapshot: SnapshotRef =
                        serde_json::from_slice(&json).map_err(|error| failed(partition, error))?;
                    waiting.remove(&partition);
                    let partition = partition.0;
                    snapshots.push(BackedUpPartition { partition, snapshot });
                    notify(progress, Step::Partition(partition.into())).await?;
                }
                Answer::Failed(reason) => return Err(failed(partition, reason)),
                other => return Err(failed(partition, format!("unexpected answer {other:?}"))),
            }
        }
        if waiting.is_empty() {
            snapshots.sort_by_key(|found| found.partition);
            return Ok(snapshots);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads the documents among `keys` that exist.
async fn read(
    metadata: &Metadata,
    keys: &[&'static str],
    encode: impl Fn(&str, &[u8]) -> Option<String>,
) -> Result<Vec<BackedUpDocument>, BackupError> {
    let mut documents = Vec::new();
    for &key in keys {
        let wrong = |reason: String| BackupError::Document { key: key.to_owned(), reason };
        let stored = metadata.read(key).await.map_err(|error| wrong(error.to_string()))?;
        if let Some(stored) = stored {
            let value = encode(key, &stored.value).ok_or_else(|| wrong("cannot encode it".to_owned()))?;
            documents.push(BackedUpDocument { key: key.to_owned(), value });
        }
    }
    Ok(documents)
}
