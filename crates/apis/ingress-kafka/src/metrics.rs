//! Metrics of one partition of a topic.

use abide_schema::Subscription;
use metrics::{Counter, Gauge, counter, gauge};

const ACCEPTED: &str = "restate_kafka_ingress_requests_total";
const LAG: &str = "restate_kafka_ingress_consumer_lag";
const DUPLICATES: &str = "abide_kafka_ingress_repetitions_total";
const BLOCKED: &str = "abide_kafka_ingress_blocked";

/// Metric handles, created when the partition is assigned to this node.
pub(crate) struct Metrics {
    /// Durably accepted records.
    pub(crate) accepted: Counter,
    /// Accepted records that created no invocation, because they were accepted before.
    pub(crate) duplicates: Counter,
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
        Self {
            accepted: counter!(ACCEPTED, &labels),
            duplicates: counter!(DUPLICATES, &labels),
            blocked: gauge!(BLOCKED, &labels),
            lag: gauge!(LAG, &labels),
        }
    }

    /// Sets the number of records that are not consumed yet.
    pub(crate) fn lag(&self, records: i64) {
        self.lag.set(records.max(0) as f64);
    }
}

impl Drop for Metrics {
    /// Another node reads the partition from now on and reports its lag.
    fn drop(&mut self) {
        self.blocked.set(0.0);
        self.lag.set(0.0);
    }
}
