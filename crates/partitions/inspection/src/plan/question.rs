//! The one question for all trees with the same shape, and what each answer would do. Start at [`ask`].
//!
//! For example: "'charge' finished, 'print' failed, and then 'mark as failed' ran. Has that undone 'charge'?"

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use abide_partition_client::Stored;
use abide_schema::Schema;
use abide_types::{HandlerKind, InvocationId};

use super::choices::{Choice, beginnings, subtree};
use super::finished::{StepCount, merged};
use super::member::{TreeMember, handler_of};
use super::obstacle::{Obstacle, Reason, Terms};
use super::rules::{Facts, LiveCallee, Plan, Restart};
use super::sent::Fate;
use super::shape::Shape;
use super::split::{Entries, Split};
use super::steps::{Kind, Step};

/// What a person has to decide for the trees of one shape. Names and facts are those of the first tree.
#[derive(Debug)]
pub struct Question {
    /// What the trees have in common.
    pub shape: Shape,
    /// The outermost invocation of the first tree.
    pub example: InvocationId,
    /// Its handler.
    pub handler: String,
    /// One invocation of each tree, with its rank.
    pub trees: BTreeMap<InvocationId, u64>,
    /// What the handlers that went on have done.
    pub stories: Vec<Story>,
    /// The obstacles that the stories do not tell.
    pub facts: Vec<String>,
    /// The steps that may have been undone. If there are none, the question is whether the work is still wanted.
    pub undone: Vec<StepCount>,
    /// If the trees can only start over, and no handler went on: the finished steps that would run a second time.
    pub repeated: Vec<StepCount>,
    /// The failed and unfinished steps that would run again if the trees continued.
    pub retried: Vec<StepCount>,
    /// The obstacles of the first tree.
    pub obstacles: Vec<Obstacle>,
    /// In the order of the choices.
    pub answers: Vec<Answer>,
}

/// The steps of one handler before and after the point at which it went on.
#[derive(Debug)]
pub struct Story {
    /// `Service/handler`.
    pub handler: String,
    /// The steps before that point.
    pub before: Outcomes,
    /// The steps after it.
    pub after: Outcomes,
}

/// Steps by their outcomes.
#[derive(Debug)]
pub struct Outcomes {
    /// Those that have had their effect.
    pub finished: Vec<StepCount>,
    /// Those that have failed.
    pub failed: Vec<StepCount>,
    /// Those without a result.
    pub open: Vec<StepCount>,
    /// The one-way calls whose results are no longer stored.
    pub expired: Vec<StepCount>,
}

/// A choice with its effects on one tree.
#[derive(Debug)]
pub struct Answer {
    /// The choice for the first tree.
    pub choice: Choice,
    /// The handler that starts over or restarts from a step, if it is a callee. Its callers then continue.
    pub callee: Option<String>,
    /// For starting over: the steps that have to be undone.
    pub undone: Vec<StepCount>,
    /// If the same callee can start over in several ways: the steps that this one has run after its failure.
    pub reaction: Vec<StepCount>,
    /// The finished steps that count as done.
    pub kept: Vec<StepCount>,
    /// The finished steps that run again.
    pub repeated: Vec<StepCount>,
    /// For a restart: the runs that have failed or have no result, and run again. They may have taken effect.
    pub attempted: Vec<StepCount>,
    /// For continuing: the steps that stay failed, so that the handler only finishes its reaction to them.
    pub kept_failures: Vec<StepCount>,
    /// The repeated calls that have an idempotency key or start a workflow. With the same key, they do not run again.
    pub keyed_calls: Vec<StepCount>,
    /// Whether a restarted handler has written state, which stays.
    pub keeps_state: bool,
}

