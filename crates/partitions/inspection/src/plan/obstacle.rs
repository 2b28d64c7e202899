//! Why an invocation is not restarted, and what a person has accepted. Start at [`Terms::obstacle`].

use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::api::{DeploymentChoice, InvocationInfo, MayRead};
use abide_partition_client::scan::ScanError;
use abide_schema::Schema;
use abide_types::InvocationId;

use super::member::{handler_of, is_cancelled};
use super::shape::Shape;
use super::steps::Step;

/// The most levels of callers that are followed.
pub(super) const DEPTH_MAX: usize = 100;
/// The most failed invocations in one tree.
pub(super) const TREE_MAX: usize = 10_000;

/// What a plan depends on, besides rows and journals.
pub struct Terms<'a> {
    /// The invocations that the client may see, or change.
    pub may_read: MayRead<'a>,
    /// The grant that the client lacks for an invocation, in words that reveal nothing which it may not see.
    pub missing_grant: Box<dyn Fn(&InvocationInfo) -> String + Send + Sync + 'a>,
    /// Names the deployments, and the handlers that do not replay.
    pub schema: Arc<Schema>,
    /// Where the invocations continue.
    pub deployment: DeploymentChoice,
    /// The doubts that a person has accepted.
    pub accepted: Vec<Reason>,
}

/// Why an invocation is not restarted.
#[derive(Debug, Clone)]
pub struct Obstacle {
    /// The kind.
    pub reason: Reason,
    /// Names the invocation in the tree to which it applies.
    pub message: String,
    /// Whether a person can accept it.
    pub is_doubt: bool,
    /// The invocation and the step from which a restart would get around it.
    pub(super) restart_from: Option<(InvocationId, u32)>,
    /// The invocation to which it applies.
    pub(super) subject: InvocationId,
    /// Its reason, its handler and its facts, without ids, keys and numbers.
    pub(super) shape: Shape,
}

/// The kinds of obstacles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The invocation was cancelled, killed or dismissed.
    Cancelled,
    /// It was restarted before.
    Restarted,
    /// Its caller restarts from the beginning, and calls it again.
    CallerRestarts,
    /// A caller or a callee was cancelled, killed or dismissed.
    PartCancelled,
    /// A caller or a callee was restarted by itself.
    PartRestarted,
    /// A handler has done more work after a failure, or without a result.
    WentOn,
    /// A kept step has read something that has changed, or the state of an object. Or a later call of the object has
    /// succeeded.
    ReadState,
    /// A handler begins at its first line in each attempt.
    NoReplay,
    /// The same failure would return.
    RetainedFailure,
    /// A row or a journal is no longer stored.
    Gone,
    /// The invocation or its caller has succeeded, or still runs.
    NotFailed,
    /// The client may not see all of the tree.
    NotPermitted,
    /// The tree exceeds the limits of the planner.
    TooLarge,
    /// The replay could not run.
    NotChecked,
    /// The fixed code does not take the kept steps.
    OtherSteps,
    /// A workflow restarts only in a repair, or from a chosen step.
    Workflow,
}

impl Reason {
    /// Whether a person can accept it.
    pub fn is_doubt(self) -> bool {
        use Reason::{CallerRestarts, Gone, NoReplay, NotPermitted, TooLarge, Workflow};
        !matches!(self, Gone | NotPermitted | NoReplay | TooLarge | CallerRestarts | Workflow)
    }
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

impl From<Obstacle> for NoPlan {
    fn from(obstacle: Obstacle) -> Self {
        Self::Obstacle(obstacle)
    }
}

impl<'a> Terms<'a> {
    /// For the latest deployments, without accepted doubts.
    pub fn new(may_read: MayRead<'a>, schema: Arc<Schema>) -> Self {
        let missing_grant = Box::new(|_: &InvocationInfo| "operator".to_owned());
        Self { may_read, missing_grant, schema, deployment: DeploymentChoice::Latest, accepted: Vec::new() }
    }

