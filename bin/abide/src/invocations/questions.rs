//! Collects the questions of all pages of a plan, and prints each once with the commands that answer it. Start at
//! [`Questions::add`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_admin_types::plans::{Answer, ChoiceKind, Question};
use abide_terminal::{count, inline, one_line};
use serde_json::{Value, json};

use super::question_texts::{effects, label, story, text};

/// The most questions that are shown. The others follow when these are answered.
const SHOWN_MAX: usize = 10;
/// A sentence contains keys and names, which can be long.
const SENTENCE_CHARS_MAX: usize = 2000;

const INTRODUCTION: &str = "Each question covers the failures with the same steps, which `--shape` selects.";
const IF_PARTLY_UNDONE: &str = "  If only some are undone, continuing goes without those, and starting over repeats the \
    others. If neither is right, finish the work by hand.";

/// The questions by their shapes.
#[derive(Default)]
pub(super) struct Questions {
    by_shape: BTreeMap<String, Question>,
    commands: Commands,
}

/// What a printed command repeats, so that it reaches the same failures. Each option begins with a space.
#[derive(Default)]
pub(super) struct Commands {
    /// The id or the filter.
    pub(super) selection: String,
    /// `--accept cancelled`, without which a plan does not look into cancelled invocations.
    pub(super) accept: &'static str,
    pub(super) deployment: String,
    /// The server.
    pub(super) target: String,
}

impl Questions {
    pub(super) fn new(commands: Commands) -> Self {
        Self { by_shape: BTreeMap::new(), commands }
    }

    pub(super) fn add(&mut self, mut question: Question) {
        if let Some(known) = self.by_shape.get_mut(&question.shape) {
            known.trees.append(&mut question.trees);
            return;
        }
        question.choices.retain(|answer| !matches!(answer.kind, ChoiceKind::Other(_)));
        self.by_shape.insert(question.shape.clone(), question);
    }

    pub(super) fn get(&self, shape: &str) -> Option<&Question> {
        self.by_shape.get(shape)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_shape.is_empty()
    }

    /// Each question follows an empty line.
    pub(super) fn lines(&self) -> Vec<String> {
        let all = self.largest_first();
        let (shown, others) = all.split_at(all.len().min(SHOWN_MAX));
        let has_choices = shown.iter().any(|question| !question.choices.is_empty());
        let mut lines = Vec::from_iter(has_choices.then(|| INTRODUCTION.to_owned()));
        for question in shown {
            lines.push(String::new());
            lines.extend(facts(question));
            lines.extend(self.answers(question));
        }
        if !others.is_empty() {
            let failures = count(others.iter().map(|question| question.trees.len()).sum(), "further failure");
            let questions = count(others.len(), "question");
            lines.push(String::new());
            lines.push(format!("{failures} in {questions}: answer those above, and repeat this command"));
        }
        lines
    }

    /// The question, and each answer with its command and its effects.
    pub(super) fn answers(&self, question: &Question) -> Vec<String> {
        if question.choices.is_empty() {
            return Vec::new();
        }
        let mut lines = vec![format!("{}  See one: {}", sentence(&text(question)), self.commands.show(question))];
        for answer in &question.choices {
            lines.push(format!("  {}: {}", sentence(&label(question, answer)), self.commands.give(question, answer)));
            lines.push(format!("      {}", sentence(&effects(question, answer))));
        }
        let ways_to_start_over = question.choices.iter().filter(|answer| answer.kind == ChoiceKind::StartOver).count();
        if ways_to_start_over > 0 && !question.repeated.is_empty() {
            let command = self.commands.restart(&question.shape, "--from STEP");
            lines.push(format!("  no, repeat only one step and the later ones: {command}"));
        } else if ways_to_start_over == 1 && question.undone.len() > 1 {
            lines.push(IF_PARTLY_UNDONE.to_owned());
        }
        lines
    }

    /// For programs, each question has the number of its trees in place of their ids.
    pub(super) fn json(&self) -> Vec<Value> {
        self.largest_first().into_iter().map(|question| self.question_json(question)).collect()
    }

    /// An answer with its sentences and its command.
    pub(super) fn answer_json(&self, question: &Question, answer: &Answer) -> Value {
        let mut value = json!(answer);
        value["label"] = label(question, answer).into();
        value["description"] = effects(question, answer).into();
        value["command"] = self.commands.give(question, answer).into();
        value
    }

    fn question_json(&self, question: &Question) -> Value {
        let mut value = json!(question);
        value["trees"] = question.trees.len().into();
        for (position, told) in question.stories.iter().enumerate() {
            value["stories"][position]["text"] = story(told).into();
        }
        if !question.choices.is_empty() {
            // A script may run the first choice.
            let show = json!({ "kind": "show", "id": question.example, "command": self.commands.show(question) });
            let answers = question.choices.iter().map(|answer| self.answer_json(question, answer));
            value["choices"] = [show].into_iter().chain(answers).collect();
            value["text"] = text(question).into();
        }
        value
    }

    fn largest_first(&self) -> Vec<&Question> {
        let mut all = Vec::from_iter(self.by_shape.values());
        all.sort_by_key(|question| Reverse(question.trees.len()));
        all
    }
}

impl Commands {
    fn show(&self, question: &Question) -> String {
        format!("abide invocations show {}{}", question.example, self.target)
    }

    /// The command that gives an answer.
    fn give(&self, question: &Question, answer: &Answer) -> String {
        let Self { selection, accept, deployment, target } = self;
        let Some(shape) = &answer.shape else {
            let selection = if answer.id == question.example { selection } else { &answer.id };
            return format!("abide invocations restart {selection} --repair{accept}{deployment}{target}");
        };
        match (&answer.kind, answer.step) {
            (ChoiceKind::Dismiss, _) => {
                format!("abide invocations dismiss {selection} --shape {shape}{deployment}{target}")
            }
            (_, Some(step)) => self.restart(shape, &format!("--from {step}")),
            (kind, None) => self.restart(shape, &format!("--answer {}", kind.as_str())),
        }
    }

    fn restart(&self, shape: &str, answer: &str) -> String {
        let Self { selection, accept, deployment, target } = self;
        format!("abide invocations restart {selection} --shape {shape} {answer}{accept}{deployment}{target}")
    }
}

/// What has happened to the failures of a question.
pub(super) fn facts(question: &Question) -> Vec<String> {
    let headline = format!("{} of {}", question.trees.len(), inline(&question.handler));
    let mut stories = question.stories.iter().peekable();
    let mut lines = vec![match stories.next_if(|told| told.handler == question.handler) {
        Some(own) => format!("{headline}: {}.", sentence(&story(own))),
        None => format!("{headline}:"),
    }];
    lines.extend(stories.map(|told| format!("  In {}, {}.", inline(&told.handler), sentence(&story(told)))));
    let lead = if question.trees.len() > 1 { "For example, " } else { "" };
    lines.extend(question.facts.iter().map(|fact| format!("  {lead}{}.", sentence(fact))));
    lines
}

/// A text with names from journals, made safe for one line of a terminal.
pub(super) fn sentence(text: &str) -> String {
    one_line(text, SENTENCE_CHARS_MAX).to_string()
}
