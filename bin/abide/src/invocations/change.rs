//! Cancels, kills, pauses, resumes, restarts and deletes invocations. Start at [`change`].

use std::collections::BTreeMap;

use abide_admin_types::batches::BatchOperation;
use abide_admin_types::error::ErrorCode;
use abide_admin_types::invocations::{BatchOperationResult, Succeeded};
use abide_terminal::{count, inline, json_lines, note, report};
use abide_types::InvocationId;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::abandoned::Abandoned;
use super::conditions::{check_spelling, with_ids};
use super::details::{Invocation, missing};
use super::names::{Purpose, resolve};
use super::plan::{Matches, RandomValues, Summary, for_a_person};
use super::search::Pages;
use crate::cli::{Cli, Filter, Selection};
use crate::failure::{Failure, confirm};
use crate::incidents::target_options;
use crate::progress::Progress;
use crate::server::{Server, decode, parameters, route};

/// What happens to the invocations.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    Cancel,
    Kill,
    /// Ends a stuck invocation with its last error.
    KillAsFailure,
    Pause,
    /// Continues on the deployment `keep`, `latest` or an id.
    Resume(Option<&'a str>),
    /// The same, unless the journal does not fit that deployment.
    ResumeChecked(Option<&'a str>),
    /// From the beginning. Only for [`change_matches`].
    Restart(Terms<'a>),
    /// From the failed steps of whole trees. Only for [`change_matches`].
    Repair(Terms<'a>),
    Dismiss,
    Purge,
}

/// What the user has chosen for a restart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms<'a> {
    pub(super) deployment: Option<&'a str>,
    /// The reasons of the accepted doubts, separated by commas.
    pub(super) accept: Option<&'a str>,
}

impl Action<'_> {
    /// The name in the path of the admin API.
    pub(super) fn name(self) -> &'static str {
        self.operation().name()
    }

    fn operation(self) -> BatchOperation {
        match self {
            Self::Cancel => BatchOperation::Cancel,
            Self::Kill => BatchOperation::Kill,
            Self::KillAsFailure => BatchOperation::KillAsFailure,
            Self::Pause => BatchOperation::Pause,
            Self::Resume(_) => BatchOperation::Resume,
            Self::Restart(_) => BatchOperation::RestartAsNew,
            Self::Repair(_) => BatchOperation::Repair,
            Self::ResumeChecked(_) => BatchOperation::ResumeChecked,
            Self::Dismiss => BatchOperation::Dismiss,
            Self::Purge => BatchOperation::Purge,
        }
    }

    /// What has happened to the invocation, complete or still in progress.
    fn done(self, complete: bool) -> &'static str {
        match (self, complete) {
            (Self::Cancel, true) => "cancelled",
            (Self::Cancel, false) => "is being cancelled",
            (Self::Kill, _) => "killed",
            (Self::KillAsFailure, _) => "ended with the last error",
            (Self::Pause, true) => "paused",
            (Self::Pause, false) => "pauses; a step that runs now is repeated when it resumes",
            (Self::Resume(_) | Self::ResumeChecked(_), _) => "resumed",
            (Self::Dismiss, _) => "dismissed",
            (Self::Restart(_) | Self::Repair(_), _) => "restarted",
            (Self::Purge, _) => "deleted",
        }
    }

    /// What the user has to confirm. `None` if the action can be undone.
    fn plan(self) -> Option<&'static str> {
        match self {
            Self::Cancel => Some("will be cancelled"),
            Self::Kill => Some("will end at once with all invocations that it has called"),
            Self::KillAsFailure => {
                Some("will fail and stay an incident; its callers get the error, and may compensate")
            }
            Self::Dismiss => Some("will leave its incident, and no repair will restart it"),
            Self::Purge => Some("will be deleted with its result and journal"),
            Self::Pause | Self::Resume(_) | Self::ResumeChecked(_) | Self::Restart(_) | Self::Repair(_) => None,
        }
    }

    /// What the user has to know before many invocations change.
    fn caveat(self) -> Option<&'static str> {
        match self {
            Self::Kill => Some("compensations, such as refunds, end too and are not repeated"),
            Self::KillAsFailure => Some("they stay incidents; their callers get the error, and may compensate"),
            Self::Restart(_) => Some(
                "all steps run again; callers get the new results only in a repair; `--repair` repeats only the failed steps",
            ),
            Self::Repair(Terms { accept: None, .. }) => Some("no finished step or call runs again"),
            Self::Repair(_) => Some("the accepted doubts are recorded in the audit log"),
            Self::Dismiss => Some("their results stay, and no repair will restart them"),
            Self::Cancel | Self::Pause | Self::Resume(_) | Self::ResumeChecked(_) | Self::Purge => None,
        }
    }

    /// What becomes of the values of `ctx.rand`. `None` unless the action is a restart.
    fn random_values(self) -> Option<RandomValues> {
        match self {
            Self::Restart(_) => Some(RandomValues::New),
            Self::Repair(_) => Some(RandomValues::Same),
            _ => None,
        }
    }

    fn advise(self, id: &str, failure: Failure) -> Failure {
        let failure = match self {
            Self::Purge => {
                failure.advise(409, format!("run `abide invocations cancel {id}` first, and wait until it has ended"))
            }
            Self::Pause | Self::Resume(_) | Self::ResumeChecked(_) | Self::Restart(_) | Self::Repair(_) => {
                failure.advise(409, format!("run `abide invocations why {id}` to see what it does"))
            }
            Self::Cancel | Self::Kill | Self::KillAsFailure | Self::Dismiss => {
                failure.advise(409, format!("run `abide invocations show {id}` to see how it has ended"))
            }
        };
        let failure = failure.advise(425, format!("run `abide invocations why {id}` to see what it waits for"));
        if failure.has_code(ErrorCode::InvocationNotFound) { missing(id) } else { failure }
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
        return change_matches(server, selection.filter.clone(), action, Abandoned::Included, cli).await;
    }
    let mut ids = Vec::new();
    for name in &selection.ids {
        let id = resolve(server, name, selection.filter.scope.as_deref(), Purpose::Change).await?;
        // A second cancellation would interrupt the cleanup of the handler.
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    change_each(server, ids, &selection.ids, action, cli).await
}

