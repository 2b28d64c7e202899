//! Proposes what attempts do, and decides what follows when they fail.
//!
//! Start at [`on_effects`]. Journal entries become a command; a failure leads to a delayed retry, a pause or the end of
//! the invocation, as the retry policy of the handler says.

use std::sync::Arc;
use std::time::Duration;

use abide_invoker::api::{AttemptFailure, Effect, Effects, OutageWaiter, Retry};
use abide_memory::Reservation;
use abide_partition_client::millis;
use abide_probe::{self as probe, Probe};
use abide_schema::{OnMaxAttempts, RetryPolicy, Schema};
use abide_service_protocol::{Await, ErrorCode};
use abide_state_machine::StoreError;
use abide_state_machine::proto::{self as state, attempt_effect, command::Kind, journal_event};
use abide_types::{CodeVersion, DeploymentId, InvocationId, STREAMS_SERVICE, Timestamp};
use bytes::Bytes;
use tokio::sync::watch;

use super::active::{ActiveInvocation, Start};
use super::counts;
use super::failures::{shorten_failure, stored_failure};
use super::invoked::Attempts;
use super::lazy;
use super::lost_headers;
use super::sharing;
use super::start::state_limits;
use super::state_reads::{self, StateRead};
use crate::leader::deadlines::Deadline;
use crate::leader::partition::Partition;
use crate::leader::proposals::{Callback, Laziness};
use crate::leader::rows::read_invocation;
use crate::leader::streams;

/// The number of consecutive retries that may start without a delay. For further retries, the minimum delay doubles
/// from a millisecond up to [`DELAY_MIN`], so that no endpoint or policy can cause a busy loop.
const IMMEDIATE_RETRIES: u32 = 3;
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How many consecutive failures of only the stream, such as a refusal, are retried without being recorded. Further
/// ones are recorded, and wait for the intervals of the retry policy.
const RESENDS_MAX: u32 = 12;

/// A batch of effects, by what the leader does with them.
#[derive(Default)]
struct Sorted {
    proposed: Vec<state::AttemptEffect>,
    /// Whether the journal gets a new entry.
    stored: bool,
    ended: bool,
    replayed: u32,
    failure: Option<Box<AttemptFailure>>,
    is_idle: Option<bool>,
    is_released: bool,
    reads: Vec<StateRead>,
}

/// Also notes in `active` what the effects say about the attempt.
fn sort(partition: &Partition<'_>, active: &mut ActiveInvocation, effects: Vec<Effect>) -> Sorted {
    let mut sorted = Sorted { proposed: Vec::with_capacity(effects.len()), ..Sorted::default() };
    for effect in effects {
        sorted.ended |= effect.is_terminal();
        sorted.stored |= matches!(effect, Effect::Command { .. } | Effect::RunProposal { .. });
        match &effect {
            Effect::Command { entry, .. } => {
                active.awaiting = Bytes::new();
                active.usage.journal_bytes += entry.payload.len() as u64;
            }
            Effect::Suspended { .. } => sorted.replayed = active.replayed,
            _ => {}
        }
        match into_stored(effect, &partition.context.schema) {
            Ok(effect) => sorted.proposed.push(effect),
            Err(NotStored::Failure(failed)) => sorted.failure = Some(failed),
            Err(NotStored::Idle(idle)) => sorted.is_idle = Some(idle),
            Err(NotStored::AwaitsConnection(awaits)) => active.awaits_connection = awaits,
            Err(NotStored::Held) => active.is_held = true,
            Err(NotStored::Released) => sorted.is_released = true,
            Err(NotStored::Read(read)) => sorted.reads.push(read),
            Err(NotStored::OutageWaiter(outage_waiter)) => active.outage_waiter = Some(outage_waiter),
            Err(NotStored::Awaiting(tree)) => sorted.proposed.extend(note_wait(active, tree)),
        }
    }
    if sorted.stored {
        // The invocation has made progress, so the next failure counts as the first.
        active.retry_count = 0;
        active.streak = 0;
        active.last_entry = abide_clock::now();
    }
    sorted
}

