//! Passes running attempts from one leader to the next, so that their steps run once.
//!
//! A leader that steps down leaves its attempts to its node with [`abandon`]. The next leader asks the live nodes for
//! them before it starts anything, and holds their invocations: see [`adopt`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_invoker::api::{Effect, Effects, PinnedDeployment};
use abide_invoker::{Abandoned, Invoker, Orphan};
use abide_orphans::{Origin, Verb, Wanted};
use abide_probe::{self as probe, Probe};
use abide_schema::Schema;
use abide_service_protocol::{ProtocolVersion, RawEntry};
use abide_state_machine::proto::{self as state, Status, attempt_effect, command::Kind};
use abide_state_machine::{StoreError, Unshared};
use abide_types::{InvocationId, InvocationTarget};
use tokio::sync::mpsc;

use super::active::{ActiveInvocation, Phase, Start};
use super::invoked::Attempts;
use super::start::{assignment, pinned_deployment, prepare, read_inputs, subjects};
use crate::leader::partition::Partition;
use crate::leader::rows::read_invocation;

/// Holds the invocations whose attempts still run for earlier leaders, and dismisses all other orphans.
pub(crate) async fn adopt(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    effects: &mpsc::Sender<Effects>,
) -> Result<(), StoreError> {
    let invoker = partition.context.invoker.invoker();
    let Some((invoker, directory)) = invoker.and_then(|invoker| Some((invoker, Arc::clone(invoker.orphans()?)))) else {
        return Ok(());
    };
    let epoch = partition.epoch;
    let finding = Arc::clone(&directory).find(Wanted::Partition(partition.id), epoch);
    if attempts.len() == 0 {
        // Nothing can be held, so no call has to wait for the answers.
        tokio::spawn(async move {
            let mut found = finding.await;
            found.retain(|orphan| orphan.origin.assignment.epoch < epoch);
            directory.dismiss(found, Verb::Release);
        });
        return Ok(());
    }
    for orphans in finding.await.chunk_by(|one, other| one.origin.invocation == other.origin.invocation) {
        let id = orphans[0].origin.invocation;
        let row = read_invocation(partition.store, &id)?.filter(|row| row.status() != Status::Completed);
        let Some(row) = row else {
            directory.dismiss(orphans.to_vec(), Verb::Abort);
            continue;
        };
        let own = assignment(partition, Start::of(&row));
        let is_current = |orphan: &Orphan| row.status() == Status::Invoked && own.continues(&orphan.origin.assignment);
        let (current, stale): (Vec<_>, Vec<_>) = orphans.iter().cloned().partition(is_current);
        directory.dismiss(stale, Verb::Release);
        if !current.is_empty() {
            hold(partition, attempts, (invoker, effects), row, current)?;
        }
    }
    Ok(())
}

fn hold(
    partition: &Partition<'_>,
    attempts: &mut Attempts,
    (invoker, effects): (&Invoker, &mpsc::Sender<Effects>),
    row: state::Invocation,
    orphans: Vec<Orphan>,
) -> Result<(), StoreError> {
    let Origin { invocation: id, deployment, code_version, .. } = orphans[0].origin;
    if attempts.get(&id).is_none() {
        attempts.recall(id, row.clone(), abide_clock::now(), partition.context.now());
    }
    // A stored back-off follows the end of the last attempt, so a tail has nothing to add, and must not shorten it.
    if attempts.scheduler.retry_at(&id).is_some_and(|at| at > abide_clock::now()) {
        return Ok(());
    }
    let target = InvocationTarget::from(&row.target.clone().unwrap_or_default());
    let subjects = subjects(attempts.scheduler.book(), &target, Some(deployment), &row);
    let number = attempts.next_attempt();
    let (Some(inputs), Some(active)) = (read_inputs(partition, &id, &row, &target)?, attempts.get_mut(&id)) else {
        return Ok(());
    };
    probe::reached(Probe::InvocationHeld);
    active.deployment = Some(deployment);
    active.code_version = code_version;
    let attempt = prepare(partition, active, (id, number), (row, target), inputs);
    attempts.scheduler.count_as_running(&id, Some(subjects));
    attempts.began(&id, number, invoker.hold(orphans, attempt, effects.clone()));
    Ok(())
}

