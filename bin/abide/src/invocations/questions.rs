//! Collects the questions of all pages of a plan, and prints each once. Start at [`Questions::add`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_admin_types::plans::{ChoiceKind, Question};
use abide_terminal::{count, inline, one_line};
use serde_json::{Value, json};

/// The most questions that are shown. The others follow when these are answered.
const SHOWN_MAX: usize = 10;
/// A sentence contains keys and names, which can be long.
const SENTENCE_CHARS_MAX: usize = 2000;

const IF_PARTLY_UNDONE: &str = "  If only some are undone, continuing goes without those, and starting over repeats the \
    others. If neither is right, finish the work by hand.";

/// The questions by their shapes.
#[derive(Default)]
pub(super) struct Questions(BTreeMap<String, Question>);

impl Questions {
    /// `selection` and `target` are the options with which a command reaches the same invocations and server.
    pub(super) fn add(&mut self, mut question: Question, selection: &str, target: &str) {
        if let Some(known) = self.0.get_mut(&question.shape) {
            known.trees.append(&mut question.trees);
            return;
        }
        for answer in &mut question.choices {
            if answer.kind != ChoiceKind::Show {
                answer.command = answer.command.replacen(&question.example, selection, 1);
            }
            answer.command.push_str(target);
        }
        self.0.insert(question.shape.clone(), question);
    }

    pub(super) fn get(&self, shape: &str) -> Option<&Question> {
        self.0.get(shape)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn largest_first(&self) -> Vec<&Question> {
        let mut all = Vec::from_iter(self.0.values());
        all.sort_by_key(|question| Reverse(question.trees.len()));
        all
    }

    /// Each question follows an empty line.
    pub(super) fn lines(&self) -> Vec<String> {
        let all = self.largest_first();
        let (shown, others) = all.split_at(all.len().min(SHOWN_MAX));
        let mut lines = Vec::new();
        for question in shown {
            lines.push(String::new());
            lines.extend(facts(question));
            lines.extend(answers(question));
        }
        if !others.is_empty() {
            let trees = count(others.iter().map(|question| question.trees.len()).sum(), "tree");
            let shapes = count(others.len(), "further shape");
            lines.push(String::new());
            lines.push(format!("{trees} of calls in {shapes}: answer the questions above, and repeat this command"));
        }
        lines
    }

    /// For programs, each question has the number of its trees in place of their ids.
    pub(super) fn json(&self) -> Vec<Value> {
        let shown = self.largest_first().into_iter().take(SHOWN_MAX);
        let with_count = |question: &Question| {
            let mut value = json!(question);
            value["trees"] = question.trees.len().into();
            value
        };
        shown.map(with_count).collect()
    }
}

/// What has happened in the trees of a question.
pub(super) fn facts(question: &Question) -> Vec<String> {
    let headline = format!("{} of {}", question.trees.len(), inline(&question.handler));
    let mut stories = question.stories.iter().peekable();
    let mut lines = vec![match stories.next_if(|story| story.handler == question.handler) {
        Some(own) => format!("{headline}: {}.", sentence(&own.text)),
        None => format!("{headline}:"),
    }];
    lines.extend(stories.map(|story| format!("  In {}, {}.", inline(&story.handler), sentence(&story.text))));
    let lead = if question.trees.len() > 1 { "For example, " } else { "" };
    lines.extend(question.facts.iter().map(|fact| format!("  {lead}{}.", sentence(fact))));
    lines
}

/// The question, and each answer with its command and its effects.
pub(super) fn answers(question: &Question) -> Vec<String> {
    let Some((show, answers)) = question.choices.split_first() else {
        return Vec::new();
    };
    let mut lines = vec![format!("{}  See one: {}", sentence(&question.text), show.command)];
    for answer in answers {
        lines.push(format!("  {}: {}", sentence(&answer.label), answer.command));
        lines.push(format!("      {}", sentence(&answer.description)));
    }
    let mut ways_to_start_over = answers.iter().filter(|answer| answer.kind == ChoiceKind::StartOver);
    match (ways_to_start_over.next(), ways_to_start_over.next()) {
        (Some(answer), _) if !question.repeated.is_empty() => {
            lines.push(format!("  no, repeat only one step and the later ones: {} --from STEP", answer.command));
        }
        (Some(_), None) if question.undone.len() > 1 => lines.push(IF_PARTLY_UNDONE.to_owned()),
        _ => {}
    }
    lines
}

/// A text of the server with names from journals, made safe for one line of a terminal.
pub(super) fn sentence(text: &str) -> String {
    one_line(text, SENTENCE_CHARS_MAX).to_string()
}
