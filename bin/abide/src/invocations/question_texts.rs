//! Puts the facts of a repair's question and of its answers into words. Start at [`text`].

use abide_admin_types::plans::{Answer, ChoiceKind, Outcomes, Question, StepCount, Story};

/// The most steps that one list names.
const NAMED_MAX: usize = 8;

/// A journal does not show where a step gets its idempotency key.
const KEYS_AFTER_START: &str = "payment keys from `ctx.rand` are new, but a provider ignores a key that stays the same, \
    such as an order number";
/// A list of calls follows it.
const SAME_KEY: &str = "a call with the same idempotency key or workflow key as before, such as an order number, does not \
    run again, so check the code that calls";

/// The question itself.
pub(super) fn text(question: &Question) -> String {
    let Question { undone, repeated, retried, .. } = question;
    if !undone.is_empty() {
        let any = if has_partial_answers(question) { "any of " } else { "" };
        let steps = if let [_] = undone[..] { list(undone) } else { "those steps".to_owned() };
        let second = asks_for_effect(question).then(|| format!(" If so, will {steps} take effect a second time?"));
        format!("Has that undone {any}{}?{}", list(undone), second.unwrap_or_default())
    } else if !repeated.is_empty() {
        format!("Can {} run a second time without harm?", list(repeated))
    } else if !retried.is_empty() {
        format!("Should {} still run?", list(retried))
    } else {
        "Is this work still wanted?".to_owned()
    }
}

/// What one handler has done.
pub(super) fn story(Story { before, after, .. }: &Story) -> String {
    let clauses = |outcomes: &Outcomes, finished| {
        let lists = [
            (&outcomes.finished, finished),
            (&outcomes.failed, "failed"),
            (&outcomes.open, "had no result"),
            (&outcomes.expired, "was sent, but its result has expired"),
        ];
        let lists = lists.into_iter().filter(|(steps, _)| !steps.is_empty());
        Vec::from_iter(lists.map(|(steps, verb)| format!("{} {verb}", list(steps)))).join(", ")
    };
    let parts = [clauses(before, "finished"), clauses(after, "ran")];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(", and then ")
}

/// An answer as a person would give it, such as `no, continue them`.
pub(super) fn label(question: &Question, answer: &Answer) -> String {
    let mut text = decision(question, answer);
    if !answer.reaction.is_empty() {
        text += &format!(" where {} ran", list(&answer.reaction));
    }
    if !answer.keyed_calls.is_empty() {
        text += &format!(", but only with a new key for {}", list(&answer.keyed_calls));
    }
    text
}

/// What an answer does to each failure.
pub(super) fn effects(question: &Question, answer: &Answer) -> String {
    let with_list = |text: &str, steps: &[StepCount]| (!steps.is_empty()).then(|| format!("{text} {}", list(steps)));
    let repeats = |verb: &str| {
        Some(match answer.repeated.iter().map(|step| step.count).sum() {
            0 => "repeats no finished step".to_owned(),
            1 => format!("{verb} 1 finished step in each: {}", list(&answer.repeated)),
            count => format!("{verb} {count} finished steps in each: {}", list(&answer.repeated)),
        })
    };
    let clauses = match answer.kind {
        ChoiceKind::Continue => vec![
            with_list("keeps", &answer.kept),
            with_list("retries", &question.retried),
            with_list("only finishes what followed the failure of", &answer.kept_failures)
                .map(|clause| clause + ", so another question can follow"),
            repeats("can repeat"),
            Some("payment keys stay".to_owned()),
        ],
        ChoiceKind::StartOver | ChoiceKind::FromStep => vec![
            with_list("keeps", &answer.kept),
            repeats("repeats"),
            with_list("retries", &answer.attempted).map(|clause| clause + ", which may have taken effect already"),
            keys_after_restart(answer).map(str::to_owned),
            with_list(SAME_KEY, &answer.keyed_calls),
            answer.keeps_state.then(|| "state stays, so a flag in it can make the handler skip steps".to_owned()),
            answer.callee.as_ref().map(|_| "its callers then continue, or get a question of their own".to_owned()),
        ],
        ChoiceKind::Dismiss => {
            return "runs nothing, and closes these failures; finish by hand what is left".to_owned();
        }
        _ if answer.id == question.example => return "plans the repair again; remove the obstacle first".to_owned(),
        _ => return "plans the repair of the failed call alone, which keeps its payment keys".to_owned(),
    };
    Vec::from_iter(clauses.into_iter().flatten()).join("; ")
}

fn decision(question: &Question, answer: &Answer) -> String {
    let asks_if_undone = !question.undone.is_empty();
    let if_nothing_is_undone = if asks_if_undone { "no" } else { "yes" };
    let subject = answer.callee.as_deref().unwrap_or("them");
    match (&answer.kind, answer.step) {
        (ChoiceKind::Continue, _) => format!("{if_nothing_is_undone}, continue them"),
        (_, Some(step)) => format!("{if_nothing_is_undone}, restart {subject} from step {step}"),
        (ChoiceKind::StartOver, _) => decision_to_start_over(question, answer, subject),
        (ChoiceKind::Dismiss, _) if asks_for_effect(question) => {
            "it would not take effect, or is not wanted any more".to_owned()
        }
        (ChoiceKind::Dismiss, _) if asks_if_undone || !question.repeated.is_empty() => "not wanted any more".to_owned(),
        (ChoiceKind::Dismiss, _) => "no, dismiss them".to_owned(),
        _ if answer.id == question.example => "check them again".to_owned(),
        _ => "repair the failed call alone".to_owned(),
    }
}

fn decision_to_start_over(question: &Question, answer: &Answer, subject: &str) -> String {
    if !question.repeated.is_empty() {
        "yes, start them over".to_owned()
    } else if question.undone.is_empty() && answer.repeated.is_empty() {
        "yes, but start them over".to_owned()
    } else if question.undone.is_empty() {
        format!("yes, but start them over and repeat {}", list(&answer.repeated))
    } else if is_partial(question, answer) {
        format!("yes to both, only for {}, start {subject} over", list(&answer.undone))
    } else if has_partial_answers(question) {
        format!("yes to both, for all, start {subject} over")
    } else {
        format!("yes to both, start {subject} over")
    }
}

/// Whether an answer relies on an undone step taking effect again. Otherwise a refunded order is delivered unpaid.
fn asks_for_effect(question: &Question) -> bool {
    !question.undone.is_empty() && question.choices.iter().any(|answer| answer.kind == ChoiceKind::StartOver)
}

/// Whether an answer starts over where only some of the steps are undone about which the question asks.
fn is_partial(question: &Question, answer: &Answer) -> bool {
    answer.kind == ChoiceKind::StartOver && answer.undone != question.undone
}

fn has_partial_answers(question: &Question) -> bool {
    question.choices.iter().any(|answer| is_partial(question, answer))
}

/// `None` if no step runs a second time, so that its key does not matter.
fn keys_after_restart(answer: &Answer) -> Option<&'static str> {
    let keeps_steps = answer.step.is_some_and(|step| step > 1);
    let has_second_runs = !answer.repeated.is_empty() || !answer.attempted.is_empty();
    has_second_runs.then_some(if keeps_steps { "its own payment keys stay" } else { KEYS_AFTER_START })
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
