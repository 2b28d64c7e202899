//! Metrics of the ingestion API.

use metrics::{Counter, counter};

/// Metric handles.
#[derive(Clone)]
pub(crate) struct Metrics {
    /// Durably accepted records.
    pub(crate) accepted: Counter,
    /// Accepted records that created no invocation, because they were accepted before.
    pub(crate) duplicates: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self {
            accepted: counter!("abide_ingestion_records_total"),
            duplicates: counter!("abide_ingestion_repetitions_total"),
        }
    }
}
