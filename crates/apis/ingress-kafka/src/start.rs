//! Where a subscription starts if it begins at the end of its topic.
//!
//! The Kafka client would look up the end whenever a partition without a committed offset is
//! assigned, and so skip the records since the last assignment. Instead, the first consumer stores
//! the ends in the metadata plane. A partition that is missing there was added later and is read
//! from its beginning. Start at [`StartOffsets::load`].
//!
//! A subscription that takes a group over stores the offsets of that group instead of the ends. The former consumer
//! has read nothing of the other partitions, so they are also read from their beginning.
//!
//! The offsets have their own key. It outlives the subscription, because a new one with the same id continues it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{CommitError, Metadata, MetadataError, Txn, View};
use abide_partition_client::scan::ScanError;
use abide_schema::{KafkaProperties, Subscription};
use abide_types::Timestamp;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{Offset, TopicPartitionList};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::requests;

/// The two names of the property that selects the start.
pub(crate) const RESET_PROPERTIES: [&str; 2] = ["auto.offset.reset", "topic.auto.offset.reset"];
const KEY_PREFIX: &str = "subscription-start";
/// A record that is dated further in the future does not tell when it was written.
const MAX_PRODUCER_SKEW: Duration = Duration::from_secs(60);

/// Whether a subscription with these properties ignores the records that are older than itself.
pub(crate) fn begins_at_end(properties: &KafkaProperties) -> bool {
    let mut values = RESET_PROPERTIES.iter().filter_map(|name| properties.get(*name));
    values.all(|value| matches!(&*value.to_lowercase(), "latest" | "largest" | "end"))
}

/// The consumer group.
pub(crate) fn group(properties: &KafkaProperties) -> &str {
    properties.get("group.id").map_or("", String::as_str)
}

/// Whether the group is the default one, which no other consumer has used.
pub(crate) fn is_own_group(subscription: &Subscription, group: &str) -> bool {
    group == subscription.id.to_string()
}

/// Whether the first records of a subscription are known, so that they no longer depend on their timestamps.
pub(crate) fn is_certain(view: &View, subscription: &Subscription, properties: &KafkaProperties) -> bool {
    let key = metadata_key(KEY_PREFIX, subscription, group(properties));
    !begins_at_end(properties) || view.raw(&key).is_some()
}

/// The key of a document about the records that a subscription reads from one source with one consumer group.
pub(crate) fn metadata_key(prefix: &str, subscription: &Subscription, group: &str) -> String {
    let origin = xxh3_64(format!("{}\0{group}", subscription.source()).as_bytes());
    format!("{prefix}/{}/{origin:016x}", subscription.id)
}

/// The first offset of each partition that existed when the subscription began.
#[derive(Serialize, Deserialize)]
pub(crate) struct StartOffsets {
    offsets: BTreeMap<i32, i64>,
}

/// Why the start offsets are not known. The next session tries again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("cannot get the start offsets from the brokers: {0}")]
    Brokers(#[from] KafkaError),
    #[error("cannot read the start offsets: {0}")]
    Read(#[from] MetadataError),
    #[error("cannot read the offsets of the restored records: {0}")]
    Restored(#[from] ScanError),
    #[error("cannot store the start offsets: {0}")]
    Store(#[from] CommitError),
    #[error("invalid start offsets: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("cannot get the start offsets: {0}")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl StartOffsets {
    /// Reads the stored offsets. If there are none, asks the brokers and stores their answer.
    pub(crate) async fn load(
        metadata: &Metadata,
        subscription: &Subscription,
        properties: &KafkaProperties,
        consumer: &Arc<StreamConsumer<impl ConsumerContext + 'static>>,
    ) -> Result<Self, StartError> {
        let key = metadata_key(KEY_PREFIX, subscription, group(properties));
        loop {
            if let Some(stored) = metadata.read(&key).await? {
                return Ok(serde_json::from_slice(&stored.value)?);
            }
            let consumer = Arc::clone(consumer);
            let subscription = subscription.clone();
            let properties = properties.clone();
            let asked = tokio::task::spawn_blocking(move || Self::find(&consumer, &subscription, &properties));
            let found = asked.await??;
            let create = Txn::new().expect(&key, 0);
            let create = create.put(&key, serde_json::to_vec(&found)?);
            match metadata.commit(create).await {
                Ok(_) => return Ok(found),
                // Another node was first.
                Err(CommitError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(crate) fn offsets(&self) -> &BTreeMap<i32, i64> {
        &self.offsets
    }

    /// Asks the brokers where a former consumer has stopped, or else where the partitions ended when the subscription
    /// was created.
    fn find(
        consumer: &StreamConsumer<impl ConsumerContext>,
        subscription: &Subscription,
        properties: &KafkaProperties,
    ) -> KafkaResult<Self> {
        let topic = &subscription.topic;
        let partitions = requests::partitions(consumer, topic)?;
        let asks_for_end = RESET_PROPERTIES.iter().any(|name| properties.contains_key(*name));
        if !asks_for_end && !is_own_group(subscription, group(properties)) {
            let offsets = requests::committed(consumer, topic, &partitions)?;
            if !offsets.is_empty() {
                return Ok(Self { offsets });
            }
        }
        let lookup = |time: Offset| requests::offsets_at(consumer, topic, &partitions, time);
        let since = |time: Timestamp| lookup(Offset::Offset(time.0.try_into().unwrap_or(i64::MAX)));
        let mut offsets = lookup(Offset::End)?;
        // Records may have been written since the creation, while no consumer reached the brokers.
        if let Some(created_at) = subscription.created_at {
            let newer = since(created_at)?;
            let misdated = since(Timestamp::from_system(abide_clock::time_of_day() + MAX_PRODUCER_SKEW))?;
            for (partition, end) in &mut offsets {
                let first = newer.get(partition);
                if let Some(first) = first.filter(|_| first != misdated.get(partition)) {
                    *end = (*end).min(*first);
                }
            }
        }
        Ok(Self { offsets })
    }

    /// Sets the offsets of those partitions of a pending assignment that have no committed one.
    /// Returns the first offset to deliver of each partition with a start offset. Blocks.
    pub(crate) fn apply(
        &self,
        consumer: &BaseConsumer<impl ConsumerContext>,
        topic: &str,
        assignment: &TopicPartitionList,
        committed: &BTreeMap<i32, i64>,
    ) -> KafkaResult<BTreeMap<i32, i64>> {
        let mut first = self.offsets.clone();
        first.retain(|partition, _| assignment.find_partition(topic, *partition).is_some());
        let mut started = TopicPartitionList::new();
        for (partition, start) in &mut first {
            if let Some(committed) = committed.get(partition) {
                // A group that is older than the start offsets may have a backlog.
                *start = (*start).min(*committed);
            } else if let Some(mut element) = assignment.find_partition(topic, *partition) {
                element.set_offset(Offset::Offset(*start))?;
                started.add_partition_offset(topic, *partition, Offset::Offset(*start))?;
            }
        }
        if started.count() > 0 {
            // Only for Kafka's tools, which show the lag of a group from its committed offsets.
            consumer.commit(&started, CommitMode::Async)?;
        }
        Ok(first)
    }
}