/// Proposes the effects of an attempt, answers its reads of state, and handles its end or failure. Ignores the effects
/// of an attempt that is no longer the invocation's running one.
pub(crate) fn on_effects(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    effects: Effects,
) -> Result<(), StoreError> {
    let id = effects.invocation;
    let Some(active) = attempts.of_attempt(&id, effects.attempt) else {
        probe::reached(Probe::SupersededEffectsIgnored);
        return Ok(());
    };
    partition.deadlines.touch(Deadline::Attempts);
    partition.context.metrics.attempt_did(partition.id, &effects);
    active.usage.sent.add(effects.sent);
    let start = active.start;
    let handler = active.handler;
    let Sorted { proposed, stored, ended, replayed, failure, is_idle, is_released, reads } =
        sort(partition, active, effects.effects);
    if ended {
        active.is_unreached &= failure.as_ref().is_some_and(|failure| failure.is_unreached);
    }
    if !proposed.is_empty() {
        let command = state::AttemptEffects {
            id: Bytes::from(id),
            incarnation: start.incarnation,
            effects: proposed,
            span: active.span,
            start: start.number,
            // An expiry that was enabled during the attempt must see its uses of the state.
            state_limits: state_limits(&partition.context.schema.borrow(), attempts.scheduler.names(handler).0),
            replayed,
        };
        let laziness = command.effects.iter().map(|effect| lazy::laziness(effect, effects.has_request_ended)).min();
        propose(partition, (&id, start), command, effects.memory, laziness.unwrap_or(Laziness::None))?;
        attempts.scheduler.hold(&id);
    }
    if !reads.is_empty() {
        state_reads::answer(attempts, partition.store, &id, reads)?;
    }
    match is_idle {
        Some(true) => attempts.scheduler.ended(&id),
        Some(false) => attempts.scheduler.count_as_running(&id, None),
        None => {}
    }
    if stored || ended && failure.is_none() && !is_released {
        attempts.scheduler.progressed(&id);
    }
    if ended {
        attempts.ended(&id);
        // The next attempt cannot start until all entries of this one are applied, so lazy commands must not wait.
        partition.proposals.flush();
    }
    if let Some(failure) = failure {
        on_failure(partition, attempts, id, start, *failure);
    } else if is_released {
        attempts.release(&id);
    }
    Ok(())
}

/// Proposes the effects of an attempt, lazily if nothing waits for them. The pieces of large values that the partition
/// already has are left out.
fn propose(
    partition: &mut Partition<'_>,
    (id, start): (&InvocationId, Start),
    mut command: state::AttemptEffects,
    memory: Reservation,
    laziness: Laziness,
) -> Result<(), StoreError> {
    sharing::share(partition, id, start, &mut command.effects)?;
    let callback = Callback::Effects(*id, start, memory);
    partition.proposals.propose_lazily(Kind::AttemptEffects(command), callback, laziness);
    Ok(())
}

/// Remembers what a handler awaits. If that includes a new awakeable, returns an effect that stores this fact, because
/// the journal has no entry for it.
fn note_wait(active: &mut ActiveInvocation, tree: Await) -> Option<state::AttemptEffect> {
    // Copy the bytes, because a slice would keep the connection's whole buffer alive.
    active.awaiting = Bytes::copy_from_slice(tree.bytes());
    let last = tree.last_awakeable();
    if last <= active.last_awakeable {
        return None;
    }
    active.last_awakeable = last;
    Some(state::AttemptEffect { kind: Some(attempt_effect::Kind::AwaitsAwakeable(last)), ..Default::default() })
}

/// What follows a failed attempt.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    RetryAfter(Duration),
    Pause,
    Fail,
}

