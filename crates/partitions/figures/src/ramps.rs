//! The evidence of ramps, as nodes exchange it. Only add fields to the messages.

use abide_schema::{Evidence, Ramp, RampCounts, Side};
use abide_types::{DeploymentId, Timestamp};
use prost::Message;

/// The invocations of a handler on one side of a ramp in one stage. The numbers are those of [`RampCounts`].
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
    /// The handler, as `Service/handler`.
    #[prost(string, tag = "14")]
    handler: String,
    #[prost(uint64, tag = "15")]
    held: u64,
    #[prost(uint64, tag = "16")]
    queued: u64,
}

/// The findings about a ramp that only the node that judges it knows.
#[derive(Clone, PartialEq, Message)]
pub struct Review {
    /// The id of the candidate.
    #[prost(string, tag = "1")]
    pub candidate: String,
    /// See [`Ramp::started_at`].
    #[prost(uint64, tag = "2")]
    pub started_at: u64,
    /// The evidence that the node judged last, which includes the stored invocations.
    #[prost(message, repeated, tag = "3")]
    pub stored: Vec<RampCount>,
    /// What keeps the ramp from advancing even if its candidate is sound.
    #[prost(string, optional, tag = "4")]
    pub obstacle: Option<String>,
    /// Whether the obstacle is a pause. A pause then also explains any doubts that the counts raise.
    #[prost(bool, tag = "5")]
    pub is_paused: bool,
}

impl RampCount {
    /// Encodes the evidence of a ramp.
    pub fn all(candidate: DeploymentId, started_at: Timestamp, evidence: &Evidence) -> Vec<Self> {
        let counts = evidence.all_counts().map(|(handler, stage, side, ramp_counts)| Self {
            candidate: candidate.to_string(),
            started_at: started_at.0,
            stage: stage as u64,
            at_candidate: side == Side::Candidate,
            handler: handler.to_owned(),
            attempted: ramp_counts.attempted,
            failing: ramp_counts.failing,
            succeeded: ramp_counts.succeeded,
            failed: ramp_counts.failed,
            interrupted: ramp_counts.interrupted,
            held: ramp_counts.held,
            queued: ramp_counts.queued,
            unfinished: ramp_counts.unfinished,
            hanging: ramp_counts.hanging,
            succeeded_ms: ramp_counts.succeeded_ms,
            oldest_ms: ramp_counts.oldest_ms,
        });
        counts.collect()
    }

    /// The candidate and the start of the ramp to which these counts belong. `None` if the candidate's id is invalid.
    pub fn ramp(&self) -> Option<(DeploymentId, Timestamp)> {
        Some((self.candidate.parse().ok()?, Timestamp(self.started_at)))
    }

    /// Adds these counts to `evidence`.
    pub fn add_to(&self, evidence: &mut Evidence) {
        let ramp_counts = RampCounts {
            attempted: self.attempted,
            failing: self.failing,
            succeeded: self.succeeded,
            failed: self.failed,
            interrupted: self.interrupted,
            held: self.held,
            queued: self.queued,
            unfinished: self.unfinished,
            hanging: self.hanging,
            succeeded_ms: self.succeeded_ms,
            oldest_ms: self.oldest_ms,
        };
        let side = if self.at_candidate { Side::Candidate } else { Side::Current };
        if let Ok(stage) = usize::try_from(self.stage) {
            evidence.add(self.handler.clone(), stage, side, ramp_counts);
        }
    }
}

pub(crate) fn evidence_of(counts: &[RampCount], candidate: DeploymentId, ramp: &Ramp) -> Evidence {
    let mut evidence = Evidence::default();
    for count in counts.iter().filter(|count| count.ramp() == Some((candidate, ramp.started_at))) {
        count.add_to(&mut evidence);
    }
    evidence
}
