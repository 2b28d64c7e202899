//! Acts on what is committed and applied: starts and notifies attempts, answers clients, sets timers, sends messages.

use abide_invoker::api::ToAttempt;
use abide_partition_client::summary::Listed;
use abide_probe::{self as probe, Probe};
use abide_service_protocol::{MessageType, Notification, NotificationId, RawEntry};
use abide_state_machine::Action;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{DeploymentId, InvocationId};
use bytes::Bytes;

use super::attempts::active::Start;
use super::attempts::counts::{self, Completion};
use super::attempts::invoked::{Attempts, Started};
use super::attempts::{entries, spans};
use super::clients::results::Answer;
use super::deadlines::Deadline;
use super::partition::Partition;
use super::parts::Parts;
use super::proposals::Callback;
use super::rows::read_invocation;

/// Carries out an action of the state machine.
#[expect(clippy::too_many_lines, reason = "a flat match")]
pub(crate) fn act(partition: &mut Partition<'_>, parts: &mut Parts<'_>, action: Action) {
    if let Some(deadline) = touched_by(&action) {
        partition.deadlines.touch(deadline);
    }
    match action {
        Action::Start { id, incarnation, start, handler, queue, is_cancelled, unreached_until } => {
            if let Some(concurrency_scope) = queue.as_ref().and_then(|queue| queue.concurrency_scope.as_ref()) {
                parts.hot_spots.started_in(id.partition_key(), &concurrency_scope.scope);
            }
            let started = Started {
                id,
                start: Start { incarnation, number: start },
                handler: &handler,
                queue: queue.map(|queue| *queue),
                is_cancelled,
                is_awaited: parts.waiters.is_awaited(&id),
                unreached_until,
            };
            parts.attempts.start(started, abide_clock::now());
            if is_cancelled {
                parts.attempts.end_if_unreached(&id, &mut partition.proposals);
            }
        }
        Action::Deferred { id, key, lane } => {
            parts.attempts.on_deferred(&id, key, *lane, partition.context.now());
        }
        Action::Undeferred { id, lane } => parts.attempts.on_undeferred(&id, lane),
        Action::PauseQueue { queue, paused } => parts.attempts.scheduler.pause_queue(queue, paused),
        Action::Notify { id, index, entry } => {
            if is_cancellation(&entry.rest) {
                cancel(partition, &mut parts.attempts, &id);
            }
            let (entry, large_value) = entries::for_attempt(partition.store, entry);
            let large_value = large_value.map(Box::new);
            parts.attempts.notify(&id, ToAttempt::Notification { index, entry, large_value });
        }
        Action::CommandAck { id, command_index } => parts.attempts.notify(&id, ToAttempt::CommandAck { command_index }),
        Action::Stop { id } => stop(partition, &mut parts.attempts, &id),
        Action::RetryNow { id } => parts.attempts.retry_now(&id),
        Action::Created { id, target, at, trace } => {
            spans::started(&partition.context.options.tracer, &id, &target, at, &trace)
        }
        Action::Completed { id, target, outcome, is_interruption, trace, deployment, took } => {
            let completion = Completion {
                target: &target,
                pinned: deployment.and_then(|id| DeploymentId::from_bytes(&id)),
                outcome: &outcome.inline,
                is_interruption,
                took,
            };
            counts::completed(partition.context, parts.attempts.get(&id), &completion);
            parts.hot_spots.completed(id.partition_key(), &target, took);
            if let Some(trace) = trace {
                let tracer = &partition.context.options.tracer;
                spans::ended(tracer, &id, &target, &outcome.inline, &trace);
            }
            parts.attempts.remove(&id);
            for responder in parts.waiters.take(&id) {
                let answer =
                    Answer { outcome: outcome.clone(), expires_at: None, target: target.clone(), is_awaited: true };
                parts.waiters.results.answer(partition, answer, responder);
            }
        }
        Action::StatusChanged { id, service, created_at, counted_until, from, to } => {
            parts.index.change(service, Listed { created_at, id }, counted_until, from, to)
        }
        Action::EndedChanged(ended) => parts.index.rank(ended, partition.context.expiry()),
        Action::TroubleChanged { id, from, to } => {
            parts.index.change_trouble(&id, from.as_deref(), to.as_deref());
        }
        Action::RestingChanged { id, from, to } => parts.index.change_resting(id, from.as_deref(), to.as_deref()),
        Action::StateExpired => probe::reached(Probe::StateExpired),
        Action::ArmTimer { key, .. } => parts.timers.arm(key),
        Action::DisarmTimer { key, .. } => parts.timers.disarm(&key),
        Action::Send { to, position, message } => parts.outbox.add(to, position, message),
        Action::InstancesChanged { service, registered, removed } => {
            for id in &removed {
                parts.registry.leases.remove(&service, id);
            }
            if let Some(instance) = &registered {
                parts.registry.leases.register(service.clone(), instance, abide_clock::now());
            }
            parts.registry.changes.add(&service, registered.as_deref(), removed);
        }
        Action::StreamChanged { id } => parts.stream_readers.on_change(partition, id),
        Action::StreamSendRejected { code } => {
            metrics::counter!("abide_stream_sends_rejected_total", "code" => code.to_string()).increment(1);
        }
        Action::AckDelivery { to, position } => parts.inbound.acknowledge(to, position),
    }
}

