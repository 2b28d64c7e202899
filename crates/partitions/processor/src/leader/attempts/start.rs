//! Starts the attempts that the scheduler chooses, as far as the invoker has slots.

use std::time::Duration;

use abide_clock::Instant;
use abide_invoker::api::{Attempt, AttemptId, Effects, PinnedDeployment};
use abide_memory::Reservation;
use abide_orphans::Assignment;
use abide_partition_client::{caller_of, deployment_of};
use abide_partition_store::is_corruption;
use abide_schema::{RuleBook, Schema, StateLimits};
use abide_state_machine::proto::{self as state, Status, attempt_effect, command::Kind};
use abide_state_machine::{StoreError, StoredEntry, awakeable_owner, has_expired_state, keys, read_journal};
use abide_types::{CodeVersion, DeploymentId, InvocationId, InvocationTarget, Timestamp, error_chain};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::active::{ActiveInvocation, Start};
use super::eager_state::{self, Preloaded};
use super::invoked::Attempts;
use super::slots::Slots;
use super::{counts, entries, lost_headers, runners, spans};
use crate::leader::clients::waiters::Waiters;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::leader::rows::read_invocation;

/// The pause before the damaged rows of an invocation are read again.
const READ_DAMAGED_AFTER: Duration = Duration::from_secs(60);

/// Wakes the invocations whose wait has ended, and starts as many attempts as possible. Then proposes to move the
/// invocations that do not fit in memory to the backlog.
pub(crate) fn run(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    slots: &mut Slots,
    waiters: &Waiters,
    effects: &mpsc::Sender<Effects>,
    now: Instant,
) -> Result<(), StoreError> {
    let time = partition.context.now();
    attempts.scheduler.wake(partition.proposals.is_idle(), now);
    attempts.update_awaited(|id| waiters.is_awaited(id), partition.store, now, time)?;
    // Start the invocations in memory first, because they are older than those in the backlog.
    loop {
        start_ready(partition, attempts, slots, effects)?;
        if !attempts.read_backlog(partition.store, now, time)? {
            break;
        }
    }
    attempts.propose_deferrals(&mut partition.proposals, now, time);
    Ok(())
}

/// Starts ready invocations while slots are free. If the slots run out, the leader waits for the next one.
fn start_ready(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    slots: &mut Slots,
    effects: &mpsc::Sender<Effects>,
) -> Result<(), StoreError> {
    loop {
        let scheduler = &mut attempts.scheduler;
        attempts.answers.report(scheduler);
        attempts.runners.supply(scheduler, partition.context.invoker.runners(), &partition.context.schema);
        if !scheduler.wants_slot() {
            scheduler.lacks_slots = false;
            slots.leave();
            return Ok(());
        }
        let common = slots.take(|now| scheduler.claim(now));
        scheduler.lacks_slots = common.is_none();
        let reserved = || {
            let slot;
            (slot, scheduler.free_reserve) = partition.context.invoker.try_reserved_slot()?;
            Some(slot)
        };
        let Some(slot) = common.or_else(reserved) else {
            return Ok(());
        };
        match scheduler.next(abide_clock::now()) {
            Some(id) => start(partition, attempts, effects, slot, id)?,
            // The slot is a reserved one, and none of the waiting invocations may use it.
            None if scheduler.wants_slot() => {
                attempts.runners.supply(scheduler, partition.context.invoker.runners(), &partition.context.schema);
                return Ok(());
            }
            None => {}
        }
    }
}

