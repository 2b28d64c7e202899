//! `abide deployments check DEPLOYMENT` and `move`. They page through the invocations, and the server replays them.

use abide_admin_types::invocations::SummarizedInvocation;
use abide_admin_types::replays::{ReplayResult, ReplayResults, VerdictName};
use abide_admin_types::traffic::DeploymentTraffic;
use abide_journal_check::rescue_advice;
use abide_terminal::{count, note};
use abide_types::DeploymentId;
use reqwest::Method;
use serde_json::{Value, json};

use super::report::{Counts, Report};
use super::traffic::Shares;
use crate::cli::{Check, Cli, Filter, Move, target_options};
use crate::failure::{Failure, confirm};
use crate::incidents::move_command;
use crate::invocations::Pages;
use crate::messages;
use crate::server::{Server, route};

/// The most invocations in one request.
const BATCH: usize = 100;

/// A request for replays or moves, without its invocations.
struct Request {
    path: String,
    body: Value,
}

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

/// The invocations that the options of a check select.
pub(super) async fn filter_of(server: &Server, traffic: &Shares, options: &Check) -> Result<Filter, Failure> {
    let status = [(options.completed_only, "completed"), (options.unfinished_only, "unfinished")];
    Ok(Filter {
        status: status.iter().find(|(is_set, _)| *is_set).map(|(_, name)| (*name).to_owned()),
        on: match &options.from {
            Some(from) => Some(Source::find(server, traffic, from).await?.id),
            None => None,
        },
        ..Filter::default()
    })
}

pub(super) async fn check(
    server: &Server,
    traffic: &Shares,
    candidate: &DeploymentTraffic,
    options: &Check,
    cli: &Cli,
) -> Result<String, Failure> {
    let filter = filter_of(server, traffic, options).await?;
    // A deployment must also continue its own invocations of the services that it has dropped.
    let services = if filter.on.as_ref() == Some(&candidate.id) {
        vec![None]
    } else {
        candidate.services.iter().map(|service| Some(service.name.clone())).collect()
    };
    let mut all = Vec::new();
    for service in services {
        all.push(Pages::count(server, Filter { service, ..filter.clone() }).await?);
    }
    let counts = replay(server, &Request::check_at(&candidate.id), None, all, cli.json).await?;
    let has_stranded_own = counts.incompatible_from.contains(&candidate.id);
    let advice = has_stranded_own.then(|| rescue_advice(&candidate.id, &target_options(&cli.target)));
    counts.summary(options, advice, cli.json)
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
    let own_check = options.incompatible_only.then(|| Request::check_at(&from.id));
    let Counts { passed, incompatible, others, awaiting, .. } =
        replay(server, &Request { path, body }, own_check.as_ref(), vec![pages], cli.json).await?;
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
    let flags = [
        (options.incompatible_only, " --incompatible-only"),
        (options.interrupt, " --interrupt"),
        (options.resume, " --resume"),
        (options.dry_run, " --dry-run"),
    ];
    let flags = String::from_iter(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
    format!(
        "keep their deployment running; if both versions use the same signal names and create the same awakeables in \
         the same order, run `{command} --force{flags}{target}`"
    )
}

/// Sends `request` for all invocations, and reports the results. With `own_check`, only for those that fail that check.
async fn replay(
    server: &Server,
    request: &Request,
    own_check: Option<&Request>,
    all: Vec<Pages>,
    json: bool,
) -> Result<Counts, Failure> {
    let mut report = Report::new(all.iter().map(|pages| pages.count).sum(), json);
    let replayed = async {
        for mut pages in all {
            while let Some(page) = pages.next(server).await? {
                for listed in page.chunks(BATCH) {
                    // Completed invocations can have outlived their journals.
                    let mut batch = Vec::from_iter(
                        listed.iter().filter(|found| found.journal_size > 0).map(|found| &found.invocation),
                    );
                    report.skip(listed.len() - batch.len())?;
                    if let Some(check) = own_check {
                        batch = incompatible(server, check, batch, &mut report).await?;
                    }
                    let results = request.send(server, &batch).await?;
                    for (found, result) in batch.iter().zip(&results) {
                        report.add(found, result)?;
                    }
                }
            }
        }
        Ok::<_, Failure>(())
    };
    // The causes up to an error are shown as well.
    let replayed = replayed.await;
    let counts = report.finish(server)?;
    replayed.map(|()| counts)
}

/// The invocations whose journals the code of `check` cannot replay: it takes other steps, or throws. A replay without an
/// answer says nothing about the code, so its invocation is reported as not moved.
async fn incompatible<'a>(
    server: &Server,
    check: &Request,
    batch: Vec<&'a SummarizedInvocation>,
    report: &mut Report,
) -> Result<Vec<&'a SummarizedInvocation>, Failure> {
    let results = check.send(server, &batch).await?;
    let mut incompatible = Vec::new();
    for (found, result) in batch.into_iter().zip(results) {
        match result.verdict {
            VerdictName::Incompatible => incompatible.push(found),
            VerdictName::Unknown if messages::has_handler_failed(&result) => incompatible.push(found),
            VerdictName::Unknown if !result.unchecked => {
                let reason = result.reason.map(|reason| format!("on its own deployment, {reason}"));
                report.add(found, &ReplayResult { moved: Some(false), reason, ..result })?;
            }
            _ => report.skip(1)?,
        }
    }
    Ok(incompatible)
}

impl Request {
    fn check_at(deployment: &str) -> Self {
        Self { path: route(&["api", "v1", "deployments", deployment, "replays"]), body: json!({}) }
    }

    /// Returns one result for each invocation, in their order.
    async fn send(&self, server: &Server, batch: &[&SummarizedInvocation]) -> Result<Vec<ReplayResult>, Failure> {
        let mut body = self.body.clone();
        body["invocation_ids"] = batch.iter().map(|found| found.id.clone()).collect();
        let ReplayResults { results } = server.persistently(Method::POST, &self.path, Some(&body)).await?;
        Ok(results)
    }
}
