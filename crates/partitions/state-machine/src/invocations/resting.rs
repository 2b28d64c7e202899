//! What a leader needs to count and rank the invocations that *rest*: they are unfinished, and no attempt is due.
//!
//! There can be millions of them, so lists must not read their rows. Start at [`Resting::of`].

use abide_types::{DeploymentId, InvocationTarget, Timestamp};

use crate::proto::{Invocation, Status};

/// An invocation that is scheduled, inboxed, suspended or paused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resting {
    /// Where it will continue.
    pub destination: Destination,
    /// When its row was last modified.
    pub modified_at: Timestamp,
}

/// What decides at which deployment an invocation runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Destination {
    /// Its target, without the key.
    pub handler: InvocationTarget,
    /// The deployment to which it is pinned.
    pub pinned: Option<DeploymentId>,
    /// The standby whose handler has called it.
    pub standby: Option<DeploymentId>,
}

impl Resting {
    /// `None` unless the invocation rests.
    pub fn of(row: &Invocation) -> Option<Self> {
        let rests = Self::includes(row.status());
        rests.then(|| Self { destination: Destination::of(row), modified_at: Timestamp(row.modified_at) })
    }

    /// Whether invocations with this status rest.
    pub fn includes(status: Status) -> bool {
        !matches!(status, Status::Invoked | Status::Completed)
    }
}

impl Destination {
    /// That of an unfinished invocation.
    pub fn of(row: &Invocation) -> Self {
        let target = InvocationTarget::from(row.target.as_ref().unwrap_or(&Default::default()));
        Self {
            handler: InvocationTarget { key: None, ..target },
            pinned: row.pinned.as_ref().and_then(|pinned| DeploymentId::from_bytes(&pinned.deployment)),
            standby: row.standby.as_ref().and_then(|standby| DeploymentId::from_bytes(&standby.deployment)),
        }
    }
}
