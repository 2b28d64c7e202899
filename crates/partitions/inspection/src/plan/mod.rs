//! Decides which invocations an operation changes, how, and in what order. Start at [`Planner`].
//!
//! People think of one order where Abide stores a *tree*: an invocation with the callees whose results it awaits. A
//! failure usually travels up that tree, so restarting each failed invocation by itself would do the work twice.
//!
//! | module | decides |
//! | --- | --- |
//! | `repair` | whether a tree can continue from its failed steps, and with which restarts |
//! | `restart` | what a restart from the beginning or from a chosen step needs and repeats |
//! | `order` | the order of cancellations and kills |
//!
//! The planner keeps nothing between requests. It derives each decision from the rows and journals, so an interrupted
//! operation can be planned again.

mod member;
mod order;
mod repair;
mod restart;
mod steps;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_partition_client::api::MayRead;
use abide_partition_client::scan::ScanError;
use abide_partition_client::{PartitionClient, Stored};
use abide_types::InvocationId;
use futures::lock::Mutex;

use self::member::Member;
pub use self::repair::{Restart, Tree};

/// The most invocations or trees that are read at a time.
const CONCURRENCY: usize = 16;
/// The most levels of callers that are followed.
const DEPTH_MAX: usize = 100;
/// The most failed invocations in one tree.
const TREE_MAX: usize = 10_000;

/// Whether an invocation is among those that the user has selected.
pub type IsMatch<'a> = &'a (dyn Fn(&Stored) -> bool + Sync);

/// Filled by the first of the tasks that need the same caller.
type Shared = Arc<Mutex<Option<Arc<Member>>>>;

/// Plans for one request.
pub struct Planner<'a> {
    client: &'a PartitionClient,
    may_read: MayRead<'a>,
    /// Whether `Feature::Repairs` is in force.
    can_continue: bool,
    /// The callers that were read. Thousands of matches can have the same one.
    callers: Mutex<BTreeMap<InvocationId, Shared>>,
}

/// What an operation does to one page of matches.
#[derive(Debug, Default)]
pub struct Page {
    /// The invocations to change, with their ranks. Lower ranks go first.
    pub selected: BTreeMap<InvocationId, u32>,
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

impl<'a> Planner<'a> {
    /// `can_continue` tells whether `Feature::Repairs` is in force.
    pub fn new(client: &'a PartitionClient, may_read: MayRead<'a>, can_continue: bool) -> Self {
        Self { client, may_read, can_continue, callers: Mutex::default() }
    }

    /// An obstacle at `stored`, which it names only if the client may see it.
    fn obstacle(&self, reason: Reason, stored: &Stored, text: &str) -> NoPlan {
        let info = &stored.info;
        NoPlan::Obstacle(if (self.may_read)(info) {
            Obstacle { reason, message: format!("{} ({}) {text}", info.target, info.id) }
        } else {
            let message = "the token does not cover one of its callers or callees".to_owned();
            Obstacle { reason: Reason::NotPermitted, message }
        })
    }

    fn not_finalized(&self, stored: &Stored) -> NoPlan {
        let text = "can continue only when all nodes are upgraded and you have run `abidectl upgrade finalize`";
        self.obstacle(Reason::NotFinalized, stored, text)
    }
}

impl Page {
    fn leave_out(&mut self, matches: &[Stored], no_plan: NoPlan) -> Result<(), ScanError> {
        match no_plan {
            NoPlan::Obstacle(obstacle) => {
                self.left_out
                    .extend(matches.iter().map(|it| (it.info.id, it.info.target.to_string(), obstacle.clone())));
                Ok(())
            }
            NoPlan::Scan(error) => Err(error),
        }
    }

    fn add_step(&mut self, stored: &Stored, name: &str, is_finished: bool, count: u64) {
        let handler = format!("{}/{}", stored.info.target.service, stored.info.target.handler);
        *self.steps.entry((handler, name.to_owned(), is_finished)).or_default() += count;
    }
}
