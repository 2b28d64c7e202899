//! What an operation would do to the invocations that match a filter.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;
use crate::time::Time;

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
    /// The finished steps and calls that a repair would keep.
    #[serde(default)]
    pub kept: Vec<RepeatedStep>,
    /// Whether an object or a workflow would be restarted. Its state and promises stay as they are.
    pub keeps_state: bool,
    pub left_out: Vec<LeftOut>,
    /// How many of the selected invocations a client has started without an idempotency key. It may have tried again.
    #[serde(default)]
    pub without_key: u64,
    /// For a repair: when the next journal of these matches expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Time>,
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
    /// Whether it had succeeded, so that its effect would happen twice. In a repair, only after an accepted doubt.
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
    /// The facts in English, with the invocations in the tree to which they apply.
    pub message: String,
    /// The reasons that a person has to accept so that it is restarted. Empty if that is impossible.
    #[serde(default)]
    pub accept: Vec<String>,
    /// The commands between which a person can choose.
    #[serde(default)]
    pub commands: Vec<String>,
    /// The same commands with their meanings. The safest comes first.
    #[serde(default)]
    pub choices: Vec<Choice>,
}

/// One way to settle a failure that a plan leaves out.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Choice {
    #[schema(inline)]
    pub kind: ChoiceKind,
    /// The invocation to change, which can be a caller or a callee of the match.
    pub id: String,
    /// For `from-step`: the index of the first step that runs again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub step: Option<u32>,
    pub command: String,
    /// What the command does, in English.
    pub description: String,
}

names! {
    /// `continue` is a repair that accepts the doubts, and keeps the random values. `start-over` is a restart from the
    /// beginning, with new ones. `repair` accepts no further doubt.
    ChoiceKind {
        Repair = "repair",
        Continue = "continue",
        StartOver = "start-over",
        FromStep = "from-step",
        Dismiss = "dismiss",
    }

    /// `cancelled` also covers kills and dismissals. It needs no decision, and nor do `restarted` and `caller-restarts`. With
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
        NotChecked = "not-checked",
        OtherSteps = "other-steps",
        Workflow = "workflow",
    }
}
