//! What the requests to brokers have in common.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::error::KafkaResult;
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
