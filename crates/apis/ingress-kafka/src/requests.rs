//! What the requests to brokers have in common.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::{Consumer as _, ConsumerContext, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};

/// Timeout of a request for offsets or metadata.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn partition_list(topic: &str, partitions: impl IntoIterator<Item = i32>) -> TopicPartitionList {
    let mut partition_list = TopicPartitionList::new();
    for partition in partitions {
        partition_list.add_partition(topic, partition);
    }
    partition_list
}

/// The offsets in an answer of the brokers, without the partitions that have none.
pub(crate) fn offsets(answer: &TopicPartitionList) -> KafkaResult<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    for element in answer.elements() {
        element.error()?;
        if let Offset::Offset(offset) = element.offset() {
            offsets.insert(element.partition(), offset);
        }
    }
    Ok(offsets)
}

/// The partitions of a topic; none if it does not exist yet. Blocks.
pub(crate) fn partitions(consumer: &StreamConsumer<impl ConsumerContext>, topic: &str) -> KafkaResult<Vec<i32>> {
    let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let found = metadata.topics().first();
    let found = found.ok_or(KafkaError::MetadataFetch(RDKafkaErrorCode::UnknownTopic))?;
    match found.error().map(RDKafkaErrorCode::from) {
        None => Ok(found.partitions().iter().map(|partition| partition.id()).collect()),
        Some(RDKafkaErrorCode::UnknownTopicOrPartition) => Ok(Vec::new()),
        Some(code) => Err(KafkaError::MetadataFetch(code)),
    }
}

/// The offsets that the consumer's group has committed for some partitions. Blocks.
pub(crate) fn committed(
    consumer: &StreamConsumer<impl ConsumerContext>,
    topic: &str,
    partitions: &[i32],
) -> KafkaResult<BTreeMap<i32, i64>> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let list = partition_list(topic, partitions.iter().copied());
    offsets(&consumer.committed_offsets(list, REQUEST_TIMEOUT)?)
}

/// The offsets of some partitions at their beginning, at their end, or at a time in milliseconds. Blocks.
pub(crate) fn offsets_at(
    consumer: &StreamConsumer<impl ConsumerContext>,
    topic: &str,
    partitions: &[i32],
    time: Offset,
) -> KafkaResult<BTreeMap<i32, i64>> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut list = partition_list(topic, partitions.iter().copied());
    list.set_all_offsets(time)?;
    offsets(&consumer.offsets_for_times(list, REQUEST_TIMEOUT)?)
}
