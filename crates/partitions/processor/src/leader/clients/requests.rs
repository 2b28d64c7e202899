//! Proposes what clients and operators request.
//!
//! Start at [`on_request`]. A request that changes something becomes a command with a [`Callback`], which `replies`
//! runs when the command is applied. `queries` answers the others.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use abide_partition_client::Responder;
use abide_partition_client::api::IngestOutcome;
use abide_partition_client::protocol::{Mode, Request, Response};
use abide_partition_client::scan::AttemptInfo;
use abide_probe::flaw::{self, Flaw};
use abide_scheduler::{Admitted, Call, Refusal, Scheduler};
use abide_state_machine::keys::{self, TimerKind};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{StateMachine, StoreError};
use abide_types::{Feature, InvocationId, InvocationTarget};

use super::queries::{self, LeaderCertainty};
use super::redeploy;
use super::status_index::Known;
use crate::event::{Invoked, Question};
use crate::leader::attempts::invoked::Attempts;
use crate::leader::attempts::start::state_limits;
use crate::leader::deadlines::Deadline;
use crate::leader::partition::Partition;
use crate::leader::parts::Parts;
use crate::leader::proposals::{Callback, Laziness, Proposals};
use crate::leader::rows::read_invocation;

/// Handles a client's request.
pub(crate) fn on_request(
    partition: &mut Partition<'_>,
    parts: &mut Parts<'_>,
    machine: &mut StateMachine,
    request: Request,
    responder: Responder,
) -> Result<(), StoreError> {
    match request {
        Request::Invoke { invoke, mode } => {
            let scheduler = &mut parts.attempts.scheduler;
            return on_invoke(partition, scheduler, invoke, mode, responder);
        }
        Request::Ingest(invokes) => ingest(&mut partition.proposals, invokes, responder),
        Request::Propose(Kind::ChangeStream(change)) => parts.stream_writers.propose(partition, change, responder),
        Request::ReadStream(request) => parts.stream_readers.read(partition, request, responder),
        Request::Propose(mut command) => {
            if prepare(partition, &parts.attempts, &mut command) {
                let callback = match &command {
                    Kind::FireTimer(fire) => Callback::Wake(fire.key.clone(), responder),
                    _ => Callback::Reply(responder),
                };
                partition.proposals.propose(command, callback)
            } else {
                responder.answer(Response::Stopped("invalid command".to_owned()))
            }
        }
        Request::Resume(id, deployment) => {
            return redeploy::resume(partition, &parts.attempts, id, deployment, responder);
        }
        Request::Restart(restart) => {
            return redeploy::restart(partition, &parts.attempts, &restart, responder);
        }
        Request::ChangeInstance(request) => {
            parts.registry.on_request(partition, request, responder);
        }
        Request::ConcurrencyState => {
            let scopes = parts.attempts.scheduler.report(partition.id, abide_clock::now());
            responder.answer(Response::ConcurrencyState(scopes));
        }
        Request::Summarize(filter) => {
            let time = partition.context.expiry();
            let now = abide_clock::now();
            let known = Known::of(&parts.attempts, partition.store, machine)?;
            parts.index.ask(filter, responder, known, time, now);
            // The request may have moved the next step of the count forward, or started a new count.
            partition.deadlines.touch(Deadline::StatusIndex);
        }
        query @ (Request::Attach(_) | Request::Output(_) | Request::Get(_)) => {
            return queries::answer(
                partition,
                &mut parts.attempts,
                &mut parts.waiters,
                query,
                responder,
                LeaderCertainty::Assumed,
            );
        }
        // The inbox serves scans itself, and has another queue for requests about snapshots.
        Request::Scan(_) | Request::SnapshotRepository(_) => {
            responder.answer(Response::NotLeader);
        }
    }
    Ok(())
}

/// Proposes an invocation, unless the scheduler refuses it.
fn on_invoke(
    partition: &mut Partition<'_>,
    scheduler: &mut Scheduler,
    invoke: state::Invoke,
    mode: Mode,
    responder: Responder,
) -> Result<(), StoreError> {
    let (Some(id), Some(target)) = (InvocationId::from_bytes(&invoke.id), invoke.target.as_ref()) else {
        responder.answer(Response::Stopped("invalid invocation".to_owned()));
        return Ok(());
    };
    let call = match admit(scheduler, &invoke, target, mode).transpose() {
        Ok(call) => call,
        // A request that repeats an accepted one adds no work, and its client must not hear that it was refused.
        Err(_) if read_invocation(partition.store, &id)?.is_some() => None,
        Err(refusal) => {
            partition.context.metrics.refused(refusal);
            responder.answer(Response::Refused(refusal));
            return Ok(());
        }
    };
    // A call behind another one for its key cannot start before that has ended. A sync of its own would only delay
    // that end. A repeated call does not join the queue, and may already have its result.
    let key = call.and_then(|call| call.exclusive_key()).filter(|_| mode == Mode::Call);
    let is_queued = key.is_some_and(|key| scheduler.has_calls_for(key) || partition.proposals.has_calls_for(key))
        && read_invocation(partition.store, &id)?.is_none();
    let callback = Callback::Invoke {
        id,
        target: Box::new(InvocationTarget::from(target)),
        wait: mode == Mode::Call,
        call,
        responder,
    };
    let laziness = if is_queued { Laziness::Long } else { Laziness::None };
    partition.proposals.propose_lazily(Kind::Invoke(invoke), callback, laziness);
    Ok(())
}

