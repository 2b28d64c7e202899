//! `abide deployments check` and `move`. They page through the invocations, and print one line for each cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use abide_admin_types::invocations::SummarizedInvocation;
use abide_admin_types::replays::{ReplayResult, ReplayResults};
use abide_terminal::{count, json_lines, note, piece};
use abide_types::DeploymentId;
use reqwest::Method;
use serde_json::{Value, json};

use super::traffic::Shares;
use crate::cli::{Check, Cli, Filter, Move};
use crate::failure::{Failure, confirm};
use crate::incidents::{move_command, target_options};
use crate::invocations::{Pages, first_line};
use crate::legacy;
use crate::progress::Progress;
use crate::server::{Server, route};

/// The most invocations in one request.
const BATCH: usize = 100;
/// The most causes that are shown.
const CAUSES_MAX: usize = 50;

/// The numbers of results.
#[derive(Default)]
struct Counts {
    /// Compatible and, in a move, moved.
    passed: usize,
    /// Compatible and completed, but the result would differ now.
    other_results: usize,
    incompatible: usize,
    others: usize,
    /// Those of the others that a move with `--force` would take.
    awaiting: usize,
    /// Those of the others whose handlers do not replay.
    unchecked: usize,
}

/// The results that have not passed, by handler, verdict and cause: their number, and the line about the first one.
#[derive(Default)]
struct Causes(BTreeMap<[String; 3], (usize, String)>);

/// The deployment whose invocations are checked or moved.
struct Source {
    id: String,
    /// `None` if the deployment was deleted.
    address: Option<String>,
}

impl Source {
    /// Invocations can outlive their deployment. An unknown id is therefore an error only if no invocation has it.
    async fn find(server: &Server, traffic: &Shares, name: &str) -> Result<Self, Failure> {
        let unknown = match traffic.find(name) {
            Ok(found) => {
                let id = found.id.clone();
                let address = Some(found.address.clone());
                return Ok(Self { id, address });
            }
            Err(failure) => failure,
        };
        let Ok(id) = name.trim().parse::<DeploymentId>().map(|id| id.to_string()) else {
            return Err(unknown);
        };
        let filter = Filter { on: Some(id.clone()), ..Filter::default() };
        match Pages::count(server, filter).await?.count {
            0 => Err(unknown),
            _ => Ok(Self { id, address: None }),
        }
    }
}

pub(super) async fn check(server: &Server, traffic: &Shares, options: &Check, json: bool) -> Result<String, Failure> {
    let candidate = traffic.find(&options.deployment)?;
    let status = [(options.completed_only, "completed"), (options.unfinished_only, "unfinished")];
    let filter = Filter {
        status: status.iter().find(|(is_set, _)| *is_set).map(|(_, name)| (*name).to_owned()),
        on: match &options.from {
            Some(from) => Some(Source::find(server, traffic, from).await?.id),
            None => None,
        },
        ..Filter::default()
    };
    let mut all = Vec::new();
    for service in &candidate.services {
        let service = Some(service.name.clone());
        all.push(Pages::count(server, Filter { service, ..filter.clone() }).await?);
    }
    let path = route(&["api", "v1", "deployments", &candidate.id, "replays"]);
    let Counts { passed, other_results, incompatible, others, unchecked, .. } =
        replay(server, &path, json!({}), all, json).await?;
    let others = others - unchecked;
    let mut summary = format!("{passed} compatible, {incompatible} incompatible, {others} unknown");
    if unchecked > 0 {
        summary += &format!(", {unchecked} unchecked");
    }
    if other_results > 0 {
        summary += &format!("; {other_results} completed with a result that would differ now");
    }
    if incompatible + others > 0 {
        let hint =
            "to debug one, run `abide invocations export ID > FILE` and `abide invocations replay FILE --at URL`";
        return Err(Failure::Negative { message: summary, hint: Some(hint.to_owned()) });
    }
    if unchecked > 0 && !options.allow_unchecked {
        let hint = "test these handlers in another way, and add `--allow-unchecked`";
        return Err(Failure::Negative { message: summary, hint: Some(hint.to_owned()) });
    }
    if passed + other_results + unchecked == 0 {
        note!("nothing was checked: these services have no stored journals");
    }
    Ok(if json { String::new() } else { summary + "\n" })
}

