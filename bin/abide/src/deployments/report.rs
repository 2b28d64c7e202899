//! The output of checks and moves: their progress, one line for each cause, and their doubts. Start at [`Report`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use abide_admin_types::invocations::SummarizedInvocation;
use abide_admin_types::replays::{MoveObstacle, ReplayResult, VerdictName};
use abide_journal_check::Doubts;
use abide_terminal::{count, json_lines, note, one_line, piece};
use serde_json::json;

use crate::cli::Check;
use crate::failure::Failure;
use crate::invocations::first_line;
use crate::progress::Progress;
use crate::server::Server;

/// The most causes that are shown.
const CAUSES_MAX: usize = 50;
/// The most causes that are counted. Errors that quote their input can have one for each invocation.
const COUNTED_CAUSES_MAX: usize = 10_000;
/// The length at which the error of an SDK is cut. It can quote two large inputs.
const SDK_CHARACTERS_MAX: usize = 700;

const DEBUG_HINT: &str =
    "to debug one, run `abide invocations export ID > FILE` and `abide invocations replay FILE --at URL`";

/// Prints all results as JSON, or the causes of those that have not passed as text.
pub(super) struct Report {
    json: bool,
    progress: Progress,
    counts: Counts,
    causes: Causes,
    doubts: Doubts,
}

/// The numbers of results.
#[derive(Default)]
pub(super) struct Counts {
    /// Compatible and, in a move, moved.
    pub(super) passed: usize,
    /// Compatible and completed, but the result would differ now.
    other_results: usize,
    pub(super) incompatible: usize,
    pub(super) others: usize,
    /// Those of the others that a move with `--force` would take.
    pub(super) awaiting: usize,
    /// Those of the others whose handlers do not replay or lack a secret header, or whose journals cannot be exported.
    unchecked: usize,
    /// Those of the unchecked whose replay has found a step that differs.
    unchecked_differences: usize,
    /// The deployments on which the incompatible, unfinished invocations have begun.
    pub(super) incompatible_from: BTreeSet<String>,
}

/// The results that have not passed, by handler, verdict and cause: their number, and the line about the first one.
#[derive(Default)]
struct Causes(BTreeMap<[String; 3], (usize, String)>);

impl Report {
    pub(super) fn new(total: u64, json: bool) -> Self {
        Self {
            json,
            progress: Progress::of(total),
            counts: Counts::default(),
            causes: Causes::default(),
            doubts: Doubts::default(),
        }
    }

    pub(super) fn add(&mut self, found: &SummarizedInvocation, result: &ReplayResult) -> Result<(), Failure> {
        // The invocation was deleted after it was listed.
        if result.target.is_none() {
            return self.skip(1);
        }
        let is_completed = found.status == "completed";
        if result.verdict == VerdictName::Incompatible && !is_completed {
            self.counts.incompatible_from.extend(found.deployment.clone());
        }
        match self.counts.add(result) {
            Some(verdict) => self.causes.add(found, verdict, result),
            None if is_completed => {}
            None => self.doubts.add(&found.service, &found.handler, &result.doubts),
        }
        self.progress.add(1, &json_lines(self.json.then(|| json!(result))))
    }

    /// Counts invocations that get no result.
    pub(super) fn skip(&mut self, number: usize) -> Result<(), Failure> {
        self.progress.add(number, "")
    }

    /// Prints the causes and the doubts.
    pub(super) fn finish(self, server: &Server) -> Result<Counts, Failure> {
        if !self.json {
            piece(&self.causes.lines()).map_err(Failure::Output)?;
        }
        for warning in self.doubts.warnings() {
            server.warn(&warning);
        }
        Ok(self.counts)
    }
}

impl Causes {
    fn add(&mut self, found: &SummarizedInvocation, verdict: &str, result: &ReplayResult) {
        let handler = format!("{}/{}", found.service, found.handler);
        let reason = first_line(result.reason.as_deref().unwrap_or_default());
        let mut line = format!("of {handler} {verdict}: {reason} (for example {})", found.id);
        if let Some(message) = &result.message {
            let words = Vec::from_iter(message.split_whitespace());
            line += &format!("\n  the SDK says: {}", one_line(&words.join(" "), SDK_CHARACTERS_MAX));
        }
        let cause = result.cause.as_deref().unwrap_or(reason);
        let key = [handler, verdict.to_owned(), cause.to_owned()];
        if self.0.len() < COUNTED_CAUSES_MAX || self.0.contains_key(&key) {
            self.0.entry(key).or_insert((0, line)).0 += 1;
        }
    }

    /// The most frequent first.
    fn lines(self) -> String {
        let mut causes: Vec<_> = self.0.into_values().collect();
        causes.sort_by_key(|(number, _)| Reverse(*number));
        let mut text = String::new();
        for (number, line) in causes.iter().take(CAUSES_MAX) {
            text += &format!("{} {line}\n", count(*number, "invocation"));
        }
        if causes.len() > CAUSES_MAX {
            let more = count(causes.len() - CAUSES_MAX, "further cause");
            let bound = if causes.len() == COUNTED_CAUSES_MAX { "at least " } else { "" };
            text += &format!("{bound}{more}; use `--json` to see each invocation\n");
        }
        text
    }
}

impl Counts {
    /// The last line of a check. It is an error unless the check has passed, and `advice` then begins its hint.
    pub(super) fn summary(self, options: &Check, advice: Option<String>, json: bool) -> Result<String, Failure> {
        let Self { passed, other_results, incompatible, others, unchecked, .. } = self;
        let others = others - unchecked;
        let mut summary = format!("{passed} compatible, {incompatible} incompatible, {others} unknown");
        if unchecked > 0 {
            summary += &format!(", {unchecked} unchecked");
        }
        if other_results > 0 {
            summary += &format!("; {other_results} completed with a result that would differ now");
        }
        if incompatible + others > 0 {
            let hint = advice.map_or(DEBUG_HINT.to_owned(), |advice| format!("{advice}; {DEBUG_HINT}"));
            return Err(Failure::Negative { message: summary, hint: Some(hint) });
        }
        if unchecked > 0 && !options.allow_unchecked {
            let hint = if self.unchecked_differences > 0 {
                "these differences are real unless a secret header, such as `authorization`, decides the named steps; \
                 only then add `--allow-unchecked`, for this run alone"
            } else {
                "test these handlers in another way, and add `--allow-unchecked`"
            };
            return Err(Failure::Negative { message: summary, hint: Some(hint.to_owned()) });
        }
        if passed + other_results + unchecked == 0 {
            note!("nothing was checked: these services have no stored journals");
        }
        Ok(if json { String::new() } else { summary + "\n" })
    }

    /// Returns the verdict of a result that has not passed.
    fn add<'a>(&mut self, result: &'a ReplayResult) -> Option<&'a str> {
        let verdict = match (result.verdict.as_str(), result.moved) {
            _ if result.other_result => {
                self.other_results += 1;
                return None;
            }
            ("compatible", None | Some(true)) => {
                self.passed += 1;
                return None;
            }
            ("compatible", Some(false)) => {
                self.awaiting += usize::from(result.obstacle == Some(MoveObstacle::AwaitsSignal));
                "not moved"
            }
            _ if result.unchecked => {
                self.unchecked += 1;
                self.unchecked_differences += usize::from(result.step.is_some());
                "unchecked"
            }
            (verdict, _) => verdict,
        };
        *(if verdict == "incompatible" { &mut self.incompatible } else { &mut self.others }) += 1;
        Some(verdict)
    }
}
