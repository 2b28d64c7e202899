//! The figures of handlers, as nodes exchange and store them. Only add fields to these messages.
//!
//! Each node counts what its own leaders see, so the figures of a cluster are the sum over its nodes. Start at
//! [`collect`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_partition_client::PartitionClient;
use abide_rpc::Service;
use abide_schema::{Evidence, Ramp};
use abide_types::{DeploymentId, NodeId};
use prost::Message;

use crate::ramps::{RampCount, Review, evidence_of};

/// The upper limits of the buckets of durations, in milliseconds. A last bucket has all longer ones.
pub const BUCKETS_MS: [u64; 18] =
    [1, 2, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000, 300_000, 1_800_000, 21_600_000];
/// The time that a node has to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Which figures to report. Those of ramps are always included.
#[derive(Clone, PartialEq, Message)]
pub struct Query {
    /// The service whose series to report. Empty: none.
    #[prost(string, tag = "1")]
    pub service: String,
    /// The start of the first period.
    #[prost(uint64, tag = "2")]
    pub since: u64,
    /// The length of the reported periods.
    #[prost(uint64, tag = "3")]
    pub period_ms: u64,
    /// Whether to report the series of all services.
    #[prost(bool, tag = "4")]
    pub all_services: bool,
}

/// The figures of one node or of several.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    /// The series. In a report of several nodes, more than one can have the same service, handler and deployment.
    #[prost(message, repeated, tag = "1")]
    pub series: Vec<Series>,
    /// The counts of ramps.
    #[prost(message, repeated, tag = "2")]
    pub ramps: Vec<RampCount>,
    /// The findings of the node that judges the ramps.
    #[prost(message, repeated, tag = "3")]
    pub reviews: Vec<Review>,
    /// Repeats [`Query::all_services`]. A node of 0.8.0 ignores a report with another value.
    #[prost(bool, tag = "4")]
    pub all_services: bool,
}

/// The figures of a handler at a deployment.
#[derive(Clone, PartialEq, Message)]
pub struct Series {
    /// The service.
    #[prost(string, tag = "1")]
    pub service: String,
    /// The handler.
    #[prost(string, tag = "2")]
    pub handler: String,
    /// The id of the deployment. Empty for invocations that ended before an attempt.
    #[prost(string, tag = "3")]
    pub deployment: String,
    /// The periods in which something happened, the oldest first.
    #[prost(message, repeated, tag = "4")]
    pub periods: Vec<Period>,
}

/// What happened in a period.
#[derive(Clone, PartialEq, Message)]
pub struct Period {
    /// The start of the period, in milliseconds since the epoch.
    #[prost(uint64, tag = "1")]
    pub at: u64,
    /// Invocations that completed with a value.
    #[prost(uint64, tag = "2")]
    pub succeeded: u64,
    /// Invocations that completed with a failure, including the cancelled ones.
    #[prost(uint64, tag = "3")]
    pub failed: u64,
    /// Attempts that failed.
    #[prost(uint64, tag = "4")]
    pub failed_attempts: u64,
    /// The sum of the durations of completed invocations.
    #[prost(uint64, tag = "5")]
    pub millis: u64,
    /// The number of completed invocations in each bucket of [`BUCKETS_MS`]. Empty buckets at the end are left out.
    #[prost(uint64, repeated, tag = "6")]
    pub durations: Vec<u64>,
    /// Attempts that have reached their service.
    #[prost(uint64, tag = "7")]
    pub attempts: u64,
    /// Replays, which are attempts whose journal had more than the input.
    #[prost(uint64, tag = "8")]
    pub replays: u64,
    /// All bytes that attempts have sent.
    #[prost(uint64, tag = "9")]
    pub sent_bytes: u64,
    /// The bytes of state that were sent with the start of attempts.
    #[prost(uint64, tag = "10")]
    pub state_bytes: u64,
    /// The bytes of the journals that were sent in replays.
    #[prost(uint64, tag = "11")]
    pub replayed_bytes: u64,
    /// The size of the largest journal.
    #[prost(uint64, tag = "12")]
    pub largest_journal_bytes: u64,
    /// The longest duration of a completed invocation.
    #[prost(uint64, tag = "13")]
    pub longest_millis: u64,
    /// The failed invocations that were cancelled or killed.
    #[prost(uint64, tag = "14")]
    pub cancelled: u64,
    /// The shortest duration of a completed invocation. 0 in the figures of 0.8.0.
    #[prost(uint64, tag = "15")]
    pub shortest_millis: u64,
}