    /// An obstacle at `stored`, which it names only if the client may see it.
    pub(super) fn obstacle(&self, reason: Reason, stored: &Stored, text: &str) -> Obstacle {
        let info = &stored.info;
        let (reason, message) = if (self.may_read)(info) {
            (reason, format!("{} ({}) {text}", info.target, info.id))
        } else {
            let grant = (self.missing_grant)(info);
            (Reason::NotPermitted, format!("the token needs the grant '{grant}' for one of its callers or callees"))
        };
        let shape = Shape::default().and_number(reason as u8).and(&handler_of(stored)).and_masked(text);
        Obstacle { reason, message, is_doubt: reason.is_doubt(), restart_from: None, subject: info.id, shape }
    }

    /// Whether a person has accepted the obstacle. A kill ends a whole tree, so `Cancelled` covers its parts.
    pub(super) fn accepts(&self, obstacle: &Obstacle) -> bool {
        let is_covered = obstacle.reason == Reason::PartCancelled && self.accepted.contains(&Reason::Cancelled);
        obstacle.is_doubt && (is_covered || self.accepted.contains(&obstacle.reason))
    }

    /// An obstacle with one of the two reasons, if the invocation was already ended or restarted.
    pub(super) fn unwanted(&self, stored: &Stored, [cancelled, restarted]: [Reason; 2]) -> Option<Obstacle> {
        if let Some(successor) = InvocationId::from_bytes(&stored.row.restarted_as) {
            Some(self.obstacle(restarted, stored, &format!("was restarted before, as {successor}")))
        } else if stored.row.is_restarted {
            Some(self.obstacle(restarted, stored, "was restarted before"))
        } else if stored.row.is_dismissed {
            Some(self.obstacle(cancelled, stored, "was dismissed or cancelled after its failure"))
        } else {
            is_cancelled(stored).then(|| self.obstacle(cancelled, stored, "was cancelled or killed"))
        }
    }

    /// Fails if a restart cannot keep steps, because the handler does not replay in its own or its current revision.
    pub(super) fn check_replay(&self, stored: &Stored) -> Result<(), Obstacle> {
        let target = &stored.info.target;
        let can_replay = |at| self.schema.can_replay(at, &target.service, &target.handler);
        if can_replay(stored.info.deployment) && can_replay(None) { Ok(()) } else { Err(self.no_replay(stored)) }
    }

    pub(super) fn no_replay(&self, stored: &Stored) -> Obstacle {
        let text = "does not replay its journal, so it would do all its work again";
        self.obstacle(Reason::NoReplay, stored, text).with_restart(stored, 0)
    }

    pub(super) fn callee_gone(&self, caller: &Stored, step: &Step) -> Obstacle {
        let text = format!("needs the result of '{}' in step {}, which is no longer stored", step.name, step.index);
        self.obstacle(Reason::Gone, caller, &text).with_restart(caller, step.index)
    }

    pub(super) fn too_large(&self, stored: &Stored) -> Obstacle {
        let text =
            format!("has more than {TREE_MAX} failed callers and callees, or more than {DEPTH_MAX} levels of them");
        self.obstacle(Reason::TooLarge, stored, &text)
    }
}

impl Obstacle {
    pub(super) fn not_permitted(Stored { info, .. }: &Stored, grant: &str) -> Self {
        Self {
            reason: Reason::NotPermitted,
            message: format!("{} ({}) needs the grant '{grant}'", info.target, info.id),
            is_doubt: false,
            restart_from: None,
            subject: info.id,
            shape: Shape::default(),
        }
    }

    pub(super) fn with_restart(self, stored: &Stored, step: u32) -> Self {
        let is_visible = self.reason != Reason::NotPermitted;
        Self { restart_from: is_visible.then_some((stored.info.id, step)), shape: self.shape.and_number(step), ..self }
    }

    /// The same for a restart that the partition would refuse, whatever a person accepts.
    pub(super) fn without_doubt(self) -> Self {
        Self { is_doubt: false, ..self }
    }
}