/// The most invocations in one request.
const BATCH: usize = 1000;
/// The most errors of a batch that are shown.
pub(super) const ERRORS_MAX: usize = 10;

/// Shows the number of matches, asks, and then changes them.
pub(super) async fn change_matches(
    server: &Server,
    filter: Filter,
    action: Action<'_>,
    abandoned: Abandoned,
    cli: &Cli,
) -> Result<String, Failure> {
    let mut matches = Matches::of(with_ids(server, filter).await?);
    matches.abandoned = abandoned;
    let plan = read_plan(server, action, &matches, cli).await?;
    let filter = Filter { status: Some(plan.status.clone()), ..matches.filter };
    if plan.matches == 0 {
        check_spelling(server, &filter).await?;
        note!("no invocation with the status {} matches", plan.status);
        return Ok(String::new());
    }
    confirm(&announce(&plan, action), cli.yes || plan.ids.is_empty())?;
    let mut progress = Progress::of(plan.ids.len() as u64);
    let mut refused = BTreeMap::new();
    let mut spared = Vec::new();
    for ids in plan.ids.chunks(BATCH) {
        let batch = send_batch(server, ids, action).await?;
        spared.extend(batch.spared);
        refused.extend(batch.failed.into_iter().map(|failure| (failure.invocation_id, failure.error)));
        let lines = batch.succeeded.iter().filter(|_| cli.json);
        let lines = lines.map(|done| match done {
            Succeeded::Id(id) => json!({ "id": id, "action": action.name() }),
            Succeeded::Restarted { old_invocation_id: id, new_invocation_id: new } => {
                json!({ "id": id, "action": action.name(), "new_invocation_id": new })
            }
        });
        progress.add(ids.len(), &json_lines(lines))?;
    }
    let changed = progress.done as usize - refused.len() - spared.len();
    if let (Action::Cancel, Some(example)) = (action, spared.first()) {
        note!(
            "skipped {} to let compensations finish; {}",
            count(spared.len(), "invocation"),
            how_to_interrupt(example)
        );
        spared.iter().skip(1).for_each(|id| note!("also skipped: {id}"));
    }
    let (failed, what) = if let Action::Repair(_) = action {
        // The outermost invocation of a tree need not match the filter.
        refused.iter().for_each(|(id, error)| note!("{}", for_a_person(id, error)));
        (refused.len(), format!("{} of calls", count(changed, "tree")))
    } else {
        (report_refusals(server, filter, refused).await?, count(changed, "invocation"))
    };
    let done = if cli.json { String::new() } else { format!("{what} {}\n", action.done(true)) };
    outcome(done, failed, changed + failed)
}

pub(super) async fn read_plan(
    server: &Server,
    action: Action<'_>,
    matches: &Matches,
    cli: &Cli,
) -> Result<Summary, Failure> {
    let mut options = Vec::new();
    if let Action::Restart(terms) | Action::Repair(terms) = action {
        options.extend([("continue_on", terms.deployment), ("accept", terms.accept)]);
    }
    // Only the plan of a resume says which matches are abandoned.
    let operation = if matches.abandoned == Abandoned::Only { BatchOperation::Resume.name() } else { action.name() };
    let mut plan = Summary::read(server, operation, matches, &options, &target_options(&cli.target)).await?;
    plan.random_values = action.random_values().filter(|_| !plan.ids.is_empty());
    Ok(plan)
}

/// What the user has to know before the plan is carried out.
pub(super) fn announce(plan: &Summary, action: Action<'_>) -> Vec<String> {
    let selected = plan.ids.len();
    let status = &plan.status;
    let headline = match action {
        Action::Repair(_) => {
            format!(
                "{} in {} of calls will continue",
                count(plan.restarts, "failed invocation"),
                count(selected, "tree")
            )
        }
        _ => format!("{} with the status {status} will be {}", count(selected, "invocation"), action.done(true)),
    };
    [headline]
        .into_iter()
        .chain(action.caveat().filter(|_| selected > 0).map(str::to_owned))
        .chain(plan.lines())
        .collect()
}

