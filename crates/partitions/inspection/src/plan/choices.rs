//! What a person can do about a tree that a plan leaves out. Start at [`after_repair`].
//!
//! A journal cannot tell a refund from an alert, so the order of the choices is fixed and recommends none of them:
//! continue, start over, dismiss.

use std::collections::BTreeSet;

use abide_types::InvocationId;

use super::obstacle::{Obstacle, Reason};
use super::rules::{Plan, Restart};

/// The most ways to start one tree over that are offered. The others follow when these are settled.
const BEGINNINGS_MAX: usize = 5;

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
    StartOver(InvocationId),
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
    let mut choices = Vec::from_iter((has(Reason::NotChecked) && plan.can_check_later).then_some(Choice::Repair));
    // With these two, an accepted repair would get stuck or fail again.
    if has(Reason::OtherSteps) || has(Reason::RetainedFailure) {
        choices.extend(plan.passed_over.map(Choice::RepairCallee).or_else(|| from_step(obstacles)));
    } else {
        choices.push(Choice::Continue);
    }
    for alike in beginnings(root, plan) {
        let first = alike[0].member.stored.info.id;
        // A restart from the first step is the same.
        choices.retain(|choice| !matches!(choice, Choice::FromStep(id, 0 | 1) if *id == first));
        choices.push(Choice::StartOver(first));
    }
    choices.push(Choice::Dismiss);
    choices
}

/// The choices for obstacles that a person cannot accept.
fn without_doubt(obstacles: &[Obstacle]) -> Vec<Choice> {
    match obstacles[0].reason {
        Reason::NotFailed => Vec::new(),
        _ => from_step(obstacles).into_iter().chain([Choice::Dismiss]).collect(),
    }
}

/// Only the earliest step of an invocation gets around all its obstacles.
pub(super) fn from_step(obstacles: &[Obstacle]) -> Option<Choice> {
    let steps = obstacles.iter().filter_map(|obstacle| obstacle.restart_from);
    let (id, step) = steps.reduce(|first, next| if next.0 == first.0 { first.min(next) } else { first })?;
    Some(Choice::FromStep(id, step))
}

/// The members at which a tree can start over. Those with the same shape start over together, as in a fan-out.
///
/// The outermost member that went on comes first. The others that went on follow, because a callee can have refunded
/// where its caller has only alerted. Then come the callers with finished steps, which a callee can have undone too.
pub(super) fn beginnings(root: InvocationId, plan: &Plan) -> Vec<Vec<&Restart>> {
    let went_on = |restart: &&Restart| plan.went_on.contains_key(&restart.member.stored.info.id);
    let (mut members, others): (Vec<_>, Vec<_>) = subtree(root, plan).into_iter().partition(went_on);
    if members.is_empty() {
        return vec![vec![&plan.restarts[&root]]];
    }
    members.extend(others.into_iter().filter(|restart| {
        let has_finished_steps = !restart.member.steps.finished.all(..).is_empty();
        has_finished_steps && subtree(restart.member.stored.info.id, plan).iter().any(went_on)
    }));
    let mut groups = Vec::<Vec<&Restart>>::new();
    for restart in members {
        let has_room = groups.len() < BEGINNINGS_MAX;
        match groups.iter_mut().find(|alike| alike[0].shape == restart.shape) {
            Some(alike) => alike.push(restart),
            None if has_room => groups.push(vec![restart]),
            None => {}
        }
    }
    groups
}

/// A failed member and its failed callees at all levels. Callers come before their callees.
pub(super) fn subtree(top: InvocationId, plan: &Plan) -> Vec<&Restart> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut open = vec![top];
    while let Some(id) = open.pop() {
        if let Some(restart) = plan.restarts.get(&id).filter(|_| seen.insert(id)) {
            open.extend(restart.callees.iter().rev());
            found.push(restart);
        }
    }
    found
}
