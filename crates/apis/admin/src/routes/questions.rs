//! The questions of plans as clients see them: their sentences, and the commands that answer them. Start at [`body`].

use abide_admin_types::plans::{self as body, ChoiceKind, Selected};
use abide_inspection::plan::{Answer, Choice, Outcomes, Question, Reason, StepCount, Story};

use super::doubts::{Asked, name, names, show};

/// The most steps that one list names.
const NAMED_MAX: usize = 8;

/// A list of calls follows it.
const SAME_KEY: &str = "a call with the same idempotency key or workflow key as before, such as an order number, does not \
    run again, so check the code that calls";

pub(super) fn body(question: &Question, asked: &Asked) -> body::Question {
    let doubts = asked.doubts(&question.obstacles);
    let mut choices = Vec::new();
    let mut ways_to_start_over = 0;
    for answer in &question.answers {
        let mut shape = question.shape.to_string();
        if let Choice::StartOver(..) = answer.choice {
            ways_to_start_over += 1;
            shape.extend((ways_to_start_over > 1).then(|| format!("-{ways_to_start_over}")));
        }
        choices.push(answer_body(question, answer, shape, asked, &doubts));
    }
    let text = if choices.is_empty() { String::new() } else { text(question) };
    if !choices.is_empty() {
        let body::Choice { kind, id, command, description, .. } = show(question.example);
        choices.insert(
            0,
            body::Answer { kind, id, command, description, label: "see one".to_owned(), ..Default::default() },
        );
    }
    body::Question {
        shape: question.shape.to_string(),
        handler: question.handler.clone(),
        example: question.example.to_string(),
        trees: question.trees.iter().map(|(id, rank)| Selected { id: id.to_string(), rank: *rank }).collect(),
        reason: name(question.obstacles[0].reason),
        accept: names(doubts),
        stories: question.stories.iter().map(story_body).collect(),
        facts: question.facts.clone(),
        undone: counts(&question.undone),
        repeated: counts(&question.repeated),
        retried: counts(&question.retried),
        text,
        choices,
    }
}

fn text(question: &Question) -> String {
    let Question { undone, repeated, retried, .. } = question;
    if has_partial_answers(question) {
        format!("Has that undone any of {}?", list(undone))
    } else if !undone.is_empty() {
        format!("Has that undone {}?", list(undone))
    } else if !repeated.is_empty() {
        format!("Can {} run a second time without harm?", list(repeated))
    } else if !retried.is_empty() {
        format!("Should {} still run?", list(retried))
    } else {
        "Is this work still wanted?".to_owned()
    }
}

fn story_body(Story { handler, before, after }: &Story) -> body::Story {
    let clauses = |outcomes: &Outcomes, finished| {
        let lists = [(&outcomes.finished, finished), (&outcomes.failed, "failed"), (&outcomes.open, "had no result")];
        let lists = lists.into_iter().filter(|(steps, _)| !steps.is_empty());
        Vec::from_iter(lists.map(|(steps, verb)| format!("{} {verb}", list(steps)))).join(", ")
    };
    let parts = [clauses(before, "finished"), clauses(after, "ran")];
    let text = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(", and then ");
    let outcomes = |outcomes: &Outcomes| body::Outcomes {
        finished: counts(&outcomes.finished),
        failed: counts(&outcomes.failed),
        open: counts(&outcomes.open),
    };
    body::Story { handler: handler.clone(), before: outcomes(before), after: outcomes(after), text }
}

fn answer_body(question: &Question, answer: &Answer, shape: String, asked: &Asked, doubts: &[Reason]) -> body::Answer {
    let for_one = asked.offer(answer.choice, question.example, doubts);
    let example = question.example;
    let deployment = asked.deployment_option();
    let restart = |options: &str| format!("abide invocations restart {example} --shape {shape}{options}{deployment}");
    // Without this, a plan does not look into the trees of cancelled invocations.
    let cancelled = if asked.accepted.contains(&Reason::Cancelled) { " --accept cancelled" } else { "" };
    let command = match answer.choice {
        Choice::Repair | Choice::RepairCallee(_) => for_one.command,
        Choice::Continue => restart(&format!(" --repair --accept {}", names(doubts.iter().copied()).join(","))),
        Choice::StartOver(..) => restart(cancelled),
        Choice::FromStep(_, step) => restart(&format!(" --from {step}{cancelled}")),
        Choice::Dismiss => format!("abide invocations dismiss {example} --shape {shape}{deployment}"),
    };
    body::Answer {
        shape: (for_one.kind != ChoiceKind::Repair).then_some(shape),
        kind: for_one.kind,
        id: for_one.id,
        step: for_one.step,
        callee: answer.callee.clone(),
        undone: counts(&answer.undone),
        reaction: counts(&answer.reaction),
        kept: counts(&answer.kept),
        repeated: counts(&answer.repeated),
        kept_failures: counts(&answer.kept_failures),
        keyed_calls: counts(&answer.keyed_calls),
        keeps_state: answer.keeps_state,
        label: label(question, answer) + &condition(answer),
        description: effects(question, answer).unwrap_or(for_one.description),
        command,
    }
}

