//! Reports attempts and completions to the figures of the node.
//!
//! A ramp compares two deployments only by the invocations that it has distributed between them. Each such invocation
//! counts as attempted at its first start, and as failing at most once between two suspensions.

use std::time::Duration;

use abide_figures::{Ending, SeriesKey};
use abide_partition_client::millis;
use abide_schema::RampCounts;
use abide_state_machine::proto::{self as state, outcome::Outcome};
use abide_types::{DeploymentId, InvocationTarget, Timestamp};

use super::active::{ActiveInvocation, Phase};
use crate::node::context::Context;

/// Counts the first attempt of an invocation for the ramp of its deployment, if there is one. Also notes whether the
/// invocation belongs to the ramp. Must be called before the attempt is recorded in `active`.
pub(super) fn attempt_started(
    context: &Context,
    active: &mut ActiveInvocation,
    row: &state::Invocation,
    target: &InvocationTarget,
    deployment: Option<DeploymentId>,
) {
    let schema = context.schema.borrow();
    let Some((_, ramp, _)) = deployment.and_then(|id| schema.side_of(id, &target.service)) else {
        return;
    };
    let is_first = active.started == 0 && row.starts <= 1 && row.pinned.is_none();
    if is_first {
        let due = Timestamp(row.created_at.max(row.execute_at));
        let ramp_counts = RampCounts { attempted: 1, ..RampCounts::default() };
        context.figures.count_for_ramp(&schema, subject(target, deployment), due, ramp_counts);
    }
    active.is_in_ramp |= is_first || ramp.started_at.0 <= row.running_at;
}

/// Counts a failed attempt in the figures of the node. The first failure also counts for the invocation's ramp. Must be
/// called before the failure is recorded in `active`.
pub(super) fn attempt_failed(context: &Context, active: &mut ActiveInvocation, target: &state::Target) {
    let subject = SeriesKey { service: &target.service, handler: &target.handler, deployment: active.deployment };
    let usage = std::mem::take(&mut active.usage);
    context.figures.attempt_failed(subject, usage, context.now());
    if active.is_in_ramp && active.last_failure.is_none() {
        let at = active.last_start_at.unwrap_or_default();
        let ramp_counts = RampCounts { failing: 1, ..RampCounts::default() };
        context.figures.count_for_ramp(&context.schema.borrow(), subject, at, ramp_counts);
    }
}

/// A completed invocation.
pub(crate) struct Completion<'a> {
    pub(crate) target: &'a InvocationTarget,
    pub(crate) pinned: Option<DeploymentId>,
    pub(crate) outcome: &'a state::Outcome,
    /// Whether the outcome is the failure that a cancellation or a kill causes.
    pub(crate) is_interruption: bool,
    pub(crate) took: Duration,
}

pub(crate) fn completed(context: &Context, active: Option<&ActiveInvocation>, completion: &Completion<'_>) {
    let deployment = completion.pinned.or(active.and_then(|active| active.deployment));
    let subject = subject(completion.target, deployment);
    let has_failed = matches!(completion.outcome.outcome, Some(Outcome::Failure(_)));
    let now = context.now();
    let usage = active.map(|active| active.usage).unwrap_or_default();
    let ending = if completion.is_interruption {
        Ending::Cancelled
    } else if has_failed {
        Ending::Failed
    } else {
        Ending::Succeeded
    };
    context.figures.completed(subject, ending, completion.took, usage, now);
    let attempted = active.filter(|active| active.started > 0);
    if attempted.is_some_and(|active| !active.is_in_ramp) {
        return;
    }
    let schema = context.schema.borrow();
    let Some((_, ramp, _)) = deployment.and_then(|id| schema.side_of(id, subject.service)) else {
        return;
    };
    let due = Timestamp(now.0.saturating_sub(millis(completion.took)));
    let mut ramp_counts = RampCounts::default();
    // The phase tells whether the handler itself ended the invocation, because a kill does not wait for the attempt to
    // end. The failure's code cannot tell, because a handler can return 409, as a kill does.
    match attempted.filter(|active| matches!(active.phase, Phase::Ending) && !active.is_cancelled) {
        Some(active) if has_failed => {
            ramp_counts.failed = 1;
            ramp_counts.failing = active.last_failure.is_none().into();
        }
        Some(_) => {
            ramp_counts.succeeded = 1;
            ramp_counts.succeeded_ms = millis(completion.took);
        }
        None if attempted.is_some() || ramp.started_at <= due => ramp_counts.interrupted = 1,
        None => return,
    }
    context.figures.count_for_ramp(&schema, subject, due, ramp_counts);
}

fn subject(target: &InvocationTarget, deployment: Option<DeploymentId>) -> SeriesKey<'_> {
    SeriesKey { service: &target.service, handler: &target.handler, deployment }
}
