//! The results of checks and moves.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReplayResults {
    /// In the order of the request.
    pub results: Vec<ReplayResult>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReplayResult {
    pub invocation_id: String,
    /// Null if the invocation does not exist.
    #[schema(required = true)]
    pub target: Option<String>,
    #[schema(inline)]
    pub verdict: VerdictName,
    /// Whether a completed invocation would now have another result. It is compatible nevertheless.
    pub other_result: bool,
    /// Whether the journal was not sent, because the handler does not replay. The check of a build also sets it if a
    /// difference can be due to a secret header that the build did not get. The verdict is then `unknown`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchecked: bool,
    /// The index in the journal of the first command that differs.
    #[schema(required = true)]
    pub step: Option<u32>,
    /// Why it is not compatible, or was not moved.
    #[schema(required = true)]
    pub reason: Option<String>,
    /// The first line of the reason, with `*` for ids and numbers.
    #[schema(required = true)]
    pub cause: Option<String>,
    /// The error of the SDK.
    #[schema(required = true)]
    pub message: Option<String>,
    /// Only for moves. In a dry run: whether it would move.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub moved: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub obstacle: Option<MoveObstacle>,
    /// Why an edit that no replay can see could harm this compatible, unfinished invocation. Absent if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(inline)]
    pub doubts: Vec<Doubt>,
}

names! {
    /// `unknown` if the journal was not replayed, or the replay failed.
    VerdictName { Compatible = "compatible", Incompatible = "incompatible", Unknown = "unknown" }
    /// `signals` means that it may wait for an awakeable or a signal. `unchecked-input` means that it has no step yet, so
    /// that no replay has sent its input.
    Doubt {
        Signals = "signals",
        UnnamedSteps = "unnamed-steps",
        OldSdk = "old-sdk",
        UncheckedInput = "unchecked-input",
    }
    /// Why a compatible invocation was not moved.
    MoveObstacle {
        NoStep = "no-step",
        Running = "running",
        AwaitsSignal = "awaits-signal",
        Completed = "completed",
        Changed = "changed",
    }
}