/// The figures of a cluster.
#[derive(Debug, Default)]
pub struct Collected {
    /// The figures of all nodes that answered.
    pub report: Report,
    /// Whether the leaders of all partitions are among the nodes that answered.
    pub has_all_leaders: bool,
    /// Whether all nodes answered.
    pub has_all_nodes: bool,
}

impl Report {
    /// What the nodes have counted for a ramp.
    pub fn counted(&self, candidate: DeploymentId, ramp: &Ramp) -> Evidence {
        evidence_of(&self.ramps, candidate, ramp)
    }

    /// What the nodes have counted for a ramp, merged with the evidence of the ramp's [`Review`]. Also returns that
    /// review, if there is one.
    pub fn reviewed(&self, candidate: DeploymentId, ramp: &Ramp) -> (Evidence, Option<&Review>) {
        let mut evidence = self.counted(candidate, ramp);
        let review = self
            .reviews
            .iter()
            .find(|review| review.candidate == candidate.to_string() && review.started_at == ramp.started_at.0);
        if let Some(review) = review {
            evidence.complement(&evidence_of(&review.stored, candidate, ramp));
        }
        (evidence, review)
    }
}

/// Asks all nodes for their figures.
pub async fn collect(client: &PartitionClient, query: &Query) -> Collected {
    let fabric = client.fabric();
    let mut nodes: BTreeSet<NodeId> = fabric.peers().borrow().keys().copied().collect();
    nodes.insert(fabric.identity().node);
    let calls = nodes.iter().map(|node| async move {
        let answer = fabric.call(*node, Service::Figures, query.encode_to_vec().into(), TIMEOUT);
        Some((*node, Report::decode(answer.await.ok()?).ok()?))
    });
    let mut all = Report::default();
    let mut answered = BTreeSet::new();
    for (node, report) in futures::future::join_all(calls).await.into_iter().flatten() {
        answered.insert(node);
        all.series.extend(report.series);
        all.ramps.extend(report.ramps);
        all.reviews.extend(report.reviews);
    }
    let leaders = client.leaders().borrow().by_node();
    let led = leaders.iter().filter(|(node, _)| answered.contains(node));
    let led: usize = led.map(|(_, partitions)| partitions.len()).sum();
    Collected {
        report: all,
        has_all_leaders: led == usize::from(client.partition_count()),
        has_all_nodes: answered == nodes,
    }
}

impl Period {
    /// Counts a completed invocation.
    pub fn add_completion(&mut self, has_failed: bool, millis: u64) {
        self.shortest_millis = self.shortest().map_or(millis, |shortest| shortest.min(millis));
        *(if has_failed { &mut self.failed } else { &mut self.succeeded }) += 1;
        self.longest_millis = self.longest_millis.max(millis);
        self.millis = self.millis.saturating_add(millis);
        let bucket = BUCKETS_MS.partition_point(|limit| *limit < millis);
        self.durations.resize(self.durations.len().max(bucket + 1), 0);
        self.durations[bucket] += 1;
    }

