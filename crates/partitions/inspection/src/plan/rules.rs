//! Plans how a tree of calls continues from its failed steps. Start at [`plan`], which is a pure function.
//!
//! Each failed invocation keeps its finished steps. A failed run is executed again, and a failed call waits for the
//! restart of its callee. That needs no question if:
//!
//! 1. no handler has reacted to the failure,
//! 2. nothing that a handler has read has changed since, no later call of its object has succeeded, and
//! 3. the fixed code takes the kept steps.
//!
//! Anything else is a *doubt*, on which a person decides. Doubts come from the structure of journals and from stored
//! facts, never from the wording of an error.

use std::collections::BTreeMap;
use std::ops::RangeBounds as _;
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::api::RestartOptions;
use abide_service_protocol::replay::Difference;
use abide_state_machine::is_interruption;
use abide_state_machine::proto::{Continuation, ReopenedStep};
use abide_types::{HandlerKind, InvocationId, ServiceKind};
use bytes::Bytes;

use super::member::{TreeMember, failure, outline_of, repair_id, successor};
use super::newer::NewerCall;
use super::obstacle::{DEPTH_MAX, Obstacle, Reason, TREE_MAX, Terms};
use super::reads::Change;
use super::replay::Replay;
use super::sent::UnconfirmedCall;
use super::shape::Shape;
use super::split::Split;
use super::steps::{Kind, Reaction, Step};

/// The reasons for an invocation that was ended or restarted.
const PART: [Reason; 2] = [Reason::PartCancelled, Reason::PartRestarted];
/// The most different doubts of one reason that a plan names.
const NAMED_MAX: usize = 5;
/// The code with which the call of a workflow fails if its key is in use.
const KEY_IN_USE: u32 = 409;

/// All that is known about a tree.
pub(super) struct Facts {
    pub(super) root: Arc<TreeMember>,
    /// The invocation that has called or sent the root, then its caller, and so on. None of them is restarted.
    pub(super) callers: Vec<Arc<TreeMember>>,
    /// The callees that have not returned a value, or their last restarts, by the ids in their callers' journals.
    pub(super) callees: BTreeMap<InvocationId, Arc<TreeMember>>,
    pub(super) checks: BTreeMap<InvocationId, Checks>,
    /// By the member or the caller that has reacted with them.
    pub(super) unconfirmed: BTreeMap<InvocationId, Vec<UnconfirmedCall>>,
}

/// How a failed invocation compares with the present.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) changes: Vec<Change>,
    /// An exclusive call of the same object that has succeeded since.
    pub(super) newer_call: Option<NewerCall>,
    /// Whether such a call can have expired.
    pub(super) outlasts_newer_calls: bool,
    pub(super) replay: Replay,
    /// The first command that the handler does not repeat with the ID of a restart.
    pub(super) under_new_id: Option<Difference>,
    /// Whether the handler takes the steps that follow a failure also without it.
    pub(super) ignores_failures: bool,
}

/// The repair of a tree. It may be carried out only if it has no obstacles.
#[derive(Default)]
pub(super) struct Plan {
    /// By the ids of their originals.
    pub(super) restarts: BTreeMap<InvocationId, Restart>,
    pub(super) obstacles: Vec<Obstacle>,
    /// The doubts that apply, and that a person has accepted.
    pub(super) accepted: Vec<Reason>,
    /// Whether a replay that could not run may succeed later.
    pub(super) can_check_later: bool,
    /// A failed callee that a loop has passed over. It needs a repair of its own.
    pub(super) passed_over: Option<InvocationId>,
    /// The same for trees that need the same decision. It does not depend on the accepted doubts.
    pub(super) shape: Shape,
    /// The members that may have undone their work, each with the entry at which that would have begun.
    pub(super) went_on: BTreeMap<InvocationId, u32>,
    /// The first caller outside of the tree that may no longer want its work.
    pub(super) doubtful_caller: Option<Arc<TreeMember>>,
}

