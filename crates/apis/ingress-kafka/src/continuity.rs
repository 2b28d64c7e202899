//! Notices that a topic uses offsets again, usually because it was deleted and created again.
//!
//! The partitions of the cluster ignore a record whose offset they have accepted, so such a topic would lose records in
//! silence. The Kafka client does not expose the id of a topic. Instead, readers store a [`Mark`] for each partition of
//! the topic, with two offsets that can only grow while the topic exists. When one has shrunk, the subscription stops
//! on all nodes until an operator replaces it. Start at [`Continuity::check`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{CommitError, Metadata, Txn, Versioned};
use abide_schema::Subscription;
use abide_types::Timestamp;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use serde::{Deserialize, Serialize};

use crate::client::Consumer;
use crate::requests::{REQUEST_TIMEOUT, offsets};
use crate::start::metadata_key;

/// The mark of a growing partition is replaced after this time. Each replacement is a change of the metadata.
const RENEW_AFTER: Duration = Duration::from_secs(300);

/// The stored marks of one subscription.
#[derive(Clone)]
pub(crate) struct Continuity {
    metadata: Metadata,
    key: String,
    topic: String,
}

/// A partition of the topic has used offsets again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the topic was deleted and created again, or its partition {partition} has lost records, so new records would be skipped as \
     duplicates; delete the subscription, and create a new one with `auto.offset.reset` set to `earliest`; \
     if you have set `group.id`, choose a new one, because the consumer group still has the old offsets"
)]
pub(crate) struct ReusedOffsets {
    partition: i32,
}

/// What a check has found out about some partitions.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// The partitions that are now protected by a mark.
    pub(crate) marked: BTreeSet<i32>,
    /// The offset of the next record of each partition. The client does not learn it for a paused one.
    pub(crate) ends: BTreeMap<i32, i64>,
}

/// What a partition of the topic looked like at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    /// That time, in milliseconds since the epoch.
    at: u64,
    /// The offset of the next record.
    end: i64,
    /// All records below this offset are older than `at`. This reveals a new topic that has already grown beyond `end`.
    older_below: i64,
}

/// The document in the metadata plane.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Marks {
    partitions: BTreeMap<i32, Mark>,
    /// Stays set, because the evidence can vanish as the new topic grows.
    reused: Option<ReusedOffsets>,
}

/// Finds, for each partition, the first offset whose record is at least as new as a time, or the end for
/// [`Offset::End`]. The answer lacks the partitions that have no such record.
type Lookup<'a> = &'a dyn Fn(BTreeMap<i32, Offset>) -> KafkaResult<BTreeMap<i32, i64>>;

impl Continuity {
    pub(crate) fn new(metadata: &Metadata, subscription: &Subscription, group: &str) -> Self {
        Self {
            metadata: metadata.clone(),
            key: metadata_key("subscription-marks", subscription, group),
            topic: subscription.topic.clone(),
        }
    }

    /// Fails if any node has found reused offsets.
    pub(crate) fn verdict(&self) -> Result<(), ReusedOffsets> {
        self.cached().reused.map_or(Ok(()), Err)
    }

    /// Compares partitions with their marks, and renews the marks.
    ///
    /// A failed request is ignored, so that records still arrive while a broker or the metadata plane is down. The next
    /// check makes up for it.
    pub(crate) async fn check(self, consumer: Arc<Consumer>, partitions: Vec<i32>) -> Result<Findings, ReusedOffsets> {
        self.verdict()?;
        let known = self.cached().partitions;
        let topic = self.topic.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let lookup = |times| ask_brokers(&consumer, &topic, times);
            let now = Timestamp::from_system(abide_clock::time_of_day());
            let ends = lookup(partitions.iter().map(|partition| (*partition, Offset::End)).collect())?;
            let news = examine(&known, &ends, now, &lookup)?;
            let has_mark = |partition: &i32| known.contains_key(partition) || news.partitions.contains_key(partition);
            let marked = partitions.into_iter().filter(has_mark).collect();
            KafkaResult::Ok((Findings { marked, ends }, news))
        });
        let (findings, news) = match asked.await {
            Ok(Ok(found)) => found,
            failure => {
                tracing::debug!(topic = self.topic, ?failure, "cannot check the offsets");
                return Ok(Findings::default());
            }
        };
        if news != Marks::default() {
            let stored = tokio::time::timeout(REQUEST_TIMEOUT, self.store(&news)).await;
            if !matches!(stored, Ok(Some(()))) {
                tracing::warn!(topic = self.topic, "cannot store the marks of a topic");
            }
        }
        news.reused.map_or(Ok(findings), Err)
    }

    fn cached(&self) -> Marks {
        Marks::decode(self.metadata.view().raw(&self.key))
    }

    /// Adds `news` to the stored marks. Other nodes add those of their partitions.
    async fn store(&self, news: &Marks) -> Option<()> {
        loop {
            let stored = self.metadata.read(&self.key).await.ok()?;
            let mut marks = Marks::decode(stored.as_ref());
            marks.partitions.extend(&news.partitions);
            marks.reused = marks.reused.or(news.reused);
            let txn = Txn::new()
                .expect(&self.key, stored.map_or(0, |stored| stored.version))
                .put(&self.key, serde_json::to_vec(&marks).ok()?);
            match self.metadata.commit(txn).await {
                Err(CommitError::Conflict { .. }) => {}
                committed => return committed.ok().map(drop),
            }
        }
    }
}

