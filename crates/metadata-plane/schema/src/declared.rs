//! What the code of a revision has declared for the settings that an operator can also set.

use std::time::Duration;

/// The settings that the code of a revision has declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Declared {
    pub(crate) settings: Tunables,
    /// Whether each value can also be that of an operator, in which case the code may have declared none.
    pub(crate) is_estimate: bool,
}

/// A value for each setting. The default is what code without any options declares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Tunables {
    pub(crate) private: bool,
    pub(crate) idempotency_retention: Option<Duration>,
    pub(crate) workflow_completion_retention: Option<Duration>,
    pub(crate) journal_retention: Option<Duration>,
    pub(crate) inactivity_timeout: Option<Duration>,
    pub(crate) abort_timeout: Option<Duration>,
}
