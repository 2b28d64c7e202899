//! Starts attempts of the invocations that are ready, as far as the invoker has slots.

use std::time::Duration;

use abide_clock::Instant;
use abide_clock::probe::{self, Probe};
use abide_invoker::api::{Attempt, Effects, Guard, PinnedDeployment};
use abide_partition_client::deployment_of;
use abide_schema::{RuleBook, Schema, StateLimits};
use abide_state_machine::proto::{self as state, Status, attempt_effect, command::Kind};
use abide_state_machine::{EXPIRY_SINCE, StoreError, has_expired_state, keys, read_journal};
use abide_types::{DeploymentId, InvocationId, InvocationTarget, RunTag, Timestamp};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::eager_state::{self, Preloaded};
use super::invoked::Eligible;
use super::{counts, spans};
use crate::leader::proposals::Callback;
use crate::leader::rows::read_invocation;
use crate::leader::state::LeaderState;

/// Makes the invocations ready whose time has come, starts as many as possible, and defers those that have no room.
pub(crate) fn run(
    state: &mut LeaderState<'_>,
    effects: &mpsc::Sender<Effects>,
    now: Instant,
) -> Result<(), StoreError> {
    let time = state.context.now();
    state.attempts.pacer.advance(now);
    if state.proposals.commands().next().is_none() {
        state.attempts.pacer.on_idle(now);
    }
    // Those in memory come first: they are older than the backlog.
    loop {
        state.attempts.wake(now);
        start_ready(state, effects)?;
        if !state.attempts.read_backlog(state.store, now, time)? {
            break;
        }
    }
    let attempts = &mut state.attempts;
    let held_back = std::mem::take(&mut attempts.held_back);
    let is_paced = attempts.has_ready() && (held_back || !attempts.pacer.has_room());
    attempts.pacer.set_waiting(is_paced, now);
    attempts.propose_deferrals(&mut state.proposals, now, time);
    Ok(())
}

/// Starts ready invocations while slots are free. If the slots run out, the leader waits for the next one.
///
/// It does not wait again after it had a slot and could start nothing. Two leaders would otherwise pass the last slot back and
/// forth in a busy loop.
fn start_ready(
    state: &mut LeaderState<'_>,
    effects: &mpsc::Sender<Effects>,
) -> Result<(), StoreError> {
    let mut awaited = state.permit.take();
    let invoker = &state.context.invoker;
    while state.attempts.has_ready() && state.attempts.pacer.has_room() {
        let (permit, eligible) = match state.slot {
            None => (awaited.take().or_else(|| invoker.try_slot()), Eligible::All),
            Some(_) => (invoker.try_reserved_slot(), Eligible::Modest),
        };
        match permit {
            Some(permit) => {
                if !start_next(state, effects, permit, eligible)? {
                    break;
                }
            }
            None if eligible == Eligible::All => {
                probe::reached(Probe::WaitedForSlot);
                state.slot = Some(invoker.slot());
            }
            None => break,
        }
    }
    Ok(())
}

/// Starts an attempt of the next ready invocation. Returns whether there was one.
fn start_next(
    state: &mut LeaderState<'_>,
    effects: &mpsc::Sender<Effects>,
    permit: OwnedSemaphorePermit,
    eligible: Eligible,
) -> Result<bool, StoreError> {
    let Some(id) = state.attempts.pop_ready(eligible) else {
        return Ok(false);
    };
    let row = read_invocation(state.store, &id)?;
    let Some(row) = row.filter(|row| row.status() == Status::Invoked) else {
        state.attempts.remove(&id);
        return Ok(true);
    };
    let target = InvocationTarget::from(&row.target.clone().unwrap_or_default());
    if expire_state_first(state, &id, &row, &target)? {
        return Ok(true);
    }
    let pinned = row.pinned.as_ref().and_then(pinned_deployment);
    let deployment = (pinned.map(|pinned| pinned.deployment))
        .or_else(|| state.context.schema.borrow().deployment_for(&id, &target));
    if state.attempts.queues.has_subjects() {
        let subjects = subjects(
            state.attempts.queues.book(),
            &target,
            deployment,
            &row.client,
        );
        if !state.attempts.admit(&id, &target.service, subjects) {
            state.waiters.leave_queue(&id);
            return Ok(true);
        }
    }
    let journal = read_journal(state.store, &id, &row)?;
    let preloaded = preload(state, &row, &target)?;
    let state_limits = state_limits(&state.context.schema.borrow(), &target.service);
    let number = state.attempts.next_attempt();
    let now = abide_clock::now();
    state.waiters.leave_queue(&id);
    let unanswered = state.attempts.await_answer(&id, now);
    let trace = (row.trace.as_deref()).and_then(|trace| spans::of_attempt(&id, trace));
    let Some(running) = state.attempts.get_mut(&id) else {
        return Ok(true);
    };
    counts::attempt_started(state.context, running, &row, &target, deployment);
    running.last_awakeable = row.last_awakeable;
    running.replayed = row.journal_length;
    running.state_limits = state_limits;
    running.span = trace.as_ref().map_or(0, |trace| trace.context.span_id);
    let attempt = Attempt {
        invocation: id,
        run: RunTag(row.run),
        attempt: number,
        target,
        idempotency_key: row.idempotency_key,
        pinned,
        journal,
        state: preloaded.entries,
        partial_state: preloaded.is_partial,
        retry_count: running.retry_count,
        since_last_entry: now - running.last_entry,
        random_seed: row.random_seed,
        scope: row.flow.as_ref().map(|flow| flow.scope.clone()),
        limit_key: row.flow.and_then(|flow| flow.limit_key),
        trace,
        unanswered: unanswered.map(|place| Box::new(place) as Guard),
    };
    running.usage.journal_bytes = attempt.journal_bytes();
    state.context.metrics.attempt_started(state.partition);
    let handle = (state.context.invoker).start(permit, attempt, effects.clone());
    running.started += 1;
    running.last_start_at = Some(state.context.now());
    running.deployment = deployment;
    state.attempts.began(&id, number, handle);
    Ok(true)
}