/// Starts an attempt of the invocation that the scheduler has chosen. The invocation waits instead if its state must
/// expire first, other rules now apply to it, or its rows are damaged.
fn start(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    effects: &mpsc::Sender<Effects>,
    permit: OwnedSemaphorePermit,
    id: InvocationId,
) -> Result<(), StoreError> {
    let row = read_invocation(partition.store, &id)?;
    let Some(row) = row.filter(|row| row.status() == Status::Invoked) else {
        attempts.remove(&id);
        return Ok(());
    };
    let target = InvocationTarget::from(&row.target.clone().unwrap_or_default());
    if expire_state_first(partition, attempts, &id, &row, &target)? {
        return Ok(());
    }
    let pinned = row.pinned.as_ref().and_then(pinned_deployment);
    let (deployment, runners) = destination(partition, &id, &target, &row, pinned.map(|pinned| pinned.deployment));
    let scheduler = &mut attempts.scheduler;
    if scheduler.has_subjects() || runners.is_some() {
        let mut subjects = subjects(scheduler.book(), &target, deployment, &row);
        subjects.extend(runners.clone());
        let route = scheduler.route(&subjects, &target.service, pinned.is_some());
        subjects.extend(route);
        if !scheduler.confirm(&id, subjects) {
            return Ok(());
        }
    }
    let runner = runners.and_then(|subject| attempts.runners.take(&subject));
    let Some(inputs) = read_inputs(partition, &id, &row, &target)? else {
        attempts.back_off(&id, READ_DAMAGED_AFTER, abide_clock::now());
        return Ok(());
    };
    let handler = attempts.scheduler.began(&id, deployment);
    let unanswered = handler.map(|handler| attempts.answers.expect(handler, abide_clock::now()));
    let number = attempts.next_attempt();
    let Some(active) = attempts.get_mut(&id) else {
        return Ok(());
    };
    counts::attempt_started(partition.context, active, &row, &target, deployment);
    partition.context.metrics.attempt_started(partition.id);
    active.deployment = deployment;
    active.code_version = match pinned {
        Some(pinned) => pinned.code_version,
        None => deployment.and_then(|deployment| partition.registered_version(deployment, &target.service)),
    };
    let mut attempt = prepare(partition, active, (id, number), (row, target), inputs);
    attempt.may_have_orphan = std::mem::take(&mut active.may_have_orphan) && runner.is_some();
    attempt.unanswered = unanswered;
    attempt.runner = runner;
    let handle = partition.context.invoker.start(permit, attempt, effects.clone());
    attempts.began(&id, number, handle);
    Ok(())
}

/// Describes an attempt for the invoker, and notes its start in `active`.
pub(super) fn prepare(
    partition: &Partition<'_>,
    active: &mut ActiveInvocation,
    (id, number): (InvocationId, AttemptId),
    (row, target): (state::Invocation, InvocationTarget),
    (journal, preloaded): (Vec<StoredEntry>, Preloaded),
) -> Attempt {
    let trace = row.trace.as_deref().and_then(|trace| spans::of_attempt(&id, trace));
    active.started += 1;
    active.last_start_at = Some(partition.context.now());
    active.is_held = false;
    active.awaits_connection = false;
    active.last_awakeable = row.last_awakeable;
    active.replayed = row.journal_length;
    active.span = trace.as_ref().map_or(0, |trace| trace.context.span_id);
    let (awakeable_owner, run) = awakeable_owner(&id, &row);
    let (journal, large_values) = entries::for_replay(partition.store, journal);
    let mut attempt = Attempt {
        invocation: id,
        awakeable_owner,
        run,
        attempt: number,
        target,
        caller: caller_of(&row),
        idempotency_key: row.idempotency_key,
        pinned: row.pinned.as_ref().and_then(pinned_deployment),
        journal,
        large_values,
        state: preloaded.entries,
        partial_state: preloaded.is_partial,
        retry_count: active.retry_count,
        since_last_entry: abide_clock::now() - active.last_entry,
        random_seed: row.random_seed,
        scope: row.concurrency_scope.as_ref().map(|scoped| scoped.scope.clone()),
        limit_key: row.concurrency_scope.and_then(|scoped| scoped.limit_key),
        state_machine: partition.version,
        trace,
        unanswered: None,
        runner: None,
        assignment: Some(assignment(partition, active.start)),
        may_have_orphan: false,
        accepts_lost_headers: false,
    };
    attempt.accepts_lost_headers = lost_headers::are_accepted(partition, &attempt, row.event_count);
    active.usage.journal_bytes = attempt.journal_bytes();
    attempt
}

/// What the attempts of a start work for.
pub(super) fn assignment(partition: &Partition<'_>, start: Start) -> Assignment {
    let Start { incarnation, number } = start;
    Assignment { partition: partition.id, epoch: partition.epoch, incarnation, start: number }
}

/// The deployment of an attempt that starts now, and the subject of its runners if it has any.
fn destination(
    partition: &Partition<'_>,
    id: &InvocationId,
    target: &InvocationTarget,
    row: &state::Invocation,
    pinned: Option<DeploymentId>,
) -> (Option<DeploymentId>, Option<String>) {
    let schema = partition.context.schema.borrow();
    let deployment = pinned.or_else(|| schema.deployment_for(id, target, caller_of(row)));
    let service = pinned.is_none().then_some(&*target.service);
    (deployment, deployment.and_then(|deployment| runners::subject_of(&schema, deployment, service)))
}

/// Reads the journal and the eager state for an attempt. Returns `None` if their files are damaged.
///
/// The damage delays only this invocation and does not stop the partition, because the store may be the last copy of
/// many intact invocations. The store has noted the damage, so its replica hands the leadership over if another copy
/// exists.
pub(super) fn read_inputs(
    partition: &Partition<'_>,
    id: &InvocationId,
    row: &state::Invocation,
    target: &InvocationTarget,
) -> Result<Option<(Vec<StoredEntry>, Preloaded)>, StoreError> {
    let journal = read_journal(partition.store, id, row);
    match journal.and_then(|journal| Ok((journal, preload(partition, row, target)?))) {
        Err(error) if is_corruption(&error) => {
            tracing::warn!(%id, error = error_chain(&error), "cannot start an invocation whose rows are damaged");
            Ok(None)
        }
        read => read.map(Some),
    }
}

