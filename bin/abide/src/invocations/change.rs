//! Cancels, kills, pauses, resumes, restarts and deletes invocations. Start at [`change`].

use std::collections::BTreeMap;

use abide_admin_types::batches::BatchOperation;
use abide_admin_types::error::ErrorCode;
use abide_admin_types::invocations::{BatchOperationResult, Succeeded};
use abide_terminal::{count, inline, json_lines, note, report};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::abandoned::Abandoned;
use super::conditions::{check_spelling, with_ids};
use super::details::{Invocation, missing};
use super::names::{Purpose, resolve};
use super::plan::{Matches, RandomValues, Summary, Terms, for_a_person};
use super::search::Pages;
use super::waiting::explain;
use crate::cli::{Cli, Filter, Selection, target_options};
use crate::failure::{Failure, confirm};
use crate::progress::Progress;
use crate::server::{Server, decode, parameters, route};

/// What happens to the invocations.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action<'a> {
    Cancel,
    /// Cancels also if that interrupts a compensation. Only for named invocations.
    Interrupt,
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

impl Action<'_> {
    /// The name in the path of the admin API.
    pub(super) fn name(self) -> &'static str {
        self.operation().name()
    }

    fn operation(self) -> BatchOperation {
        match self {
            Self::Cancel | Self::Interrupt => BatchOperation::Cancel,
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
            (Self::Cancel | Self::Interrupt, true) => "cancelled",
            (Self::Cancel | Self::Interrupt, false) => "is being cancelled",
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
            Self::Interrupt => Some("will be cancelled, even if that interrupts a compensation, such as a refund"),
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
            Self::Repair(_) => Some("the audit log records what you have accepted"),
            Self::Dismiss => Some("their results stay, and no repair will restart them"),
            Self::Cancel | Self::Interrupt | Self::Pause | Self::Resume(_) | Self::ResumeChecked(_) | Self::Purge => {
                None
            }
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
            Self::Cancel | Self::Interrupt | Self::Kill | Self::KillAsFailure | Self::Dismiss => {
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
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    change_each(server, ids, action, cli).await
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
    if let (Action::Cancel, Some(example)) = (action, &plan.cancelled) {
        note!("hint: {}", how_to_interrupt(&example.id));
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
        (refused.len(), count(changed, "failed call"))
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
    let terms = if let Action::Restart(terms) | Action::Repair(terms) = action { terms } else { Terms::default() };
    // Only the plan of a resume says which matches are abandoned.
    let operation = if matches.abandoned == Abandoned::Only { BatchOperation::Resume.name() } else { action.name() };
    let mut plan = Summary::read(server, operation, matches, terms, &target_options(&cli.target)).await?;
    plan.random_values = action.random_values().filter(|_| !plan.ids.is_empty());
    Ok(plan)
}

/// What the user has to know before the plan is carried out.
pub(super) fn announce(plan: &Summary, action: Action<'_>) -> Vec<String> {
    let selected = plan.ids.len();
    let status = &plan.status;
    let headline = match action {
        Action::Repair(_) if plan.restarts > selected => {
            let callees = count(plan.restarts - selected, "failed call");
            format!("{} will continue, together with {callees} that they await", count(selected, "failed call"))
        }
        Action::Repair(_) => format!("{} will continue", count(selected, "failed call")),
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
    decode(server.admin(Method::POST, &path, Some(body)).await?).await
}

fn how_to_interrupt(id: &str) -> String {
    format!("to interrupt a compensation, run `abide invocations cancel {id} --interrupt`")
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

async fn change_each(server: &Server, mut ids: Vec<String>, action: Action<'_>, cli: &Cli) -> Result<String, Failure> {
    let total = ids.len();
    let mut done = String::new();
    if let Action::Cancel = action {
        done += &skip_cancelled(server, &mut ids, cli).await?;
    }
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
        confirm(&plan, cli.yes || plan.is_empty())?;
    }
    let mut failed = 0;
    for id in &ids {
        let changed = match action {
            Action::Cancel => cancel_once(server, id).await,
            Action::Interrupt => interrupt(server, id).await,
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
            Err(failure) if total == 1 => return Err(failure),
            Err(failure) => {
                report(&failure, failure.hint().as_deref());
                failed += 1;
            }
        }
    }
    outcome(done, failed, total)
}

pub(super) fn outcome(done: String, failed: usize, total: usize) -> Result<String, Failure> {
    match failed {
        0 => Ok(done),
        _ => Err(Failure::Partial { done, what: "invocations", failed, total }),
    }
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

/// Takes the invocations that were cancelled before out of `ids`, and returns the lines that say so.
async fn skip_cancelled(server: &Server, ids: &mut Vec<String>, cli: &Cli) -> Result<String, Failure> {
    let mut lines = String::new();
    for id in std::mem::take(ids) {
        let link = explain(server, &id).await?.links.into_iter().next();
        let Some(link) = link.filter(|link| link.cancelled == Some(true)) else {
            ids.push(id);
            continue;
        };
        let complete = link.waits_for == "completed";
        if cli.json {
            lines +=
                &json_lines([json!({ "id": id, "action": "cancel", "complete": complete, "already_cancelled": true })]);
        } else {
            lines += &format!("{id} was already cancelled, so nothing has changed\n");
        }
        if !complete {
            note!("hint: {}", how_to_interrupt(&id));
        }
    }
    Ok(lines)
}

/// Cancels with the batch operation, which delivers no second cancellation, also if two people send one at the same
/// moment. Returns whether the invocation has ended.
async fn cancel_once(server: &Server, id: &str) -> Result<bool, Failure> {
    let has_ended = async || {
        let found = Invocation::find(server, id).await?;
        Ok::<_, Failure>(found.is_none_or(|invocation| invocation.status == "completed"))
    };
    if has_ended().await? {
        // This route also dismisses a failure.
        return one(server, id, Action::Cancel).await;
    }
    if !batch_of_one(server, id, Action::Cancel).await?.spared.is_empty() {
        return Err(Failure::Negative {
            message: format!("cannot cancel {id}: it is part of a compensation"),
            hint: Some(how_to_interrupt(id)),
        });
    }
    has_ended().await
}

/// Delivers a cancellation in any case. Returns whether the invocation has ended.
async fn interrupt(server: &Server, id: &str) -> Result<bool, Failure> {
    let link = explain(server, id).await?.links.into_iter().next();
    if link.is_some_and(|link| link.cancelled == Some(true)) {
        // If only its caller has cancelled it so far, the first cancellation by an operator is not delivered.
        send_batch(server, &[id.to_owned()], Action::Cancel).await?;
    }
    one(server, id, Action::Interrupt).await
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