/// The restart of one invocation.
#[derive(Clone)]
pub(super) struct Restart {
    pub(super) member: Arc<TreeMember>,
    pub(super) options: RestartOptions,
    /// The originals of the restarts to which this one attaches.
    pub(super) callees: Vec<InvocationId>,
    /// The time of its failure, and its height in the tree. Always above that of its callees.
    pub(super) rank: (u64, usize),
    /// The names of the failed and unfinished steps that run again.
    pub(super) retried: Vec<String>,
    /// The finished steps from this entry on are forgotten, and can run again.
    pub(super) forgets_from: Split,
    /// The failed steps that are not retried, because the restart keeps the reactions to them.
    pub(super) kept_failures: Vec<String>,
    /// The failed callees that a repair does not restart, each with the position of its call.
    pub(super) passed_over: Vec<(u32, Arc<TreeMember>)>,
    /// The failed or open calls whose callees still run or have succeeded, for example as a restart.
    pub(super) live_callees: Vec<LiveCallee>,
    /// The shape of the tree that begins here.
    pub(super) shape: Shape,
}

/// A callee whose result its caller's journal lacks, and that a repair does not restart.
#[derive(Clone)]
pub(super) struct LiveCallee {
    /// The position and the name of the call.
    pub(super) index: u32,
    pub(super) name: String,
    /// False while it runs.
    pub(super) has_succeeded: bool,
}

/// The part of a journal that a restart keeps.
struct Kept<'a> {
    last_entry: u32,
    /// The failures before this entry stay, because the handler has dealt with them.
    failures_before: u32,
    forgotten: Option<&'a Reaction>,
    /// Whether the failure that has ended the handler is among those that stay.
    fails_again: bool,
}

impl Restart {
    /// Notes a callee that is not restarted together with this invocation.
    fn note_callee(&mut self, step: &Step, callee: &Arc<TreeMember>) {
        if failure(&callee.stored).is_some() {
            self.shape = self.shape.and_shape(callee.shape());
            self.passed_over.push((step.index, Arc::clone(callee)));
        } else {
            // The steps of a callee that runs would change the shape all the time.
            self.shape = self.shape.and_shape(outline_of(&callee.stored));
            let has_succeeded = callee.stored.info.outcome.is_some();
            self.live_callees.push(LiveCallee { index: step.index, name: step.name.clone(), has_succeeded });
        }
    }

    /// A restart that depends on no other one.
    pub(super) fn alone(member: &Arc<TreeMember>, options: RestartOptions) -> Self {
        Self {
            member: Arc::clone(member),
            options,
            callees: Vec::new(),
            rank: (member.stored.row.completed_at, 0),
            retried: Vec::new(),
            forgets_from: Split::End,
            kept_failures: Vec::new(),
            passed_over: Vec::new(),
            live_callees: Vec::new(),
            shape: member.shape(),
        }
    }
}

impl Facts {
    pub(super) fn members(&self) -> impl Iterator<Item = &Arc<TreeMember>> {
        [&self.root].into_iter().chain(self.callees.values())
    }

    pub(super) fn unconfirmed_of(&self, sender: &TreeMember) -> &[UnconfirmedCall] {
        self.unconfirmed.get(&sender.stored.info.id).map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.members().filter(|member| failure(&member.stored).is_some()).count() > TREE_MAX
    }
}

/// Plans the repair of a tree.
pub(super) fn plan(facts: &Facts, terms: &Terms<'_>) -> Plan {
    let mut planning = Planning { facts, terms, plan: Plan::default(), doubts: BTreeMap::new() };
    let Err(obstacle) = planning.add_tree() else {
        return planning.plan;
    };
    let subject = facts.members().find(|member| member.stored.info.id == obstacle.subject);
    let shape =
        [&facts.root].into_iter().chain(subject).fold(obstacle.shape, |all, member| all.and_shape(member.shape()));
    Plan { obstacles: vec![obstacle.without_doubt()], shape, ..Plan::default() }
}

