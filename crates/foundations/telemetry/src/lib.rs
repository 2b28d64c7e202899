//! Exports traces of invocations over OTLP.
//!
//! The code that handles an invocation creates a [`Span`] and passes it to the [`Tracer`]. The
//! OpenTelemetry SDK sends the spans in batches to the configured endpoint. Without an endpoint the
//! tracer is off; callers check [`Tracer::is_on`] before creating spans.
//!
//! **Invariant:** recording never blocks. Spans that exceed the queue or cannot be sent are dropped
//! and counted.

mod endpoint;
mod exporter;
mod otlp;
mod rejected;
mod span;
mod tracer;

pub use endpoint::{Endpoint, EndpointError};
pub use span::{Span, Stage, TracedInvocation, Value};
pub use tracer::{Exporting, TelemetryOptions, Tracer, start};

/// Generates a random id for a span. Never 0.
pub fn new_span_id() -> u64 {
    rand::random::<u64>().max(1)
}

/// Generates a random id for a trace. Never 0.
pub fn new_trace_id() -> u128 {
    rand::random::<u128>().max(1)
}
