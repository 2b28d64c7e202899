//! Resumes and restarts invocations, possibly at another deployment.
//!
//! The state machine knows only the ids of deployments. Which one is the latest and which protocol versions it supports
//! is in the schema, so the leader decides that here, before it proposes the command. The state machine decides whether
//! the invocation can be resumed or restarted at all.

use abide_partition_client::api::{DeploymentChoice, Unsuitable};
use abide_partition_client::protocol::{Response, Restart};
use abide_partition_client::{Responder, deployment_of};
use abide_schema::Deployment;
use abide_service_protocol::ProtocolVersion;
use abide_state_machine::StoreError;
use abide_state_machine::proto::{self as state, Operation, Status, command::Kind};
use abide_types::{CodeVersion, InvocationId};
use bytes::Bytes;

use crate::leader::attempts::active::ActiveInvocation;
use crate::leader::attempts::invoked::Attempts;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::leader::rows::read_invocation;
use crate::node::context::Context;

/// Resumes an invocation that is suspended, paused or failing.
pub(crate) fn resume(
    partition: &mut Partition<'_>,
    attempts: &Attempts,
    id: InvocationId,
    choice: DeploymentChoice,
    responder: Responder,
) -> Result<(), StoreError> {
    let row = read_invocation(partition.store, &id)?;
    // An invocation that keeps failing is paused first, so that its deployment can change.
    let is_failing = choice != DeploymentChoice::Keep
        && row.as_ref().is_some_and(|row| keeps_failing(partition, attempts, &id, row));
    let deployment = match (&row, choice) {
        (_, DeploymentChoice::Keep) | (None, _) => Ok(None),
        (Some(row), _) => match row.status() {
            // The state machine rejects this: a running invocation cannot change its deployment.
            Status::Invoked if !is_failing => Ok(Some(state::Pinned::default())),
            // An invocation without a deployment uses the latest one anyway.
            Status::Suspended | Status::Paused | Status::Invoked => {
                pin(partition, row, choice).map(|pinned| Some(pinned.unwrap_or_default()))
            }
            Status::Scheduled | Status::Inboxed | Status::Completed => Ok(None),
        },
    };
    let deployment = match deployment {
        Ok(deployment) => deployment,
        Err(reason) => {
            responder.answer(Response::Unsuitable(reason));
            return Ok(());
        }
    };
    if is_failing {
        let pause = state::Operate {
            id: Bytes::from(id),
            operation: Operation::Pause as i32,
            is_unreached: attempts.is_unreached(partition, &id),
            ..Default::default()
        };
        partition.proposals.propose(Kind::Operate(pause), Callback::None);
    }
    let command = state::Operate {
        id: Bytes::from(id),
        operation: Operation::Resume as i32,
        deployment: deployment.map(Box::new),
        waits: attempts.waits_in_scope(partition, &id),
        ..Default::default()
    };
    partition.proposals.propose(Kind::Operate(command), Callback::Reply(responder));
    Ok(())
}

/// Whether an invocation with the status `Invoked` waits for a retry, or has stored no entry since an attempt failed.
fn keeps_failing(partition: &Partition<'_>, attempts: &Attempts, id: &InvocationId, row: &state::Invocation) -> bool {
    let attempt = attempts.describe(id, row.deferred.as_deref(), partition.context.now());
    let is_retried = attempts.get(id).is_some_and(ActiveInvocation::is_retried);
    row.status() == Status::Invoked && (is_retried || attempt.is_some_and(|attempt| attempt.next_retry_at.is_some()))
}