/// Takes the attempts that can outlive this leader, with their effects that are not applied. The others are aborted
/// when the leader is dropped.
pub(crate) fn abandon(partition: &Partition<'_>, attempts: &mut Attempts) -> Vec<Abandoned> {
    let schema = partition.context.schema.borrow().clone();
    let mut candidates = unapplied_effects(partition, attempts);
    for id in attempts.attempted() {
        candidates.entry(id).or_default();
    }
    let abandon_one = |(id, unapplied): (InvocationId, Vec<&state::AttemptEffect>)| {
        let unused_number = attempts.next_attempt();
        let active = attempts.get_mut(&id)?;
        let assignment = assignment(partition, active.start);
        let row = read_invocation(partition.store, &id).ok()??;
        let pinned = row.pinned.as_ref().and_then(pinned_deployment);
        let PinnedDeployment { deployment, protocol, code_version } =
            pinned.or_else(|| expected_pin(&schema, active))?;
        let target = row.target.as_ref()?;
        if !schema.can_replay(Some(deployment), &target.service, &target.handler) {
            return None;
        }
        let unapplied = restore(partition, &unapplied).ok()?;
        let (attempt, handle) = match std::mem::replace(&mut active.phase, Phase::Ending) {
            Phase::Running { attempt, handle } => (attempt, Some(handle)),
            Phase::Waiting | Phase::Ending => (unused_number, None),
        };
        Some(Abandoned {
            origin: Origin { invocation: id, assignment, attempt: attempt.0, deployment, protocol, code_version },
            commands: row.command_count,
            notifications: row.journal_length.saturating_sub(row.command_count),
            unapplied,
            handle,
        })
    };
    candidates.into_iter().filter_map(abandon_one).collect()
}

/// The proposed effects of the current start of each invocation.
fn unapplied_effects<'a>(
    partition: &'a Partition<'_>,
    attempts: &Attempts,
) -> BTreeMap<InvocationId, Vec<&'a state::AttemptEffect>> {
    let mut unapplied = BTreeMap::<_, Vec<_>>::new();
    for command in partition.proposals.commands() {
        if let Kind::AttemptEffects(proposed) = command
            && let Some(id) = InvocationId::from_bytes(&proposed.id)
            && let Some(active) = attempts.get(&id)
            && active.start == (Start { incarnation: proposed.incarnation, number: proposed.start })
        {
            unapplied.entry(id).or_default().extend(&proposed.effects);
        }
    }
    unapplied
}

/// What the first entry of the last attempt will pin its invocation to.
fn expected_pin(schema: &Schema, active: &ActiveInvocation) -> Option<PinnedDeployment> {
    let deployment = active.deployment?;
    let found = schema.deployment(deployment)?;
    let version = ProtocolVersion::choose(found.min_protocol_version, found.max_protocol_version)?;
    Some(PinnedDeployment { deployment, protocol: version.number(), code_version: active.code_version })
}

/// Turns proposed effects back into those that the attempt has reported, as far as the next leader needs them.
fn restore(partition: &Partition<'_>, proposed: &[&state::AttemptEffect]) -> Result<Vec<Effect>, StoreError> {
    use attempt_effect::Kind;
    let unshared = Unshared::new(&*partition.store, proposed.iter().copied());
    let mut effects = Vec::new();
    for effect in proposed {
        let whole = |entry: &state::Entry| {
            unshared.entry(RawEntry { ty: entry.ty as u16, payload: entry.payload.clone() }, effect)
        };
        effects.extend(match &effect.kind {
            Some(Kind::Pinned(pinned)) => pinned_deployment(pinned).map(Effect::Pinned),
            Some(Kind::Command(entry)) => Some(Effect::Command { entry: whole(entry)?, callee: None, ack: false }),
            Some(Kind::RunProposal(entry)) => Some(Effect::RunProposal { entry: whole(entry)? }),
            Some(Kind::Suspended(awaiting)) => Some(Effect::Suspended { awaiting: awaiting.clone() }),
            Some(Kind::End(_)) => Some(Effect::End),
            Some(Kind::ExpireState(_) | Kind::AwaitsAwakeable(_)) | None => None,
        });
    }
    Ok(effects)
}

#[cfg(test)]
mod tests;
