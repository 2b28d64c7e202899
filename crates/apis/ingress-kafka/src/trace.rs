//! The span of a consumed record, a child of the producer's span if the record names one.

use std::time::SystemTime;

use abide_partition_client::api::Produced;
use abide_schema::Subscription;
use abide_telemetry::{Span, Stage, TracedInvocation, Tracer};
use abide_types::TraceContext;
use xxhash_rust::xxh3::xxh3_128;

use crate::record::Record;

/// Adds the record's invocation to a trace and records a span. A record that is read again gets the
/// same span id, because its invocation is the same.
pub(crate) fn read(
    tracer: &Tracer,
    subscription: &Subscription,
    producer: &[u8],
    record: &Record,
    produced: &mut Produced,
) {
    let remote = produced.trace.as_ref().and_then(|(parent, state)| TraceContext::from_headers(parent, state));
    let context = context(remote.as_ref(), producer, record.offset);
    if context.sampled {
        let subject = TracedInvocation { id: &produced.invocation.id, target: &produced.invocation.target };
        let parent = remote.as_ref().map_or(0, |remote| remote.span_id);
        let span = Span::new(Stage::IngressKafka, subject, &context, parent, SystemTime::now())
            .with("messaging.operation", "process")
            .with("messaging.source.name", subscription.topic.as_str())
            .with("messaging.destination.name", subscription.sink())
            .with("messaging.kafka.source.partition", record.partition.to_string())
            .with("messaging.kafka.message.offset", record.offset.to_string())
            .with("restate.subscription.id", subscription.id.to_string());
        tracer.record(match remote {
            Some(_) => span.below_client(),
            None => span,
        });
    }
    produced.trace = Some((context.parent(), context.state));
}

fn context(remote: Option<&TraceContext>, producer: &[u8], offset: i64) -> TraceContext {
    let mut identity = producer.to_vec();
    identity.extend_from_slice(&offset.to_be_bytes());
    // 0 is not a valid trace or span id.
    let span_id = (xxh3_128(&identity) as u64).max(1);
    if let Some(remote) = remote {
        return remote.with_span(span_id);
    }
    identity.extend_from_slice(b"trace");
    TraceContext { trace_id: xxh3_128(&identity).max(1), span_id, sampled: true, state: String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_is_read_again_has_the_same_span() {
        let first = context(None, b"p", 41);
        assert_eq!(first, context(None, b"p", 41));
        let next = context(None, b"p", 42);
        assert!(first.trace_id != next.trace_id && first.span_id != next.span_id);
        let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
        let remote = TraceContext::from_headers(parent, "a=b");
        let below = context(remote.as_ref(), b"p", 41);
        assert_eq!(below.trace_id, 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c);
        assert_eq!((below.span_id, below.state.as_str()), (first.span_id, "a=b"));
        assert!(!below.sampled, "the producer's sampling decision applies");
    }
}