fn on_failure(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    id: InvocationId,
    start: Start,
    mut failure: AttemptFailure,
) {
    let Some(active) = attempts.get_mut(&id) else {
        return;
    };
    let is_unreached = active.is_unreached;
    if is_unreached && active.is_cancelled {
        return attempts.end_cancelled(&id, &mut partition.proposals);
    }
    active.streak = active.streak.saturating_add(1);
    let row = read_invocation(partition.store, &id).ok().flatten();
    let row = row.unwrap_or_default();
    let target = row.target.unwrap_or_default();
    tracing::debug!(invocation = %id, code = failure.code, error = %failure.failure.message, "attempt failed");
    if failure.bumps_retry_count {
        active.retry_count = active.retry_count.saturating_add(1);
    }
    active.deployment = failure.deployment.or(active.deployment);
    active.created_at = Timestamp(row.created_at);
    active.may_have_orphan = failure.code == Some(ErrorCode::Rt0010.as_str());
    let policy = retry_policy(&partition.context.schema.borrow(), failure.deployment, &target);
    let missed_cancellation = active.missed_cancellation;
    let next = decide(active, failure.retry, &policy);
    active.is_pausing = next == Next::Pause;
    if let Next::RetryAfter(delay) = next
        && failure.retry == Retry::Resend
        && active.streak <= RESENDS_MAX
    {
        return attempts.back_off(&id, delay, abide_clock::now());
    }
    // A ramp would blame its candidate for the restore.
    if failure.code != Some(lost_headers::CODE) {
        counts::attempt_failed(partition.context, active, &target);
    }
    let result = (next == Next::Fail).then(|| failure.failure.clone());
    shorten_failure(&mut failure);
    let stored = stored_failure(&failure);
    let is_repeated = active.last_failure.as_deref() == Some(&stored);
    if !is_repeated {
        active.last_failure = Some(Box::new(stored.clone()));
    }
    let command = match next {
        Next::RetryAfter(delay) => {
            if missed_cancellation {
                attempts.back_off(&id, delay, abide_clock::now())
            } else {
                attempts.retry(&id, delay, abide_clock::now())
            }
            // Store the back-off only if the handler has run. Otherwise the attempt does not count, and the next leader
            // may be able to reach the deployment at once.
            let has_run = !matches!(failure.retry, Retry::NotStarted | Retry::Resend);
            let delay = has_run.then_some(delay);
            return record_retry(partition, attempts, id, (!is_repeated).then_some(stored), delay);
        }
        Next::Pause => Kind::Pause(state::Pause {
            id: Bytes::from(id),
            incarnation: start.incarnation,
            failure: None,
            last_failure: Some(stored),
            start: start.number,
            is_unreached,
        }),
        Next::Fail => Kind::Fail(state::Fail {
            id: Bytes::from(id),
            incarnation: start.incarnation,
            failure: result.map(Into::into),
            start: start.number,
        }),
    };
    partition.proposals.propose(command, Callback::None);
}

/// Proposes to store what is known about a retry, so that it survives a change of the leader.
///
/// `failure` is set if it differs from the last failure, and becomes an event beside the journal. `delay` is set if the
/// back-off and the counters of the attempts are to be stored. The next attempt then waits until they are applied, so
/// that a failover loses the count of at most one attempt.
fn record_retry(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    id: InvocationId,
    failure: Option<state::AttemptFailure>,
    delay: Option<Duration>,
) {
    // If the invocation is moving to the backlog, that command already stores the back-off and the counters.
    let delay = delay.filter(|_| !attempts.scheduler.is_deferring(&id));
    if delay.is_some() {
        attempts.scheduler.hold(&id);
    }
    let Some(active) = attempts.get(&id) else {
        return;
    };
    let callback = match (delay, &failure) {
        (None, None) => return,
        (None, Some(_)) => Callback::None,
        (Some(_), _) => Callback::Effects(id, active.start, Reservation::default()),
    };
    let record = state::RecordEvent {
        id: Bytes::from(id),
        incarnation: active.start.incarnation,
        start: active.start.number,
        event: failure.map(|failure| state::JournalEvent {
            kind: Some(journal_event::Kind::TransientError(failure)),
            ..Default::default()
        }),
        retry: delay.map(|delay| {
            Box::new(state::Retry {
                attempts: active.past(abide_clock::now(), partition.context.now()),
                // Rounded up, so that no retry is early.
                delay_ms: millis(delay) + 1,
                at: 0,
            })
        }),
    };
    partition.proposals.propose(Kind::RecordEvent(record), callback);
}

/// Decides whether to retry, pause or fail an invocation after a failed attempt. Counts the failure if the retry policy
/// applies to it.
fn decide(active: &mut ActiveInvocation, retry: Retry, policy: &RetryPolicy) -> Next {
    let missed_cancellation = std::mem::take(&mut active.missed_cancellation);
    let delay = match retry {
        Retry::Fail => return Next::Fail,
        // The handler has not seen the cancellation, and needs another attempt to undo what it did.
        _ if missed_cancellation => return Next::RetryAfter(Duration::ZERO),
        Retry::Pause => return Next::Pause,
        Retry::After(delay) => delay,
        Retry::Resend if active.streak <= RESENDS_MAX => Duration::ZERO,
        Retry::Resend => uncounted_delay(policy, active.streak - RESENDS_MAX),
        Retry::NotStarted => {
            active.failures = active.failures.saturating_add(1);
            active.not_started = active.not_started.saturating_add(1);
            uncounted_delay(policy, active.streak)
        }
        Retry::Policy => {
            active.failures = active.failures.saturating_add(1);
            let counted = active.failures - active.not_started;
            if policy.delay(counted).is_none() {
                probe::reached(Probe::RetriesExhausted);
                return match policy.on_max_attempts {
                    OnMaxAttempts::Pause => Next::Pause,
                    OnMaxAttempts::Kill => Next::Fail,
                };
            }
            // The maximum counts the failures of all steps, but the delay grows only until a step succeeds.
            uncounted_delay(policy, counted.min(active.streak))
        }
    };
    let delay_min = match active.streak.saturating_sub(IMMEDIATE_RETRIES) {
        0 => Duration::ZERO,
        retries => Duration::from_millis(1 << (retries - 1).min(10)).min(DELAY_MIN),
    };
    Next::RetryAfter(delay.clamp(delay_min, DELAY_MAX))
}

