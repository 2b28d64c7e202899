//! The span of a request, a child of the client's span if the request has one.

use std::net::SocketAddr;
use std::time::SystemTime;

use abide_partition_client::api::NewInvocation;
use abide_telemetry::{Span, Stage, TracedInvocation, Tracer, new_span_id, new_trace_id};
use abide_types::TraceContext;
use http::HeaderMap;
use http::request::Parts;

/// The address of the client. An extension of requests while tracing is on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Client(pub(crate) SocketAddr);

/// Records the span of an accepted request and adds its invocation to the trace. Called only while
/// tracing is on.
pub(crate) fn accepted(tracer: &Tracer, parts: &Parts, invocation: &mut NewInvocation) {
    let remote = context(&parts.headers);
    let parent = remote.as_ref().map_or(0, |context| context.span_id);
    let context = match &remote {
        Some(context) => context.with_span(new_span_id()),
        None => TraceContext { trace_id: new_trace_id(), span_id: new_span_id(), sampled: true, state: String::new() },
    };
    if context.sampled {
        let subject = TracedInvocation { id: &invocation.id, target: &invocation.target };
        let span = Span::new(Stage::Ingress, subject, &context, parent, SystemTime::now());
        let span = match parts.extensions.get::<Client>() {
            Some(Client(address)) => span
                .with("client.socket.address", address.ip().to_canonical().to_string())
                .with("client.socket.port", address.port().to_string()),
            None => span,
        };
        tracer.record(if remote.is_some() { span.below_client() } else { span });
    }
    invocation.trace = Some(Box::new(context));
}

fn context(headers: &HeaderMap) -> Option<TraceContext> {
    let parent = headers.get("traceparent")?.to_str().ok()?;
    let states: Vec<_> = headers.get_all("tracestate").iter().filter_map(|value| value.to_str().ok()).collect();
    TraceContext::from_headers(parent, &states.join(","))
}
