//! Proposes what attempts do, and decides what follows when they fail.
//!
//! Start at [`on_effects`]. Journal entries become a command; a failure leads to a delayed retry, a pause or the end of the
//! invocation, as the retry policy of the handler says.

use std::time::Duration;

use abide_clock::probe::{self, Probe};
use abide_invoker::api::{AttemptFailure, Effect, Effects, Retry};
use abide_partition_client::millis;
use abide_schema::{OnMaxAttempts, RetryPolicy, Schema};
use abide_state_machine::StoreError;
use abide_state_machine::proto::{self as state, attempt_effect, command::Kind, journal_event};
use abide_types::{DeploymentId, InvocationId, Timestamp};
use bytes::Bytes;

use super::invoked::{Start, stored_failure};
use super::state_reads::{self, StateRead};
use crate::leader::deadlines::Deadline;
use crate::leader::proposals::Callback;
use crate::leader::rows::read_invocation;
use crate::leader::state::LeaderState;

/// Handles what an attempt did. Effects of attempts that no longer run are ignored.
pub(crate) fn on_effects(state: &mut LeaderState<'_>, effects: Effects) -> Result<(), StoreError> {
    let id = effects.invocation;
    let Some(running) = state.attempts.of_attempt(&id, effects.attempt) else {
        probe::reached(Probe::SupersededEffectsIgnored);
        return Ok(());
    };
    state.deadlines.touch(Deadline::Attempts);
    (state.context.metrics).attempt_did(state.partition, &effects);
    let start = running.start;
    let span = running.span;
    let state_limits = running.state_limits;
    let mut proposed = Vec::with_capacity(effects.effects.len());
    let mut stored = false;
    let mut ended = false;
    let mut failure = None;
    let mut reads = Vec::new();
    for effect in effects.effects {
        ended |= effect.is_terminal();
        stored |= matches!(effect, Effect::Command { .. } | Effect::RunProposal { .. });
        match into_stored(effect) {
            Ok(effect) => proposed.push(effect),
            Err(NotStored::Failure(failed)) => failure = Some(failed),
            Err(NotStored::Read(read)) => reads.push(read),
        }
    }
    if stored {
        // A failure after the entry counts from one.
        running.retry_count = 0;
        running.last_entry = abide_clock::now();
    }
    if !proposed.is_empty() {
        running.unapplied += 1;
        state.proposals.propose(
            Kind::AttemptEffects(state::AttemptEffects {
                id: Bytes::from(id),
                incarnation: start.incarnation,
                effects: proposed,
                span,
                start: start.number,
                state_limits,
            }),
            Callback::Effects(id, start),
        );
    }
    if !reads.is_empty() {
        state_reads::answer(state, &id, reads)?;
    }
    if ended {
        state.attempts.ended(&id);
    }
    if let Some(failure) = failure {
        on_failure(state, id, start, *failure);
    }
    Ok(())
}

/// What follows a failed attempt.
enum Next {
    RetryAfter(Duration),
    Pause,
    Fail,
}

impl Next {
    /// The command that stores it. `stored` is the stored form of `failure`.
    fn command(
        &self,
        id: &InvocationId,
        start: Start,
        failure: &AttemptFailure,
        stored: state::AttemptFailure,
    ) -> Kind {
        let id = Bytes::from(id);
        let incarnation = start.incarnation;
        match self {
            Self::RetryAfter(_) => Kind::RecordEvent(state::RecordEvent {
                id,
                incarnation,
                event: Some(state::JournalEvent {
                    kind: Some(journal_event::Kind::TransientError(stored)),
                    ..Default::default()
                }),
                start: start.number,
            }),
            Self::Pause => Kind::Pause(state::Pause {
                id,
                incarnation,
                failure: None,
                last_failure: Some(stored),
                start: start.number,
            }),
            Self::Fail => Kind::Fail(state::Fail {
                id,
                incarnation,
                failure: Some(failure.failure.clone().into()),
                start: start.number,
            }),
        }
    }
}