/// Fails if no repair can restart the invocation, whatever a person accepts.
pub(super) fn can_restart(member: &TreeMember, terms: &Terms<'_>) -> Result<(), Obstacle> {
    let stored = &member.stored;
    let (reason, text) = if !(terms.may_read)(&stored.info) {
        (Reason::NotPermitted, "")
    } else if failure(stored).is_none() {
        (Reason::NotFailed, "has succeeded or still runs")
    } else if stored.row.is_restarted {
        (Reason::PartRestarted, "was restarted before, and that restart cannot be found")
    } else if !member.has_journal {
        (Reason::Gone, "no longer has its journal")
    } else {
        return terms.check_replay(stored);
    };
    Err(terms.obstacle(reason, stored, text))
}

struct Planning<'a> {
    facts: &'a Facts,
    terms: &'a Terms<'a>,
    plan: Plan,
    /// The hash of all doubts about each invocation, also of those that are accepted or not named.
    doubts: BTreeMap<InvocationId, Shape>,
}

impl<'a> Planning<'a> {
    fn add_tree(&mut self) -> Result<(), Obstacle> {
        let facts = self.facts;
        let mut callee = &facts.root.stored;
        if facts.is_too_large() {
            return Err(self.terms.too_large(callee));
        }
        if facts.callers.is_empty() && callee.info.invoked_by.is_some() && !callee.row.is_sent {
            let gone = self.terms.obstacle(Reason::Gone, callee, "has a caller that is no longer stored");
            return Err(gone.with_restart(callee, facts.root.steps.first_unfinished()));
        }
        let mut shape = Shape::default();
        for caller in &facts.callers {
            if let Some(doubt) = self.doubt_of_caller(caller, callee) {
                // The charge and the refund of one caller can be calls of the same handler.
                let is_compensation = compensates_for(caller, callee);
                shape = shape.and_shape(doubt.shape).and_shape(caller.shape()).and_number(is_compensation);
                shape = facts.unconfirmed_of(caller).iter().fold(shape, |shape, call| shape.and(&call.fact()));
                self.plan.doubtful_caller.get_or_insert_with(|| Arc::clone(caller));
                self.raise(doubt);
            }
            callee = &caller.stored;
        }
        self.add(&facts.root, Bytes::new(), 0)?;
        self.plan.shape = shape.and_shape(self.plan.restarts[&facts.root.stored.info.id].shape);
        Ok(())
    }

    /// Adds the restart of a failed invocation after those of its callees.
    fn add(&mut self, member: &Arc<TreeMember>, caller: Bytes, depth: usize) -> Result<(), Obstacle> {
        let TreeMember { stored, steps, .. } = &**member;
        if self.plan.restarts.contains_key(&stored.info.id) {
            return Ok(());
        }
        if depth > DEPTH_MAX {
            return Err(self.terms.too_large(stored));
        }
        can_restart(member, self.terms)?;
        let checks = &self.facts.checks[&stored.info.id];
        let kept = kept_part(member, checks);
        self.find_reactions(member, &kept);
        for call in self.facts.unconfirmed_of(member) {
            self.doubt(Reason::WentOn, member, &call.fact());
        }
        self.find_changes(member, checks);
        self.judge_replay(member, checks, &kept)?;

        let from = kept.last_entry;
        let options =
            RestartOptions { from, new_id: Some(repair_id(stored)), ..RestartOptions::on(self.terms.deployment) };
        let mut restart = Restart {
            forgets_from: kept.forgotten.map_or(Split::End, |reaction| Split::At(reaction.index)),
            ..Restart::alone(member, options)
        };
        for step in steps.unfinished.values().filter(|step| !kept.retries(step)) {
            self.leave(step, &mut restart);
        }
        let mut reopened = Vec::new();
        for (completion, step) in steps.unfinished.iter().filter(|(_, step)| kept.retries(step)) {
            let callee = self.retry(member, step, &mut restart, depth)?;
            if step.index <= from {
                reopened.push(ReopenedStep {
                    completion: *completion,
                    callee: callee.map(Bytes::from).unwrap_or_default(),
                });
            }
        }
        let continuation = Continuation {
            incarnation: stored.row.incarnation,
            reopened,
            is_repair: true,
            caller,
            accepts_dismissal: stored.row.is_dismissed,
        };
        restart.shape = restart.shape.and_shape(self.doubts.get(&stored.info.id).copied().unwrap_or_default());
        restart.options.continuation = Some(Box::new(continuation));
        self.plan.restarts.insert(stored.info.id, restart);
        Ok(())
    }