/// Asks the scheduler whether to admit a call. Returns `None` if the request cannot be refused: it is a send, or it is
/// delayed.
fn admit(
    scheduler: &mut Scheduler,
    invoke: &state::Invoke,
    target: &state::Target,
    mode: Mode,
) -> Option<Result<Admitted, Refusal>> {
    if mode == Mode::Send || invoke.execute_at != 0 {
        return None;
    }
    let kind = target.handler_kind();
    let call = Call {
        handler: scheduler.handler(&target.name()),
        scope: invoke.concurrency_scope.as_deref().map(|scoped| scoped.scope.as_str()),
        // A workflow runs once, so its key has no queue.
        key: target.key.as_deref().filter(|_| kind != state::HandlerKind::Run),
        is_shared: kind != state::HandlerKind::Exclusive,
    };
    Some(scheduler.admit(call, abide_clock::now()))
}

/// Completes a client's command with facts that only the leader knows. Returns `false` if clients must not propose the
/// command, or if the cluster's version does not support it.
fn prepare(partition: &Partition<'_>, attempts: &Attempts, command: &mut Kind) -> bool {
    match command {
        Kind::Operate(operate) => {
            if flaw::is_planted(Flaw::CancellationWithoutId) {
                operate.request_id.clear();
            }
            let id = InvocationId::from_bytes(&operate.id);
            if operate.operation() == state::Operation::Pause
                && let Some(attempt) = id.and_then(|id| attempts_of(partition, attempts, &id))
            {
                // Keep the last failure only if the invocation is waiting for a retry.
                operate.last_failure = attempt.next_retry_at.and(attempt.failure).map(Box::new);
                operate.awaiting = attempt.awaiting;
                operate.is_unreached = id.is_some_and(|id| attempts.is_unreached(partition, &id));
            }
            operate.waits = id.is_some_and(|id| match operate.operation() {
                state::Operation::Cancel | state::Operation::Kill => attempts.waits_to_start(partition, &id),
                _ => attempts.waits_in_scope(partition, &id),
            });
            if operate.as_failure {
                let attempt = id.and_then(|id| attempts_of(partition, attempts, &id));
                let retried = attempt.filter(|attempt| attempt.is_retried);
                operate.last_failure = retried.and_then(|attempt| attempt.failure).map(Box::new);
            }
        }
        Kind::MutateState(change) => {
            let limits = state_limits(&partition.context.schema.borrow(), &change.service);
            change.expires = limits.is_some_and(|limits| limits.expires);
        }
        Kind::MutateEntry(change) => {
            let (_, service) = keys::scope_and_service(&change.service);
            let limits = state_limits(&partition.context.schema.borrow(), service);
            change.expires = limits.is_some_and(|limits| limits.expires);
        }
        Kind::Move(order) => {
            let attempt = InvocationId::from_bytes(&order.id).and_then(|id| attempts_of(partition, attempts, &id));
            order.runs = attempt.is_some_and(|attempt| attempt.in_flight);
        }
        Kind::Import(_) => return Feature::Imports.is_in(partition.version),
        Kind::FireTimer(fire) => {
            let timer = keys::parse_timer(&fire.key);
            return timer.is_some_and(|timer| matches!(timer.kind, TimerKind::Sleep | TimerKind::Start));
        }
        Kind::Signal(_) | Kind::PauseQueue(_) | Kind::ChangeSchedule(_) => {}
        _ => return false,
    }
    true
}

fn attempts_of(partition: &Partition<'_>, attempts: &Attempts, id: &InvocationId) -> Option<AttemptInfo> {
    let deferred = partition.deferred(id);
    attempts.describe(id, deferred.as_deref(), partition.context.now())
}

/// Proposes the messages of a producer in their order. The client is answered when the last message is applied, which
/// implies that all others are.
fn ingest(proposals: &mut Proposals<'_>, invokes: Vec<state::Invoke>, responder: Responder) {
    let known = Arc::new(AtomicU32::new(0));
    let last = invokes.len().saturating_sub(1);
    let mut responder = Some(responder);
    for (index, invoke) in invokes.into_iter().enumerate() {
        let callback = Callback::Ingest { known: Arc::clone(&known), responder: responder.take_if(|_| index == last) };
        proposals.propose(Kind::Invoke(invoke), callback);
    }
    if let Some(responder) = responder {
        responder.answer(Response::IngestOutcome(IngestOutcome::default()));
    }
}

/// Tells a scan about the attempts of invocations.
pub(crate) fn describe_attempts(
    partition: &Partition<'_>,
    attempts: &Attempts,
    question: Question<Invoked, AttemptInfo>,
) {
    let now = partition.context.now();
    let known =
        question.about.iter().map(|invocation| attempts.describe(&invocation.id, invocation.deferred.as_deref(), now));
    // A scan that has been cancelled needs no answer.
    let _ = question.answer.send(Ok(known.collect()));
}
