//! The operations that can be applied to many invocations at once.

/// The last segment of the path of a batch, and of its plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchOperation {
    /// Lets handlers end with their compensations.
    Cancel,
    /// Ends invocations at once.
    Kill,
    /// Stops the attempts.
    Pause,
    /// Continues paused or retrying invocations.
    Resume,
    /// Deletes completed invocations.
    Purge,
    /// Deletes only their journals.
    PurgeJournal,
    /// Runs completed invocations again from their beginning.
    RestartAsNew,
    /// Restarts failed invocations, and keeps their finished steps.
    Repair,
    /// Takes failures out of their incidents.
    Dismiss,
    /// Resumes each invocation only if its journal replays.
    ResumeChecked,
    /// Kills invocations so that they count as failed, and can be repaired.
    KillAsFailure,
    /// Carries out a person's answer to the question of a repair.
    Answer,
}

impl BatchOperation {
    /// All operations, in the order of the OpenAPI document.
    pub const ALL: [Self; 12] = [
        Self::Cancel,
        Self::Kill,
        Self::Pause,
        Self::Resume,
        Self::Purge,
        Self::PurgeJournal,
        Self::RestartAsNew,
        Self::Repair,
        Self::Dismiss,
        Self::ResumeChecked,
        Self::KillAsFailure,
        Self::Answer,
    ];

    /// The operation with this name, if there is one.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|operation| operation.name() == name)
    }

    /// The name in paths.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Purge => "purge",
            Self::PurgeJournal => "purge-journal",
            Self::RestartAsNew => "restart-as-new",
            Self::Repair => "repair",
            Self::Dismiss => "dismiss",
            Self::ResumeChecked => "resume-checked",
            Self::KillAsFailure => "kill-as-failure",
            Self::Answer => "answer",
        }
    }

    /// The status of the invocations that a plan selects if its filter has none. `None` if the operation has no plan.
    pub const fn usual_status(self, has_incident: bool) -> Option<&'static str> {
        match self {
            // An incident includes the invocations that retry.
            Self::Resume | Self::ResumeChecked | Self::KillAsFailure if has_incident => Some("unfinished"),
            Self::Resume | Self::ResumeChecked | Self::KillAsFailure => Some("paused"),
            Self::Cancel | Self::Kill | Self::Pause => Some("unfinished"),
            Self::RestartAsNew | Self::Repair | Self::Dismiss => Some("failed"),
            Self::Purge => Some("completed"),
            Self::PurgeJournal | Self::Answer => None,
        }
    }

    /// Whether `GET /api/v1/plans/{operation}` accepts the operation.
    pub const fn has_plan(self) -> bool {
        self.usual_status(false).is_some()
    }
}