pub(super) async fn move_all(server: &Server, traffic: &Shares, options: &Move, cli: &Cli) -> Result<String, Failure> {
    let from = Source::find(server, traffic, &options.from).await?;
    let to = traffic.find(&options.to)?;
    let filter = Filter { status: Some("unfinished".to_owned()), on: Some(from.id.clone()), ..Filter::default() };
    let pages = Pages::count(server, filter).await?;
    let invocations = count(pages.count as usize, "unfinished invocation");
    note!("checking {invocations} of {} against {}", from.address.as_ref().unwrap_or(&from.id), to.address);
    let plan = "invocations that wait for an awakeable or a signal will move too, \
                although the check cannot detect inserted awakeables or renamed signals";
    if options.force && !options.dry_run {
        confirm(&[plan.to_owned()], cli.yes)?;
    }
    let path = route(&["api", "v1", "deployments", &to.id, "moves"]);
    let body = json!({"dry_run": options.dry_run, "force": options.force, "resume": options.resume, "interrupt": options.interrupt});
    let Counts { passed, incompatible, others, awaiting, .. } =
        replay(server, &path, body, vec![pages], cli.json).await?;
    let verb = if options.dry_run { "would move" } else { "moved" };
    let summary = format!("{passed} of {} {verb}", passed + incompatible + others);
    if incompatible + others > 0 {
        return Err(Failure::Negative {
            message: format!("{summary}; {incompatible} incompatible, {others} with another reason"),
            hint: Some(match from.address {
                _ if awaiting > 0 => force_hint(&from.id, &to.id, options, cli),
                Some(address) => format!("keep {address} running until the others have moved or completed"),
                None => "register the code of the deleted deployment again, and move the rest there".to_owned(),
            }),
        });
    }
    Ok(if cli.json { String::new() } else { summary + "\n" })
}

/// Says how to move the invocations that wait for an awakeable or a signal.
fn force_hint(from: &str, to: &str, options: &Move, cli: &Cli) -> String {
    let command = move_command(from, to);
    let target = target_options(&cli.target);
    let flags = [(options.interrupt, " --interrupt"), (options.resume, " --resume"), (options.dry_run, " --dry-run")];
    let flags = String::from_iter(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
    format!(
        "keep their deployment running; if both versions use the same signal names and create the same awakeables in \
         the same order, run `{command} --force{flags}{target}`"
    )
}

/// Prints all results as JSON, or the causes of those that have not passed as text.
async fn replay(server: &Server, path: &str, mut body: Value, all: Vec<Pages>, json: bool) -> Result<Counts, Failure> {
    let mut progress = Progress::of(all.iter().map(|pages| pages.count).sum::<u64>());
    let mut counts = Counts::default();
    let mut causes = Causes::default();
    let replayed = async {
        for mut pages in all {
            while let Some(page) = pages.next(server).await? {
                for batch in page.chunks(BATCH) {
                    // Completed invocations can have outlived their journals.
                    let matches = batch.iter().filter(|found| found.journal_size > 0);
                    body["invocation_ids"] = matches.clone().map(|found| found.invocation.id.clone()).collect();
                    let ReplayResults { results } = server.persistently(Method::POST, path, Some(&body)).await?;
                    let results = matches.zip(&results).filter(|(_, result)| result.target.is_some());
                    for (found, result) in results.clone() {
                        if let Some(verdict) = counts.add(result) {
                            causes.add(&found.invocation, verdict, result);
                        }
                    }
                    let lines = results.filter(|_| json).map(|(_, result)| json!(result));
                    progress.add(batch.len(), &json_lines(lines))?;
                }
            }
        }
        Ok::<_, Failure>(())
    };
    // The causes up to an error are shown as well.
    let replayed = replayed.await;
    if !json {
        piece(&causes.lines()).map_err(Failure::Output)?;
    }
    replayed.map(|()| counts)
}

impl Causes {
    fn add(&mut self, found: &SummarizedInvocation, verdict: &str, result: &ReplayResult) {
        let handler = format!("{}/{}", found.service, found.handler);
        let reason = first_line(result.reason.as_deref().unwrap_or_default());
        let line = format!("of {handler} {verdict}: {reason} (for example {})", found.id);
        let cause = result.cause.as_deref().unwrap_or(reason);
        let key = [handler, verdict.to_owned(), cause.to_owned()];
        self.0.entry(key).or_insert((0, line)).0 += 1;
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
            text += &format!("{more}; use `--json` to see each invocation\n");
        }
        text
    }
}

impl Counts {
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
                self.awaiting += usize::from(legacy::awaits_signal(result));
                "not moved"
            }
            _ if result.unchecked => {
                self.unchecked += 1;
                "unchecked"
            }
            (verdict, _) => verdict,
        };
        *(if verdict == "incompatible" { &mut self.incompatible } else { &mut self.others }) += 1;
        Some(verdict)
    }
}
