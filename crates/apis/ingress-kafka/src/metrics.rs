//! Metrics of one partition of a topic.

use abide_schema::Subscription;
use metrics::{Counter, Gauge, counter, gauge};

const ACCEPTED: &str = "restate_kafka_ingress_requests_total";
/// The name of the gauge with the lag, which is NaN while the lag is unknown.
pub const LAG: &str = "restate_kafka_ingress_consumer_lag";
const DUPLICATES: &str = "abide_kafka_ingress_repetitions_total";
const LOST: &str = "abide_kafka_ingress_lost_total";
const BLOCKED: &str = "abide_kafka_ingress_blocked";

/// Metric handles, created when the partition is assigned to this node.
pub(crate) struct Metrics {
    /// Durably accepted records.
    pub(crate) accepted: Counter,
    /// Accepted records that created no invocation, because they were accepted before.
    pub(crate) duplicates: Counter,
    /// Offsets that were deleted before their records had run.
    pub(crate) lost: Counter,
    /// 1 while a record that cannot be converted blocks the partition.
    pub(crate) blocked: Gauge,
    lag: Gauge,
}

impl Metrics {
    pub(crate) fn new(subscription: &Subscription, partition: i32) -> Self {
        let labels = [
            ("subscription", subscription.id.to_string()),
            ("topic", subscription.topic.clone()),
            ("partition", partition.to_string()),
        ];
        let metrics = Self {
            accepted: counter!(ACCEPTED, &labels),
            duplicates: counter!(DUPLICATES, &labels),
            lost: counter!(LOST, &labels),
            blocked: gauge!(BLOCKED, &labels),
            lag: gauge!(LAG, &labels),
        };
        metrics.lag(None);
        metrics
    }

    /// Sets the number of records that are not consumed yet, if it is known.
    pub(crate) fn lag(&self, records: Option<i64>) {
        self.lag.set(records.map_or(f64::NAN, |records| records as f64));
    }
}

impl Drop for Metrics {
    /// Another node reads the partition from now on and reports its lag.
    fn drop(&mut self) {
        self.blocked.set(0.0);
        self.lag(None);
    }
}
