//! Up to where the cluster has accepted all records of a subscription, so that a restored cluster reads the later ones.
//!
//! Kafka keeps the offsets of a group when a cluster goes back to a backup or to older data directories. Readers
//! therefore also store a *checkpoint* for each partition of the topic in the metadata plane, which goes back with the
//! data. A checkpoint may be old, because the cluster ignores the records that it has accepted. The highest accepted
//! offset would be too late, because an earlier record can still wait for another partition of the cluster.
//! Start at [`Checkpoints::rewinds`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{CommitError, Metadata, Txn, keys};
use abide_partition_client::PartitionClient;
use abide_schema::{KafkaProperties, Subscription};
use abide_types::Timestamp;
use rdkafka::Offset;
use rdkafka::consumer::{ConsumerContext, StreamConsumer};
use rdkafka::error::KafkaResult;
use serde::{Deserialize, Serialize};

use crate::position::accepted_ends;
use crate::record::producer;
use crate::requests::{self, REQUEST_TIMEOUT};
use crate::start::{self, StartError, StartOffsets, metadata_key};

/// The checkpoint of a growing partition is replaced after this time. Each replacement is a change of the metadata.
const RENEW_AFTER: Duration = Duration::from_secs(30);

/// Waits some seconds until a consumer has stored the start of a new subscription. Returns whether that is certain.
///
/// A client that writes records right after it has created a subscription can then give them any timestamps, and a
/// backup has the first checkpoints.
pub async fn await_start(metadata: &Metadata, subscription: &Subscription, properties: &KafkaProperties) -> bool {
    let key = metadata_key(keys::SUBSCRIPTION_CHECKPOINTS, subscription, start::group(properties));
    let mut views = metadata.watch();
    let stored = views.wait_for(|view| view.raw(&key).is_some());
    let is_stored = matches!(tokio::time::timeout(REQUEST_TIMEOUT, stored).await, Ok(Ok(_)));
    is_stored || start::is_certain(&metadata.view(), subscription, properties)
}

/// The stored checkpoints of one subscription.
#[derive(Clone)]
pub(crate) struct Checkpoints {
    metadata: Metadata,
    client: PartitionClient,
    subscription: Subscription,
    group: String,
    key: String,
    /// The fingerprint of this cluster, in hexadecimal.
    cluster: String,
}

/// The document in the metadata plane.
#[derive(Serialize, Deserialize)]
struct Document {
    /// When the subscription was created, in milliseconds since the epoch. A later one can have the same id.
    created_at: Option<u64>,
    /// A missing partition was added later, and has to run from its beginning.
    partitions: BTreeMap<i32, Checkpoint>,
}

#[derive(Serialize, Deserialize)]
struct Checkpoint {
    /// Each record before this offset is accepted, or does not have to run.
    offset: i64,
    /// The fingerprint of the cluster that has stored it. A restore changes the fingerprint.
    cluster: String,
    /// When it was stored, in milliseconds since the epoch.
    at: u64,
}

impl Checkpoints {
    pub(crate) fn new(metadata: &Metadata, client: &PartitionClient, subscription: &Subscription, group: &str) -> Self {
        Self {
            metadata: metadata.clone(),
            client: client.clone(),
            subscription: subscription.clone(),
            group: group.to_owned(),
            key: metadata_key(keys::SUBSCRIPTION_CHECKPOINTS, subscription, group),
            cluster: format!("{:016x}", metadata.fingerprint()),
        }
    }

    /// The offsets to which the group has to go back, for those of `partitions` where it can be ahead of the cluster.
    ///
    /// The caller must commit them before it calls [`Self::renew`], which ends the rewinding after a restore.
    pub(crate) async fn rewinds(&self, partitions: &[i32], committed: &BTreeMap<i32, i64>) -> BTreeMap<i32, i64> {
        let Some(document) = self.cached() else {
            return BTreeMap::new();
        };
        let target = |partition: i32, accepted_end: Option<i64>| {
            let found = Found { committed: committed.get(&partition).copied(), accepted_end };
            rewind(document.partitions.get(&partition), &self.cluster, found)
        };
        let mut producers = Vec::new();
        for &partition in partitions {
            if target(partition, None).is_some() {
                producers.push((partition, producer(&self.subscription, &self.group, partition)));
            }
        }
        let ends = accepted_ends(self.client.clone(), producers).await;
        let with_target = |&partition: &i32| Some((partition, target(partition, ends.get(&partition).copied())?));
        partitions.iter().filter_map(with_target).collect()
    }

