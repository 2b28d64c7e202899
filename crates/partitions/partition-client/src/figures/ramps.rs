//! The evidence of ramps: as nodes exchange it, and as stored invocations show it. Only add fields to the messages.
//!
//! Nodes count attempts and completions in memory: see `Report::counted`. The partitions know which invocations are
//! unfinished, and replace counts that a node has lost: see [`PartitionClient::stored_evidence`].

use abide_schema::{Deployment, Evidence, Ramp, Schema, Side, Tally};
use abide_state_machine::proto::{Status, outcome::Outcome};
use abide_types::{DeploymentId, Timestamp};
use prost::Message;

use crate::scan::ScanError;
use crate::{PartitionClient, Stored, millis};

/// The failures with which the state machine ends an invocation without its handler.
const INTERRUPTIONS: [(u32, &str); 2] = [(409, "killed"), (409, "canceled")];

/// The invocations of a handler on one side of a ramp in one stage. The numbers are those of [`Tally`].
#[derive(Clone, PartialEq, Message)]
pub struct RampCount {
    #[prost(string, tag = "1")]
    candidate: String,
    #[prost(uint64, tag = "2")]
    started_at: u64,
    #[prost(uint64, tag = "3")]
    stage: u64,
    #[prost(bool, tag = "4")]
    at_candidate: bool,
    #[prost(uint64, tag = "5")]
    attempted: u64,
    #[prost(uint64, tag = "6")]
    failing: u64,
    #[prost(uint64, tag = "7")]
    succeeded: u64,
    #[prost(uint64, tag = "8")]
    failed: u64,
    #[prost(uint64, tag = "9")]
    interrupted: u64,
    #[prost(uint64, tag = "10")]
    unfinished: u64,
    #[prost(uint64, tag = "11")]
    hanging: u64,
    #[prost(uint64, tag = "12")]
    succeeded_ms: u64,
    #[prost(uint64, tag = "13")]
    oldest_ms: u64,
    /// `Service/handler`. Empty from nodes of an older version, which count only `attempted` and `failing`.
    #[prost(string, tag = "14")]
    handler: String,
}

/// What only the node that judges a ramp knows about it.
#[derive(Clone, PartialEq, Message)]
pub struct Review {
    /// The id of the candidate.
    #[prost(string, tag = "1")]
    pub candidate: String,
    /// See [`Ramp::started_at`].
    #[prost(uint64, tag = "2")]
    pub started_at: u64,
    /// The last result of [`PartitionClient::stored_evidence`].
    #[prost(message, repeated, tag = "3")]
    pub stored: Vec<RampCount>,
    /// What keeps the ramp from advancing even if its candidate is sound.
    #[prost(string, optional, tag = "4")]
    pub obstacle: Option<String>,
}

impl RampCount {
    /// Encodes the evidence of a ramp.
    pub fn all(candidate: DeploymentId, started_at: Timestamp, evidence: &Evidence) -> Vec<Self> {
        let counts = evidence
            .tallies()
            .map(|(handler, stage, side, tally)| Self {
                candidate: candidate.to_string(),
                started_at: started_at.0,
                stage: stage as u64,
                at_candidate: side == Side::Candidate,
                handler: handler.to_owned(),
                attempted: tally.attempted,
                failing: tally.failing,
                succeeded: tally.succeeded,
                failed: tally.failed,
                interrupted: tally.interrupted,
                unfinished: tally.unfinished,
                hanging: tally.hanging,
                succeeded_ms: tally.succeeded_ms,
                oldest_ms: tally.oldest_ms,
            });
        counts.collect()
    }

    /// The candidate and the start of its ramp.
    pub fn ramp(&self) -> Option<(DeploymentId, Timestamp)> {
        Some((self.candidate.parse().ok()?, Timestamp(self.started_at)))
    }

    /// Adds its numbers, unless they lack a handler.
    pub fn add_to(&self, evidence: &mut Evidence) {
        let tally = Tally {
            attempted: self.attempted,
            failing: self.failing,
            succeeded: self.succeeded,
            failed: self.failed,
            interrupted: self.interrupted,
            unfinished: self.unfinished,
            hanging: self.hanging,
            succeeded_ms: self.succeeded_ms,
            oldest_ms: self.oldest_ms,
        };
        let side = if self.at_candidate {
            Side::Candidate
        } else {
            Side::Current
        };
        if let (Ok(stage), false) = (usize::try_from(self.stage), self.handler.is_empty()) {
            evidence.add(self.handler.clone(), stage, side, tally);
        }
    }
}

pub(super) fn evidence_of(counts: &[RampCount], candidate: DeploymentId, ramp: &Ramp) -> Evidence {
    let mut evidence = Evidence::default();
    for count in counts
        .iter()
        .filter(|it| it.ramp() == Some((candidate, ramp.started_at)))
    {
        count.add_to(&mut evidence);
    }
    evidence
}

impl PartitionClient {
    /// Counts the unfinished invocations of a candidate's ramp, and optionally the completed ones that are still stored. This
    /// reads the invocations of all partitions. `known` tells how long handlers usually take.
    pub async fn stored_evidence(
        &self,
        schema: &Schema,
        candidate: &Deployment,
        known: &Evidence,
        with_completed: bool,
    ) -> Result<Evidence, ScanError> {
        let mut statuses = vec![Status::Invoked, Status::Suspended, Status::Paused];
        statuses.extend(with_completed.then_some(Status::Completed));
        let now = Timestamp::from_system(abide_clock::time_of_day());
        let mut evidence = Evidence::default();
        self.for_each_invocation(candidate, statuses, |stored| {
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
