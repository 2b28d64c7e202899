//! What the requests to brokers have in common.

use std::time::Duration;

use rdkafka::TopicPartitionList;

/// Timeout of a request for offsets or metadata.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn partition_list(
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
) -> TopicPartitionList {
    let mut partition_list = TopicPartitionList::new();
    for partition in partitions {
        partition_list.add_partition(topic, partition);
    }
    partition_list
}
