//! Passes spans to the batch processor of the OpenTelemetry SDK. Start at [`start`].
//!
//! Spans bypass the tracer of the SDK, because their ids come from the log of a partition.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use metrics::Counter;
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{BatchConfigBuilder, BatchSpanProcessor, SpanProcessor as _};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::endpoint::{Endpoint, EndpointError};
use crate::exporter::Exporter;
use crate::otlp::Client;
use crate::span::Span;

/// The maximum number of spans that wait to be sent. Further spans are dropped.
const QUEUE_MAX: usize = 8192;
/// The maximum number of spans per message.
const BATCH_MAX: usize = 512;
/// How often a message is sent that is not full.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The receiver of spans and the resource attributes.
#[derive(Debug, Clone)]
pub struct TelemetryOptions {
    /// The receiver.
    pub endpoint: Endpoint,
    /// Headers for every message.
    pub headers: Vec<(String, String)>,
    /// The name of the cluster and the node.
    pub instance: String,
    /// The version of this server.
    pub version: String,
}

/// Records spans. Cheap to clone.
#[derive(Clone, Default)]
pub struct Tracer(Option<Arc<Queue>>);

#[derive(Debug)]
struct Queue {
    processor: BatchSpanProcessor,
    /// The free places in the queue of the processor, which does not report the spans that it drops.
    room: Arc<Semaphore>,
    dropped: Counter,
}

impl Tracer {
    /// A tracer that ignores all spans.
    pub const fn off() -> Self {
        Self(None)
    }

    /// Whether spans are exported. If not, do not create any.
    pub const fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Records a span, or drops it if the queue is full.
    pub fn record(&self, span: Span) {
        let Some(queue) = &self.0 else { return };
        match queue.room.try_acquire() {
            Ok(place) => {
                place.forget();
                queue.processor.on_end(*span.0);
            }
            Err(_) => queue.dropped.increment(1),
        }
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_on() { "Tracer(on)" } else { "Tracer(off)" })
    }
}

/// All tracers are equal, so that types that contain one can be compared.
impl PartialEq for Tracer {
    fn eq(&self, other: &Self) -> bool {
        self.is_on() == other.is_on()
    }
}

impl Eq for Tracer {}

/// The running export of spans.
#[derive(Debug)]
pub struct Exporting(Arc<Queue>);

impl Exporting {
    /// Sends the remaining spans and stops, after `within` at the latest.
    pub async fn finish(self, within: Duration) {
        self.0.room.close();
        let shutdown = move || self.0.processor.shutdown_with_timeout(within);
        if !matches!(tokio::task::spawn_blocking(shutdown).await, Ok(Ok(()))) {
            tracing::warn!("dropping spans that were not sent before the shutdown");
        }
    }
}

/// Starts the export of spans on the current Tokio runtime.
///
/// # Errors
/// A header is invalid, or no client can be created for the endpoint.
pub fn start(options: TelemetryOptions) -> Result<(Tracer, Exporting), EndpointError> {
    let mut headers = HeaderMap::new();
    for (name, value) in &options.headers {
        let bad = || EndpointError::Header(name.clone());
        headers.insert(
            HeaderName::try_from(name.as_str()).map_err(|_| bad())?,
            HeaderValue::from_str(value).map_err(|_| bad())?,
        );
    }
    let client = Client::new(&options.endpoint, headers, &resource(&options))
        .map_err(|error| EndpointError::Client(error.to_string()))?;
    let room = Arc::new(Semaphore::new(QUEUE_MAX));
    let dropped = metrics::counter!("abide_telemetry_spans_dropped_total");
    let exporter = Exporter {
        client: Arc::new(client),
        runtime: Handle::current(),
        room: room.clone(),
        sent: metrics::counter!("abide_telemetry_spans_sent_total"),
        dropped: dropped.clone(),
        is_failing: AtomicBool::new(false),
    };
    let batches = BatchConfigBuilder::default()
        .with_max_queue_size(QUEUE_MAX)
        .with_max_export_batch_size(BATCH_MAX)
        .with_scheduled_delay(BATCH_INTERVAL);
    let queue = Arc::new(Queue { processor: BatchSpanProcessor::new(exporter, batches.build()), room, dropped });
    Ok((Tracer(Some(queue.clone())), Exporting(queue)))
}

fn resource(options: &TelemetryOptions) -> Resource {
    let name = std::env::var("OTEL_SERVICE_NAME").ok();
    let name = name.filter(|name| !name.is_empty());
    Resource::builder_empty()
        .with_attributes([
            KeyValue::new("service.name", name.unwrap_or_else(|| "Abide".to_owned())),
            KeyValue::new("service.namespace", "Abide"),
            KeyValue::new("service.instance.id", options.instance.clone()),
            KeyValue::new("service.version", options.version.clone()),
        ])
        .build()
}
