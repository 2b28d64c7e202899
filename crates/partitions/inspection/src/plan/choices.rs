//! What a person can do about a tree that a plan leaves out. Start at [`after_repair`].
//!
//! A person on call runs the first command that is printed, so the safest choice comes first:
//!
//! 1. Usually that is to continue, because the payment keys stay and no finished step before the failure repeats.
//! 2. A handler that may have undone its work starts over. It would otherwise deliver what it has refunded.
//! 3. The failure is dismissed if its work is no longer wanted, or if starting over would repeat much of it.

use abide_partition_client::Stored;
use abide_types::{InvocationId, ServiceKind};

use super::obstacle::{Hazard, Obstacle, Reason};
use super::rules::{Plan, Restart};

/// The most finished steps after a failure that advice may repeat. A journal cannot tell a compensation from the rest
/// of a loop that has passed over the failure, so this bounds the harm of mistaking one for the other.
const REPEATED_MAX: u64 = 3;

/// One way to settle a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// Ask for a repair when the obstacle is gone.
    Repair,
    /// Ask for the repair of this callee alone.
    RepairCallee(InvocationId),
    /// Accept the doubts, and repair the tree.
    Continue,
    /// Restart an invocation of the tree from its beginning, with new random values.
    StartOver(InvocationId, ServiceKind),
    /// Restart an invocation of the tree from this step.
    FromStep(InvocationId, u32),
    /// Take the failure out of its incident.
    Dismiss,
}

/// The choices for a tree whose repair has obstacles.
pub(super) fn after_repair(root: InvocationId, plan: &Plan) -> Vec<Choice> {
    let obstacles = &plan.obstacles;
    let has = |reason| obstacles.iter().any(|obstacle| obstacle.reason == reason);
    if !obstacles.iter().all(|obstacle| obstacle.is_doubt) {
        return without_doubt(obstacles);
    }
    // Only the outermost invocation that has compensated starts over. Its callers have not undone their own steps.
    let undone = plan.restarts.values().filter(|restart| {
        let hazard = Some(Hazard::Undone(restart.member.stored.info.id));
        obstacles.iter().any(|obstacle| obstacle.hazard == hazard)
    });
    let undone = undone.max_by_key(|restart| restart.rank);
    let outermost = &undone.unwrap_or(&plan.restarts[&root]).member.stored;
    let forgotten: u64 = plan.restarts.values().flat_map(|restart| restart.forgotten.values()).sum();
    // With these two, an accepted repair would get stuck or fail again.
    let go_on = if has(Reason::OtherSteps) || has(Reason::RetainedFailure) {
        plan.passed_over.map(Choice::RepairCallee).or_else(|| from_step(obstacles))
    } else {
        (forgotten <= REPEATED_MAX).then_some(Choice::Continue)
    };

    let mut choices = Vec::from_iter(go_on);
    // A restart from the first step starts over too.
    if !matches!(go_on, Some(Choice::FromStep(id, 0 | 1)) if id == outermost.info.id) {
        choices.insert(if undone.is_some() { 0 } else { choices.len() }, start_over(outermost));
    }
    let is_unwanted = obstacles.iter().any(|obstacle| obstacle.hazard == Some(Hazard::Unwanted));
    let is_first_safe = !is_unwanted && undone.map_or(go_on.is_some(), |restart| can_start_over(restart, plan));
    choices.insert(if is_first_safe { choices.len() } else { 0 }, Choice::Dismiss);
    if has(Reason::NotChecked) && plan.can_check_later {
        choices.insert(0, Choice::Repair);
    }
    choices
}

/// The choices for an invocation that a restart from the beginning leaves out.
pub(super) fn after_restart(stored: &Stored, obstacle: &Obstacle) -> Vec<Choice> {
    match obstacle.reason {
        Reason::Cancelled | Reason::Restarted => vec![start_over(stored)],
        Reason::PartCancelled | Reason::PartRestarted => vec![Choice::Dismiss, start_over(stored)],
        _ => without_doubt(std::slice::from_ref(obstacle)),
    }
}

/// The choices for obstacles that a person cannot accept.
fn without_doubt(obstacles: &[Obstacle]) -> Vec<Choice> {
    match obstacles[0].reason {
        Reason::CallerRestarts | Reason::NotFailed => Vec::new(),
        Reason::NotFinalized => vec![Choice::Repair],
        Reason::Workflow => vec![Choice::Repair, Choice::Dismiss],
        // Nothing has checked what that restart would repeat.
        _ => [Choice::Dismiss].into_iter().chain(from_step(obstacles)).collect(),
    }
}

fn start_over(Stored { info, .. }: &Stored) -> Choice {
    Choice::StartOver(info.id, info.target.service_kind)
}

/// Only the earliest step of an invocation gets around all its obstacles.
fn from_step(obstacles: &[Obstacle]) -> Option<Choice> {
    let steps = obstacles.iter().filter_map(|obstacle| obstacle.restart_from);
    let (id, step) = steps.reduce(|first, next| if next.0 == first.0 { first.min(next) } else { first })?;
    Some(Choice::FromStep(id, step))
}

/// Whether the steps after the failure look like a whole compensation of this handler's own work.
fn can_start_over(restart: &Restart, plan: &Plan) -> bool {
    let later: u64 = restart.forgotten.values().sum();
    let earlier = restart.member.steps.finished.values().sum::<u64>() - later;
    let repeats_little = later <= REPEATED_MAX && earlier <= later + REPEATED_MAX;
    // A callee without finished steps of its own may have refunded the charge of its caller.
    let mut callers = plan.restarts.values().filter(|other| other.rank > restart.rank);
    let may_have_undone_caller =
        earlier == 0 && later > 0 && callers.any(|caller| !caller.member.steps.finished.is_empty());
    repeats_little && !may_have_undone_caller && !restart.has_live_callee && !restart.member.steps.leaves_update()
}