    /// Stores the offsets before which all records are done, if a checkpoint is due.
    ///
    /// A failure is only logged, so that records still arrive while the metadata plane is down.
    pub(crate) async fn renew(self, done: BTreeMap<i32, i64>) {
        let known = self.cached().map(|document| document.partitions).unwrap_or_default();
        let is_due = done.iter().any(|(partition, offset)| match known.get(partition) {
            Some(last) if last.cluster == self.cluster => {
                last.offset != *offset && now().since(Timestamp(last.at)) >= RENEW_AFTER
            }
            _ => true,
        });
        if !is_due {
            return;
        }
        let stored = tokio::time::timeout(REQUEST_TIMEOUT, self.store(&done)).await;
        if !matches!(stored, Ok(Some(()))) {
            tracing::warn!(subscription = %self.subscription.id, "cannot store the checkpoints of a subscription");
        }
    }

    /// Stores the first checkpoints of a new subscription. Afterwards, the cached metadata has them.
    ///
    /// A subscription with the id of a deleted one starts again at the offsets of its group, so that an operator can
    /// skip a record. Checkpoints from a backup stay until the group has gone back to them.
    pub(crate) async fn create(
        &self,
        start: Option<&StartOffsets>,
        consumer: &Arc<StreamConsumer<impl ConsumerContext + 'static>>,
    ) -> Result<(), StartError> {
        let created_at = self.subscription.created_at.map(|at| at.0);
        if self.cached().is_some_and(|document| document.created_at >= created_at) {
            return Ok(());
        }
        let version = loop {
            let stored = self.metadata.read(&self.key).await?;
            let version = stored.as_ref().map_or(0, |stored| stored.version);
            let former = stored.map(|stored| serde_json::from_slice::<Document>(&stored.value)).transpose()?;
            let partitions = match former {
                Some(former) if former.created_at >= created_at => break version,
                Some(former) if former.partitions.values().any(|last| last.cluster != self.cluster) => {
                    former.partitions
                }
                _ => self.dated(&self.first_offsets(start, consumer).await?),
            };
            let value = serde_json::to_vec(&Document { created_at, partitions })?;
            let txn = Txn::new().expect(&self.key, version).put(&self.key, value);
            match self.metadata.commit(txn).await {
                Ok(version) => break version,
                // Another node was first.
                Err(CommitError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        };
        self.metadata.view_at_least(version, REQUEST_TIMEOUT).await?;
        Ok(())
    }

    /// Where a subscription without checkpoints begins or continues in each partition.
    async fn first_offsets(
        &self,
        start: Option<&StartOffsets>,
        consumer: &Arc<StreamConsumer<impl ConsumerContext + 'static>>,
    ) -> Result<BTreeMap<i32, i64>, StartError> {
        let consumer = Arc::clone(consumer);
        let topic = self.subscription.topic.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let partitions = requests::partitions(&consumer, &topic)?;
            let oldest = requests::offsets_at(&consumer, &topic, &partitions, Offset::Beginning)?;
            KafkaResult::Ok((oldest, requests::committed(&consumer, &topic, &partitions)?))
        });
        let (mut offsets, committed) = asked.await??;
        offsets.extend(start.map(StartOffsets::offsets).cloned().unwrap_or_default());
        let is_restored = self.is_from_backup();
        for (partition, mut offset) in committed {
            if is_restored {
                // The group is ahead of a backup without checkpoints. Each partition of the cluster has its records
                // up to its last position, so all of them have those up to the lowest one.
                let positions = self.client.accepted(&producer(&self.subscription, &self.group, partition)).await?;
                let lowest = positions.into_iter().min().and_then(|position| i64::try_from(position).ok());
                // The beginning of a named group is unknown: the records before it have run elsewhere.
                let beginning =
                    offsets.get(&partition).filter(|_| start::is_own_group(&self.subscription, &self.group));
                offset = lowest.or(beginning.copied()).map_or(offset, |done| done.min(offset));
            }
            offsets.insert(partition, offset);
        }
        Ok(offsets)
    }