fn label(question: &Question, answer: &Answer) -> String {
    let asks_if_undone = !question.undone.is_empty();
    let if_nothing_is_undone = if asks_if_undone { "no" } else { "yes" };
    let subject = answer.callee.as_deref().unwrap_or("them");
    match answer.choice {
        Choice::Repair => "check them again".to_owned(),
        Choice::RepairCallee(_) => "repair the failed call alone".to_owned(),
        Choice::Continue => format!("{if_nothing_is_undone}, continue them"),
        Choice::FromStep(_, step) => format!("{if_nothing_is_undone}, restart {subject} from step {step}"),
        Choice::StartOver(..) if !question.repeated.is_empty() => "yes, start them over".to_owned(),
        Choice::StartOver(..) if !asks_if_undone && answer.repeated.is_empty() => "yes, but start them over".to_owned(),
        Choice::StartOver(..) if !asks_if_undone => {
            format!("yes, but start them over and repeat {}", list(&answer.repeated))
        }
        Choice::StartOver(..) if is_partial(question, answer) => {
            format!("only {}, start {subject} over", list(&answer.undone))
        }
        Choice::StartOver(..) if has_partial_answers(question) => format!("yes, all, start {subject} over"),
        Choice::StartOver(..) => format!("yes, start {subject} over"),
        Choice::Dismiss if asks_if_undone || !question.repeated.is_empty() => "not wanted any more".to_owned(),
        Choice::Dismiss => "no, dismiss them".to_owned(),
    }
}

/// What limits an answer. A journal does not show whether a key is an order number or a random value.
fn condition(Answer { reaction, keyed_calls, .. }: &Answer) -> String {
    let mut text = String::new();
    if !reaction.is_empty() {
        text += &format!(" where {} ran", list(reaction));
    }
    if !keyed_calls.is_empty() {
        text += &format!(", but only with a new key for {}", list(keyed_calls));
    }
    text
}

/// Whether an answer starts over where only some of the steps are undone about which the question asks.
fn is_partial(question: &Question, answer: &Answer) -> bool {
    matches!(answer.choice, Choice::StartOver(..)) && answer.undone != question.undone
}

fn has_partial_answers(question: &Question) -> bool {
    question.answers.iter().any(|answer| is_partial(question, answer))
}

/// What an answer does to each tree. `None` if the description of the choice says all.
fn effects(question: &Question, answer: &Answer) -> Option<String> {
    let with_list = |text: &str, steps: &[StepCount]| (!steps.is_empty()).then(|| format!("{text} {}", list(steps)));
    let repeats = |verb: &str| {
        Some(match answer.repeated.iter().map(|step| step.count).sum() {
            0 => "repeats no finished step".to_owned(),
            1 => format!("{verb} 1 finished step in each: {}", list(&answer.repeated)),
            count => format!("{verb} {count} finished steps in each: {}", list(&answer.repeated)),
        })
    };
    let clauses = match answer.choice {
        Choice::Repair | Choice::RepairCallee(_) => return None,
        Choice::Dismiss => {
            vec![Some("runs nothing, and takes all failures of the trees out of their incidents".to_owned())]
        }
        Choice::Continue => vec![
            with_list("keeps", &answer.kept),
            with_list("retries", &question.retried),
            with_list("only finishes what followed the failure of", &answer.kept_failures)
                .map(|clause| clause + ", so another question can follow"),
            repeats("can repeat"),
            Some("payment keys stay".to_owned()),
        ],
        Choice::StartOver(..) | Choice::FromStep(..) => vec![
            with_list("keeps", &answer.kept),
            repeats("repeats"),
            Some(keys_after(answer.choice).to_owned()),
            with_list(SAME_KEY, &answer.keyed_calls),
            answer.keeps_state.then(|| "state stays, so a flag in it can make the handler skip steps".to_owned()),
            answer.callee.as_ref().map(|_| "callers without a doubt of their own continue".to_owned()),
        ],
    };
    Some(Vec::from_iter(clauses.into_iter().flatten()).join("; "))
}

fn keys_after(choice: Choice) -> &'static str {
    match choice {
        Choice::FromStep(_, 2..) => "its own payment keys stay",
        _ => "payment keys from `ctx.rand` are new, although a failed step may have taken effect",
    }
}

/// Such as `'reserve *' (3 times) and 'charge'`.
fn list(steps: &[StepCount]) -> String {
    let named = steps.iter().take(NAMED_MAX).map(|StepCount { name, count }| match count {
        1 => format!("'{name}'"),
        _ => format!("'{name}' ({count} times)"),
    });
    let more: u64 = steps.iter().skip(NAMED_MAX).map(|step| step.count).sum();
    let mut items: Vec<_> = named.chain((more > 0).then(|| format!("{more} more"))).collect();
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) }
}

fn counts(steps: &[StepCount]) -> Vec<body::StepCount> {
    steps.iter().map(|step| body::StepCount { name: step.name.clone(), count: step.count }).collect()
}
