//! Options of the Kafka ingress.

use abide_encryption::SecretHeaders;
use abide_telemetry::Tracer;

/// Limits and tracing of the Kafka ingress.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// Maximum size of the records of one subscription that were read and are not accepted yet.
    pub inflight_bytes_max: usize,
    /// Memory for the records that the clients of all subscriptions fetch in advance.
    pub prefetch_bytes: usize,
    /// Maximum size of a batch of records. A larger record is sent alone.
    pub batch_bytes_max: usize,
    /// Headers whose values are encrypted in journals.
    pub secret_headers: SecretHeaders,
    /// Receives the spans of records.
    pub tracer: Tracer,
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            inflight_bytes_max: 4 << 20,
            prefetch_bytes: 256 << 20,
            batch_bytes_max: 256 << 10,
            secret_headers: SecretHeaders::default(),
            tracer: Tracer::off(),
        }
    }
}
