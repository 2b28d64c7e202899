//! Operations on many invocations. The planner decides their order, and what a repair restarts. Start at [`batch`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use abide_access::{Action, Sender};
use abide_admin_types::batches::BatchOperation;
use abide_admin_types::invocations::{BatchOperationResult, FailedInvocationOperation, Succeeded};
use abide_admin_types::plans::ChoiceKind;
use abide_inspection::mismatch::has_mismatch;
use abide_inspection::plan::{Planner, Replay};
use abide_journal_check::UNSEEN_EDITS;
use abide_journal_check::rescue_advice;
use abide_partition_client::Stored;
use abide_partition_client::api::{DeploymentChoice, InvocationInfo, OperateOutcome, Operation, RestartOptions};
use abide_types::InvocationId;
use axum::Extension;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use futures::{StreamExt as _, stream};
use http::StatusCode;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer};
use utoipa::{OpenApi, ToSchema};

use super::answers::Answer;
use super::doubts::{Asked, audit, parse_accepted};
use super::invocations::{changes_deployment, dismiss_one, in_body, operation_status, restart_one, resume_one};
use super::planner::{planner, planner_for, planner_to_change};
use super::replays::PlannedReplays;
use super::table::RouteTable;
use super::tree_results::{Results, may_change, restarted, result_of};
use crate::authorize::allow_invocation;
use crate::context::Context;
use crate::error::{AdminError, BATCH_MAX};
use crate::openapi::parameters::BatchOperationName;
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Warnings};

/// Concurrent operations of one batch. Those of one partition share a record and its sync.
const BATCH_CONCURRENCY: usize = 512;
/// The same for operations that read a whole journal.
const JOURNAL_CONCURRENCY: usize = 32;

#[derive(OpenApi)]
#[openapi(paths(batch))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route(
        "/internal/invocations_batch_operations/{operation}",
        Policy::Operate(Subject::Each),
        post(batch),
    )
}

struct IdText(InvocationId);

impl<'de> Deserialize<'de> for IdText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct IdVisitor;

        impl Visitor<'_> for IdVisitor {
            type Value = IdText;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an invocation id")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<IdText, E> {
                text.parse().map(IdText).map_err(E::custom)
            }
        }

        deserializer.deserialize_str(IdVisitor)
    }
}

#[derive(Deserialize, ToSchema)]
#[schema(as = BatchOperationRequest)]
struct BatchBody {
    #[schema(value_type = Vec<String>, max_items = 1000)]
    invocation_ids: Vec<IdText>,
    /// For resume, resume-checked, restart-as-new, repair and answer: `keep`, `latest` or an id.
    deployment: Option<String>,
    /// For repair, answer and restart-as-new: the doubts that a person has accepted, separated by commas.
    accept: Option<String>,
    /// For answer: the `shape` of the choice in the question. Trees that have another shape by now stay as they are.
    shape: Option<String>,
    /// For answer: the `kind` of that choice.
    #[schema(inline)]
    answer: Option<ChoiceKind>,
}

async fn check(context: &Context, sender: &Sender, id: InvocationId) -> Result<(), AdminError> {
    let allowed = allow_invocation(context, sender, Action::Operate, Some(id)).await;
    allowed.map_err(AdminError::Denied)
}