/// Returns the policy's delay after a number of `attempts`, ignoring its maximum number of attempts.
fn uncounted_delay(policy: &RetryPolicy, attempts: u32) -> Duration {
    let unlimited = RetryPolicy { max_attempts: None, ..*policy };
    with_jitter(unlimited.delay(attempts).unwrap_or(policy.max_interval))
}

/// Returns the retry policy of a handler at the deployment that failed, or at its latest deployment if that is unknown.
/// Falls back to the default policy if the handler is not found.
fn retry_policy(schema: &Schema, deployment: Option<DeploymentId>, target: &state::Target) -> RetryPolicy {
    let handler = match deployment {
        Some(deployment) => schema.resolve_at(deployment, &target.service, &target.handler),
        None => schema.resolve(&target.service, &target.handler),
    };
    handler.map_or_else(|_| schema.defaults().retry, |handler| handler.settings.retry)
}

/// Adds up to a third to a delay at random, so that invocations that failed together are not retried together.
fn with_jitter(delay: Duration) -> Duration {
    abide_pacing::jittered(delay.min(DELAY_MAX), 1.0..4.0 / 3.0)
}

/// An effect without a stored form.
enum NotStored {
    Failure(Box<AttemptFailure>),
    Read(StateRead),
    OutageWaiter(OutageWaiter),
    Awaiting(Await),
    Idle(bool),
    AwaitsConnection(bool),
    Held,
    Released,
}