    /// Whether the subscription is older than the restore of this cluster.
    fn is_from_backup(&self) -> bool {
        let created_at = self.subscription.created_at.map(|at| at.0);
        let view = self.metadata.view();
        view.cluster.as_ref().is_some_and(|cluster| cluster.restored_at > 0 && created_at < Some(cluster.restored_at))
    }

    fn cached(&self) -> Option<Document> {
        let view = self.metadata.view();
        serde_json::from_slice(&view.raw(&self.key)?.value).ok()
    }

    fn dated(&self, offsets: &BTreeMap<i32, i64>) -> BTreeMap<i32, Checkpoint> {
        let at = now().0;
        let checkpoint = |offset: i64| Checkpoint { offset, cluster: self.cluster.clone(), at };
        offsets.iter().map(|(partition, offset)| (*partition, checkpoint(*offset))).collect()
    }

    /// Replaces the checkpoints of some partitions. Other nodes replace those of their partitions.
    async fn store(&self, done: &BTreeMap<i32, i64>) -> Option<()> {
        loop {
            let stored = self.metadata.read(&self.key).await.ok()??;
            let mut document: Document = serde_json::from_slice(&stored.value).ok()?;
            document.partitions.extend(self.dated(done));
            let value = serde_json::to_vec(&document).ok()?;
            let txn = Txn::new().expect(&self.key, stored.version).put(&self.key, value);
            match self.metadata.commit(txn).await {
                Err(CommitError::Conflict { .. }) => {}
                committed => return committed.ok().map(drop),
            }
        }
    }
}

/// What Kafka and the cluster know about a partition of the topic.
struct Found {
    /// The offset of the group.
    committed: Option<i64>,
    /// The offset after the highest accepted one. `None` if there is none, or if the cluster has not answered.
    accepted_end: Option<i64>,
}

/// The offset to which the group has to go back in one partition, if any.
///
/// The offset of the group holds if this `cluster` has stored the checkpoint, and has accepted the record before that
/// offset. The first condition fails after a restore, and the second one after older data directories were put back.
fn rewind(checkpoint: Option<&Checkpoint>, cluster: &str, found: Found) -> Option<i64> {
    let is_own = checkpoint.is_some_and(|checkpoint| checkpoint.cluster == cluster);
    let offset = checkpoint.map(|checkpoint| checkpoint.offset);
    match found.committed {
        None => offset.filter(|_| !is_own),
        Some(committed) if is_own && found.accepted_end >= Some(committed) => None,
        Some(committed) => Some(offset.unwrap_or(0)).filter(|offset| *offset < committed),
    }
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_goes_back_only_if_it_can_be_ahead_of_the_cluster() {
        // The author of the checkpoint at offset 10, the group's offset, the accepted end, and the result.
        for (case, author, committed, accepted_end, expected) in [
            ("a rebalance", Some("this"), Some(20), Some(25), None),
            ("a takeover", Some("this"), Some(10), None, None),
            ("expired offsets", Some("this"), None, Some(25), None),
            ("older directories", Some("this"), Some(20), Some(15), Some(10)),
            ("no answer of the cluster", Some("this"), Some(20), None, Some(10)),
            ("a restore", Some("former"), Some(20), Some(10), Some(10)),
            ("a restore with overtaken records", Some("former"), Some(20), Some(25), Some(10)),
            ("a restore after the offsets have expired", Some("former"), None, Some(15), Some(10)),
            ("a restore with a group that is behind", Some("former"), Some(5), Some(15), None),
            ("a new partition", None, None, None, None),
            ("a partition from after the backup", None, Some(20), None, Some(0)),
        ] {
            let checkpoint = author.map(|author| Checkpoint { offset: 10, cluster: author.to_owned(), at: 0 });
            assert_eq!(rewind(checkpoint.as_ref(), "this", Found { committed, accepted_end }), expected, "{case}");
        }
    }
}
