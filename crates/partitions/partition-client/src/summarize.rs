//! Merges the summaries of all partitions.
//!
//! Leaders keep counts and the latest invocations in memory, so that a summary costs the same with a million
//! invocations as with ten. Start at [`PartitionClient::summary`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_types::{InvocationId, PartitionId};

use crate::PartitionClient;
use crate::api::{InvocationInfo, InvocationStatus, RouteError};
use crate::client::unexpected;
use crate::protocol::{Request, Response};
use crate::summary::{Listed, PartitionSummary, StatusCount, Summary, SummaryFilter};

/// How long a summary waits for a partition without a leader. After that, the summary omits the partition's
/// invocations.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

impl PartitionClient {
    /// Summarizes the invocations of all partitions.
    ///
    /// # Errors
    /// No partition answers.
    pub async fn summary(&self, filter: SummaryFilter) -> Result<Summary, RouteError> {
        let partitions = (0..self.partition_count()).map(PartitionId);
        let asked = partitions.map(|partition| self.summarize(partition, filter.clone()));
        let mut merged = Merged::new(&filter);
        let mut failure = None;
        for answer in futures::future::join_all(asked).await {
            match answer {
                Ok(summary) => merged.add(summary),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if merged.partitions == 0 => return Err(error),
            Some(_) => merged.complete = false,
            None => {}
        }
        let (latest, next) = merged.page();
        let ids: Vec<InvocationId> = latest.iter().map(|listed| listed.id).collect();
        let known = self.describe(&ids, LEADER_TIMEOUT).await;
        merged.complete &= known.len() == ids.len();
        let mut latest: Vec<InvocationInfo> = known.into_values().flatten().collect();
        // An invocation may have changed since its leader answered.
        latest.retain(|info| filter.status.is_none_or(|status| is_listed_as(info, status)));
        latest.sort_unstable_by(|one, other| filter.compare(&Listed::from(one), &Listed::from(other)));
        Ok(Summary { complete: merged.complete, counts: merged.counts(), latest, next })
    }

    /// Summarizes the invocations of one partition.
    ///
    /// # Errors
    /// The partition does not answer within a second.
    pub async fn summarize(
        &self,
        partition: PartitionId,
        filter: SummaryFilter,
    ) -> Result<PartitionSummary, RouteError> {
        let client = self.clone().with_leader_timeout(LEADER_TIMEOUT);
        match client.ask(partition, Request::Summarize(filter)).await? {
            Response::Summary(summary) => Ok(summary),
            other => Err(unexpected(partition, &other)),
        }
    }
}

/// Whether a summary that is filtered by `status` includes the invocation. Summaries do not distinguish running
/// invocations from those that wait for a slot.
fn is_listed_as(info: &InvocationInfo, status: InvocationStatus) -> bool {
    use InvocationStatus::{Pending, Ready, Running};
    // An invocation that waits in its scope is described as pending, but is stored as invoked and counted as running.
    let runs = matches!(info.status, Running | Ready | Pending);
    info.status == status || runs && matches!(status, Running | Ready)
}

/// The summaries of several partitions.
struct Merged<'a> {
    filter: &'a SummaryFilter,
    partitions: usize,
    counts: BTreeMap<(String, &'static str), StatusCount>,
    latest: Vec<Listed>,
    /// Whether a partition may have more invocations than it has listed.
    has_more: bool,
    forgotten: Option<Listed>,
    complete: bool,
}

impl<'a> Merged<'a> {
    fn new(filter: &'a SummaryFilter) -> Self {
        Self {
            filter,
            partitions: 0,
            counts: BTreeMap::new(),
            latest: Vec::new(),
            has_more: false,
            forgotten: None,
            complete: true,
        }
    }

    fn add(&mut self, summary: PartitionSummary) {
        self.partitions += 1;
        self.complete &= summary.complete;
        for count in summary.counts {
            let key = (count.service.clone(), count.status.name());
            let known = self.counts.entry(key).or_insert(StatusCount { count: 0, ..count.clone() });
            known.count += count.count;
        }
        self.has_more |= self.filter.limit <= summary.latest.len();
        self.latest.extend(summary.latest);
        let forgotten = self.forgotten.into_iter().chain(summary.forgotten);
        self.forgotten = forgotten.min_by(|one, other| self.filter.compare(one, other));
    }

    /// Returns the first invocations in the order of the filter, and the position after which the next page begins.
    fn page(&mut self) -> (Vec<Listed>, Option<Listed>) {
        let mut latest = std::mem::take(&mut self.latest);
        // End the list at the first invocation that a leader has forgotten. Beyond it, the list would have the
        // invocations of other partitions but lack those of that leader.
        let filter = self.filter;
        let is_known =
            |listed: &Listed| self.forgotten.is_none_or(|forgotten| filter.compare(listed, &forgotten).is_lt());
        latest.retain(is_known);
        latest.sort_unstable_by(|one, other| filter.compare(one, other));
        let has_more = self.has_more || filter.limit < latest.len();
        latest.truncate(filter.limit);
        let next = latest.last().copied().filter(|_| has_more);
        (latest, next)
    }

    fn counts(self) -> Vec<StatusCount> {
        self.counts.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use abide_types::{PartitionKey, Timestamp};

    use super::*;

    fn listed(created_at: u64) -> Listed {
        Listed { created_at: Timestamp(created_at), id: InvocationId::new(PartitionKey(0), [0; 16]) }
    }

    fn partition(count: u64, latest: &[u64], forgotten: Option<u64>) -> PartitionSummary {
        PartitionSummary {
            counts: vec![StatusCount { service: "S".to_owned(), status: InvocationStatus::Paused, count }],
            latest: latest.iter().copied().map(listed).collect(),
            forgotten: forgotten.map(listed),
            complete: true,
            ..PartitionSummary::default()
        }
    }

    fn filter(limit: usize) -> SummaryFilter {
        SummaryFilter { limit, ..SummaryFilter::default() }
    }

    #[test]
    fn the_oldest_come_first_on_request() {
        let oldest = SummaryFilter { oldest_first: true, ..filter(3) };
        let mut merged = Merged::new(&oldest);
        merged.add(partition(5, &[1, 4, 5], None));
        merged.add(partition(9, &[2, 3], Some(4)));
        let (latest, next) = merged.page();
        assert_eq!(latest, [1, 2, 3].map(listed));
        assert_eq!(next, Some(listed(3)));
    }

    #[test]
    fn pages_continue_until_a_leader_does_not_remember() {
        let three = filter(3);
        let mut merged = Merged::new(&three);
        merged.add(partition(5, &[9, 7, 5], None));
        merged.add(partition(2, &[8, 2], None));
        let (latest, next) = merged.page();
        assert_eq!(latest, [9, 8, 7].map(listed));
        assert_eq!(next, Some(listed(7)));
        assert_eq!(merged.counts()[0].count, 7);

        let nine = filter(9);
        let mut merged = Merged::new(&nine);
        merged.add(partition(5, &[9, 7, 5], Some(4)));
        merged.add(partition(2, &[8, 2], None));
        let (latest, next) = merged.page();
        assert_eq!(latest, [9, 8, 7, 5].map(listed));
        assert_eq!(next, None);
    }
}
