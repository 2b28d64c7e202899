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
    /// The last batch could not be sent, and this was logged.
    pub(crate) is_failing: AtomicBool,
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let count = batch.len();
        self.room.add_permits(count);
        let client = self.client.clone();
        let task = self.runtime.spawn(async move { client.send(batch).await });
        let result = task.await.unwrap_or_else(|error| Err(error.into()));
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        match result {
            Ok(()) => {
                self.sent.increment(count as u64);
                if was_failing {
                    tracing::info!("sending spans works again");
                }
                Ok(())
            }
            Err(error) => {
                self.dropped.increment(count as u64);
                if !was_failing {
                    tracing::warn!(%error, spans = count, "cannot send spans; dropping them");
                }
                Err(OTelSdkError::InternalFailure(error.to_string()))
            }
        }
    }
}