fn on_failure(
    state: &mut LeaderState<'_>,
    id: InvocationId,
    start: Start,
    failure: AttemptFailure,
) {
    let row = read_invocation(state.store, &id).ok().flatten();
    let row = row.unwrap_or_default();
    let target = row.target.unwrap_or_default();
    let Some(running) = state.attempts.get_mut(&id) else {
        return;
    };
    tracing::debug!(invocation = %id, code = failure.code, error = %failure.failure.message, "attempt failed");
    if failure.bumps_retry_count {
        running.retry_count = running.retry_count.saturating_add(1);
    }
    running.deployment = failure.deployment.or(running.deployment);
    running.service.clone_from(&target.service);
    running.created_at = Timestamp(row.created_at);
    let next = match failure.retry {
        Retry::After(delay) => Next::RetryAfter(delay),
        Retry::Pause => Next::Pause,
        Retry::Fail => Next::Fail,
        Retry::Policy => {
            running.failures = running.failures.saturating_add(1);
            let schema = state.context.schema.borrow();
            let policy = retry_policy(&schema, failure.deployment, &target);
            let delay = policy.delay(running.failures);
            if delay.is_none() {
                probe::reached(Probe::RetriesExhausted);
            }
            match (delay, policy.on_max_attempts) {
                (Some(delay), _) => Next::RetryAfter(with_jitter(delay)),
                (None, OnMaxAttempts::Pause) => Next::Pause,
                (None, OnMaxAttempts::Kill) => Next::Fail,
            }
        }
    };
    let stored = stored_failure(&failure);
    let is_repeated =
        (running.last_failure.as_ref()).is_some_and(|last| stored_failure(last) == stored);
    let failure = running.last_failure.insert(failure);
    let command = match next {
        // The journal has this failure already.
        Next::RetryAfter(_) if is_repeated => None,
        _ => Some(next.command(&id, start, failure, stored)),
    };
    if let Next::RetryAfter(delay) = next {
        state.attempts.back_off(&id, delay, abide_clock::now());
    }
    if let Some(command) = command {
        state.proposals.propose(command, Callback::None);
    }
}

/// The retry policy of a handler at the deployment that failed, or at its latest one.
fn retry_policy(
    schema: &Schema,
    deployment: Option<DeploymentId>,
    target: &state::Target,
) -> RetryPolicy {
    let handler = match deployment {
        Some(deployment) => schema.resolve_at(deployment, &target.service, &target.handler),
        None => schema.resolve(&target.service, &target.handler),
    };
    handler.map_or_else(
        |_| schema.defaults().retry,
        |handler| handler.settings.retry,
    )
}

/// Adds up to a third, so that invocations that failed together are not retried together.
fn with_jitter(delay: Duration) -> Duration {
    abide_clock::jittered(delay, 1.0..4.0 / 3.0)
}

/// An effect without a stored form.
enum NotStored {
    Failure(Box<AttemptFailure>),
    Read(StateRead),
}

/// The stored form of an effect, if it has one.
fn into_stored(effect: Effect) -> Result<state::AttemptEffect, NotStored> {
    use attempt_effect::Kind;
    let mut stored = state::AttemptEffect::default();
    stored.kind = Some(match effect {
        Effect::Pinned(pinned) => Kind::Pinned(state::Pinned {
            deployment: Bytes::copy_from_slice(&pinned.deployment.0.to_be_bytes()),
            protocol: pinned.protocol.into(),
        }),
        Effect::Command { entry, callee, ack } => {
            stored.ack = ack;
            stored.callee = callee.map(|callee| state::Callee {
                target: Some(state::Target::from(&callee.target)),
                completion_retention_ms: millis(callee.retention.completion),
                journal_retention_ms: millis(callee.retention.journal),
            });
            Kind::Command(state::Entry {
                ty: entry.ty.into(),
                payload: entry.payload,
            })
        }
        Effect::RunProposal { entry } => Kind::RunProposal(state::Entry {
            ty: entry.ty.into(),
            payload: entry.payload,
        }),
        Effect::Suspended { awaiting } => Kind::Suspended(awaiting),
        Effect::End => Kind::End(state::Empty {}),
        Effect::Failed(failure) => return Err(NotStored::Failure(Box::new(failure))),
        Effect::ReadState { completion, name } => {
            return Err(NotStored::Read(StateRead { completion, name }));
        }
    });
    Ok(stored)
}