/// Operate on several invocations
#[utoipa::path(
    post, path = "/internal/invocations_batch_operations/{operation}",
    operation_id = "batch_invocations", tag = "invocation",
    params(("operation" = inline(BatchOperationName), Path, description = "The operation.")),
    request_body = BatchBody,
    responses(
        (status = 200, description = "Successful and failed invocations.", body = BatchOperationResult),
        (status = 404, description = "Unknown operation. The response has no body."),
        BadRequest, Conflict, InvalidJson,
    ),
)]
async fn batch(
    State(shared): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Extension(warnings): Extension<Warnings>,
    Path(name): Path<String>,
    Json(body): Json<BatchBody>,
) -> Result<Response, AdminError> {
    let ids: Vec<_> = body.invocation_ids.iter().map(|id| id.0).collect();
    let deployment = body.deployment.as_deref();
    if ids.len() > BATCH_MAX {
        return Err(AdminError::BatchTooLarge(ids.len()));
    }
    let context = &*shared;
    let sender = &sender;
    let accepted = &parse_accepted(body.accept.as_deref())?;
    let asked = |default| {
        let deployment = in_body(deployment, default)?;
        Ok::<_, AdminError>(Asked { deployment, accepted: accepted.clone() })
    };
    let Some(operation) = BatchOperation::named(&name) else {
        return Ok(StatusCode::NOT_FOUND.into_response());
    };
    let result = match operation {
        BatchOperation::Cancel => operate(context, sender, ids, Operation::CancelInBulk).await,
        BatchOperation::Kill => operate(context, sender, ids, Operation::Kill).await,
        BatchOperation::KillAsFailure => operate(context, sender, ids, Operation::KillAsFailure).await,
        BatchOperation::Pause => operate(context, sender, ids, Operation::Pause).await,
        BatchOperation::Purge => operate(context, sender, ids, Operation::Purge).await,
        BatchOperation::PurgeJournal => operate(context, sender, ids, Operation::PurgeJournal).await,
        BatchOperation::Dismiss => {
            let dismissed = each(vec![ids], BATCH_CONCURRENCY, |id| async move {
                check(context, sender, id).await?;
                dismiss_one(context, sender, id).await?;
                Ok(Some(Succeeded::Id(id.to_string())))
            });
            dismissed.await
        }
        BatchOperation::RestartAsNew => {
            let deployment = in_body(deployment, DeploymentChoice::Latest)?;
            let restarted = each(vec![ids], JOURNAL_CONCURRENCY, |id| async move {
                check(context, sender, id).await?;
                let new = restart_one(context, id, RestartOptions::on(deployment)).await?;
                audit(context, sender, id, accepted);
                Ok(Some(restarted(id, new)))
            });
            restarted.await
        }
        BatchOperation::Resume | BatchOperation::ResumeChecked | BatchOperation::Repair => {
            let keeps_deployment = operation == BatchOperation::Resume;
            let asked = asked(if keeps_deployment { DeploymentChoice::Keep } else { DeploymentChoice::Latest })?;
            let replays = &PlannedReplays::new(context, sender, &warnings);
            let result = if operation == BatchOperation::Repair {
                repair(context, sender, ids, &asked, replays).await
            } else {
                let checks = (operation == BatchOperation::ResumeChecked).then_some(replays);
                resume(context, sender, &warnings, ids, &asked, checks).await
            };
            if !result.succeeded.is_empty() {
                replays.warn_of_doubts().await;
            }
            result
        }
        BatchOperation::Answer => {
            let given = Answer::parse(body.shape.as_deref(), body.answer.as_ref(), asked(DeploymentChoice::Latest)?)?;
            return Ok(Json(answer(&shared, sender, &warnings, ids, given).await).into_response());
        }
    };
    // Each dismissal has an entry of its own.
    if operation != BatchOperation::Dismiss {
        audit_changes(context, sender, &result.succeeded);
    }
    Ok(Json(result).into_response())
}

/// Records the changed invocations in the audit log. They share one entry, because a thousand entries could overflow
/// the queue of the log.
fn audit_changes(context: &Context, sender: &Sender, changed: &[Succeeded]) {
    let names = changed.iter().map(|change| match change {
        Succeeded::Id(id) => id.clone(),
        Succeeded::Restarted { old_invocation_id: old, new_invocation_id: new } => format!("{old} as {new}"),
    });
    if !changed.is_empty() {
        context.access.record_decision(sender, format!("applied to {}", Vec::from_iter(names).join(", ")));
    }
}

async fn operate(
    context: &Context,
    sender: &Sender,
    ids: Vec<InvocationId>,
    operation: Operation,
) -> BatchOperationResult {
    let planner = &planner(context, &|_| true);
    let ranks = &match operation {
        // If a partition cannot be read, the invocations of the others can still be ended.
        Operation::CancelInBulk | Operation::Kill => rank(planner, &ids).await.unwrap_or_default(),
        _ => BTreeMap::new(),
    };
    let mut waves = BTreeMap::<_, Vec<_>>::new();
    for id in ids {
        waves.entry(ranks.get(&id).copied()).or_default().push(id);
    }
    let operated = each(waves.into_values().collect(), BATCH_CONCURRENCY, |id| async move {
        check(context, sender, id).await?;
        planner.let_callees_end(ranks.get(&id).copied().unwrap_or(0)).await;
        let outcome = context.engine.operate(id, operation).await?;
        operation_status(id, operation, outcome)?;
        Ok((outcome != OperateOutcome::Spared).then(|| Succeeded::Id(id.to_string())))
    });
    let response = operated.await;
    // The holders can be in the next batch.
    planner.let_callees_end(u64::MAX).await;
    response
}

/// Applies `operate` to each invocation, one wave after the other, and reports which succeeded. `None` means that it
/// has spared the invocation.
async fn each<F>(
    waves: Vec<Vec<InvocationId>>,
    concurrency: usize,
    operate: impl Fn(InvocationId) -> F,
) -> BatchOperationResult
where
    F: Future<Output = Result<Option<Succeeded>, AdminError>>,
{
    let mut results = Vec::new();
    for ids in waves {
        let wave = stream::iter(ids).map(|id| {
            let done = operate(id);
            async move { (id, done.await) }
        });
        results.extend(wave.buffered(concurrency).collect::<Vec<_>>().await);
    }
    report(results)
}

fn report(results: Results) -> BatchOperationResult {
    let mut all = BatchOperationResult::default();
    for (id, result) in results {
        match result {
            Ok(Some(done)) => all.succeeded.push(done),
            Ok(None) => all.spared.push(id.to_string()),
            Err(error) => all.failed.push(FailedInvocationOperation {
                invocation_id: id.to_string(),
                error: error.in_batch(),
                code: error.code(),
            }),
        }
    }
    all
}

