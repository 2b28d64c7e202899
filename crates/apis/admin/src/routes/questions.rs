//! The questions of plans as clients see them. They have only facts, from which each tool writes its own sentences and
//! commands. Start at [`body`].

use abide_admin_types::plans::{self as body, ChoiceKind, Selected};
use abide_inspection::plan::{Answer, Choice, Outcomes, Question, StepCount, Story};

use super::doubts::{Asked, name, names};

pub(super) fn body(question: &Question, asked: &Asked) -> body::Question {
    let mut choices = Vec::new();
    let mut ways_to_start_over = 0;
    for answer in &question.answers {
        let mut shape = question.shape.to_string();
        if let Choice::StartOver(..) = answer.choice {
            ways_to_start_over += 1;
            shape.extend((ways_to_start_over > 1).then(|| format!("-{ways_to_start_over}")));
        }
        choices.push(answer_body(question, answer, shape));
    }
    body::Question {
        shape: question.shape.to_string(),
        handler: question.handler.clone(),
        example: question.example.to_string(),
        trees: question.trees.iter().map(|(id, rank)| Selected { id: id.to_string(), rank: *rank }).collect(),
        reason: name(question.obstacles[0].reason),
        accept: names(asked.doubts(&question.obstacles)),
        stories: question.stories.iter().map(story_body).collect(),
        facts: question.facts.clone(),
        undone: counts(&question.undone),
        repeated: counts(&question.repeated),
        retried: counts(&question.retried),
        choices,
    }
}

fn story_body(Story { handler, before, after }: &Story) -> body::Story {
    let outcomes = |outcomes: &Outcomes| body::Outcomes {
        finished: counts(&outcomes.finished),
        failed: counts(&outcomes.failed),
        open: counts(&outcomes.open),
        expired: counts(&outcomes.expired),
    };
    body::Story { handler: handler.clone(), before: outcomes(before), after: outcomes(after) }
}

fn answer_body(question: &Question, answer: &Answer, shape: String) -> body::Answer {
    let (kind, id, step) = match answer.choice {
        Choice::Repair => (ChoiceKind::Repair, question.example, None),
        Choice::RepairCallee(id) => (ChoiceKind::Repair, id, None),
        Choice::Continue => (ChoiceKind::Continue, question.example, None),
        Choice::StartOver(id) => (ChoiceKind::StartOver, id, None),
        Choice::FromStep(id, step) => (ChoiceKind::FromStep, id, Some(step)),
        Choice::Dismiss => (ChoiceKind::Dismiss, question.example, None),
    };
    body::Answer {
        shape: (kind != ChoiceKind::Repair).then_some(shape),
        kind,
        id: id.to_string(),
        step,
        callee: answer.callee.clone(),
        undone: counts(&answer.undone),
        reaction: counts(&answer.reaction),
        kept: counts(&answer.kept),
        repeated: counts(&answer.repeated),
        attempted: counts(&answer.attempted),
        kept_failures: counts(&answer.kept_failures),
        keyed_calls: counts(&answer.keyed_calls),
        keeps_state: answer.keeps_state,
    }
}

fn counts(steps: &[StepCount]) -> Vec<body::StepCount> {
    steps.iter().map(|step| body::StepCount { name: step.name.clone(), count: step.count }).collect()
}
