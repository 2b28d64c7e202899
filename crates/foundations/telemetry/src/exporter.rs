//! Takes the batches of the SDK, and counts the spans that are sent and dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metrics::Counter;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::otlp::Client;

#[derive(Debug)]
pub(crate) struct Exporter {
    pub(crate) client: Arc<Client>,
    /// The SDK exports on a thread of its own, but the client needs the sockets and timers of Tokio.
    pub(crate) runtime: Handle,
    /// The free places in the queue, which a batch has left when it arrives here.
    pub(crate) room: Arc<Semaphore>,
    pub(crate) sent: Counter,
    pub(crate) dropped: Counter,
    /// The last batch was not accepted completely, and this was logged.
    pub(crate) is_failing: AtomicBool,
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        self.room.add_permits(count);
        let client = self.client.clone();
        let task = self.runtime.spawn(async move { client.send(batch).await });
        let count = count as u64;
        let (dropped, error) = match task.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(rejected) => {
                let error = format!("the receiver rejected them: {}", rejected.reason);
                (rejected.spans.min(count), error)
            }
            Err(error) => (count, error.to_string()),
        };
        self.sent.increment(count - dropped);
        self.dropped.increment(dropped);
        let is_failing = dropped > 0;
        match (self.is_failing.swap(is_failing, Ordering::Relaxed), is_failing) {
            (false, true) => {
                let hint = "new `tracing-headers` need a restart";
                tracing::warn!(%error, spans = dropped, hint, "cannot send spans; dropping them")
            }
            (true, false) => tracing::info!("sending spans works again"),
            _ => {}
        }
        if is_failing && dropped == count { Err(OTelSdkError::InternalFailure(error)) } else { Ok(()) }
    }
}
