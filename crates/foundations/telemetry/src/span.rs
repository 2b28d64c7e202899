//! Spans and their attributes, as users see them.

use std::fmt::Display;
use std::time::SystemTime;

use abide_types::{InvocationId, InvocationTarget, TraceContext};
use opentelemetry::trace::{Event, Link, SpanContext, SpanKind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};

/// The maximum number of events per span. Further events are counted.
const EVENTS_MAX: usize = 128;

/// The stage in the life of an invocation that a span covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A client's request was accepted.
    Ingress,
    /// A record of a Kafka topic was read.
    IngressKafka,
    /// The invocation was created.
    Start,
    /// An attempt to run the invocation.
    Attempt,
    /// The invocation was completed.
    End,
}

impl Stage {
    const fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::IngressKafka => "ingress_kafka",
            Self::Start => "invocation-start",
            Self::Attempt => "invocation-attempt",
            Self::End => "invocation-end",
        }
    }
}

/// The invocation that a span belongs to.
#[derive(Debug, Clone, Copy)]
pub struct TracedInvocation<'a> {
    /// Its id.
    pub id: &'a InvocationId,
    /// Its target.
    pub target: &'a InvocationTarget,
}

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// Text.
    Text(String),
    /// A boolean.
    Flag(bool),
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// A span that is ready to be sent.
#[derive(Debug, Clone, PartialEq)]
pub struct Span(pub(crate) Box<SpanData>);

impl Span {
    /// Creates a span that ends now. `context` identifies it. `parent` is 0 for the root of a
    /// trace.
    pub fn new(
        stage: Stage,
        subject: TracedInvocation<'_>,
        context: &TraceContext,
        parent: u64,
        from: SystemTime,
    ) -> Self {
        let target = subject.target;
        let keyed = if target.key.is_some() { "{key}/" } else { "" };
        let name = format!("{} {}/{keyed}{}", stage.name(), target.service, target.handler);
        let span = Self(Box::new(SpanData {
            // The W3C specification allows to discard an invalid state.
            span_context: span_context(context, context.state.parse().unwrap_or_default()),
            parent_span_id: parent.into(),
            parent_span_is_remote: false,
            span_kind: SpanKind::Internal,
            name: name.into(),
            start_time: from,
            end_time: SystemTime::now().max(from),
            attributes: Vec::new(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: Status::Unset,
            instrumentation_scope: InstrumentationScope::builder("services").build(),
        }));
        let span = match stage {
            Stage::Attempt => span.with("rpc.system", "restate"),
            Stage::IngressKafka => span.with("messaging.system", "kafka"),
            Stage::Ingress | Stage::Start | Stage::End => span,
        };
        span.with("rpc.service", target.service.as_str())
            .with("rpc.method", target.handler.as_str())
            .with("restate.invocation.id", subject.id.to_string())
            .with("restate.invocation.target", target.to_string())
    }

    /// Marks the parent as a span of the client.
    #[must_use]
    pub fn below_client(mut self) -> Self {
        self.0.parent_span_is_remote = true;
        self
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(mut self, key: &'static str, value: impl Into<Value>) -> Self {
        self.0.attributes.push(attribute(key, value.into()));
        self
    }

    /// Adds an event.
    pub fn add_event(
        &mut self,
        at: SystemTime,
        name: &'static str,
        attributes: impl IntoIterator<Item = (&'static str, Value)>,
    ) {
        if self.0.events.len() >= EVENTS_MAX {
            self.0.events.dropped_count += 1;
            return;
        }
        let attributes = attributes.into_iter();
        let attributes = attributes.map(|(key, value)| attribute(key, value));
        let event = Event::new(name, at, attributes.collect(), 0);
        self.0.events.events.push(event);
    }

    /// Links the span of another trace that caused this one.
    #[must_use]
    pub fn linked_to(mut self, other: &TraceContext) -> Self {
        let attributes = vec![KeyValue::new("restate.runtime", true)];
        let link = Link::new(span_context(other, TraceState::NONE), attributes, 0);
        self.0.links.links.push(link);
        self
    }

    /// Marks the span as successful.
    #[must_use]
    pub fn succeeded(self) -> Self {
        self.ended(Status::Ok)
    }

    /// Marks the span as failed.
    #[must_use]
    pub fn failed(self, why: impl Display) -> Self {
        self.ended(Status::error(why.to_string()))
    }

    fn ended(mut self, status: Status) -> Self {
        self.0.status = status;
        self.end_now();
        self
    }

    /// Sets the end of the span to the current time.
    pub fn end_now(&mut self) {
        self.0.end_time = SystemTime::now().max(self.0.start_time);
    }
}

fn span_context(context: &TraceContext, state: TraceState) -> SpanContext {
    let trace = context.trace_id.into();
    let span = context.span_id.into();
    SpanContext::new(trace, span, TraceFlags::SAMPLED, false, state)
}

fn attribute(key: &'static str, value: Value) -> KeyValue {
    match value {
        Value::Text(text) => KeyValue::new(key, text),
        Value::Flag(flag) => KeyValue::new(key, flag),
    }
}