    /// Plans how an unfinished step gets a new result. Returns the invocation that provides it, if any.
    fn retry(
        &mut self,
        member: &TreeMember,
        step: &Step,
        restart: &mut Restart,
        depth: usize,
    ) -> Result<Option<InvocationId>, Obstacle> {
        let callee = match step.kind {
            Kind::Call(id) => Some(self.callee(id).ok_or_else(|| self.terms.callee_gone(&member.stored, step))?),
            Kind::Run | Kind::Sleep | Kind::Other => None,
        };
        self.judge_step(member, step, callee.map(|callee| &callee.stored));
        if step.kind == Kind::Run {
            restart.retried.push(step.name.clone());
        }
        let Some(callee) = callee else {
            return Ok(None);
        };
        let Stored { info, row, .. } = &callee.stored;
        // The repair of a failed compensation must not revive the calls that were cancelled with their caller.
        let stays_cancelled = |failure| member.stored.row.cancelled && row.cancelled && is_interruption(row, failure);
        if failure(&callee.stored).is_none_or(stays_cancelled) {
            restart.note_callee(step, callee);
            return Ok(Some(info.id));
        }
        self.add(callee, successor(&member.stored).into(), depth + 1)?;
        let (failed_at, height) = self.plan.restarts[&info.id].rank;
        restart.rank = restart.rank.max((failed_at, height + 1));
        restart.shape = restart.shape.and_shape(self.plan.restarts[&info.id].shape);
        restart.callees.push(info.id);
        Ok(Some(successor(&callee.stored)))
    }

    /// Notes an unfinished step that gets no new result. Starting over would still repeat its callee.
    fn leave(&self, step: &Step, restart: &mut Restart) {
        if restart.forgets_from.earlier().contains(&step.index) {
            restart.kept_failures.push(step.name.clone());
        }
        if let Kind::Call(id) = step.kind
            && let Some(callee) = self.callee(id).filter(|callee| (self.terms.may_read)(&callee.stored.info))
        {
            restart.note_callee(step, callee);
        }
    }

