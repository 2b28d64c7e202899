//! What an operation would do to the invocations that match a filter.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;

/// One page of a plan. The counts of all pages add up.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Plan {
    /// The status in the filter, or else the usual one for the operation.
    pub status: String,
    /// The number of matches that this page has examined.
    pub matches: u64,
    /// The scopes of these matches. Absent if they have none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub scopes: BTreeSet<String>,
    /// What to send to the batch operation of the same name. For a repair, the outermost invocation of each tree.
    pub selected: Vec<Selected>,
    /// The number of invocations that would be restarted, including the callees in the trees of a repair.
    pub restarts: u64,
    /// The steps and calls that would run again.
    pub steps: Vec<RepeatedStep>,
    /// Whether an object or a workflow would be restarted. Its state and promises stay as they are.
    pub keeps_state: bool,
    pub left_out: Vec<LeftOut>,
    /// The ids of the incidents that a repair would reach, each with the number of its restarted invocations.
    pub incidents: BTreeMap<String, u64>,
    /// The parameter `after` for the next page. Null on the last one.
    #[schema(required = true)]
    pub next: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Selected {
    pub id: String,
    /// Send the invocations of all pages in the order of their ranks. If an id has several, the lowest counts.
    pub rank: u64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RepeatedStep {
    /// `Service/handler`.
    pub handler: String,
    /// The name of the step, or the handler that it calls.
    pub name: String,
    /// Whether it had succeeded, so that its effect would happen twice. Never true in a repair.
    pub finished: bool,
    pub count: u64,
}

/// A match that the operation would not change.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LeftOut {
    pub id: String,
    pub target: String,
    #[schema(inline)]
    pub reason: Reason,
    /// The reason in English, with the invocation in the tree to which it applies.
    pub message: String,
}

names! {
    /// `cancelled` also covers kills. It needs no decision, and nor do `restarted` and `caller-restarts`. With
    /// all other reasons, a person has to decide.
    Reason {
        Cancelled = "cancelled",
        Restarted = "restarted",
        CallerRestarts = "caller-restarts",
        PartCancelled = "part-cancelled",
        PartRestarted = "part-restarted",
        WentOn = "went-on",
        ReadState = "read-state",
        NoReplay = "no-replay",
        RetainedFailure = "retained-failure",
        Gone = "gone",
        NotFailed = "not-failed",
        NotPermitted = "not-permitted",
        TooLarge = "too-large",
        NotFinalized = "not-finalized",
    }
}
