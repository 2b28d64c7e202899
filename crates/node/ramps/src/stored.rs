//! Derives the evidence of a ramp from the invocations that the partitions store. Start at [`stored_evidence`].
//!
//! Nodes count attempts and completions in memory. Only the partitions know which invocations are unfinished. Their
//! completed invocations also replace the counts that a node has lost.

use abide_inspection::dependents::for_each_invocation;
use abide_partition_client::scan::ScanError;
use abide_partition_client::{Blocked, PartitionClient, Stored, millis};
use abide_schema::{Caller, Deployment, Evidence, Ramp, RampCounts, Schema, Side};
use abide_service_protocol::legacy;
use abide_state_machine::proto::{Status, outcome::Outcome};
use abide_types::{DeploymentId, Timestamp};

/// The code and message of the failures that mean that an invocation was killed or cancelled. They come from the state
/// machine, not from the handler.
const INTERRUPTIONS: [(u32, &str); 2] = [legacy::KILLED, legacy::CANCELED];

/// What [`stored_evidence`] needs to know about a ramp.
pub(crate) struct Request {
    /// The evidence so far, which tells how long each handler usually takes.
    pub(crate) known: Evidence,
    /// Whether to count the completed invocations that are still stored.
    pub(crate) with_completed: bool,
    /// The end of the last pause. The age of an invocation counts from then, so that the backlog of a pause does not
    /// look as if it hung.
    pub(crate) paused_until: Timestamp,
}

/// Counts the unfinished invocations of a candidate's ramp, and optionally the completed ones. This reads the
/// invocations of all partitions.
pub(crate) async fn stored_evidence(
    client: &PartitionClient,
    schema: &Schema,
    candidate: &Deployment,
    request: &Request,
) -> Result<Evidence, ScanError> {
    let mut statuses = vec![Status::Inboxed, Status::Invoked, Status::Suspended, Status::Paused];
    statuses.extend(request.with_completed.then_some(Status::Completed));
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let mut evidence = Evidence::default();
    let services = candidate.services.keys().cloned().collect();
    for_each_invocation(client, services, statuses, |stored| {
        let age_ms = now.0.saturating_sub(begun_at(&stored).max(request.paused_until.0));
        let mut ramp_counts = counts_of(&stored, age_ms);
        if let Some((ramp, stage, side)) = place_of(schema, candidate.id, &stored, &ramp_counts) {
            let target = &stored.info.target;
            let handler = format!("{}/{}", target.service, target.handler);
            if millis(request.known.patience(&handler, ramp)) <= age_ms {
                ramp_counts.hanging = ramp_counts.unfinished;
            } else if ramp_counts.queued > 0 {
                return;
            }
            evidence.add(handler, stage, side, ramp_counts);
        }
    })
    .await?;
    Ok(evidence)
}

/// When an invocation began to run, or to wait for its key.
fn begun_at(Stored { row, .. }: &Stored) -> u64 {
    match row.status() {
        Status::Inboxed => row.created_at.max(row.execute_at),
        _ => row.running_at,
    }
}

fn counts_of(stored: &Stored, age_ms: u64) -> RampCounts {
    let Stored { row, info, .. } = stored;
    let mut ramp_counts = RampCounts { attempted: 1, ..RampCounts::default() };
    match row.outcome.as_ref().and_then(|stored| stored.outcome.as_ref()) {
        _ if row.cancelled => ramp_counts.interrupted = 1,
        Some(Outcome::Failure(failure)) if INTERRUPTIONS.contains(&(failure.code, &failure.message)) => {
            ramp_counts.interrupted = 1
        }
        Some(Outcome::Failure(_)) => {
            ramp_counts.failed = 1;
            ramp_counts.failing = 1;
        }
        Some(Outcome::Success(_)) => {
            ramp_counts.succeeded = 1;
            ramp_counts.succeeded_ms = row.completed_at.saturating_sub(row.running_at);
        }
        None if row.status() == Status::Inboxed => {
            ramp_counts.attempted = 0;
            ramp_counts.queued = 1;
        }
        None if is_held(stored) => ramp_counts.held = 1,
        None => {
            ramp_counts.unfinished = 1;
            ramp_counts.failing = info.last_failure.is_some().into();
            ramp_counts.oldest_ms = age_ms;
        }
    }
    ramp_counts
}

/// Whether an operator or a rule keeps an unfinished invocation from running. A pause after failures is the fault of
/// the handler.
fn is_held(Stored { row, attempt, info }: &Stored) -> bool {
    let is_blocked = matches!(attempt.blocked, Some(Blocked::ClusterPaused | Blocked::QueuePaused | Blocked::Rule));
    let is_paused = row.status() == Status::Paused && info.last_failure.is_none();
    is_blocked || is_paused || attempt.waits_for_rule.is_some()
}

/// The ramp, the stage and the side for which an invocation counts. `None` if it does not belong to the ramp of
/// `candidate`.
fn place_of<'a>(
    schema: &'a Schema,
    candidate: DeploymentId,
    stored: &Stored,
    ramp_counts: &RampCounts,
) -> Option<(&'a Ramp, usize, Side)> {
    let Stored { row, info, .. } = stored;
    let id = &info.id;
    let target = &info.target;
    let expected = || schema.deployment_for(id, target, Caller::Released).filter(|_| ramp_counts.interrupted == 0);
    let (judged, ramp, side) = schema.side_of(stored.deployment().or_else(expected)?, &target.service)?;
    let stage = ramp.stage_at(Timestamp(row.created_at.max(row.execute_at)));
    // An invocation that is not pinned can move to the candidate when the share grows. If it failed or began to wait in
    // a stage that did not give it to the candidate, it counts for the current deployment.
    let has_changed_sides = row.pinned.is_none()
        && (ramp_counts.failing > 0 || stored.deployment().is_none())
        && !ramp.includes(stage, candidate, id, target.key.as_deref())
        && schema.resolve(&target.service, &target.handler).is_ok_and(|current| current.deployment != candidate);
    let side = if has_changed_sides { Side::Current } else { side };
    // A held invocation that has had no attempt counts even if it is older than the ramp, which will still choose its
    // deployment.
    let is_ahead = ramp_counts.held > 0 && stored.deployment().is_none();
    let is_in_ramp = is_ahead || ramp.started_at.0 <= begun_at(stored);
    (judged == candidate && is_in_ramp).then_some((ramp, stage, side))
}
