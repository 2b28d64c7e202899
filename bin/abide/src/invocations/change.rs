//! Cancels, kills, pauses, resumes, restarts and deletes invocations. Start at [`change`].

use std::collections::BTreeMap;

use abide_admin_types::invocations::{BatchOperationResult, Succeeded};
use abide_terminal::{count, inline, json_lines, note, report};
use reqwest::{Method, StatusCode};
use serde_json::json;

use super::conditions::{check_spelling, with_ids};
use super::details::{Invocation, missing};
use super::names::{Purpose, resolve};
use super::search::Pages;
use crate::cli::{Cli, Filter, Selection};
use crate::failure::{Failure, confirm};
use crate::progress::Progress;
use crate::server::{Server, decode, parameters, route};

/// What happens to the invocations.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    Cancel,
    Kill,
    Pause,
    /// Continues on the deployment `keep`, `latest` or an id.
    Resume(Option<&'a str>),
    /// From the beginning, on such a deployment. Only for [`change_matches`].
    Restart(Option<&'a str>),
    Purge,
}

impl Action<'_> {
    /// The name in the path of the admin API.
    fn name(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Resume(_) => "resume",
            Self::Restart(_) => "restart-as-new",
            Self::Purge => "purge",
        }
    }

    /// What has happened to the invocation, complete or still in progress.
    fn done(self, complete: bool) -> &'static str {
        match (self, complete) {
            (Self::Cancel, true) => "cancelled",
            (Self::Cancel, false) => "is being cancelled",
            (Self::Kill, _) => "killed",
            (Self::Pause, true) => "paused",
            (Self::Pause, false) => "pauses after its current step",
            (Self::Resume(_), _) => "resumed",
            (Self::Restart(_), _) => "restarted",
            (Self::Purge, _) => "deleted",
        }
    }

    /// The status that a filter selects by default.
    fn usual_status(self, filter: &Filter) -> &'static str {
        match self {
            // An incident includes those that retry.
            Self::Resume(_) if filter.incident.is_some() => "unfinished",
            Self::Cancel | Self::Kill | Self::Pause => "unfinished",
            Self::Resume(_) => "paused",
            Self::Restart(_) => "failed",
            Self::Purge => "completed",
        }
    }

    /// What the user has to confirm. `None` if the action can be undone.
    fn plan(self) -> Option<&'static str> {
        match self {
            Self::Cancel => Some("will be cancelled"),
            Self::Kill => Some("will end at once with all invocations that it has called"),
            Self::Purge => Some("will be deleted with its result and journal"),
            Self::Pause | Self::Resume(_) | Self::Restart(_) => None,
        }
    }

    fn advise(self, id: &str, failure: Failure) -> Failure {
        let failure = match self {
            Self::Purge => failure.advise(
                409,
                format!("run `abide invocations cancel {id}` first, and wait until it has ended"),
            ),
            Self::Pause | Self::Resume(_) | Self::Restart(_) => failure.advise(
                409,
                format!("run `abide invocations why {id}` to see what it does"),
            ),
            Self::Cancel | Self::Kill => failure.advise(
                409,
                format!("run `abide invocations restart {id}` to run it again"),
            ),
        };
        let failure = failure.advise(
            425,
            format!("run `abide invocations why {id}` to see what it waits for"),
        );
        match failure.has_status(404) {
            true => missing(id),
            false => failure,
        }
    }
}

