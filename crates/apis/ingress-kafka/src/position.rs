//! Where a consumer is in one partition of a topic: its lag, and the offsets that were deleted before it read them.
//!
//! If retention has deleted the next record, the Kafka client continues with the oldest one and reports nothing. Offsets
//! also have harmless gaps, from transactions and compaction. A gap counts as lost only if it lies before the first
//! offset that the broker still has. Start at [`Position::on_sample`].

use std::collections::BTreeMap;
use std::ops::Range;

use abide_partition_client::PartitionClient;
use bytes::Bytes;

use crate::requests::REQUEST_TIMEOUT;

/// The offsets of a partition on its broker, as the client has last seen them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The first offset that is not deleted.
    pub(crate) first: i64,
    /// The offset after the last one that can be read.
    pub(crate) end: i64,
    /// Whether the client has no fetched records left to pass on.
    pub(crate) is_drained: bool,
}

/// The offsets of one assignment.
#[derive(Debug, Default)]
pub(crate) struct Position {
    /// The offset after all that were read or passed over. `None` until then, if the group has no offset.
    read: Option<i64>,
    /// If the group has no offset: where the client has begun, and where it should have. They are compared once.
    begun_at: Option<i64>,
    expected_at: Option<i64>,
    /// The offset after all that are done.
    stored: Option<i64>,
    /// The offsets without a record since the last sample.
    gaps: Vec<Range<i64>>,
    first: i64,
    end: Option<i64>,
}

impl Position {
    /// Begins at the offset that the group has committed.
    pub(crate) fn new(committed: Option<i64>) -> Self {
        Self { read: committed, stored: committed, ..Self::default() }
    }

    /// Notes the first offset that has to run, for a group without offsets. Kafka deletes those of a group that has had
    /// no members for a week, so this can be a subscription that has already read much.
    pub(crate) fn expect_at(&mut self, offset: i64) {
        self.expected_at = Some(offset);
        self.stored = self.stored.or(Some(offset));
    }

    pub(crate) fn on_record(&mut self, offset: i64) {
        self.pass_over_to(offset);
        self.read = Some(offset + 1);
    }

    /// Notes that the client has no further record before `offset`.
    pub(crate) fn pass_over_to(&mut self, offset: i64) {
        if self.read.is_none() {
            self.begun_at = Some(offset);
        }
        let read = self.read.get_or_insert(offset);
        if *read < offset {
            self.gaps.push(*read..offset);
            *read = offset;
        }
    }

    /// Notes that all offsets up to and including this one are done.
    pub(crate) fn on_stored(&mut self, offset: i64) {
        self.stored = Some(offset + 1);
    }

    /// The last offset that was read or passed over, unless it is stored.
    pub(crate) fn unstored(&self) -> Option<i64> {
        self.read.filter(|read| self.stored < Some(*read)).map(|read| read - 1)
    }

    pub(crate) fn on_end(&mut self, end: i64) {
        self.end = self.end.max(Some(end));
    }

    /// Returns how many offsets were lost since the last sample.
    pub(crate) fn on_sample(&mut self, extent: Extent) -> u64 {
        self.first = extent.first;
        self.on_end(extent.end);
        // If the broker has deleted all records, no later one reveals the gap.
        let has_missed_its_start = self.expected_at.is_some_and(|expected| expected < extent.first);
        if extent.is_drained && (self.read.is_some() || has_missed_its_start) {
            self.pass_over_to(extent.first);
        }
        if let Some(begun) = self.begun_at
            && let Some(expected) = self.expected_at.take()
        {
            self.gaps.push(expected..begun);
        }
        let lost = |gap: Range<i64>| u64::try_from(gap.end.min(extent.first) - gap.start).unwrap_or(0);
        self.gaps.drain(..).map(lost).sum()
    }

    /// The number of offsets that are not done. `None` until a broker has answered.
    pub(crate) fn lag(&self) -> Option<i64> {
        let done = self.stored.map_or(self.first, |stored| stored.max(self.first));
        Some((self.end? - done).max(0))
    }
}

/// The offset after the highest one that the cluster has accepted, for each partition of a topic with its producer.
///
/// A partition is left out if the cluster has accepted none of its records, or does not answer.
pub(crate) async fn accepted_ends(client: PartitionClient, producers: Vec<(i32, Bytes)>) -> BTreeMap<i32, i64> {
    let client = &client;
    let ends = producers.into_iter().map(|(partition, producer)| async move {
        let positions = tokio::time::timeout(REQUEST_TIMEOUT, client.accepted(&producer)).await.ok()?.ok()?;
        let highest = positions.into_iter().max()?;
        // The position of a record is its offset plus one.
        Some((partition, i64::try_from(highest).ok()?))
    });
    futures::future::join_all(ends).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(first: i64, end: i64) -> Extent {
        Extent { first, end, is_drained: false }
    }

    #[test]
    fn only_the_deleted_part_of_a_gap_is_lost_and_counts_once() {
        let mut position = Position::new(Some(5));
        for offset in [17, 18, 30] {
            position.on_record(offset);
        }
        assert_eq!(position.on_sample(extent(15, 31)), 10);
        assert_eq!(position.on_sample(extent(31, 31)), 0);
    }

    #[test]
    fn a_new_group_loses_nothing_before_its_first_record() {
        let mut position = Position::new(None);
        assert_eq!(position.lag(), None);
        assert_eq!(position.on_sample(Extent { is_drained: true, ..extent(15, 20) }), 0);
        assert_eq!(position.lag(), Some(5));
        position.on_record(15);
        assert_eq!(position.on_sample(extent(15, 20)), 0);
    }

    #[test]
    fn a_group_without_offsets_loses_what_lies_after_the_accepted_records() {
        for (expected, lost) in [(10, 5), (15, 0), (18, 0)] {
            let mut position = Position::new(None);
            position.on_record(15);
            assert_eq!(position.on_sample(extent(15, 20)), 0);
            position.expect_at(expected);
            assert_eq!(position.on_sample(extent(15, 20)), lost);
            assert_eq!(position.on_sample(extent(15, 20)), 0);
        }
        let mut position = Position::new(None);
        position.expect_at(10);
        assert_eq!(position.on_sample(Extent { is_drained: true, ..extent(20, 20) }), 10);
    }

    #[test]
    fn records_that_the_client_has_fetched_before_their_deletion_are_not_lost() {
        let mut position = Position::new(Some(5));
        assert_eq!(position.on_sample(extent(9, 9)), 0);
        position.on_record(5);
        assert_eq!(position.on_sample(Extent { is_drained: true, ..extent(9, 9) }), 3);
        assert_eq!(position.unstored(), Some(8));
    }
}
