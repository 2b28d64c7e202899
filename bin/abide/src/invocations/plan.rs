//! Reads the server's plan for an operation on many invocations, and puts it into words. Start at [`Summary::read`].

use std::collections::{BTreeMap, BTreeSet};

use abide_admin_types::plans::{LeftOut, Plan, Reason, RepeatedStep};
use abide_terminal::{count, inline};
use reqwest::Method;
use serde_json::{Value, json};

use super::abandoned::Abandoned;
use super::details::Invocation;
use super::questions::{Commands, Questions, sentence};
use super::search::query;
use crate::cli::Filter;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::server::Server;

/// The most steps that are named. Names can contain the ids of orders.
pub(super) const STEPS_MAX: usize = 40;
/// The most scopes that are named.
const SCOPES_MAX: usize = 5;

/// The invocations for which a plan is made.
pub(super) struct Matches {
    pub(super) filter: Filter,
    /// The arguments that select them in a command that the plan advises.
    selection: String,
    pub(super) abandoned: Abandoned,
}

impl Matches {
    pub(super) fn of(filter: Filter) -> Self {
        Self { selection: filter.options(), filter, abandoned: Abandoned::Included }
    }

    pub(super) fn only(Invocation { id, status, .. }: &Invocation) -> Self {
        let filter = Filter { search: Some(id.clone()), status: Some(status.clone()), ..Filter::default() };
        Self { filter, selection: id.clone(), abandoned: Abandoned::Included }
    }
}

/// What the user has chosen for a restart.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Terms<'a> {
    pub(super) deployment: Option<&'a str>,
    /// The reasons of the accepted doubts, separated by commas.
    pub(super) accept: Option<&'a str>,
}

impl Terms<'_> {
    pub(super) fn accepts(&self, reason: &str) -> bool {
        self.accept.is_some_and(|accepted| accepted.split(',').any(|accepted| accepted.trim() == reason))
    }
}

/// All pages of a plan. Only the ids, the scopes and `for_a_person` grow with the number of invocations.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) status: String,
    pub(super) matches: usize,
    pub(super) restarts: usize,
    /// In the order in which they are changed.
    pub(super) ids: Vec<String>,
    steps: BTreeMap<(Fate, String), u64>,
    /// `None` unless something is restarted.
    pub(super) random_values: Option<RandomValues>,
    keeps_state: bool,
    without_key: usize,
    scopes: BTreeSet<String>,
    /// How many matches are left out, by the end of the sentence that says why.
    skipped: BTreeMap<&'static str, usize>,
    pub(super) for_a_person: Vec<LeftOut>,
    /// One of the matches that were cancelled, killed or dismissed.
    pub(super) cancelled: Option<LeftOut>,
    pub(super) questions: Questions,
    /// The matches for a person that have no question, by their reasons: one example, and their number.
    without_question: BTreeMap<String, (String, usize)>,
    /// What the plan says about the abandoned matches.
    about_abandoned: Vec<String>,
    /// The command that asks the questions about the same matches.
    repair_command: String,
    /// Whether that command has another plan than this one.
    repairs_differ: bool,
}

/// What a restart does with a step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Kept,
    Repeated,
    Retried,
}

impl Fate {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::Repeated => "FINISHED, runs again",
            Self::Retried => "failed or unfinished, runs again",
        }
    }
}

/// The values of `ctx.rand` after a restart. Handlers derive the idempotency keys of payments from them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RandomValues {
    Same,
    New,
}

impl RandomValues {
    /// `has_retried_steps` says that a step runs again which has failed or has no result.
    pub(super) fn sentence(self, has_retried_steps: bool) -> &'static str {
        match (self, has_retried_steps) {
            (Self::Same, _) => "`ctx.rand` stays the same, and so do the payment keys",
            (Self::New, false) => "no step is kept, and `ctx.rand` changes: payment keys from it are new",
            (Self::New, true) => {
                "no step is kept, and `ctx.rand` changes: payment keys from it are new, although a failed step may have taken effect"
            }
        }
    }
}