/// Applies an action to each invocation. Returns what has happened to them.
pub(super) async fn change(
    server: &Server,
    selection: &Selection,
    action: Action<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    if selection.ids.is_empty() {
        return change_matches(server, selection.filter.clone(), action, cli).await;
    }
    let mut ids = Vec::new();
    for name in &selection.ids {
        let id = resolve(server, name, Purpose::Change).await?;
        // A second cancellation would interrupt the cleanup of the handler.
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    change_each(server, ids, action, cli).await
}

/// The most invocations in one request.
const BATCH: usize = 1000;
/// The most errors of a batch that are shown.
const ERRORS_MAX: usize = 10;

/// Shows the number of matches, asks, and then changes them.
pub(super) async fn change_matches(
    server: &Server,
    filter: Filter,
    action: Action<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    let mut filter = with_ids(server, filter).await?;
    let usual = action.usual_status(&filter).to_owned();
    let status = filter.status.get_or_insert(usual).clone();
    let pages = Pages::count(server, filter.clone()).await?;
    if pages.count == 0 {
        check_spelling(server, &filter).await?;
        note!("no invocation with the status {status} matches");
        return Ok(String::new());
    }
    let matches = count(pages.count as usize, "invocation");
    let mut plan = vec![format!(
        "{matches} with the status {status} will be {}",
        action.done(true)
    )];
    if let Action::Restart(_) = action {
        plan.push("all steps run again, also for invocations that were restarted before; callers do not get the new results".to_owned());
    }
    confirm(&plan, cli.yes)?;
    let (mut progress, mut refused) = (Progress::of(pages.count), BTreeMap::new());
    let path = route(&["internal", "invocations_batch_operations", action.name()]);
    for ids in pages.callers_first(server).await?.chunks(BATCH) {
        let mut body = json!({ "invocation_ids": ids });
        if let Action::Resume(deployment) | Action::Restart(deployment) = action {
            body["deployment"] = deployment.into();
        }
        let batch: BatchOperationResult =
            decode(server.admin(Method::POST, &path, Some(&body)).await?).await?;
        refused.extend(
            batch
                .failed
                .into_iter()
                .map(|it| (it.invocation_id, it.error)),
        );
        let lines = batch.succeeded.iter().filter(|_| cli.json);
        let lines = lines.map(|done| match done {
            Succeeded::Id(id) => json!({ "id": id, "action": action.name() }),
            Succeeded::Restarted {
                old_invocation_id: id,
                new_invocation_id: new,
            } => json!({ "id": id, "action": action.name(), "new_invocation_id": new }),
        });
        progress.add(ids.len(), &json_lines(lines))?;
    }
    let changed = progress.done as usize - refused.len();
    let failed = report_refusals(server, filter, refused).await?;
    let done = match cli.json {
        true => String::new(),
        false => format!("{} {}\n", count(changed, "invocation"), action.done(true)),
    };
    outcome(done, failed, changed + failed)
}

/// Reports the errors of the invocations that still match, and returns their number. The others have recovered or ended
/// since they were found.
async fn report_refusals(
    server: &Server,
    filter: Filter,
    mut refused: BTreeMap<String, String>,
) -> Result<usize, Failure> {
    let (mut pages, mut failed) = (Pages::all(filter), 0);
    while !refused.is_empty()
        && let Some(page) = pages.next(server).await?
    {
        for error in page
            .iter()
            .filter_map(|it| refused.remove(&it.invocation.id))
        {
            failed += 1;
            if failed <= ERRORS_MAX {
                report(&error, None);
            }
        }
    }
    if !refused.is_empty() {
        let left = count(refused.len(), "invocation");
        note!("skipped {left} that no longer matched");
    }
    Ok(failed)
}

async fn change_each(
    server: &Server,
    mut ids: Vec<String>,
    action: Action<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    if let Some(effect) = action.plan() {
        let mut named = Vec::new();
        for id in &ids {
            named.push(Invocation::load(server, id).await?);
        }
        // See `Pages::callers_first`.
        named.sort_by_key(|it| it.invoked_by_id.as_ref().map(|_| it.created_at));
        let plan: Vec<_> = named
            .iter()
            .map(|it| format!("{} ({}) {effect}", inline(&it.target), it.id))
            .collect();
        ids = named.into_iter().map(|it| it.id).collect();
        confirm(&plan, cli.yes)?;
    }
    let mut done = String::new();
    let mut failed = 0;
    for id in &ids {
        match one(server, id, action).await {
            Ok(complete) => {
                let line = match cli.json {
                    true => json!({ "id": id, "action": action.name(), "complete": complete })
                        .to_string(),
                    false => format!("{id} {}", action.done(complete)),
                };
                done.push_str(&line);
                done.push('\n');
            }
            Err(failure) if ids.len() == 1 => return Err(failure),
            Err(failure) => {
                report(&failure, failure.hint().as_deref());
                failed += 1;
            }
        }
    }
    outcome(done, failed, ids.len())
}

fn outcome(done: String, failed: usize, total: usize) -> Result<String, Failure> {
    match failed {
        0 => Ok(done),
        _ => Err(Failure::Partial {
            done,
            what: "invocations",
            failed,
            total,
        }),
    }
}

/// Returns whether the action is complete.
async fn one(server: &Server, id: &str, action: Action<'_>) -> Result<bool, Failure> {
    let mut path = route(&["invocations", id, action.name()]);
    if let Action::Resume(deployment) = action {
        path.push_str(&parameters(&[("deployment", deployment)]));
    }
    let response = server.admin(Method::PATCH, &path, None).await;
    let response = response.map_err(|failure| action.advise(id, failure))?;
    Ok(response.status() != StatusCode::ACCEPTED)
}