/// Starts a new invocation with the input and a part of the journal of a completed one.
pub(crate) fn restart(
    partition: &mut Partition<'_>,
    attempts: &Attempts,
    restart: &Restart,
    responder: Responder,
) -> Result<(), StoreError> {
    let row = read_invocation(partition.store, &restart.id)?;
    let deployment = match row.filter(|row| can_restart(row, restart)) {
        Some(row) => pin(partition, &row, restart.deployment),
        None => Ok(None),
    };
    let deployment = match deployment {
        Ok(deployment) => deployment,
        Err(reason) => {
            responder.answer(Response::Unsuitable(reason));
            return Ok(());
        }
    };
    let command = state::RestartAsNew {
        id: Bytes::from(restart.id),
        new_id: Bytes::from(restart.new_id),
        from: restart.from,
        force: restart.force,
        continuation: restart.continuation.clone(),
        deployment,
        waits: attempts.waits_in_scope(partition, &restart.id),
    };
    partition.proposals.propose(Kind::RestartAsNew(command), Callback::Reply(responder));
    Ok(())
}

/// Adds the registered code version to the [`destination`]. The state machine decides whether the invocation takes it.
fn pin(
    partition: &Partition<'_>,
    row: &state::Invocation,
    choice: DeploymentChoice,
) -> Result<Option<state::Pinned>, Unsuitable> {
    let Some(pinned) = destination(partition.context, row, choice)? else {
        return Ok(None);
    };
    let service = row.target.as_ref().map_or("", |target| &target.service);
    let registered = deployment_of(&pinned).and_then(|deployment| partition.registered_version(deployment, service));
    Ok(Some(state::Pinned { code_version: registered.map_or(0, CodeVersion::get), ..pinned }))
}

/// Returns the deployment and protocol version for the next attempt, or `None` to leave the choice to the attempt.
/// Fails if the chosen deployment lacks the handler or the protocol version. An invocation keeps its protocol version,
/// because its journal is written in it.
fn destination(
    context: &Context,
    row: &state::Invocation,
    choice: DeploymentChoice,
) -> Result<Option<state::Pinned>, Unsuitable> {
    let target = row.target.clone().unwrap_or_default();
    let schema = context.schema.borrow();
    let deployment = match choice {
        DeploymentChoice::Keep => return Ok(row.pinned.clone()),
        DeploymentChoice::Latest if row.pinned.is_none() => return Ok(None),
        DeploymentChoice::Latest => schema
            .resolve_retained(&target.service, &target.handler)
            .ok()
            .and_then(|handler| schema.deployment(handler.deployment)),
        DeploymentChoice::Deployment(id) => schema.deployment(id),
    };
    let has_handler =
        |deployment: &&Deployment| schema.resolve_at(deployment.id, &target.service, &target.handler).is_ok();
    let deployment = deployment.filter(has_handler).ok_or(Unsuitable::Unknown)?;
    let protocol = match &row.pinned {
        Some(pinned) => check_protocol(deployment, pinned.protocol)?,
        None => ProtocolVersion::choose(deployment.min_protocol_version, deployment.max_protocol_version)
            .map(|version| version.number().into())
            .ok_or(Unsuitable::Unknown)?,
    };
    Ok(Some(state::Pinned { deployment: deployment.id.into(), protocol, code_version: 0 }))
}

/// Returns the protocol version if the deployment supports it.
fn check_protocol(deployment: &Deployment, protocol: u32) -> Result<u32, Unsuitable> {
    let supported = deployment.min_protocol_version..=deployment.max_protocol_version;
    if supported.contains(&protocol) {
        return Ok(protocol);
    }
    Err(Unsuitable::Protocol {
        deployment: deployment.id,
        bound: protocol,
        min: deployment.min_protocol_version,
        max: deployment.max_protocol_version,
    })
}

/// Whether an invocation can be restarted, so that its deployment has to be checked. Otherwise the command is proposed
/// without a deployment, and the state machine reports why the restart is impossible.
fn can_restart(row: &state::Invocation, restart: &Restart) -> bool {
    let is_workflow = row.target.as_ref().is_some_and(|target| target.service_kind() == state::ServiceKind::Workflow);
    row.status() == Status::Completed && row.journal_length > 0 && (!is_workflow || restart.continuation.is_some())
}