/// Reads one page of a plan.
pub(crate) async fn page(
    server: &Server,
    operation: &str,
    filter: &Filter,
    options: &[(&str, Option<&str>)],
) -> Result<Plan, Failure> {
    let path = format!("/api/v1/plans/{operation}{}", query(filter, options));
    let plan = server.persistently(Method::GET, &path, None).await;
    let has_accepted = options.iter().any(|(name, value)| *name == "accept" && value.is_some());
    plan.map_err(|failure| {
        if has_accepted {
            failure.advise(400, "use `--dry-run` without `--accept` to see the reasons")
        } else {
            failure
        }
    })
}

/// The line for an invocation on which a person has to decide.
pub(super) fn for_a_person(id: &str, reason: &str) -> String {
    format!("for a person: {id}: {}", sentence(reason))
}

/// The advice for an invocation that is left out without a question. `None` if nothing can include it.
pub(super) fn how_to_include(left_out: &LeftOut) -> Option<String> {
    let reasons = left_out.accept.join(",");
    (!reasons.is_empty()).then(|| format!("to restart it all the same, add `--accept {reasons}`"))
}

/// Returns the abandoned matches of a page, and keeps those of its selected invocations that are `wanted`.
fn take_abandoned(page: &mut Plan, wanted: Abandoned) -> Vec<LeftOut> {
    let abandoned = page.abandoned.take().unwrap_or_default();
    wanted.select(&mut page.selected, &abandoned);
    abandoned
}

impl Summary {
    /// `target` has the options with which an advised command reaches the same server.
    pub(super) async fn read(
        server: &Server,
        operation: &str,
        Matches { filter, selection, abandoned }: &Matches,
        terms: Terms<'_>,
        target: &str,
    ) -> Result<Self, Failure> {
        let repair_command = format!("abide invocations restart {selection} --repair --dry-run{target}");
        let questions = Questions::new(Commands {
            selection: selection.clone(),
            accept: if terms.accepts(Reason::Cancelled.as_str()) { " --accept cancelled" } else { "" },
            deployment: terms.deployment.map(|deployment| format!(" --deployment {deployment}")).unwrap_or_default(),
            target: target.to_owned(),
        });
        let mut summary = Self { questions, repair_command, repairs_differ: operation != "repair", ..Self::default() };
        let mut ranks = BTreeMap::new();
        let mut all_abandoned = Vec::new();
        let mut progress = Progress::of(None);
        let mut after = None;
        loop {
            let options = [("continue_on", terms.deployment), ("accept", terms.accept), ("after", after.as_deref())];
            let mut page = page(server, operation, filter, &options).await?;
            for question in page.questions.take().unwrap_or_default() {
                summary.questions.add(question);
            }
            all_abandoned.extend(take_abandoned(&mut page, *abandoned));
            for selected in page.selected.drain(..) {
                ranks
                    .entry(selected.id)
                    .and_modify(|rank: &mut u64| *rank = selected.rank.min(*rank))
                    .or_insert(selected.rank);
            }
            progress.add(page.matches as usize, "")?;
            after = page.next.take();
            summary.add(page);
            if after.is_none() {
                let mut ranked = Vec::from_iter(ranks);
                ranked.sort_by_key(|(_, rank)| *rank);
                let ids = ranked.into_iter().map(|(id, _)| id).collect();
                return Ok(Self {
                    ids,
                    about_abandoned: abandoned.lines(&all_abandoned, selection, target),
                    ..summary
                });
            }
        }
    }

