//! The counts of stuck and failed invocations that a leader reports, and the ids of their incidents. Start at
//! [`Part::of`].

use std::fmt;
use std::str::FromStr;

use abide_state_machine::{CAUSE_CHARS_MAX, cause_of};
pub use abide_state_machine::{Trouble, TroubleKind};
use abide_types::{DeploymentId, PartitionKey, Timestamp};

/// What the invocations of an incident have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signature {
    /// Whether they have completed. Retrying and paused invocations belong together, because the first become the
    /// second.
    pub has_failed: bool,
    /// The service.
    pub service: String,
    /// The handler.
    pub handler: String,
    /// The failure without ids and numbers; empty if they have none. `None` stands for all causes for which a leader
    /// has no room.
    pub cause: Option<String>,
    /// Such as `RT0007`. Can be empty.
    pub documented_code: String,
}

/// Names a [`Signature`] on all nodes and at all times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncidentId(u64);

/// A text that is not an [`IncidentId`].
#[derive(Debug, thiserror::Error)]
#[error("use the id of an incident, such as inc_3fa2c19b07de")]
pub struct InvalidIncidentId;

/// The invocations of an incident that are counted together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// The incident.
    pub signature: Signature,
    /// What has happened to them.
    pub kind: TroubleKind,
    /// Their deployment, if it is known.
    pub deployment: Option<DeploymentId>,
}

/// A number of invocations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally {
    /// Above zero.
    pub count: u64,
    /// The earliest [`Trouble::since`]. That invocation may have recovered.
    pub since: Timestamp,
    /// The latest one.
    pub latest: Timestamp,
    /// The failure with its ids and numbers, if it is the same for all.
    pub message: Option<String>,
}

/// The counts of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TroubleCounts {
    /// A part occurs once.
    pub counts: Vec<(Part, Tally)>,
    /// Whether the leader has counted all invocations.
    pub complete: bool,
}

impl Part {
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

impl Tally {
    /// One invocation.
    pub fn of(trouble: &Trouble) -> Self {
        let message = trouble.failure.as_ref().map(|(code, message)| {
            let message: String = message.chars().take(CAUSE_CHARS_MAX).collect();
            format!("[{code}] {message}")
        });
        Self { count: 1, since: trouble.since, latest: trouble.since, message }
    }

    /// Adds other invocations.
    pub fn add(&mut self, other: &Self) {
        self.count = self.count.saturating_add(other.count);
        self.since = self.since.min(other.since);
        self.latest = self.latest.max(other.latest);
        if self.message != other.message {
            self.message = None;
        }
    }
}

impl Signature {
    /// `None` without a cause, because no search finds these invocations.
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
        let digits = text.strip_prefix("inc_").filter(|it| it.len() == 12);
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        number.map(Self).ok_or(InvalidIncidentId)
    }
}