/// The question for a tree with obstacles. `matched` is its invocation that the client has selected.
pub(super) fn ask(facts: &Facts, plan: &Plan, choices: &[Choice], matched: &Stored, terms: &Terms<'_>) -> Question {
    let root = &facts.root.stored;
    let shown = if (terms.may_read)(&root.info) { root } else { matched };
    let has_only_doubts = plan.obstacles.iter().all(|obstacle| obstacle.is_doubt);
    let alike = if has_only_doubts { beginnings(root.info.id, plan) } else { Vec::new() };
    let mut stories = Vec::new();
    if let Some(caller) = plan.doubtful_caller.as_ref().filter(|_| has_only_doubts) {
        stories.extend(story_of_caller(facts, caller));
    }
    let answers: Vec<_> = choices.iter().map(|choice| answer(*choice, facts, plan, &alike, &terms.schema)).collect();
    let can_keep_steps = choices.iter().any(|choice| matches!(choice, Choice::Continue | Choice::FromStep(..)));
    let repeated = answers.iter().flat_map(|answer| answer.repeated.clone());
    let repeated = Vec::from_iter(repeated.filter(|_| plan.went_on.is_empty() && !can_keep_steps));
    if !plan.went_on.is_empty() || !repeated.is_empty() {
        for Restart { member, .. } in alike.iter().map(|alike| alike[0]) {
            // A member that has not gone on is told for its finished steps.
            stories.push(story(facts, member, reaction_of(member, plan)));
        }
    }
    let all = subtree(root.info.id, plan);
    Question {
        shape: plan.shape,
        example: shown.info.id,
        handler: handler_of(shown),
        trees: BTreeMap::new(),
        stories,
        facts: untold(plan, &alike).into_iter().chain(about_live_callees(&all)).collect(),
        undone: if has_only_doubts { undone(facts, &all, plan) } else { Vec::new() },
        repeated,
        retried: once_each(all.iter().flat_map(|restart| &restart.retried)),
        obstacles: plan.obstacles.clone(),
        answers,
    }
}

/// The messages of the obstacles, except those about a reaction that a story tells. That is the first `went-on` of its
/// member.
fn untold(plan: &Plan, told: &[Vec<&Restart>]) -> Vec<String> {
    let with_reactions = told.iter().flatten().filter(|restart| restart.member.steps.reaction.is_some());
    let ids = with_reactions.map(|restart| restart.member.stored.info.id);
    let mut ids: Vec<_> = ids.filter(|id| plan.went_on.contains_key(id)).collect();
    let mut facts = Vec::new();
    for obstacle in &plan.obstacles {
        match ids.iter().position(|id| *id == obstacle.subject && obstacle.reason == Reason::WentOn) {
            Some(position) => drop(ids.swap_remove(position)),
            None => facts.push(obstacle.message.clone()),
        }
    }
    facts
}

fn about_live_callees(members: &[&Restart]) -> BTreeSet<String> {
    let live = members.iter().flat_map(|restart| &restart.live_callees);
    let sentence = |callee: &LiveCallee| {
        let state = if callee.has_succeeded {
            "has succeeded since"
        } else {
            "has not ended, and starting over would make it again"
        };
        format!("the call of '{}' {state}", callee.name)
    };
    live.map(sentence).collect()
}

/// Where a member has begun the steps that may have undone its earlier ones.
fn reaction_of(member: &TreeMember, plan: &Plan) -> Split {
    plan.went_on.get(&member.stored.info.id).map_or(Split::End, |index| Split::At(*index))
}

fn story(facts: &Facts, member: &TreeMember, reaction: Split) -> Story {
    Story {
        handler: handler_of(&member.stored),
        before: outcomes(facts, member, reaction.earlier()),
        after: outcomes(facts, member, reaction.later()),
    }
}