pub(super) async fn send_batch(
    server: &Server,
    ids: &[String],
    action: Action<'_>,
) -> Result<BatchOperationResult, Failure> {
    let mut body = json!({ "invocation_ids": ids });
    match action {
        Action::Resume(deployment) | Action::ResumeChecked(deployment) => body["deployment"] = deployment.into(),
        Action::Restart(terms) | Action::Repair(terms) => {
            body["deployment"] = terms.deployment.into();
            body["accept"] = terms.accept.into();
        }
        _ => {}
    }
    post_batch(server, action.operation(), &body).await
}

pub(super) async fn post_batch(
    server: &Server,
    operation: BatchOperation,
    body: &Value,
) -> Result<BatchOperationResult, Failure> {
    let path = route(&["internal", "invocations_batch_operations", operation.name()]);
    let response = server.admin(Method::POST, &path, Some(body)).await;
    decode(response.map_err(|failure| failure.advise(404, "upgrade the server, or use the `abide` of its version"))?)
        .await
}

fn how_to_interrupt(id: &str) -> String {
    format!("to interrupt a compensation, name its id, as in `abide invocations cancel {id}`")
}

/// Reports the errors of the invocations that still match, and returns their number. The others have recovered or ended
/// since they were found.
async fn report_refusals(
    server: &Server,
    filter: Filter,
    mut refused: BTreeMap<String, String>,
) -> Result<usize, Failure> {
    let mut pages = Pages::all(filter);
    let mut failed = 0;
    while !refused.is_empty()
        && let Some(page) = pages.next(server).await?
    {
        for error in page.iter().filter_map(|found| refused.remove(&found.invocation.id)) {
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

/// `names` are the arguments for which `ids` stand.
async fn change_each(
    server: &Server,
    mut ids: Vec<String>,
    names: &[String],
    action: Action<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    if let Some(effect) = action.plan() {
        let mut named = Vec::new();
        for id in &ids {
            named.push(Invocation::load(server, id).await?);
        }
        // Those that wait for a key end before its holder, and callers before their callees.
        named.sort_by_key(|invocation| {
            let has_named_caller = invocation.invoked_by_id.as_ref().is_some_and(|caller| ids.contains(caller));
            (
                invocation.status != "pending" || has_named_caller,
                invocation.invoked_by_id.as_ref().map(|_| invocation.created_at),
            )
        });
        let plan: Vec<_> = named
            .iter()
            .map(|invocation| format!("{} ({}) {effect}", inline(&invocation.qualified_target()), invocation.id))
            .collect();
        ids = named.into_iter().map(|invocation| invocation.id).collect();
        confirm(&plan, cli.yes)?;
    }
    let mut done = String::new();
    let mut failed = 0;
    for id in &ids {
        let changed = match action {
            Action::Cancel if !names.iter().any(|name| is_same_id(name, id)) => cancel_by_name(server, id).await,
            Action::ResumeChecked(_) | Action::Dismiss | Action::KillAsFailure => {
                batch_of_one(server, id, action).await.map(|_| true)
            }
            _ => one(server, id, action).await,
        };
        match changed {
            Ok(complete) => {
                let line = if cli.json {
                    json!({ "id": id, "action": action.name(), "complete": complete }).to_string()
                } else {
                    format!("{id} {}", action.done(complete))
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

pub(super) fn outcome(done: String, failed: usize, total: usize) -> Result<String, Failure> {
    match failed {
        0 => Ok(done),
        _ => Err(Failure::Partial { done, what: "invocations", failed, total }),
    }
}

fn is_same_id(name: &str, id: &str) -> bool {
    name.parse::<InvocationId>().is_ok_and(|name| name.to_string() == id)
}

async fn batch_of_one(server: &Server, id: &str, action: Action<'_>) -> Result<BatchOperationResult, Failure> {
    let mut batch = send_batch(server, &[id.to_owned()], action).await?;
    if let Some(failed) = batch.failed.pop() {
        return Err(Failure::Negative {
            message: failed.error,
            hint: Some(format!("run `abide invocations show {id}` to see its status")),
        });
    }
    Ok(batch)
}

/// Cancels like a filter, because a repeated command can find the compensation that the first one has caused. Returns
/// whether the invocation has ended.
async fn cancel_by_name(server: &Server, id: &str) -> Result<bool, Failure> {
    let batch = batch_of_one(server, id, Action::Cancel).await?;
    if !batch.spared.is_empty() {
        return Err(Failure::Negative {
            message: format!("cannot cancel {id} by a name: it is part of a compensation"),
            hint: Some(how_to_interrupt(id)),
        });
    }
    let found = Invocation::find(server, id).await?;
    Ok(found.is_none_or(|invocation| invocation.status == "completed"))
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