    fn callee(&self, id: InvocationId) -> Option<&'a Arc<TreeMember>> {
        self.facts.callees.get(&id)
    }

    /// Rule 1 for a caller outside of the tree, which may no longer want the work of `callee`.
    fn doubt_of_caller(&self, caller: &TreeMember, callee: &Stored) -> Option<Obstacle> {
        let TreeMember { stored, steps, .. } = caller;
        if let Some(unwanted) = self.terms.unwanted(stored, PART) {
            return Some(unwanted);
        }
        if let Some(reaction) = &steps.reaction {
            return Some(self.terms.obstacle(Reason::WentOn, stored, &describe(reaction)));
        }
        let called_at = caller.called_at(callee);
        let (reason, text) = if callee.info.id == self.facts.root.stored.info.id && caller.awaits(callee) {
            (Reason::NotFailed, "has succeeded or still runs, and would not get the new result")
        } else if caller.has_journal && called_at.is_none() && callee.row.restarted_from.is_empty() {
            (Reason::PartRestarted, "has started again without this call")
        } else if caller.has_failed_itself() && called_at != Some(steps.last_command) {
            (Reason::WentOn, "has failed in its own code after this call, and may have compensated; repair it first")
        } else if called_at.unwrap_or(0) < steps.last_wake {
            (Reason::WentOn, "has continued when a sleep ended after this call, and may have stopped waiting for it")
        } else {
            return None;
        };
        Some(self.terms.obstacle(reason, stored, text))
    }

    /// Rule 1 for an invocation in the tree.
    fn find_reactions(&mut self, member: &TreeMember, kept: &Kept<'_>) {
        let steps = &member.steps;
        if let Some(unwanted) = self.terms.unwanted(&member.stored, PART) {
            self.raise(unwanted);
        }
        if let Some(reaction) = &steps.reaction {
            if kept.fails_again {
                self.doubt_of_loop(member, &reaction.cause);
                return;
            }
            let fate = match kept.forgotten {
                Some(_) => "forgets that work, which runs again if the handler comes to it",
                None => "keeps that work",
            };
            let text = format!("{}; an accepted repair {fate}", describe(reaction));
            self.went_on(member, &text, reaction.index);
        } else if steps.has_late_timer {
            let text = "has a sleep that ended after the failure, and could time out during the repair";
            self.doubt(Reason::WentOn, member, text);
        } else if steps.ends_unnamed && member.has_failed_itself() {
            let text = "has failed in its own code after a step without a name, which may have compensated";
            self.went_on(member, text, steps.last_command);
        }
        if steps.has_rejected_signal {
            let retried = steps.unfinished.values().find(|step| kept.retries(step));
            let step = retried.map_or(steps.last_command, |step| step.index);
            let text = "would get the rejection of an awakeable or a signal again";
            self.doubt_at(Reason::RetainedFailure, member, step, text);
        }
    }

    /// Rule 1 for an unfinished step, and whether it can get another result at all.
    fn judge_step(&mut self, member: &TreeMember, step: &Step, callee: Option<&Stored>) {
        let name = &step.name;
        let steps = &member.steps;
        let is_retained = step.failure.is_some_and(|failed| match callee {
            Some(callee) => !is_failure_of(callee, failed.code, &member.stored),
            None => step.kind == Kind::Other,
        });
        // Without an output, the only open run is the step whose attempts were used up.
        let is_open_run = step.kind == Kind::Run && step.failure.is_none();
        let runs_again = step.has_effect() && callee.is_none_or(|callee| failure(callee).is_some());
        let is_abandoned = steps.reaction.is_none() && steps.may_have_given_up(step);
        if is_retained {
            let text = format!("would get the failure of '{name}' again");
            self.doubt_at(Reason::RetainedFailure, member, step.index, &text);
        } else if is_open_run && (steps.output.is_some() || member.open_runs() > 1) {
            let text = format!("has ended while '{name}' was running, which may have had its effect");
            self.went_on(member, &text, step.index + 1);
        } else if runs_again && is_abandoned {
            self.went_on(member, &format!("may have continued without the result of '{name}'"), step.index + 1);
        }
    }

    /// Rule 2. Another call can write to an object between the plan and the restart, so each read of one is a doubt.
    fn find_changes(&mut self, member: &TreeMember, checks: &Checks) {
        let Checks { changes, newer_call, .. } = checks;
        let is_object = member.stored.info.target.service_kind == ServiceKind::VirtualObject;
        if let Some(NewerCall { info, has_effect }) = newer_call {
            let is_visible = (self.terms.may_read)(info);
            let call = if is_visible { format!("{} ({})", info.target, info.id) } else { "another call".to_owned() };
            let effect = if *has_effect { "and could override it" } else { "but has only read" };
            let text = format!("would run after {call}, which has succeeded since, {effect}");
            // The text has the key of the object, which is not part of a shape.
            let shape = member.shape().and(&info.target.handler).and(effect);
            self.raise(Obstacle { shape, ..self.terms.obstacle(Reason::ReadState, &member.stored, &text) });
        } else if checks.outlasts_newer_calls {
            let text =
                "is older than the retained calls of its object, and could override one that has succeeded since";
            self.doubt(Reason::ReadState, member, text);
        } else if is_object && member.steps.has_read_state && changes.is_empty() {
            let text = "has read the state of its object; the values are unchanged, but it would overwrite what another \
                call or repair of this key writes first";
            self.doubt(Reason::ReadState, member, text);
        }
        for Change { step, what } in changes {
            let text =
                format!("has read {what} in step {step}, which differs now; it would continue with the old value");
            self.doubt(Reason::ReadState, member, &text);
        }
    }

    /// Rule 3.
    fn judge_replay(&mut self, member: &TreeMember, checks: &Checks, kept: &Kept<'_>) -> Result<(), Obstacle> {
        match &checks.replay {
            Replay::Escaped => return Err(self.terms.no_replay(&member.stored)),
            Replay::Impossible(reason) => {
                self.plan.can_check_later = true;
                self.doubt(Reason::NotChecked, member, &format!("could not be replayed: {reason}"));
            }
            Replay::Untested if member.has_failed_itself() => {
                let text = "has failed in its own code, and replays are not tested with its SDK";
                self.doubt(Reason::NotChecked, member, text);
            }
            Replay::Differs(difference) if difference.step <= kept.last_entry => {
                let text = format!("has taken a step that the fixed code does not: {difference}");
                self.doubt_at(Reason::OtherSteps, member, difference.step, &text);
            }
            _ if let Some(Difference { step, .. }) = checks.under_new_id
                && step <= kept.last_entry =>
            {
                let text =
                    format!("has used its own ID or idempotency key in step {step}, which a restart does not keep");
                self.doubt_at(Reason::OtherSteps, member, step, &text);
            }
            Replay::Same if member.has_failed_itself() => {
                let text = "has no failed step, and fails in the same way when the code replays its steps; fix the code, or \
                    repeat the step whose result is wrong with `--from`, as `abide invocations show` names it";
                let step = member.steps.first_unfinished();
                if step > member.steps.last_effect {
                    self.doubt_at(Reason::RetainedFailure, member, step, text);
                } else {
                    self.doubt(Reason::RetainedFailure, member, text);
                }
            }
            Replay::Skipped | Replay::Untested | Replay::Differs(_) | Replay::Same => {}
        }
        Ok(())
    }

    fn doubt(&mut self, reason: Reason, member: &TreeMember, text: &str) {
        self.raise(self.terms.obstacle(reason, &member.stored, text));
    }

    /// Raises a doubt that only a restart from `step` gets around.
    fn doubt_at(&mut self, reason: Reason, member: &TreeMember, step: u32, text: &str) {
        self.raise(self.terms.obstacle(reason, &member.stored, text).with_restart(&member.stored, step));
    }

    /// Raises the doubt that the steps from the entry `from` on may have undone the earlier ones.
    fn went_on(&mut self, member: &TreeMember, text: &str, from: u32) {
        let TreeMember { stored, steps, .. } = member;
        let has_tried = steps.unfinished.values().any(|step| from <= step.index && step.has_effect());
        // A cancelled handler replays its cancellation, and so only finishes its compensation.
        if (from <= steps.last_effect || has_tried) && !stored.row.cancelled {
            self.plan.went_on.entry(stored.info.id).or_insert(from);
        }
        self.doubt(Reason::WentOn, member, text);
    }

    /// A handler that has passed over a failure cannot get another result for it. Its callee can continue alone.
    fn doubt_of_loop(&mut self, member: &TreeMember, cause: &str) {
        let text = format!(
            "has continued with more steps like '{cause}', so its failure stays; finish that work alone, and dismiss this"
        );
        self.doubt(Reason::RetainedFailure, member, &text);
        let mut callees = member.steps.unfinished.values().filter_map(|step| match step.kind {
            Kind::Call(id) => self.callee(id),
            _ => None,
        });
        let open = callees.find(|callee| {
            let stored = &callee.stored;
            member.has_passed_over(stored) && can_restart(callee, self.terms).is_ok() && !stored.row.is_dismissed
        });
        self.plan.passed_over = self.plan.passed_over.or(open.map(|callee| callee.stored.info.id));
    }

    fn raise(&mut self, doubt: Obstacle) {
        let Plan { obstacles, accepted, .. } = &mut self.plan;
        let all = self.doubts.entry(doubt.subject).or_default();
        *all = all.and_shape(doubt.shape);
        let is_new = obstacles.iter().all(|named| named.shape != doubt.shape);
        if self.terms.accepts(&doubt) {
            if !accepted.contains(&doubt.reason) {
                accepted.push(doubt.reason);
            }
        } else if is_new && obstacles.iter().filter(|named| named.reason == doubt.reason).count() < NAMED_MAX {
            obstacles.push(doubt);
        }
    }
}

