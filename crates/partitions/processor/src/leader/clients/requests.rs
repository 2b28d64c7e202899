//! Proposes what clients and operators request.
//!
//! Start at [`on_request`]. A request that changes something becomes a command with a [`Callback`], which `replies` runs when
//! the command is applied. `queries` answers the others.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use abide_partition_client::Responder;
use abide_partition_client::api::IngestOutcome;
use abide_partition_client::protocol::{Mode, Request, Response};
use abide_partition_client::scan::AttemptInfo;
use abide_scheduler::{Admitted, Call, Refusal};
use abide_state_machine::StoreError;
use abide_state_machine::keys::{self, TimerKind};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{Feature, InvocationId, InvocationTarget};

use super::queries::{self, Leadership};
use super::redeploy;
use super::status_index::Known;
use crate::event::{Invoked, Question};
use crate::leader::attempts::start::state_limits;
use crate::leader::deadlines::Deadline;
use crate::leader::proposals::Callback;
use crate::leader::registry;
use crate::leader::rows::read_invocation;
use crate::leader::state::LeaderState;

/// Handles a client's request.
pub(crate) fn on_request(
    state: &mut LeaderState<'_>,
    request: Request,
    responder: Responder,
) -> Result<(), StoreError> {
    let (command, callback) = match request {
        Request::Invoke { invoke, mode } => {
            let (Some(id), Some(target)) =
                (InvocationId::from_bytes(&invoke.id), invoke.target.as_ref())
            else {
                responder.answer(Response::Stopped("invalid invocation".to_owned()));
                return Ok(());
            };
            let call = match admit(state, &invoke, target, mode).transpose() {
                Ok(call) => call,
                // A request that repeats an accepted one adds no work, and its client must not hear that it was refused.
                Err(_) if read_invocation(state.store, &id)?.is_some() => None,
                Err(refusal) => {
                    state.context.metrics.refused(refusal);
                    responder.answer(Response::Refused(refusal));
                    return Ok(());
                }
            };
            let callback = Callback::Invoke {
                id,
                target: Box::new(InvocationTarget::from(target)),
                wait: mode == Mode::Call,
                call,
                responder,
            };
            (Kind::Invoke(invoke), callback)
        }
        Request::Ingest(invokes) => {
            ingest(state, invokes, responder);
            return Ok(());
        }
        Request::Propose(mut command) => {
            if !prepare(state, &mut command) {
                responder.answer(Response::Stopped("invalid command".to_owned()));
                return Ok(());
            }
            (command, Callback::Reply(responder))
        }
        Request::Resume(id, deployment) => {
            return redeploy::resume(state, id, deployment, responder);
        }
        Request::Restart(restart) => return redeploy::restart(state, &restart, responder),
        Request::ChangeInstance(request) => {
            registry::requests::on_request(state, request, responder);
            return Ok(());
        }
        Request::ConcurrencyState => {
            let scopes = (state.attempts.scheduler).report(state.partition, abide_clock::now());
            responder.answer(Response::ConcurrencyState(scopes));
            return Ok(());
        }
        Request::Summarize(filter) => {
            let (time, now) = (state.context.expiry(), abide_clock::now());
            let (attempts, store) = (&state.attempts, &*state.store);
            (state.index).ask(filter, responder, Known { attempts, store }, time, now);
            // It can count earlier now, or have begun to count again.
            state.deadlines.touch(Deadline::StatusIndex);
            return Ok(());
        }
        query @ (Request::Attach(_) | Request::Output(_) | Request::Get(_)) => {
            return queries::answer(state, query, responder, Leadership::Assumed);
        }
        // The inbox serves scans itself, and has another queue for requests about snapshots.
        Request::Scan(_) | Request::SnapshotRepository(_) => {
            responder.answer(Response::NotLeader);
            return Ok(());
        }
    };
    state.proposals.propose(command, callback);
    Ok(())
}

