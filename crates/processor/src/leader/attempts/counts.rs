//! Reports attempts and completions to the figures of the node.
//!
//! A ramp compares only the invocations that it has distributed. Each counts as attempted at its first start, and as failing
//! at most once between two suspensions.

use std::time::Duration;

use abide_schema::Tally;
use abide_state_machine::proto::{self as state, outcome::Outcome};
use abide_types::{DeploymentId, InvocationTarget};

use super::running::Running;
use crate::context::Context;
use crate::figures::Subject;

/// The code of cancelled and killed invocations. These say nothing about their deployment.
const ABORTED: u32 = 409;
const ATTEMPTED: Tally = Tally {
    attempted: 1,
    failing: 0,
};
const FAILING: Tally = Tally {
    attempted: 0,
    failing: 1,
};

/// Before the attempt is noted in `running`.
pub(super) fn attempt_started(
    context: &Context,
    running: &mut Running,
    row: &state::Invocation,
    target: &InvocationTarget,
    deployment: Option<DeploymentId>,
) {
    let schema = context.schema.borrow();
    let Some((_, ramp)) = schema.candidate_of(&target.service) else {
        return;
    };
    let is_first = running.started == 0 && row.pinned.is_none();
    if is_first {
        (context.figures).count_for_ramp(&schema, subject(target, deployment), ATTEMPTED);
    }
    running.is_in_ramp |= is_first || ramp.started_at.0 <= row.created_at;
}

/// Before the failure is noted in `running`.
pub(super) fn attempt_failed(context: &Context, running: &Running, target: &state::Target) {
    let subject = Subject {
        service: &target.service,
        handler: &target.handler,
        deployment: running.deployment,
    };
    context.figures.attempt_failed(subject, context.now());
    if is_unblamed(running) {
        (context.figures).count_for_ramp(&context.schema.borrow(), subject, FAILING);
    }
}

/// A completed invocation.
pub(crate) struct Completion<'a> {
    pub(crate) target: &'a InvocationTarget,
    pub(crate) pinned: Option<DeploymentId>,
    pub(crate) outcome: &'a state::Outcome,
    pub(crate) took: Duration,
}

pub(crate) fn completed(context: &Context, running: Option<&Running>, completion: &Completion<'_>) {
    let deployment = completion.pinned.or(running.and_then(|it| it.deployment));
    let subject = subject(completion.target, deployment);
    let failure = match &completion.outcome.outcome {
        Some(Outcome::Failure(failure)) => Some(failure.code),
        _ => None,
    };
    (context.figures).completed(subject, failure.is_some(), completion.took, context.now());
    if failure.is_some_and(|code| code != ABORTED) && running.is_some_and(is_unblamed) {
        (context.figures).count_for_ramp(&context.schema.borrow(), subject, FAILING);
    }
}

/// Whether a failure of the invocation would be new to a ramp.
fn is_unblamed(running: &Running) -> bool {
    running.is_in_ramp && running.last_failure.is_none()
}

fn subject(target: &InvocationTarget, deployment: Option<DeploymentId>) -> Subject<'_> {
    Subject {
        service: &target.service,
        handler: &target.handler,
        deployment,
    }
}