/// A restart keeps all finished steps, with one exception that a person has to accept. A handler that has only passed
/// a failure on, for example after an alert, can continue only if it forgets that reaction.
fn kept_part<'a>(member: &'a TreeMember, checks: &Checks) -> Kept<'a> {
    let steps = &member.steps;
    let all = Kept { last_entry: steps.last_copied(), failures_before: 0, forgotten: None, fails_again: false };
    let Some(reaction) = steps.reaction.as_ref().filter(|_| !checks.ignores_failures) else {
        return all;
    };
    let has_failed_again = steps.unfinished.values().any(|step| reaction.index <= step.index && step.failure.is_some());
    let is_fixed_later = matches!(&checks.replay, Replay::Differs(difference) if all.last_entry < difference.step);
    let with_reaction =
        Kept { last_entry: all.last_entry.max(reaction.index - 1), failures_before: reaction.index, ..all };
    if has_failed_again || is_fixed_later || steps.output.is_none() {
        with_reaction
    } else if reaction.repeats_cause() {
        // The rest of a loop is ordinary work, which would run twice.
        Kept { fails_again: true, ..with_reaction }
    } else {
        Kept { last_entry: reaction.index - 1, failures_before: reaction.previous, forgotten: Some(reaction), ..all }
    }
}

impl Kept<'_> {
    /// Whether an unfinished step gets a new result.
    fn retries(&self, step: &Step) -> bool {
        let is_forgotten = self.forgotten.is_some_and(|reaction| reaction.index <= step.index);
        !is_forgotten && step.failure.is_none_or(|failure| self.failures_before < failure.index)
    }
}

/// Whether a caller has made this call after its cancellation or after a failure, as it would for a refund.
fn compensates_for(caller: &TreeMember, callee: &Stored) -> bool {
    let follows = |reaction: &Reaction| caller.called_at(callee) >= Some(reaction.index);
    !callee.row.compensating_caller.is_empty() || caller.steps.reaction.as_ref().is_some_and(follows)
}

/// Whether a call has failed because its callee has, and not because the key of a workflow was in use.
fn is_failure_of(callee: &Stored, code: u32, caller: &Stored) -> bool {
    let is_caller = |id: InvocationId| {
        id == successor(caller) || id == caller.info.id || id.to_bytes() == caller.row.restarted_from[..]
    };
    let is_foreign_run =
        callee.info.target.handler_kind == HandlerKind::Workflow && !callee.info.invoked_by.is_some_and(is_caller);
    let has_failed = !callee.row.restarted_from.is_empty() || failure(callee).is_some();
    has_failed && !(is_foreign_run && code == KEY_IN_USE)
}

fn describe(Reaction { cause, names, length, .. }: &Reaction) -> String {
    let more = match length - names.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("did more work after the failure of '{cause}', and may have compensated: '{}'{more}", names.join("', '"))
}