/// The steps in a part of a journal. A one-way call counts with its own outcome, if it is part of a reaction.
fn outcomes(facts: &Facts, member: &TreeMember, part: Entries) -> Outcomes {
    let steps = &member.steps;
    let sent = facts.unconfirmed_of(member).iter().filter(|call| call.fate != Fate::CancelledTooLate);
    let sent = Vec::from_iter(sent.filter(|call| part.contains(&call.index)));
    let sent_with = |fate: Fate| sent.iter().filter(move |call| call.fate == fate).map(|call| &call.name);
    let unfinished = || steps.unfinished.values().filter(|step| part.contains(&step.index));
    let failed = unfinished().filter(|step| step.failure.is_some());
    let open = unfinished().filter(|step| step.failure.is_none() && step.has_effect());
    let is_finished = |index: &u32| part.contains(index) && sent.iter().all(|call| call.index != *index);
    Outcomes {
        finished: steps.finished.matching(is_finished),
        failed: once_each(failed.map(|step| &step.name).chain(sent_with(Fate::Failed))),
        open: once_each(open.map(|step| &step.name).chain(sent_with(Fate::Unfinished))),
        expired: once_each(sent_with(Fate::Expired)),
    }
}

/// `None` if the caller has neither reacted to a failure nor left a step without a result.
fn story_of_caller(facts: &Facts, caller: &TreeMember) -> Option<Story> {
    let steps = &caller.steps;
    let after_open_step = || steps.unfinished.values().find(|step| step.has_effect()).map(|step| step.index + 1);
    let from = steps.reaction.as_ref().map(|reaction| reaction.index).or_else(after_open_step)?;
    Some(story(facts, caller, Split::At(from)))
}

/// The steps of these members that came before a handler went on. Without any, the failed steps, which may have taken
/// effect. Empty if none of the members went on.
fn undone(facts: &Facts, members: &[&Restart], plan: &Plan) -> Vec<StepCount> {
    let reaction = |restart: &Restart| reaction_of(&restart.member, plan);
    if members.iter().all(|restart| reaction(restart) == Split::End) {
        return Vec::new();
    }
    let before = members.iter().map(|restart| outcomes(facts, &restart.member, reaction(restart).earlier()));
    let before = Vec::from_iter(before);
    let succeeded_since = members.iter().flat_map(|restart| succeeded_callees(restart, reaction(restart).earlier()));
    let finished = merged(before.iter().flat_map(|steps| steps.finished.clone()).chain(succeeded_since));
    if !finished.is_empty() {
        return finished;
    }
    let mut unfinished = before.into_iter().rev().map(|steps| [steps.failed, steps.open].concat());
    unfinished.find(|steps| !steps.is_empty()).unwrap_or_default()
}

fn answer(choice: Choice, facts: &Facts, plan: &Plan, beginnings: &[Vec<&Restart>], schema: &Schema) -> Answer {
    let root = facts.root.stored.info.id;
    let without_effects = Answer {
        choice,
        callee: None,
        undone: Vec::new(),
        reaction: Vec::new(),
        kept: Vec::new(),
        repeated: Vec::new(),
        attempted: Vec::new(),
        kept_failures: Vec::new(),
        keyed_calls: Vec::new(),
        keeps_state: false,
    };
    let (members, step): (Vec<&TreeMember>, _) = match choice {
        Choice::Continue => return continuing(without_effects, &subtree(root, plan)),
        Choice::StartOver(id) => {
            let alike = beginnings.iter().filter(|alike| alike[0].member.stored.info.id == id).flatten();
            (alike.map(|restart| &*restart.member).collect(), 0)
        }
        Choice::FromStep(id, step) => (
            facts.members().filter(|member| member.stored.info.id == id).take(1).map(|member| &**member).collect(),
            step,
        ),
        Choice::Repair | Choice::RepairCallee(_) | Choice::Dismiss => return without_effects,
    };
    let callee = members.first().filter(|member| member.stored.info.id != root);
    let mut answer = Answer { callee: callee.map(|member| handler_of(&member.stored)), ..without_effects };
    if step == 0 {
        let subtrees = members.iter().flat_map(|member| subtree(member.stored.info.id, plan));
        answer.undone = undone(facts, &Vec::from_iter(subtrees), plan);
    }
    if let Some(first) = members.first().filter(|_| step == 0) {
        let handlers = beginnings.iter().map(|alike| handler_of(&alike[0].member.stored));
        let is_ambiguous = handlers.filter(|handler| *handler == handler_of(&first.stored)).count() > 1;
        let from = plan.went_on.get(&first.stored.info.id).filter(|_| is_ambiguous);
        answer.reaction = from.map(|from| first.steps.finished.all(from..)).unwrap_or_default();
    }
    restarting(answer, &members, step, plan, schema)
}