/// The order in which invocations have to end.
async fn rank(planner: &Planner<'_>, ids: &[InvocationId]) -> Result<BTreeMap<InvocationId, u64>, AdminError> {
    let named: BTreeSet<_> = ids.iter().copied().collect();
    let found = planner.read_all(ids).await?;
    Ok(planner.order(found, &|stored: &Stored| named.contains(&stored.info.id)).await?)
}

async fn repair(
    context: &Context,
    sender: &Sender,
    ids: Vec<InvocationId>,
    asked: &Asked,
    replays: &PlannedReplays<'_>,
) -> BatchOperationResult {
    let (allowed, mut results) = permitted(context, sender, ids).await;
    let may_change = |info: &InvocationInfo| may_change(context, sender, info);
    let planner = planner_to_change(context, sender, &may_change, asked.clone());
    let repaired = planner.repair(allowed.clone(), replays).await;
    for (id, repaired) in allowed.into_iter().zip(repaired) {
        results.push((id, result_of(context, sender, id, repaired, asked)));
    }
    report(results)
}

/// Runs to its end even if the client leaves. An answer changes several invocations of a tree, and a tree that was
/// changed in part would have another shape when the client repeats its request.
async fn answer(
    context: &Arc<Context>,
    sender: &Sender,
    warnings: &Warnings,
    ids: Vec<InvocationId>,
    given: Answer,
) -> BatchOperationResult {
    let (allowed, mut results) = permitted(context, sender, ids).await;
    let context = Arc::clone(context);
    let sender = sender.clone();
    let warnings = warnings.clone();
    let task = tokio::spawn(async move {
        results.extend(given.carry_out(&context, &sender, &warnings, allowed).await);
        let result = report(results);
        audit_changes(&context, &sender, &result.succeeded);
        result
    });
    task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// The invocations that the client may change, and the refusals for the others.
async fn permitted(context: &Context, sender: &Sender, ids: Vec<InvocationId>) -> (Vec<InvocationId>, Results) {
    let mut allowed = Vec::new();
    let mut refusals = Vec::new();
    for id in ids {
        match check(context, sender, id).await {
            Ok(()) => allowed.push(id),
            Err(denied) => refusals.push((id, Err(denied))),
        }
    }
    (allowed, refusals)
}

/// With `replays`, it checks each journal first.
async fn resume(
    context: &Context,
    sender: &Sender,
    warnings: &Warnings,
    ids: Vec<InvocationId>,
    asked: &Asked,
    replays: Option<&PlannedReplays<'_>>,
) -> BatchOperationResult {
    let planner = &planner_for(context, &|_| true, asked.clone());
    let concurrency = if replays.is_some() { JOURNAL_CONCURRENCY } else { BATCH_CONCURRENCY };
    let resumed = each(vec![ids], concurrency, |id| async move {
        check(context, sender, id).await?;
        if let Some(replays) = replays {
            check_journal(context, planner, replays, id).await?;
        }
        let needs_warning = changes_deployment(context, id, asked.deployment).await;
        resume_one(context, id, asked.deployment).await?;
        if needs_warning {
            warnings.add(UNSEEN_EDITS);
        }
        Ok(Some(Succeeded::Id(id.to_string())))
    });
    resumed.await
}

/// Fails unless the deployment on which an invocation would resume takes its steps. It would get stuck there.
async fn check_journal(
    context: &Context,
    planner: &Planner<'_>,
    replays: &PlannedReplays<'_>,
    id: InvocationId,
) -> Result<(), AdminError> {
    let stored = planner.read(id).await?.ok_or(AdminError::InvocationNotFound(id))?;
    let InvocationInfo { target, deployment, outcome, .. } = &stored.info;
    let destination = planner.destination(&stored);
    let can_replay = context.schema().can_replay(destination, &target.service, &target.handler);
    let Some(own) = deployment.filter(|_| outcome.is_none() && can_replay) else {
        return Ok(());
    };
    let stays = destination == Some(own);
    let refuse = |text: String| Err(AdminError::Unchanged(format!("{target} ({id}) {text}")));
    let reason = match planner.replay(replays, &stored).await {
        Replay::Same | Replay::Skipped => return Ok(()),
        Replay::Differs(difference) if stays || has_mismatch(&stored) => {
            return refuse(format!("was not resumed: {difference}; {}", rescue_advice(&own.to_string(), "")));
        }
        Replay::Differs(difference) => {
            return refuse(format!(
                "stays on its deployment: {difference}. To continue it on the new code, run `abide invocations kill \
                 {id} --as-failure`, and then `abide invocations restart {id} --repair`. Its callers get the error, and \
                 may compensate"
            ));
        }
        Replay::Impossible(reason) => format!("the replay could not run: {reason}"),
        Replay::Untested => "replays are not tested with this SDK".to_owned(),
        Replay::Escaped => "the handler does not replay its journal".to_owned(),
    };
    // A refusal would not protect it: each retry runs this code too.
    if stays {
        replays.warn_of_unknown(&stored, &reason);
        return Ok(());
    }
    refuse(format!("stays on its deployment: {reason}. To resume it unchecked, leave out `--check`"))
}