/// Converts an effect to its stored form. Returns `Err` for an effect that the leader handles without storing it.
fn into_stored(effect: Effect, schema: &watch::Receiver<Arc<Schema>>) -> Result<state::AttemptEffect, NotStored> {
    use attempt_effect::Kind;
    let mut stored = state::AttemptEffect::default();
    stored.kind = Some(match effect {
        Effect::Pinned(pinned) => Kind::Pinned(state::Pinned {
            deployment: pinned.deployment.into(),
            protocol: pinned.protocol.into(),
            code_version: pinned.code_version.map_or(0, CodeVersion::get),
        }),
        Effect::Command { entry, callee, ack } => {
            stored.ack = ack;
            stored.callee = callee.map(|callee| state::Callee {
                target: Some(state::Target::from(&callee.target)),
                completion_retention_ms: millis(callee.retention.completion),
                journal_retention_ms: millis(callee.retention.journal),
                failure_retention_ms: millis(callee.retention.failure),
                standby: callee.standby.map(|id| Box::new(state::Standby { deployment: (*id).into() })),
                stream: (callee.target.service == STREAMS_SERVICE)
                    .then(|| Box::new(streams::check_call(&schema.borrow(), &entry))),
            });
            Kind::Command(state::Entry { ty: entry.ty.into(), payload: entry.payload })
        }
        Effect::RunProposal { entry } => {
            Kind::RunProposal(state::Entry { ty: entry.ty.into(), payload: entry.payload })
        }
        Effect::Suspended { awaiting } => Kind::Suspended(awaiting),
        Effect::End => Kind::End(state::Empty {}),
        Effect::Failed(failure) => return Err(NotStored::Failure(Box::new(failure))),
        Effect::Unreachable(outage_waiter) => return Err(NotStored::OutageWaiter(outage_waiter)),
        Effect::Awaiting(tree) => return Err(NotStored::Awaiting(tree)),
        Effect::Idle(is_idle) => return Err(NotStored::Idle(is_idle)),
        Effect::AwaitsConnection(awaits) => return Err(NotStored::AwaitsConnection(awaits)),
        Effect::Held => return Err(NotStored::Held),
        Effect::Released => return Err(NotStored::Released),
        Effect::ReadState { completion, name } => {
            return Err(NotStored::Read(StateRead { completion, name }));
        }
    });
    Ok(stored)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_invoker::api::{AttemptHandle, ToAttempt};
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use super::super::active::Phase;
    use super::super::invoked::Started;
    use super::*;
    use crate::limits::ProcessorOptions;

    const ONE_ATTEMPT: RetryPolicy = RetryPolicy {
        initial: Duration::from_secs(3),
        factor: 2.0,
        max_interval: Duration::from_secs(30),
        max_attempts: Some(1),
        on_max_attempts: OnMaxAttempts::Pause,
    };

    /// An invocation with a running attempt, whose queue has four places.
    fn active() -> (Attempts, InvocationId, mpsc::Receiver<ToAttempt>) {
        let id = InvocationId::from_bytes(&[1; 24]).unwrap();
        let options = ProcessorOptions::default();
        let mut attempts = Attempts::new(&options, 1, &Default::default(), abide_clock::now());
        let start = Start { incarnation: 1, number: 1 };
        let started = Started {
            id,
            start,
            handler: "S/h",
            queue: None,
            is_cancelled: false,
            is_awaited: false,
            unreached_until: None,
        };
        attempts.start(started, abide_clock::now());
        assert_eq!(attempts.scheduler.next(abide_clock::now()), Some(id));
        let (sender, messages) = mpsc::channel(4);
        let guard = CancellationToken::new().drop_guard();
        let attempt = attempts.next_attempt();
        let handle = AttemptHandle { guard, sender };
        attempts.began(&id, attempt, handle);
        (attempts, id, messages)
    }

    /// The delay after the last of `streak` failures in a row.
    fn delay(retry: Retry, streak: u32) -> Duration {
        let (mut attempts, id, _messages) = active();
        let active = attempts.get_mut(&id).unwrap();
        active.streak = streak;
        match decide(active, retry, &ONE_ATTEMPT) {
            Next::RetryAfter(delay) => delay,
            next => panic!("{next:?}"),
        }
    }

    #[test]
    fn attempts_in_which_the_handler_has_not_run_do_not_count() {
        assert_eq!(delay(Retry::Resend, 1), Duration::ZERO);
        assert!((3..=4).contains(&delay(Retry::Resend, RESENDS_MAX + 1).as_secs()));
        assert!((3..=4).contains(&delay(Retry::NotStarted, 1).as_secs()));
        assert!((30..=40).contains(&delay(Retry::NotStarted, 1000).as_secs()));
    }

    #[test]
    fn progress_resets_the_delay_but_not_the_count_of_attempts() {
        let (mut attempts, id, _messages) = active();
        let active = attempts.get_mut(&id).unwrap();
        let policy = RetryPolicy { max_attempts: Some(5), ..ONE_ATTEMPT };
        let next = [1, 2, 1, 1, 1].map(|streak| {
            active.streak = streak;
            match decide(active, Retry::Policy, &policy) {
                Next::RetryAfter(delay) => Some(delay.as_secs() / 3),
                _ => None,
            }
        });
        assert_eq!(next, [Some(1), Some(2), Some(1), Some(1), None]);
    }

    #[test]
    fn delays_of_endpoints_are_bounded() {
        assert_eq!(delay(Retry::After(Duration::ZERO), 1), Duration::ZERO);
        assert_eq!(delay(Retry::After(Duration::ZERO), u32::MAX), DELAY_MIN);
        assert_eq!(delay(Retry::After(Duration::MAX), 1), DELAY_MAX);
    }

    #[test]
    fn a_cancellation_during_the_last_attempt_causes_one_more() {
        let (mut attempts, id, _messages) = active();
        attempts.cancel(&id);
        let active = attempts.get_mut(&id).unwrap();
        let next = [(); 2].map(|()| decide(active, Retry::Policy, &ONE_ATTEMPT));
        assert_eq!(next, [Next::RetryAfter(Duration::ZERO), Next::Pause]);
    }

    #[test]
    fn an_attempt_with_too_many_notifications_keeps_running() {
        let (mut attempts, id, mut messages) = active();
        for command_index in 0..3000 {
            attempts.notify(&id, ToAttempt::CommandAck { command_index });
        }
        let phase = &attempts.get(&id).unwrap().phase;
        assert!(matches!(phase, Phase::Running { .. }));
        let queued = std::iter::from_fn(|| messages.try_recv().ok());
        let overflows: Vec<_> = queued.map(|message| matches!(message, ToAttempt::Overflow)).collect();
        assert_eq!(overflows, [false, false, false, true]);
    }
}