fn pinned_deployment(pinned: &state::Pinned) -> Option<PinnedDeployment> {
    Some(PinnedDeployment {
        deployment: deployment_of(pinned)?,
        protocol: u16::try_from(pinned.protocol).ok()?,
    })
}

/// Proposes to delete the state of the invocation's object if it has expired, and returns whether it has. The attempt then
/// waits until that is applied.
fn expire_state_first(
    state: &mut LeaderState<'_>,
    id: &InvocationId,
    row: &state::Invocation,
    target: &InvocationTarget,
) -> Result<bool, StoreError> {
    if target.key.is_none() || state.version < EXPIRY_SINCE {
        return Ok(false);
    }
    let expiry = (state.context.schema.borrow().service(&target.service).ok())
        .and_then(|service| service.state_limits.expiry);
    // State does not expire while its invocation waits for a slot or a retry.
    let at = || Timestamp(row.running_at).min(state.context.expiry());
    let Some(used_before) = expiry.and_then(|expiry| expiry.used_before(at())) else {
        return Ok(false);
    };
    if !has_expired_state(state.store, id, row, used_before)? {
        return Ok(false);
    }
    let Some(running) = state.attempts.get_mut(id) else {
        return Ok(false);
    };
    running.unapplied += 1;
    let effects = state::AttemptEffects {
        id: Bytes::from(id),
        incarnation: running.start.incarnation,
        start: running.start.number,
        effects: vec![state::AttemptEffect {
            kind: Some(attempt_effect::Kind::ExpireState(used_before.0)),
            ..Default::default()
        }],
        ..Default::default()
    };
    let callback = Callback::Effects(*id, running.start);
    (state.proposals).propose(Kind::AttemptEffects(effects), callback);
    (state.attempts).back_off(id, Duration::ZERO, abide_clock::now());
    Ok(true)
}

/// The limits for the state of a service's objects, if it has any.
pub(crate) fn state_limits(schema: &Schema, service: &str) -> Option<state::StateLimits> {
    let limits = schema.service(service).ok()?.state_limits;
    (limits != StateLimits::default()).then_some(state::StateLimits {
        expires: limits.expiry.is_some(),
        size_max: limits.size_max.unwrap_or_default(),
    })
}

/// Counts running attempts toward rules that did not exist when they started.
pub(crate) fn count_running(state: &mut LeaderState<'_>) -> Result<(), StoreError> {
    for id in state.attempts.attempted() {
        let row = read_invocation(state.store, &id)?;
        let (Some(row), Some(running)) = (row, state.attempts.get(&id)) else {
            continue;
        };
        let target = InvocationTarget::from(&row.target.unwrap_or_default());
        let book = state.attempts.queues.book();
        let subjects = subjects(book, &target, running.deployment, &row.client);
        state.attempts.count(&id, &target.service, subjects);
    }
    Ok(())
}

/// What an invocation belongs to besides its scope, as far as there are rules for it. `client` is empty if it is unknown.
fn subjects(
    book: &RuleBook,
    target: &InvocationTarget,
    deployment: Option<DeploymentId>,
    client: &str,
) -> Vec<String> {
    let InvocationTarget {
        service, handler, ..
    } = target;
    let subjects = [
        Some(format!("service:{service}")),
        Some(format!("service:{service}/{handler}")),
        (target.key.as_ref()).map(|key| format!("key:{service}/{key}")),
        deployment.map(|deployment| format!("deployment:{deployment}")),
        (!client.is_empty()).then(|| format!("client:{client}")),
    ];
    let subjects = subjects.into_iter().flatten();
    subjects
        .filter(|subject| book.rule(subject).is_some())
        .collect()
}

/// The state to send with the start of an attempt: what the handler wants of its key's state, up to the limit.
fn preload(
    state: &LeaderState<'_>,
    row: &state::Invocation,
    target: &InvocationTarget,
) -> Result<Preloaded, StoreError> {
    let options = &state.context.options;
    let Some(key) = (target.key.as_ref()).filter(|_| options.eager_state) else {
        return Ok(Preloaded::nothing());
    };
    let wanted = (state.context.schema.borrow())
        .resolve(&target.service, &target.handler)
        .map(|handler| handler.settings.eager_state.clone())
        .unwrap_or_default();
    let service = keys::service_in(row.flow.as_deref(), &target.service);
    let prefix = keys::state_of(&service, key);
    eager_state::read(state.store, &prefix, &wanted, options.eager_state_bytes_max)
}
