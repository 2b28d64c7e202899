//! Acts on what is committed and applied: starts and notifies attempts, answers clients, sets timers, sends messages.

use abide_invoker::api::ToAttempt;
use abide_partition_client::api::Finished;
use abide_partition_client::protocol::Response;
use abide_partition_client::summary::Listed;
use abide_probe::{self as probe, Probe};
use abide_service_protocol::{MessageType, Notification, NotificationId, RawEntry};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{Action, outcome_from_stored};
use abide_types::{DeploymentId, InvocationId, InvocationTarget};
use bytes::Bytes;

use super::attempts::counts::{self, Completion};
use super::attempts::invoked::Started;
use super::attempts::running::Start;
use super::attempts::spans;
use super::deadlines::Deadline;
use super::proposals::Callback;
use super::rows::read_invocation;
use super::state::LeaderState;

/// Carries out an action of the state machine.
#[expect(clippy::too_many_lines, reason = "a flat match")]
pub(crate) fn act(state: &mut LeaderState<'_>, action: Action) {
    if let Some(deadline) = touched_by(&action) {
        state.deadlines.touch(deadline);
    }
    match action {
        Action::Start {
            id,
            incarnation,
            start,
            handler,
            queue,
            is_cancelled,
        } => {
            let started = Started {
                id,
                start: Start {
                    incarnation,
                    number: start,
                },
                handler: &handler,
                queue: queue.map(|queue| *queue),
                is_cancelled,
                is_awaited: state.waiters.is_awaited(&id),
            };
            state.attempts.start(started, abide_clock::now());
        }
        Action::Deferred { id, key, lane } => {
            (state.attempts).on_deferred(&id, key, *lane, state.context.now());
        }
        Action::Undeferred { id, lane } => state.attempts.on_undeferred(&id, lane),
        Action::PauseQueue { queue, paused } => state.attempts.scheduler.pause_queue(queue, paused),
        Action::Notify { id, index, entry } => {
            if is_cancellation(&entry) {
                cancel(state, &id);
            }
            state
                .attempts
                .notify(&id, ToAttempt::Notification { index, entry });
        }
        Action::CommandAck { id, command_index } => state
            .attempts
            .notify(&id, ToAttempt::CommandAck { command_index }),
        Action::Stop { id } => stop(state, &id),
        Action::RetryNow { id } => state.attempts.retry_now(&id),
        Action::Created {
            id,
            target,
            at,
            trace,
        } => spans::started(&state.context.options.tracer, &id, &target, at, &trace),
        Action::Completed {
            id,
            target,
            outcome,
            trace,
            purge_at,
            deployment,
            took,
        } => {
            let completion = Completion {
                target: &target,
                pinned: deployment.and_then(|id| DeploymentId::from_bytes(&id)),
                outcome: &outcome,
                took,
            };
            counts::completed(state.context, state.attempts.get(&id), &completion);
            state.expiring.add(purge_at);
            if let Some(trace) = trace {
                let tracer = &state.context.options.tracer;
                spans::ended(tracer, &id, &target, &outcome, &trace);
            }
            complete(state, &id, &target, &outcome);
        }
        Action::StatusChanged {
            id,
            service,
            created_at,
            counted_until,
            from,
            to,
        } => (state.index).change(service, Listed { created_at, id }, counted_until, from, to),
        Action::TroubleChanged { id, from, to } => {
            (state.index).change_trouble(&id, from.as_deref(), to.as_deref());
        }
        Action::StateExpired => probe::reached(Probe::StateExpired),
        Action::ArmTimer { key, .. } => state.timers.arm(key),
        Action::DisarmTimer { key, .. } => state.timers.disarm(&key),
        Action::Send {
            to,
            position,
            message,
        } => state.outbox.add(to, position, message),
        Action::InstancesChanged {
            service,
            registered,
            removed,
        } => {
            for id in &removed {
                state.leases.remove(&service, id);
            }
            if let Some(instance) = &registered {
                let (service, id) = (service.clone(), instance.id.clone());
                (state.leases).register(service, id, instance.position, abide_clock::now());
            }
            (state.instance_changes).add(&service, registered.as_deref(), removed);
        }
        Action::AckDelivery { to, position } => state.inbound.acknowledge(to, position),
    }
}

/// The part of the leader that can have work after an action.
fn touched_by(action: &Action) -> Option<Deadline> {
    match action {
        Action::Start { .. }
        | Action::Deferred { .. }
        | Action::Undeferred { .. }
        | Action::PauseQueue { .. }
        | Action::Notify { .. }
        | Action::CommandAck { .. }
        | Action::Stop { .. }
        | Action::RetryNow { .. }
        | Action::Completed { .. } => Some(Deadline::Attempts),
        Action::Send { .. } => Some(Deadline::Outbox),
        Action::AckDelivery { .. } => Some(Deadline::Acknowledgements),
        Action::InstancesChanged { .. } => Some(Deadline::Leases),
        // Each pass derives the deadline of the timers from the time of day.
        Action::ArmTimer { .. } | Action::DisarmTimer { .. } => None,
        Action::Created { .. }
        | Action::StatusChanged { .. }
        | Action::TroubleChanged { .. }
        | Action::StateExpired => None,
    }
}

fn is_cancellation(entry: &RawEntry) -> bool {
    entry.ty == MessageType::Signal.code()
        && Notification::decode(entry)
            .is_ok_and(|notification| notification.id == NotificationId::CANCEL)
}

/// Lets a cancelled invocation react now. One that has not started ends: otherwise it would react only when its turn comes, and
/// its caller, which is cancelled as well, would wait for it. Others start their next attempt, because their handlers may have
/// to undo what they did.
fn cancel(state: &mut LeaderState<'_>, id: &InvocationId) {
    let row = read_invocation(state.store, id).ok().flatten();
    let has_started = row.is_none_or(|row| row.pinned.is_some());
    if !has_started && state.waits_to_start(id) {
        let cancel = state::Operate {
            id: Bytes::from(id),
            operation: state::Operation::EndCancelled as i32,
            waits: true,
            ..Default::default()
        };
        (state.proposals).propose(Kind::Operate(cancel), Callback::None);
    } else {
        state.attempts.cancel(id);
    }
}

/// Stops the attempts of an invocation. If its cancellation was committed just before the pause after a failure, it resumes:
/// the same happens if they are committed in the other order.
fn stop(state: &mut LeaderState<'_>, id: &InvocationId) {
    let running = state.attempts.get(id);
    if running.is_some_and(|running| running.is_pausing && running.missed_cancellation) {
        let resume = state::Operate {
            id: Bytes::from(id),
            operation: state::Operation::Resume as i32,
            ..Default::default()
        };
        (state.proposals).propose(Kind::Operate(resume), Callback::None);
    }
    if let Some((subject, usage)) = state.attempts.usage(id) {
        (state.context.figures).stopped(subject, usage, state.context.now());
    }
    state.attempts.pause(id);
}

/// Answers the clients that wait for the result of an invocation.
fn complete(
    state: &mut LeaderState<'_>,
    id: &InvocationId,
    target: &InvocationTarget,
    outcome: &state::Outcome,
) {
    state.attempts.remove(id);
    let mut finished = None;
    for responder in state.waiters.take(id) {
        let finished = finished.get_or_insert_with(|| Finished {
            outcome: outcome_from_stored(outcome.clone()),
            expires_at: None,
            target: target.clone(),
        });
        responder.answer(Response::Finished(finished.clone()));
    }
}