    /// Adds the counts of another period.
    pub fn add(&mut self, other: &Self) {
        self.shortest_millis = self.shortest().into_iter().chain(other.shortest()).min().unwrap_or_default();
        self.durations.resize(self.durations.len().max(other.durations.len()), 0);
        self.largest_journal_bytes = self.largest_journal_bytes.max(other.largest_journal_bytes);
        self.longest_millis = self.longest_millis.max(other.longest_millis);
        let sums = [
            &mut self.succeeded,
            &mut self.failed,
            &mut self.cancelled,
            &mut self.failed_attempts,
            &mut self.millis,
            &mut self.attempts,
            &mut self.replays,
            &mut self.sent_bytes,
            &mut self.state_bytes,
            &mut self.replayed_bytes,
        ];
        let terms = [
            &other.succeeded,
            &other.failed,
            &other.cancelled,
            &other.failed_attempts,
            &other.millis,
            &other.attempts,
            &other.replays,
            &other.sent_bytes,
            &other.state_bytes,
            &other.replayed_bytes,
        ];
        for (sum, term) in sums.into_iter().zip(terms).chain(self.durations.iter_mut().zip(&other.durations)) {
            *sum = sum.saturating_add(*term);
        }
    }

    /// The duration in milliseconds that a share of the invocations did not exceed, such as 0.99 for the 99th
    /// percentile. The shortest and the longest duration are exact, and the others are estimates within their buckets.
    /// `None` if no invocation has completed.
    pub fn quantile(&self, share: f64) -> Option<f64> {
        let shortest = self.shortest()? as f64;
        let longest = self.longest_millis as f64;
        let total: f64 = self.durations.iter().map(|count| *count as f64).sum();
        let mut rank = (share * total).ceil();
        if rank >= total {
            return Some(longest);
        }
        if rank <= 1.0 && shortest > 0.0 {
            return Some(shortest);
        }
        let mut lower = shortest;
        for (bucket, count) in self.durations.iter().map(|count| *count as f64).enumerate() {
            let upper = BUCKETS_MS.get(bucket).map_or(longest, |limit| longest.min(*limit as f64));
            if rank <= count {
                return Some(lower + (upper - lower) * (rank - 0.5) / count);
            }
            rank -= count;
            lower = upper.max(shortest);
        }
        None
    }

    fn shortest(&self) -> Option<u64> {
        (!self.durations.is_empty()).then_some(self.shortest_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_lie_in_the_buckets_of_their_invocations() {
        let mut period = Period::default();
        let mut slow = Period::default();
        assert_eq!(period.quantile(0.5), None);
        (0..98).for_each(|_| period.add_completion(false, 7));
        slow.add_completion(true, 400);
        slow.add_completion(true, u64::MAX);
        period.add(&slow);
        assert_eq!((period.succeeded, period.failed), (98, 2));
        assert!(period.quantile(0.5).is_some_and(|median| (5.0..=10.0).contains(&median)));
        assert!(period.quantile(0.99).is_some_and(|slow| (250.0..=500.0).contains(&slow)));
        assert_eq!(period.quantile(1.0), Some(u64::MAX as f64));
    }

    #[test]
    fn the_quantiles_of_few_or_equal_runs_are_their_durations() {
        let quantiles = |durations: &[u64]| {
            let mut sum = Period::default();
            for millis in durations {
                let mut period = Period::default();
                period.add_completion(false, *millis);
                sum.add(&period);
                sum.add(&Period::default());
            }
            [0.5, 0.99].map(|share| sum.quantile(share).unwrap_or_default())
        };
        assert_eq!(quantiles(&[249_000]), [249_000.0; 2]);
        assert_eq!(quantiles(&[249_000; 200]), [249_000.0; 2]);
        assert_eq!(quantiles(&[249_000, 61_000]), [61_000.0, 249_000.0]);
        assert_eq!(quantiles(&[30_000_000; 5]), [30_000_000.0; 2]);
    }

    #[test]
    fn no_quantile_exceeds_the_longest_duration() {
        let mut sum = Period::default();
        let mut period = Period::default();
        let mut slower = Period::default();
        (0..10).for_each(|_| period.add_completion(false, 360_000));
        sum.add(&period);
        assert_eq!(sum.quantile(1.0), Some(360_000.0));
        slower.add_completion(false, 400_000);
        sum.add(&slower);
        assert_eq!(sum.quantile(1.0), Some(400_000.0));
    }
}
