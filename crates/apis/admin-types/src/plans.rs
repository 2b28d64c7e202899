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
    pub kept: Vec<RepeatedStep>,
    /// Whether an object or a workflow would be restarted. Its state and promises stay as they are.
    pub keeps_state: bool,
    pub left_out: Vec<LeftOut>,
    /// For a repair: one question for each shape of the trees that are left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub questions: Option<Vec<Question>>,
    /// For a resume: the calls that it would let run, although their callers have stopped waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub abandoned: Option<Vec<LeftOut>>,
    /// For a resume: how many matches were called by a handler that awaits or has awaited them.
    pub awaited: u64,
    /// How many of the selected invocations a client has started without an idempotency key. It may have tried again.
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
    pub accept: Vec<String>,
    /// For a repair: the shape of its tree, which names its question.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub shape: Option<String>,
    /// For a repair: whether a caller, at any level, may have compensated for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub caller_went_on: bool,
    /// For an abandoned call that is not a match, but waits for a key: the match whose end lets it start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub behind: Option<String>,
}

/// What a person has to decide for the trees of calls with one shape. Names and facts are those of one example.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = RepairQuestion)]
pub struct Question {
    /// A hash of the doubts of the trees, of their handlers, and of the names and outcomes of their steps.
    pub shape: String,
    /// The outermost handler of the trees, as `Service/handler`.
    pub handler: String,
    /// The id of its invocation in the example.
    pub example: String,
    /// One invocation of each tree on this page. Send them to the batch operation `answer`.
    pub trees: Vec<Selected>,
    #[schema(inline)]
    pub reason: Reason,
    /// The reasons that continuing has to accept.
    pub accept: Vec<String>,
    pub stories: Vec<Story>,
    /// The doubts and obstacles that the stories do not tell, in English.
    pub facts: Vec<String>,
    /// The steps that may have been undone. The question is about the first of these three lists that is not empty.
    pub undone: Vec<StepCount>,
    /// If the trees can only start over: the finished steps that would run a second time.
    pub repeated: Vec<StepCount>,
    /// The failed and unfinished steps that run again.
    pub retried: Vec<StepCount>,
    /// Their order recommends none. Empty if there is nothing to choose.
    pub choices: Vec<Answer>,
}

/// The steps of a handler before and after it went on.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = RepairStory)]
pub struct Story {
    /// `Service/handler`.
    pub handler: String,
    pub before: Outcomes,
    pub after: Outcomes,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = StepOutcomes)]
pub struct Outcomes {
    pub finished: Vec<StepCount>,
    pub failed: Vec<StepCount>,
    /// Those without a result.
    pub open: Vec<StepCount>,
    /// The one-way calls whose results are no longer stored.
    #[serde(default)]
    pub expired: Vec<StepCount>,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StepCount {
    /// If several names differ only in numbers or ids, those are replaced by `*`.
    pub name: String,
    /// In one tree.
    pub count: u64,
}

/// One answer to a question, with its effects on each tree.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = RepairAnswer)]
pub struct Answer {
    #[schema(inline)]
    pub kind: ChoiceKind,
    /// The invocation of the example to which it applies.
    pub id: String,
    /// For `--shape` and the batch operation `answer`. Further ways to start over have a suffix. Absent for `repair`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub shape: Option<String>,
    /// For `from-step`: the index of the first step that runs again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub step: Option<u32>,
    /// The handler that restarts, if it is a callee. Its callers then continue, unless they have doubts of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub callee: Option<String>,
    /// For `start-over`: the steps that have to be undone.
    pub undone: Vec<StepCount>,
    /// If the same callee can start over in several ways: the steps that this one has run after its failure.
    pub reaction: Vec<StepCount>,
    /// The finished steps that count as done.
    pub kept: Vec<StepCount>,
    /// The finished steps that run again.
    pub repeated: Vec<StepCount>,
    /// For `start-over` and `from-step`: the steps that have failed or have no result, and may have taken effect.
    #[serde(default)]
    pub attempted: Vec<StepCount>,
    /// For `continue`: the steps that stay failed. The handler then only finishes its reaction to them.
    pub kept_failures: Vec<StepCount>,
    /// The repeated calls that have an idempotency key or start a workflow. If their keys are the same again, they do
    /// not run, and return their old results or an error.
    pub keyed_calls: Vec<StepCount>,
    /// Whether a restarted handler has written state, which stays as it is.
    pub keeps_state: bool,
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
        NotChecked = "not-checked",
        OtherSteps = "other-steps",
        Workflow = "workflow",
    }
}
