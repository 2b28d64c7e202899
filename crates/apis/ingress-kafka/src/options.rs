//! Options of the Kafka ingress.

use abide_encryption::SecretHeaders;
use abide_telemetry::Tracer;

/// The settings of the Kafka ingress on one node.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// The name of this node.
    pub node_name: String,
    /// Maximum size of the records of one subscription that were read and are not accepted yet.
    pub inflight_bytes_max: usize,
    /// Memory for the records that clients fetch in advance, and as much again for those that are not accepted yet.
    pub memory_bytes: usize,
    /// Maximum size of a batch of records. A larger record is sent alone.
    pub batch_bytes_max: usize,
    /// Headers whose values are encrypted in journals.
    pub secret_headers: SecretHeaders,
    /// Receives the spans of records.
    pub tracer: Tracer,
}

impl KafkaOptions {
    /// The options for one of this many subscriptions. After an outage, all of them fill their buffers at once, so each
    /// gets only its share of the memory. It can always collect one batch.
    pub(crate) fn for_one_of(&self, subscriptions: usize) -> Self {
        let memory_bytes = self.memory_bytes / subscriptions;
        let inflight_bytes_max = self.inflight_bytes_max.min(memory_bytes.max(self.batch_bytes_max));
        Self { memory_bytes, inflight_bytes_max, ..self.clone() }
    }
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            inflight_bytes_max: 4 << 20,
            memory_bytes: 256 << 20,
            batch_bytes_max: 256 << 10,
            secret_headers: SecretHeaders::default(),
            tracer: Tracer::off(),
        }
    }
}