/// Asks the scheduler about a call. `None` if the request cannot be refused.
fn admit(
    state: &mut LeaderState<'_>,
    invoke: &state::Invoke,
    target: &state::Target,
    mode: Mode,
) -> Option<Result<Admitted, Refusal>> {
    // An older ingress would not understand a refusal.
    if mode == Mode::Send || invoke.execute_at != 0 || !Feature::Backlog.is_in(state.version) {
        return None;
    }
    let scheduler = &mut state.attempts.scheduler;
    let is_exclusive = target.handler_kind() == state::HandlerKind::Exclusive;
    let call = Call {
        handler: scheduler.handler(&target.name()),
        scope: invoke.flow.as_deref().map(|flow| flow.scope.as_str()),
        key: target.key.as_deref().filter(|_| is_exclusive),
    };
    Some(scheduler.admit(call, abide_clock::now()))
}

/// Adds what only the leader knows to the command of a client. Returns false if clients must not propose it.
fn prepare(state: &LeaderState<'_>, command: &mut Kind) -> bool {
    match command {
        Kind::Operate(operate) => {
            let id = InvocationId::from_bytes(&operate.id);
            if operate.operation() == state::Operation::Pause
                && let Some(attempt) = id.and_then(|id| attempts_of(state, &id))
            {
                // Only of an invocation that backs off.
                operate.last_failure = attempt.next_retry_at.and(attempt.failure).map(Box::new);
                operate.awaiting = attempt.awaiting;
            }
            operate.waits = id.is_some_and(|id| match operate.operation() {
                state::Operation::Cancel | state::Operation::Kill => state.waits_to_start(&id),
                _ => state.waits_in_scope(&id),
            });
        }
        Kind::MutateState(change) => {
            let limits = state_limits(&state.context.schema.borrow(), &change.service);
            change.expires = limits.is_some_and(|limits| limits.expires);
        }
        Kind::MutateEntry(change) => {
            let limits = state_limits(&state.context.schema.borrow(), &change.service);
            change.expires = limits.is_some_and(|limits| limits.expires);
            return Feature::EntryChanges.is_in(state.version);
        }
        Kind::Move(order) => {
            let attempt =
                InvocationId::from_bytes(&order.id).and_then(|id| attempts_of(state, &id));
            order.runs = attempt.is_some_and(|attempt| attempt.in_flight);
            // Replicas of an older version could not apply it.
            return Feature::Moves.is_in(state.version);
        }
        Kind::FireTimer(fire) => {
            let timer = keys::parse_timer(&fire.key);
            return timer.is_some_and(|it| matches!(it.kind, TimerKind::Sleep | TimerKind::Start));
        }
        Kind::Signal(_) | Kind::PauseQueue(_) | Kind::ChangeSchedule(_) => {}
        _ => return false,
    }
    true
}

fn attempts_of(state: &LeaderState<'_>, id: &InvocationId) -> Option<AttemptInfo> {
    let deferred = state.deferred(id);
    (state.attempts).describe(id, deferred.as_deref(), state.context.now())
}

/// Proposes the messages of a producer in their order, so that the last one can answer for all of them.
fn ingest(state: &mut LeaderState<'_>, invokes: Vec<state::Invoke>, responder: Responder) {
    let known = Arc::new(AtomicU32::new(0));
    let last = invokes.len().saturating_sub(1);
    let mut responder = Some(responder);
    for (index, invoke) in invokes.into_iter().enumerate() {
        let callback = Callback::Ingest {
            known: Arc::clone(&known),
            responder: responder.take_if(|_| index == last),
        };
        state.proposals.propose(Kind::Invoke(invoke), callback);
    }
    if let Some(responder) = responder {
        responder.answer(Response::IngestOutcome(IngestOutcome::default()));
    }
}

/// Tells a scan about the attempts of invocations.
pub(crate) fn describe_attempts(state: &LeaderState<'_>, question: Question<Invoked, AttemptInfo>) {
    let now = state.context.now();
    let known = (question.about.iter())
        .map(|it| state.attempts.describe(&it.id, it.deferred.as_deref(), now));
    // A scan that has been cancelled needs no answer.
    let _ = question.answer.send(Ok(known.collect()));
}