pub(super) fn pinned_deployment(pinned: &state::Pinned) -> Option<PinnedDeployment> {
    Some(PinnedDeployment {
        deployment: deployment_of(pinned)?,
        protocol: u16::try_from(pinned.protocol).ok()?,
        code_version: CodeVersion::new(pinned.code_version),
    })
}

/// Proposes to delete the state of the invocation's object if that state has expired. Returns `true` if it did so; the
/// attempt must then wait until the deletion is applied.
fn expire_state_first(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    id: &InvocationId,
    row: &state::Invocation,
    target: &InvocationTarget,
) -> Result<bool, StoreError> {
    if target.key.is_none() {
        return Ok(false);
    }
    let expiry =
        partition.context.schema.borrow().service(&target.service).ok().and_then(|service| service.state_limits.expiry);
    // Judge the expiry by the time at which the invocation began to run. State must not expire while its invocation
    // waits for a slot or a retry.
    let at = || Timestamp(row.running_at).min(partition.context.expiry());
    let Some(used_before) = expiry.and_then(|expiry| expiry.used_before(at())) else {
        return Ok(false);
    };
    if !has_expired_state(partition.store, id, row, used_before)? {
        return Ok(false);
    }
    let Some(active) = attempts.get(id) else {
        return Ok(false);
    };
    let effects = state::AttemptEffects {
        id: Bytes::from(id),
        incarnation: active.start.incarnation,
        start: active.start.number,
        effects: vec![state::AttemptEffect {
            kind: Some(attempt_effect::Kind::ExpireState(used_before.0)),
            ..Default::default()
        }],
        ..Default::default()
    };
    let callback = Callback::Effects(*id, active.start, Reservation::default());
    partition.proposals.propose(Kind::AttemptEffects(effects), callback);
    attempts.scheduler.hold(id);
    attempts.back_off(id, Duration::ZERO, abide_clock::now());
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
pub(crate) fn count_running(partition: &Partition<'_>, attempts: &mut Attempts) -> Result<(), StoreError> {
    for id in attempts.attempted() {
        let row = read_invocation(partition.store, &id)?;
        let (Some(row), Some(active)) = (row, attempts.get(&id)) else {
            continue;
        };
        let target = InvocationTarget::from(&row.target.clone().unwrap_or_default());
        let book = attempts.scheduler.book();
        let subjects = subjects(book, &target, active.deployment, &row);
        attempts.scheduler.count_toward(&id, subjects);
    }
    Ok(())
}

/// Returns the subjects with a rule that an invocation belongs to, among its service, handler, key, deployment and
/// client. The scope is not included.
pub(super) fn subjects(
    book: &RuleBook,
    target: &InvocationTarget,
    deployment: Option<DeploymentId>,
    row: &state::Invocation,
) -> Vec<String> {
    let client = &row.client;
    let scope = row.concurrency_scope.as_ref().map(|concurrency| &concurrency.scope);
    let InvocationTarget { service, handler, .. } = target;
    let subjects = [
        Some(format!("service:{service}")),
        Some(format!("service:{service}/{handler}")),
        target.key.as_ref().map(|key| format!("key:{service}/{key}")),
        target.key.as_ref().zip(scope).map(|(key, scope)| format!("key:{service}@{scope}/{key}")),
        deployment.map(|deployment| format!("deployment:{deployment}")),
        (!client.is_empty()).then(|| format!("client:{client}")),
    ];
    let subjects = subjects.into_iter().flatten();
    subjects.filter(|subject| book.rule(subject).is_some()).collect()
}

/// Reads the state to send with the start of an attempt. This is the part of the key's state that the handler's
/// settings ask for, up to the size limit.
fn preload(
    partition: &Partition<'_>,
    row: &state::Invocation,
    target: &InvocationTarget,
) -> Result<Preloaded, StoreError> {
    let options = &partition.context.options;
    let Some(key) = target.key.as_ref().filter(|_| options.eager_state) else {
        return Ok(Preloaded::nothing());
    };
    let wanted = partition
        .context
        .schema
        .borrow()
        .resolve(&target.service, &target.handler)
        .map(|handler| handler.settings.eager_state.clone())
        .unwrap_or_default();
    let service = keys::service_in(row.concurrency_scope.as_deref(), &target.service);
    let prefix = keys::state_of(&service, key);
    eager_state::read(partition.store, &prefix, &wanted, options.eager_state_bytes_max)
}
