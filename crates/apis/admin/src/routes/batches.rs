//! Operations on many invocations. The planner decides their order, and what a repair restarts. Start at [`batch`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use abide_access::{Action, Sender};
use abide_admin_types::invocations::{BatchOperationResult, FailedInvocationOperation, Succeeded};
use abide_inspection::plan::{NoPlan, Planner, Reason, Restart};
use abide_partition_client::Stored;
use abide_partition_client::api::{DeploymentChoice, InvocationInfo, OperateOutcome, Operation, RestartOptions};
use abide_types::InvocationId;
use axum::Extension;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use futures::lock::Mutex;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer};
use utoipa::{OpenApi, ToSchema};

use super::invocations::{in_body, operation_status, planner, restart_one, resume_one, warn_of_other_code};
use super::replays::difference;
use super::table::RouteTable;
use crate::authorize::allow_invocation;
use crate::context::Context;
use crate::error::{AdminError, BATCH_MAX};
use crate::openapi::parameters::BatchOperation;
use crate::openapi::responses::{BadRequest, InvalidJson};
use crate::request::{Json, Warnings};

/// Concurrent operations of one batch.
const BATCH_CONCURRENCY: usize = 32;
/// As long as a request waits for a leader.
const DESCRIBED_WITHIN: Duration = Duration::from_secs(30);

#[derive(OpenApi)]
#[openapi(paths(batch))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/internal/invocations_batch_operations/{operation}", post(batch))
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
    /// For resume, restart-as-new and repair: `keep`, `latest` or an id.
    deployment: Option<String>,
}

async fn check(context: &Context, sender: &Sender, id: InvocationId) -> Result<(), AdminError> {
    let allowed = allow_invocation(context, sender, Action::Operate, Some(id)).await;
    allowed.map_err(AdminError::Denied)
}

/// Operate on several invocations
#[utoipa::path(
    post, path = "/internal/invocations_batch_operations/{operation}",
    operation_id = "batch_invocations", tag = "invocation",
    params(("operation" = inline(BatchOperation), Path, description = "The operation.")),
    request_body = BatchBody,
    responses(
        (status = 200, description = "Successful and failed invocations.", body = BatchOperationResult),
        (status = 404, description = "Unknown operation. The response has no body."),
        BadRequest, InvalidJson,
    ),
)]
async fn batch(
    State(context): State<Arc<Context>>,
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
    let (context, sender) = (&*context, &sender);
    let operation = match name.as_str() {
        "cancel" => Operation::CancelInBulk,
        "kill" => Operation::Kill,
        "pause" => Operation::Pause,
        "purge" => Operation::Purge,
        "purge-journal" => Operation::PurgeJournal,
        "resume" => {
            let deployment = in_body(deployment, DeploymentChoice::Keep)?;
            warn_of_other_code(&warnings, deployment);
            let resumed = each(vec![ids], |id| async move {
                check(context, sender, id).await?;
                resume_one(context, id, deployment).await?;
                Ok(Some(Succeeded::Id(id.to_string())))
            });
            return Ok(resumed.await);
        }
        "restart-as-new" => {
            let deployment = in_body(deployment, DeploymentChoice::Latest)?;
            let restarted = each(vec![ids], |id| async move {
                check(context, sender, id).await?;
                let new = restart_one(context, id, RestartOptions::on(deployment)).await?;
                Ok(Some(Succeeded::Restarted { old_invocation_id: id.to_string(), new_invocation_id: new.to_string() }))
            });
            return Ok(restarted.await);
        }
        "repair" => {
            let deployment = in_body(deployment, DeploymentChoice::Latest)?;
            warn_of_other_code(&warnings, deployment);
            return Ok(repair(context, sender, ids, deployment).await);
        }
        _ => return Ok(StatusCode::NOT_FOUND.into_response()),
    };
    Ok(operate(context, sender, ids, operation).await)
}