    fn add(&mut self, page: Plan) {
        self.status = page.status;
        self.matches += page.matches as usize;
        self.restarts += page.restarts as usize;
        self.without_key += page.without_key as usize;
        self.scopes.extend(page.scopes);
        self.keeps_state |= page.keeps_state;
        for step in &page.steps {
            self.add_step(if step.finished { Fate::Repeated } else { Fate::Retried }, step);
        }
        for step in &page.kept {
            self.add_step(Fate::Kept, step);
        }
        for left_out in page.left_out {
            let why = match left_out.reason {
                Reason::Cancelled => {
                    self.cancelled = Some(left_out);
                    "that had been cancelled or killed, or were dismissed"
                }
                Reason::Restarted => {
                    "that had been restarted before; a restart by its id would repeat the steps that have run since"
                }
                Reason::CallerRestarts => "that a restarted caller calls again",
                _ => {
                    if left_out.shape.is_none() {
                        let known = self.without_question.entry(left_out.reason.as_str().to_owned());
                        let advice = how_to_include(&left_out).map(|advice| format!("; {advice}")).unwrap_or_default();
                        known.or_insert_with(|| (for_a_person(&left_out.id, &left_out.message) + &advice, 0)).1 += 1;
                    }
                    self.for_a_person.push(left_out);
                    "that a person has to decide on"
                }
            };
            *self.skipped.entry(why).or_default() += 1;
        }
    }

    fn add_step(&mut self, fate: Fate, step: &RepeatedStep) {
        let mut key = (fate, format!("'{}' in {}", inline(&step.name), inline(&step.handler)));
        if self.steps.len() >= STEPS_MAX && !self.steps.contains_key(&key) {
            "further steps".clone_into(&mut key.1);
        }
        *self.steps.entry(key).or_default() += step.count;
    }

    fn about_random_values(&self) -> Option<&'static str> {
        let has_retried_steps = self.steps.keys().any(|(fate, _)| *fate == Fate::Retried);
        self.random_values.map(|values| values.sentence(has_retried_steps))
    }

    /// What is kept, what runs again, and what is left out.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut repeated = 0;
        for ((fate, name), times) in &self.steps {
            lines.push(format!("{}: {name}, {}", fate.label(), count(*times as usize, "time")));
            if *fate == Fate::Repeated {
                repeated += times;
            }
        }
        if repeated > 1 {
            lines.push(format!("in total, {repeated} finished steps run again"));
        }
        lines.extend(self.about_random_values().map(str::to_owned));
        if !self.scopes.is_empty() {
            let more = (self.scopes.len() > SCOPES_MAX).then_some("…");
            let names = Vec::from_iter(self.scopes.iter().map(String::as_str).take(SCOPES_MAX).chain(more));
            lines.push(format!("this affects {}: {}", count(self.scopes.len(), "scope"), names.join(", ")));
        }
        lines.extend(self.keeps_state.then(|| {
            "state and resolved promises stay as they are; a restart runs after the newer calls of its key".to_owned()
        }));
        lines
            .extend(self.skipped.iter().map(|(why, number)| format!("skipped {} {why}", count(*number, "invocation"))));
        if self.without_key > 0 {
            let calls = count(self.without_key, "call");
            lines.push(format!(
                "{calls} came without an idempotency key: if a client has tried again, each try has its effect"
            ));
        }
        for (example, number) in self.without_question.values() {
            lines.push(example.clone());
            lines.extend((*number > 1).then(|| format!("  {} more have this reason", number - 1)));
        }
        if !self.without_question.is_empty() && self.repairs_differ {
            lines.push(format!("to see the other choices, run: {}", self.repair_command));
        }
        lines.extend_from_slice(&self.about_abandoned);
        lines.extend(self.questions.lines());
        lines
    }

    /// The same for programs.
    pub(super) fn json(&self) -> Value {
        let mut kept = Vec::new();
        let mut steps = Vec::new();
        for ((fate, name), count) in &self.steps {
            let list = if *fate == Fate::Kept { &mut kept } else { &mut steps };
            list.push(json!({ "step": name, "finished": *fate != Fate::Retried, "count": count }));
        }
        json!({
            "matches": self.matches,
            "restarts": self.restarts,
            "steps": steps,
            "kept": kept,
            "keeps_random_values": self.random_values.map(|values| values == RandomValues::Same),
            "random_values": self.about_random_values(),
            "keeps_state": self.keeps_state,
            "without_key": self.without_key,
            "left_out": self.skipped.values().sum::<usize>(),
            "for_a_person": self.for_a_person,
            "questions": self.questions.json(),
        })
    }
}
