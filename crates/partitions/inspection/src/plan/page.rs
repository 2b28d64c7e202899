//! The results of planning.

use std::collections::BTreeMap;

use abide_partition_client::Stored;
use abide_partition_client::scan::ScanError;
use abide_types::InvocationId;

/// What an operation does to one page of matches.
#[derive(Debug, Default)]
pub struct Page {
    /// The invocations to change, with their ranks. Lower ranks go first.
    pub selected: BTreeMap<InvocationId, u64>,
    /// The number of invocations that are restarted.
    pub restarts: u64,
    /// How often each step runs again: by handler, name, and whether it had finished.
    pub steps: BTreeMap<(String, String, bool), u64>,
    /// Whether an object or a workflow is restarted.
    pub keeps_state: bool,
    /// The matches that are not changed, with their targets.
    pub left_out: Vec<(InvocationId, String, Obstacle)>,
    /// The number of restarted invocations by the id of their incident.
    pub incidents: BTreeMap<String, u64>,
}

/// Why an invocation is not restarted.
#[derive(Debug, Clone)]
pub struct Obstacle {
    /// The kind.
    pub reason: Reason,
    /// Names the invocation in the tree to which it applies.
    pub message: String,
}

/// The kinds of obstacles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The invocation was cancelled or killed.
    Cancelled,
    /// It was restarted before.
    Restarted,
    /// Its caller restarts from the beginning, and calls it again.
    CallerRestarts,
    /// A caller or a callee was cancelled or killed.
    PartCancelled,
    /// A caller or a callee was restarted by itself.
    PartRestarted,
    /// A handler has done more work after a failure, or without a result.
    WentOn,
    /// A kept step has read the state of an object.
    ReadState,
    /// A handler begins at its first line in each attempt.
    NoReplay,
    /// A step would get its failure again.
    RetainedFailure,
    /// A row or a journal is no longer stored.
    Gone,
    /// The invocation or its caller has succeeded, or still runs.
    NotFailed,
    /// The client may not see all of the tree.
    NotPermitted,
    /// The tree exceeds the limits of the planner.
    TooLarge,
    /// The restart needs a feature that waits for the finalization of an upgrade.
    NotFinalized,
}

/// Why there is no plan for an invocation.
#[derive(Debug)]
pub enum NoPlan {
    /// Its tree forbids the restart.
    Obstacle(Obstacle),
    /// Its tree cannot be read now.
    Scan(ScanError),
}

impl From<ScanError> for NoPlan {
    fn from(error: ScanError) -> Self {
        Self::Scan(error)
    }
}

impl Page {
    pub(super) fn leave_out(&mut self, matches: &[Stored], no_plan: NoPlan) -> Result<(), ScanError> {
        match no_plan {
            NoPlan::Obstacle(obstacle) => {
                self.left_out
                    .extend(matches.iter().map(|it| (it.info.id, it.info.target.to_string(), obstacle.clone())));
                Ok(())
            }
            NoPlan::Scan(error) => Err(error),
        }
    }

    pub(super) fn add_step(&mut self, stored: &Stored, name: &str, is_finished: bool, count: u64) {
        let handler = format!("{}/{}", stored.info.target.service, stored.info.target.handler);
        *self.steps.entry((handler, name.to_owned(), is_finished)).or_default() += count;
    }
}
