//! Reads the server's plan for an operation on many invocations, and puts it into words. Start at [`Summary::read`].

use std::collections::{BTreeMap, BTreeSet};

use abide_admin_types::plans::{LeftOut, Plan, Reason, RepeatedStep};
use abide_terminal::{count, inline, one_line};
use reqwest::Method;
use serde_json::{Value, json};

use super::search::query;
use crate::cli::Filter;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::server::Server;

/// The most steps that are named. Names can contain the ids of orders.
pub(super) const STEPS_MAX: usize = 40;
/// The most invocations that are listed for a person.
const LISTED_MAX: usize = 1000;
/// The most scopes that are named.
const SCOPES_MAX: usize = 5;
/// A reason contains keys and names, which can be long.
const REASON_CHARS_MAX: usize = 2000;

/// All pages of a plan. Only the ids and the scopes grow with the number of invocations.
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
    pub(super) fn sentence(self) -> &'static str {
        match self {
            Self::Same => "`ctx.rand` stays the same, and so do the payment keys",
            Self::New => {
                "no step is kept, and `ctx.rand` changes: payment keys are new, although a failed step may have taken effect"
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
    let plan = plan.map_err(|failure| {
        if has_accepted {
            failure.advise(400, "use `--dry-run` without `--accept` to see the reasons")
        } else {
            failure
        }
    });
    plan.map_err(|failure| failure.advise(404, "upgrade the server, or use the `abide` of its version"))
}

/// The line for an invocation on which a person has to decide.
pub(super) fn for_a_person(id: &str, reason: &str) -> String {
    format!("for a person: {id}: {}", one_line(reason, REASON_CHARS_MAX))
}

/// The lines with the commands between which a person can choose.
pub(super) fn options(doubt: &LeftOut) -> Vec<String> {
    let mut lines = Vec::new();
    // A server before version 0.7.0 sends only the commands.
    for (index, command) in doubt.commands.iter().enumerate() {
        lines.push(format!("  option: {command}"));
        lines.extend(doubt.choices.get(index).map(|choice| format!("          {}", choice.description)));
    }
    lines
}

impl Summary {
    /// `target` has the options with which an advised command reaches the same server.
    pub(super) async fn read(
        server: &Server,
        operation: &str,
        filter: &Filter,
        options: &[(&str, Option<&str>)],
        target: &str,
    ) -> Result<Self, Failure> {
        let mut summary = Self::default();
        let mut ranks = BTreeMap::new();
        let mut progress = Progress::of(None);
        let mut after = None;
        loop {
            let options = [options, &[("after", after.as_deref())]].concat();
            let mut page = page(server, operation, filter, &options).await?;
            for doubt in &mut page.left_out {
                let chosen = doubt.choices.iter_mut().map(|choice| &mut choice.command);
                doubt.commands.iter_mut().chain(chosen).for_each(|command| command.push_str(target));
            }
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
                return Ok(Self { ids: ranked.into_iter().map(|(id, _)| id).collect(), ..summary });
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
                    self.for_a_person.extend((self.for_a_person.len() < LISTED_MAX).then_some(left_out));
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
        lines.extend(self.random_values.map(|values| values.sentence().to_owned()));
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
        for doubt in &self.for_a_person {
            lines.push(format!("{} [{}]", for_a_person(&doubt.id, &doubt.message), doubt.reason.as_str()));
            lines.extend(options(doubt));
        }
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
            "random_values": self.random_values.map(RandomValues::sentence),
            "keeps_state": self.keeps_state,
            "without_key": self.without_key,
            "left_out": self.skipped.values().sum::<usize>(),
            "for_a_person": self.for_a_person,
        })
    }
}
