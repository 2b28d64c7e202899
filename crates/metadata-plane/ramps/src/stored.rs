//! The evidence of a ramp that stored invocations show.
//!
//! Nodes count attempts and completions in memory. The partitions know which invocations are unfinished, and replace counts that
//! a node has lost. Start at [`stored_evidence`].

use abide_inspection::dependents::for_each_invocation;
use abide_partition_client::scan::ScanError;
use abide_partition_client::{PartitionClient, Stored, millis};
use abide_schema::{Deployment, Evidence, Ramp, Schema, Side, Tally};
use abide_state_machine::proto::{Status, outcome::Outcome};
use abide_types::{DeploymentId, Timestamp};

/// The failures with which the state machine ends an invocation without its handler.
const INTERRUPTIONS: [(u32, &str); 2] = [(409, "killed"), (409, "canceled")];

/// Counts the unfinished invocations of a candidate's ramp, and optionally the completed ones that are still stored. This
/// reads the invocations of all partitions. `known` tells how long handlers usually take.
pub(crate) async fn stored_evidence(
    client: &PartitionClient,
    schema: &Schema,
    candidate: &Deployment,
    known: &Evidence,
    with_completed: bool,
) -> Result<Evidence, ScanError> {
    let mut statuses = vec![Status::Invoked, Status::Suspended, Status::Paused];
    statuses.extend(with_completed.then_some(Status::Completed));
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let mut evidence = Evidence::default();
    for_each_invocation(client, candidate, statuses, |stored| {
        let mut tally = tally_of(&stored, now);
        if let Some((ramp, stage, side)) = place_of(schema, candidate.id, &stored, &tally) {
            let target = &stored.info.target;
            let handler = format!("{}/{}", target.service, target.handler);
            tally.hanging = (millis(known.patience(&handler, ramp)) <= tally.oldest_ms).into();
            evidence.add(handler, stage, side, tally);
        }
    })
    .await?;
    Ok(evidence)
}

fn tally_of(Stored { row, attempt, info }: &Stored, now: Timestamp) -> Tally {
    let mut tally = Tally {
        attempted: 1,
        ..Tally::default()
    };
    let is_paused = row.status() == Status::Paused && info.last_failure.is_none();
    match row.outcome.as_ref().and_then(|it| it.outcome.as_ref()) {
        _ if row.cancelled || is_paused || attempt.waits_for_rule.is_some() => {
            tally.interrupted = 1
        }
        Some(Outcome::Failure(it)) if INTERRUPTIONS.contains(&(it.code, &it.message)) => {
            tally.interrupted = 1
        }
        Some(Outcome::Failure(_)) => (tally.failed, tally.failing) = (1, 1),
        Some(Outcome::Success(_)) => {
            (tally.succeeded, tally.succeeded_ms) =
                (1, row.completed_at.saturating_sub(row.running_at));
        }
        None => {
            (tally.unfinished, tally.failing) = (1, info.last_failure.is_some().into());
            tally.oldest_ms = now.0.saturating_sub(row.running_at);
        }
    }
    tally
}

/// The stage and the side of an invocation, if the ramp of `candidate` has distributed it.
fn place_of<'a>(
    schema: &'a Schema,
    candidate: DeploymentId,
    stored: &Stored,
    tally: &Tally,
) -> Option<(&'a Ramp, usize, Side)> {
    let Stored { row, info, .. } = stored;
    let (id, target) = (&info.id, &info.target);
    let expected = || {
        schema
            .deployment_for(id, target)
            .filter(|_| tally.interrupted == 0)
    };
    let (judged, ramp, side) =
        schema.side_of(stored.deployment().or_else(expected)?, &target.service)?;
    let stage = ramp.stage_at(Timestamp(row.created_at.max(row.execute_at)));
    // An invocation that is not pinned follows the growing share. It had failed or waited before the candidate got it.
    let has_changed_sides = row.pinned.is_none()
        && (0 < tally.failing || stored.deployment().is_none())
        && !ramp.includes(stage, candidate, id, target.key.as_deref())
        && schema
            .resolve(&target.service, &target.handler)
            .is_ok_and(|it| it.deployment != candidate);
    let side = if has_changed_sides {
        Side::Current
    } else {
        side
    };
    (judged == candidate && ramp.started_at.0 <= row.running_at).then_some((ramp, stage, side))
}