/// Adds what it means that `members` restart from a step, together with the failed calls that they make again.
fn restarting(answer: Answer, members: &[&TreeMember], step: u32, plan: &Plan, schema: &Schema) -> Answer {
    let callees = members.iter().flat_map(|member| repeated_callees(member, step, plan));
    let callees = callees.map(|restart| (&*restart.member, 0));
    let parts: Vec<_> = members.iter().map(|member| (*member, step)).chain(callees).collect();
    let mut repeated = Vec::new();
    let mut attempted = Vec::new();
    let mut keyed_calls = BTreeSet::new();
    for (member, from) in &parts {
        attempted.extend(unfinished_runs(member).filter(|step| *from <= step.index));
        repeated.extend(member.steps.finished.all(*from..));
        if let Some(restart) = plan.restarts.get(&member.stored.info.id) {
            repeated.extend(succeeded_callees(restart, *from..));
            let passed_over = restart.passed_over.iter().filter(|(index, _)| from <= index);
            for (_, callee) in passed_over {
                repeated.extend(callee.steps.finished.all(..));
                attempted.extend(unfinished_runs(callee));
            }
        }
        for ((service, handler), last) in &member.steps.last_calls {
            let called = schema.resolve_retained(service, handler);
            let is_workflow = called.is_ok_and(|called| called.handler_kind == HandlerKind::Workflow);
            if last.with_key >= Some(*from) || is_workflow && last.index >= *from {
                keyed_calls.insert(format!("{service}/{handler}"));
            }
        }
    }
    Answer {
        kept: merged(members.iter().flat_map(|member| member.steps.finished.all(..step))),
        repeated: merged(repeated),
        attempted: once_each(attempted.into_iter().map(|step| &step.name)),
        keyed_calls: once_each(keyed_calls.iter()),
        keeps_state: parts.iter().any(|(member, _)| member.steps.finished.has_written_state()),
        ..answer
    }
}

fn unfinished_runs(member: &TreeMember) -> impl Iterator<Item = &Step> {
    member.steps.unfinished.values().filter(|step| step.kind == Kind::Run)
}

fn continuing(answer: Answer, members: &[&Restart]) -> Answer {
    let kept = members.iter().flat_map(|restart| {
        let earlier = restart.forgets_from.earlier();
        [restart.member.steps.finished.all(earlier), succeeded_callees(restart, earlier)].concat()
    });
    Answer {
        kept: merged(kept),
        repeated: merged(
            members.iter().flat_map(|restart| restart.member.steps.finished.all(restart.forgets_from.later())),
        ),
        kept_failures: once_each(members.iter().flat_map(|restart| &restart.kept_failures)),
        ..answer
    }
}

/// The calls in a part of a journal that have succeeded, although the journal lacks their results.
fn succeeded_callees(restart: &Restart, part: impl RangeBounds<u32>) -> Vec<StepCount> {
    let callees = restart.live_callees.iter().filter(|callee| callee.has_succeeded && part.contains(&callee.index));
    once_each(callees.map(|callee| &callee.name))
}

/// The failed callees, at all levels, that a member calls again if it restarts from `step`.
pub(super) fn repeated_callees<'a>(member: &TreeMember, step: u32, plan: &'a Plan) -> Vec<&'a Restart> {
    let direct = plan.restarts.get(&member.stored.info.id).into_iter().flat_map(|restart| &restart.callees);
    let is_repeated =
        |id: &&InvocationId| step == 0 || member.called_at(&plan.restarts[id].member.stored) >= Some(step);
    direct.filter(is_repeated).flat_map(|id| subtree(*id, plan)).collect()
}

fn once_each<'a>(names: impl Iterator<Item = &'a String>) -> Vec<StepCount> {
    merged(names.map(|name| StepCount { name: name.clone(), count: 1 }))
}
