//! The counts of stuck and failed invocations that a leader reports, and the ids of their incidents.
//!
//! An *incident* is a group of invocations of one handler that are stuck, or have failed, for the same cause. Start at
//! [`Part::of`].

use std::fmt;
use std::str::FromStr;

use abide_state_machine::{CAUSE_CHARS_MAX, cause_of};
pub use abide_state_machine::{Trouble, TroubleKind};
use abide_types::{DeploymentId, PartitionKey, Timestamp};

/// Stands in place of a documented code for the invocations that wait for a runner, and so have no failure.
const WAITS_FOR_RUNNER: &str = "runner";

/// What the invocations of an incident have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature {
    /// Whether the invocations have completed with a failure. Otherwise they are retrying or paused. These two belong
    /// to one incident, because retrying invocations become paused ones.
    pub has_failed: bool,
    /// The service.
    pub service: String,
    /// The handler.
    pub handler: String,
    /// The failure without its ids and numbers; empty if the invocations have no failure. `None` stands for all further
    /// causes that a leader has no room to count separately.
    pub cause: Option<String>,
    /// The documented code of the failure, such as `RT0007`. Can be empty.
    pub documented_code: String,
}

/// Identifies a [`Signature`]. The id is the same on all nodes and at all times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncidentId(u64);

/// A text that is not an [`IncidentId`].
#[derive(Debug, thiserror::Error)]
#[error("use the id of an incident, such as inc_3fa2c19b07de")]
pub struct InvalidIncidentId;

/// The part of an incident that has one kind of trouble at one deployment. Each part is counted separately.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// The incident.
    pub signature: Signature,
    /// What has happened to the invocations.
    pub kind: TroubleKind,
    /// The deployment of the invocations, if it is known.
    pub deployment: Option<DeploymentId>,
}

/// The number of invocations in a [`Part`], and when their trouble began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TroubleSum {
    /// The number of invocations, which is above zero.
    pub count: u64,
    /// The earliest [`Trouble::since`]. The invocation that had it may have recovered since.
    pub since: Timestamp,
    /// The latest [`Trouble::since`].
    pub latest: Timestamp,
    /// The failure with its ids and numbers, if it is the same for all invocations.
    pub message: Option<String>,
    /// The failure of one invocation, which may have left the incident since.
    pub example: Option<String>,
}

/// The counts of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TroubleCounts {
    /// The count of each part. No part occurs twice.
    pub counts: Vec<(Part, TroubleSum)>,
    /// Whether the leader has counted all invocations.
    pub complete: bool,
}

impl Part {
    /// The part for invocations that wait for a runner. They are an incident only while no runner is connected.
    pub fn waiting_for_runner(service: &str, handler: &str, deployment: DeploymentId) -> Self {
        let signature = Signature {
            has_failed: false,
            service: service.to_owned(),
            handler: handler.to_owned(),
            cause: Some(deployment.to_string()),
            documented_code: WAITS_FOR_RUNNER.to_owned(),
        };
        Self { signature, kind: TroubleKind::Retrying, deployment: Some(deployment) }
    }

    /// The part in which an invocation is counted.
    pub fn of(trouble: &Trouble) -> Self {
        let failure = trouble.failure.as_ref();
        let cause = failure.map(|(code, message)| format!("[{code}] {}", cause_of(message)));
        Self {
            signature: Signature {
                has_failed: trouble.kind == TroubleKind::Failed,
                service: trouble.service.clone(),
                handler: trouble.handler.clone(),
                cause: Some(cause.unwrap_or_default()),
                documented_code: trouble.documented_code.clone(),
            },
            kind: trouble.kind,
            deployment: trouble.deployment,
        }
    }
}

impl TroubleSum {
    /// The count for a single invocation.
    pub fn of(trouble: &Trouble) -> Self {
        let message = trouble.failure.as_ref().map(|(code, message)| {
            let message: String = message.chars().take(CAUSE_CHARS_MAX).collect();
            format!("[{code}] {message}")
        });
        Self { count: 1, since: trouble.since, latest: trouble.since, example: message.clone(), message }
    }

    /// Adds the invocations of another count.
    pub fn add(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        self.since = self.since.min(other.since);
        if other.example.is_some() && (self.example.is_none() || other.latest > self.latest) {
            self.example.clone_from(&other.example);
        }
        self.latest = self.latest.max(other.latest);
        if self.message != other.message {
            self.message = None;
        }
    }
}

impl Signature {
    /// Whether this is the signature of [`Part::waiting_for_runner`].
    pub fn waits_for_runner(&self) -> bool {
        self.documented_code == WAITS_FOR_RUNNER
    }

    /// The id of the incident. `None` if `cause` is `None`, because no search could find these invocations.
    pub fn id(&self) -> Option<IncidentId> {
        let Self { has_failed, service, handler, cause, documented_code } = self;
        let cause = cause.as_ref()?;
        let text = format!("{has_failed}\n{service}\n{handler}\n{documented_code}\n{cause}");
        // This hash is the same in all versions.
        Some(IncidentId(PartitionKey::of_key(&text).0 >> 16))
    }
}

impl fmt::Display for IncidentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "inc_{:012x}", self.0)
    }
}

impl FromStr for IncidentId {
    type Err = InvalidIncidentId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.strip_prefix("inc_").filter(|digits| digits.len() == 12);
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        number.map(Self).ok_or(InvalidIncidentId)
    }
}
