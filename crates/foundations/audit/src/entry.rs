//! What is recorded, and its format on disk.

use serde::{Deserialize, Serialize};

/// Why an event is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A request that changes something.
    Change,
    /// A request whose sender lacks a permission.
    Refusal,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Change, Self::Refusal];

    /// The name in queries.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Refusal => "refusal",
        }
    }
}

/// A request that is recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The token, or the reason why the sender needs none.
    pub sender: String,
    /// The address of the sender. Empty for Unix sockets.
    pub client: String,
    /// What the request does, such as a method and a path.
    pub action: String,
    /// The status of the response, or why the request was refused.
    pub result: String,
}

/// A recorded event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Why it is recorded.
    pub kind: Kind,
    /// Dense for each kind, starting at 1.
    pub number: u64,
    /// Milliseconds since the epoch.
    pub at_ms: u64,
    /// The event. Empty if the line is unreadable.
    pub event: Event,
    /// How many events before this one were not recorded, because there were too many.
    pub lost: u64,
    /// Whether the line follows the one before it. `false` if one of them was changed or removed.
    pub intact: bool,
}

/// A line of a file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) at_ms: u64,
    #[serde(flatten)]
    pub(crate) event: Event,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) lost: u64,
    /// The SHA-256 hash of the line before this one, in hexadecimal. Empty in the first line.
    pub(crate) previous: String,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(lost: &u64) -> bool {
    *lost == 0
}
