//! What all steps know about the services that move.

use serde::Serialize;
use serde_json::Value;

/// A service of the group.
pub(super) struct Service {
    pub(super) name: String,
    /// What the admin APIs say about it.
    pub(super) at_source: Value,
    pub(super) in_abide: Value,
    pub(super) stage: Stage,
}

/// What has moved, or would move.
#[derive(Default, Serialize)]
pub(super) struct Summary {
    pub(super) objects: usize,
    pub(super) results: usize,
    pub(super) delayed_calls: usize,
    /// The results and calls that have another ID in Abide.
    pub(super) changed_ids: usize,
}

/// In the order of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    NotBegun,
    /// Abide runs no handler of the service, so its state there belongs to the move.
    Begun,
    /// The source may refuse calls, and have paused queues.
    Closed {
        was_public: bool,
    },
    /// Abide may have delayed calls, so the source must not run them any more.
    Committed,
    Moved,
}

impl Stage {
    /// Whether no move has changed the source.
    pub(super) const fn is_open(self) -> bool {
        matches!(self, Self::NotBegun | Self::Begun)
    }
}