impl Marks {
    /// A document that cannot be decoded counts as empty, and is replaced by new marks.
    fn decode(stored: Option<&Versioned>) -> Self {
        let marks = stored.and_then(|stored| serde_json::from_slice(&stored.value).ok());
        marks.unwrap_or_default()
    }
}

/// Returns the marks to replace, or the first partition that contradicts its mark. A partition without records gets no
/// mark.
fn examine(
    known: &BTreeMap<i32, Mark>,
    ends: &BTreeMap<i32, i64>,
    now: Timestamp,
    lookup: Lookup<'_>,
) -> KafkaResult<Marks> {
    let time = |at: u64| Offset::Offset(at.try_into().unwrap_or(i64::MAX));
    let marked = || ends.keys().filter_map(|partition| Some((*partition, known.get(partition)?)));
    let newer = lookup(marked().map(|(partition, mark)| (partition, time(mark.at))).collect())?;
    let mut news = Marks::default();
    for (partition, mark) in marked() {
        let is_rewritten = newer.get(&partition).is_some_and(|first| *first < mark.older_below);
        if is_rewritten || ends[&partition] < mark.end {
            news.reused = Some(ReusedOffsets { partition });
            return Ok(news);
        }
    }
    // A record that was written in this millisecond is older too.
    let at = now.0 + 1;
    let is_old = |mark: &Mark| now.since(Timestamp(mark.at)) >= RENEW_AFTER;
    let due = ends.iter().filter(|(partition, end)| match known.get(partition) {
        Some(mark) => mark.older_below == 0 || (mark.end < **end && is_old(mark)),
        None => **end > 0,
    });
    let newer = lookup(due.clone().map(|(partition, _)| (*partition, time(at))).collect())?;
    for (partition, &end) in due {
        let older_below = newer.get(partition).map_or(end, |first| end.min(*first));
        // If the clock of a producer is ahead, `older_below` is 0 at first. Such a mark is replaced as soon as that
        // helps.
        if older_below > 0 || known.get(partition).is_none_or(is_old) {
            let mark = Mark { at, end, older_below };
            news.partitions.insert(*partition, mark);
        }
    }
    Ok(news)
}

/// See [`Lookup`]. Blocks.
fn ask_brokers(consumer: &Consumer, topic: &str, times: BTreeMap<i32, Offset>) -> KafkaResult<BTreeMap<i32, i64>> {
    if times.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut list = TopicPartitionList::new();
    for (partition, time) in times {
        list.add_partition_offset(topic, partition, time)?;
    }
    offsets(&consumer.offsets_for_times(list, REQUEST_TIMEOUT)?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// Examines a partition at `now`. `records` has the timestamp of each offset, or 0 if the record was deleted.
    fn examine_at(now: u64, known: &Marks, records: &[i64]) -> Marks {
        let lookup = |times: BTreeMap<i32, Offset>| -> KafkaResult<BTreeMap<i32, i64>> {
            let found = times.into_iter().filter_map(|(partition, time)| {
                let offset = match time {
                    Offset::Offset(time) => records.iter().position(|at| time <= *at)?,
                    _ => records.len(),
                };
                Some((partition, offset as i64))
            });
            Ok(found.collect())
        };
        let ends = lookup(BTreeMap::from([(0, Offset::End)])).unwrap();
        examine(&known.partitions, &ends, Timestamp(now), &lookup).unwrap()
    }

    fn is_reused(before: &[i64], after: &[i64]) -> bool {
        let marks = examine_at(100, &Marks::default(), before);
        examine_at(200, &marks, after).reused.is_some()
    }

    #[test]
    fn a_new_topic_is_noticed_whatever_its_length_is() {
        for after in [&[][..], &[150], &[150, 151], &[150, 151, 152], &[5]] {
            assert!(is_reused(&[10, 100], after), "{after:?}");
        }
    }

    #[test]
    fn appends_deletions_and_wrong_timestamps_are_no_new_topic() {
        assert!(!is_reused(&[], &[150]));
        assert!(!is_reused(&[10, 20], &[10, 20, 150, 5]));
        assert!(!is_reused(&[10, 20], &[0, 0]));
        assert!(!is_reused(&[10, 20], &[0, 0, 0, 150]));
        assert!(!is_reused(&[10, 900, 20], &[10, 900, 20, 150]));
        assert!(!is_reused(&[10, 900, 20], &[10, 0, 20, 150]));
    }

    #[test]
    fn a_mark_is_replaced_only_if_it_is_weak_or_old() {
        let weak = examine_at(100, &Marks::default(), &[120]);
        assert_eq!(examine_at(110, &weak, &[120]), Marks::default());
        let strong = examine_at(130, &weak, &[120]);
        assert_eq!(strong.partitions[&0].older_below, 1);
        assert_eq!(examine_at(200, &strong, &[120, 150]), Marks::default());
        assert_eq!(examine_at(400_000, &strong, &[120]), Marks::default());
        assert_eq!(examine_at(400_000, &strong, &[120, 150]).partitions[&0].end, 2);
    }
}
