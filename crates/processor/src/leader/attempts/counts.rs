//! Reports attempts and completions to the figures of the node.
//!
//! For a ramp, each start of an invocation counts once as attempted, and at most once as failing.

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
    running: &Running,
    target: &InvocationTarget,
    deployment: Option<DeploymentId>,
) {
    if running.started == 0 {
        let subject = subject(target, deployment);
        (context.figures).count_for_ramp(&context.schema.borrow(), subject, ATTEMPTED);
    }
}

/// Before the failure is noted in `running`.
pub(super) fn attempt_failed(context: &Context, running: &Running, target: &state::Target) {
    let subject = Subject {
        service: &target.service,
        handler: &target.handler,
        deployment: running.deployment,
    };
    context.figures.attempt_failed(subject, context.now());
    if running.last_failure.is_none() {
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
    if failure.is_some_and(|code| code != ABORTED)
        && running.is_some_and(|it| it.last_failure.is_none())
    {
        (context.figures).count_for_ramp(&context.schema.borrow(), subject, FAILING);
    }
}

fn subject(target: &InvocationTarget, deployment: Option<DeploymentId>) -> Subject<'_> {
    Subject {
        service: &target.service,
        handler: &target.handler,
        deployment,
    }
}