/// Returns the part of the leader to which an action can give work, or `None` if no deadline has to be touched.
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
        | Action::EndedChanged(_)
        | Action::TroubleChanged { .. }
        | Action::RestingChanged { .. }
        | Action::StateExpired
        | Action::StreamChanged { .. }
        | Action::StreamSendRejected { .. } => None,
    }
}

fn is_cancellation(entry: &RawEntry) -> bool {
    entry.ty == MessageType::Signal.code()
        && Notification::decode(entry).is_ok_and(|notification| notification.id == NotificationId::CANCEL)
}

/// Makes a cancelled invocation react without delay.
///
/// An invocation that still waits for its first attempt under a rule is ended without an attempt. Otherwise it would
/// react only when its turn comes, and its caller, which is cancelled as well, would wait for it. So is one that has not
/// reached a deployment. Other invocations get their next attempt, because their handlers may have to undo what they did.
fn cancel(partition: &mut Partition<'_>, attempts: &mut Attempts, id: &InvocationId) {
    let row = read_invocation(partition.store, id).ok().flatten();
    let has_started = row.is_none_or(|row| row.pinned.is_some());
    if !has_started && attempts.waits_to_start(partition, id) {
        let cancel = state::Operate {
            id: Bytes::from(id),
            operation: state::Operation::EndCancelled as i32,
            waits: true,
            ..Default::default()
        };
        partition.proposals.propose(Kind::Operate(cancel), Callback::None);
    } else {
        attempts.cancel(id);
        attempts.end_if_unreached(id, &mut partition.proposals);
    }
}

/// Stops the attempts of an invocation, and removes it from the leader's memory.
///
/// A cancellation can be committed just before the pause that follows a failure, so that the handler has not seen it.
/// The leader then proposes to resume the invocation. That gives the same result as if the pause had been committed
/// first.
fn stop(partition: &mut Partition<'_>, attempts: &mut Attempts, id: &InvocationId) {
    let running = attempts.get(id);
    if running.is_some_and(|running| running.is_pausing && running.missed_cancellation) {
        let resume =
            state::Operate { id: Bytes::from(id), operation: state::Operation::Resume as i32, ..Default::default() };
        partition.proposals.propose(Kind::Operate(resume), Callback::None);
    }
    if let Some((subject, usage)) = attempts.usage(id) {
        partition.context.figures.stopped(subject, usage, partition.context.now());
    }
    attempts.pause(id);
}
