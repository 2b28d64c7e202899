//! Decides to which trace a new invocation belongs: that of its request, that of its caller, or one of its own.

use abide_types::{Feature, InvocationId, TraceContext};

use crate::action::Action;
use crate::apply::Transaction;
use crate::proto::{self, Invocation};

impl Transaction<'_> {
    /// The trace context of a callee whose result the caller awaits: a child of the calling
    /// attempt.
    pub(crate) fn trace_of_call(&self, caller: &Invocation) -> Option<Box<proto::TraceContext>> {
        let stored = caller.trace.as_deref()?;
        let mut context = context_of(stored)?;
        context.span_id = match self.span {
            0 => context.span_id,
            span => span,
        };
        Some(Box::new((&context).into()))
    }

    /// The trace context of a callee that the caller does not await: a new trace, linked to the
    /// calling attempt.
    pub(crate) fn trace_of_send(&self, caller: &Invocation, callee: &InvocationId) -> Option<Box<proto::TraceContext>> {
        let stored = caller.trace.as_deref()?;
        let context = context_of(stored)?;
        let linked = context.with_span(self.span).parent();
        let own = TraceContext {
            trace_id: u128::from_be_bytes(callee.uuid()).max(1),
            span_id: 0,
            sampled: context.sampled,
            state: String::new(),
        };
        Some(Box::new(proto::TraceContext { linked, ..(&own).into() }))
    }

    /// Gives a new invocation a trace if it needs one, and reports its creation if it is traced. For example, the run of
    /// a schedule and a restart have no request that could bring a trace.
    pub(crate) fn trace_start(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        if self.needs_own_trace(invocation) {
            // The time separates the runs of a workflow, which have the same id.
            let trace_id = u128::from_be_bytes(id.uuid()) ^ u128::from(self.at.0);
            let own = TraceContext { trace_id: trace_id.max(1), span_id: 0, sampled: true, state: String::new() };
            invocation.trace = Some(Box::new((&own).into()));
        }
        if let Some(trace) = &invocation.trace
            && let Some(target) = &invocation.target
        {
            self.actions.push(Action::Created { id: *id, target: target.into(), at: self.at, trace: trace.clone() });
        }
    }

    fn needs_own_trace(&self, invocation: &Invocation) -> bool {
        if !self.has(Feature::OwnTraces) {
            return false;
        }
        self.is_traced && invocation.trace.as_deref().and_then(context_of).is_none()
    }
}

/// Parses a stored context. Returns `None` if it is invalid.
pub fn context_of(stored: &proto::TraceContext) -> Option<TraceContext> {
    TraceContext::read(&stored.traceparent, &stored.tracestate)
}

impl From<&TraceContext> for proto::TraceContext {
    fn from(context: &TraceContext) -> Self {
        Self { traceparent: context.parent(), tracestate: context.state.clone(), linked: String::new() }
    }
}