async fn operate(context: &Context, sender: &Sender, ids: Vec<InvocationId>, operation: Operation) -> Response {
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
    let operated = each(waves.into_values().collect(), |id| async move {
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
async fn each<F>(waves: Vec<Vec<InvocationId>>, operate: impl Fn(InvocationId) -> F) -> Response
where
    F: Future<Output = Result<Option<Succeeded>, AdminError>>,
{
    let mut results = Vec::new();
    for ids in waves {
        let wave = stream::iter(ids).map(|id| {
            let done = operate(id);
            async move { (id, done.await) }
        });
        results.extend(wave.buffered(BATCH_CONCURRENCY).collect::<Vec<_>>().await);
    }
    let mut all = BatchOperationResult::default();
    for (id, result) in results {
        match result {
            Ok(Some(done)) => all.succeeded.push(done),
            Ok(None) => all.spared.push(id.to_string()),
            Err(error) => {
                all.failed.push(FailedInvocationOperation { invocation_id: id.to_string(), error: error.in_batch() })
            }
        }
    }
    Json(all).into_response()
}

/// The order in which invocations have to end.
async fn rank(planner: &Planner<'_>, ids: &[InvocationId]) -> Result<BTreeMap<InvocationId, u64>, AdminError> {
    let named: BTreeSet<_> = ids.iter().copied().collect();
    let rows = stream::iter(named.clone()).map(|id| planner.read(id)).buffered(BATCH_CONCURRENCY);
    let found = rows.try_collect::<Vec<_>>().await?.into_iter().flatten().collect();
    Ok(planner.order(found, &|stored: &Stored| named.contains(&stored.info.id)).await?)
}

/// Repairs the trees to which the invocations belong, each once. They are planned again, because they may have changed
/// since the client has read its plan.
async fn repair(context: &Context, sender: &Sender, ids: Vec<InvocationId>, deployment: DeploymentChoice) -> Response {
    let may_change = |info: &InvocationInfo| {
        !sender.is_limited(Action::Operate)
            || sender.may_in(Action::Operate, info.id, &info.target, info.scope.as_deref())
    };
    let (planner, roots) = (&planner(context, &may_change), &Mutex::new(BTreeSet::new()));
    let repaired = each(by_key(context, ids).await, |id| async move {
        check(context, sender, id).await?;
        let root = match planner.root(&planner.read(id).await?.ok_or(AdminError::InvocationNotFound(id))?).await {
            Err(NoPlan::Obstacle(obstacle)) if obstacle.reason == Reason::Restarted => return Ok(None),
            root => root?,
        };
        if !roots.lock().await.insert(root.info.id) {
            return Ok(None);
        }
        repair_tree(context, planner, root, deployment).await.map(Some)
    });
    repaired.await
}

async fn repair_tree(
    context: &Context,
    planner: &Planner<'_>,
    root: Stored,
    deployment: DeploymentChoice,
) -> Result<Succeeded, AdminError> {
    let old = root.info.id;
    let (tree, mut levels) = (planner.tree(root).await?, BTreeMap::<_, Vec<_>>::new());
    let done =
        Succeeded::Restarted { old_invocation_id: old.to_string(), new_invocation_id: tree[&old].new_id.to_string() };
    for (id, restart) in tree {
        check_kept_steps(context, &restart, deployment).await?;
        levels.entry(restart.level).or_default().push((id, RestartOptions { deployment, ..restart.options }));
    }
    for level in levels.into_values() {
        let restarts = stream::iter(level).map(|(id, options)| restart_one(context, id, options));
        restarts.buffered(BATCH_CONCURRENCY).try_collect::<Vec<_>>().await?;
    }
    Ok(done)
}

/// Groups invocations so that those of one key keep their order, although each group is changed concurrently.
async fn by_key(context: &Context, ids: Vec<InvocationId>) -> Vec<Vec<InvocationId>> {
    let mut known = context.engine.partitions().describe(&ids, DESCRIBED_WITHIN).await;
    let (mut earlier, mut waves) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, Vec<_>>::new());
    for id in ids {
        let key = known.remove(&id).flatten().and_then(|it| Some((it.scope, it.target.service, it.target.key?)));
        let wave = key.map_or(0, |key| *earlier.entry(key).and_modify(|count| *count += 1).or_default());
        waves.entry(wave).or_default().push(id);
    }
    waves.into_values().collect()
}

/// Refuses a restart whose kept steps the fixed code no longer takes. It would get stuck there.
async fn check_kept_steps(
    context: &Context,
    restart: &Restart,
    deployment: DeploymentChoice,
) -> Result<(), AdminError> {
    let InvocationInfo { id, target, deployment: own, .. } = &restart.original().info;
    let at = match deployment {
        DeploymentChoice::Keep => *own,
        DeploymentChoice::Latest => {
            context.schema().resolve_retained(&target.service, &target.handler).ok().map(|it| it.deployment)
        }
        DeploymentChoice::Deployment(id) => Some(id),
    };
    if let Some(at) = at.filter(|_| 0 < restart.options.from)
        && let Some(found) = difference(context, *id, at).await?.filter(|it| it.step <= restart.options.from)
    {
        let step = found.recorded;
        return Err(AdminError::Obstacle(format!(
            "{target} ({id}) has taken a step that the fixed code does not: {step}. If that was no compensation, choose a step with `abide invocations restart {id} --from STEP --dry-run`"
        )));
    }
    Ok(())
}
