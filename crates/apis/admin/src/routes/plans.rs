//! Says what a batch operation would do to the invocations that match a filter.

use std::sync::Arc;

use abide_access::{Action, Sender};
use abide_admin_types::batches::BatchOperation;
use abide_admin_types::plans::{Plan, RepeatedStep, Selected};
use abide_inspection::incidents::incident_of;
use abide_inspection::plan::{LeftOut, Page, Replayer};
use abide_inspection::search::search_page;
use abide_partition_client::Stored;
use abide_partition_client::api::{DeploymentChoice, InvocationInfo};
use axum::extract::{Extension, Path, State};
use axum::routing::get;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi};

use super::bodies::time_of;
use super::doubts::{Asked, parse_accepted};
use super::invocations::in_body;
use super::planner::planner_for;
use super::questions;
use super::replays::PlannedReplays;
use super::search::SearchQuery;
use super::table::RouteTable;
use super::tree_results::may_change;
use crate::authorize::{Readable, grant_to_change};
use crate::context::Context;
use crate::error::{AdminError, BATCH_MAX};
use crate::openapi::parameters::PlannedOperationName;
use crate::openapi::responses::{BadRequest, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Queries, Warnings};

#[derive(OpenApi)]
#[openapi(paths(plan_operation))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/plans/{operation}", Policy::Operate(Subject::Listed), get(plan_operation))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct PlanQuery {
    /// For a restart or a repair: the doubts that a person has accepted, separated by commas.
    accept: Option<String>,
    /// For a repair: the deployment on which it continues. `keep`, `latest` or an id. The default is `latest`.
    continue_on: Option<String>,
    /// With `false`, the plan of a repair calls no service, and lacks the doubts that only a replay finds.
    replay: Option<bool>,
}

/// Plan a batch operation
///
/// Selects and orders the invocations, and changes nothing. Without a status, the usual one for the operation applies.
/// Pages always have the order `id`, and examine 1000 matches by default. The plan of a repair replays journals, if the
/// client may restart them.
#[utoipa::path(
    get, path = "/api/v1/plans/{operation}", operation_id = "plan_operation", tag = "invocation",
    params(("operation" = inline(PlannedOperationName), Path, description = "The operation."), SearchQuery, PlanQuery),
    responses((status = 200, description = "One page of the plan.", body = Plan), BadRequest, ServerError),
)]
async fn plan_operation(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(name): Path<String>,
    Extension(sender): Extension<Sender>,
    Extension(warnings): Extension<Warnings>,
    Queries(mut query, options): Queries<SearchQuery, PlanQuery>,
) -> Result<Json<Plan>, AdminError> {
    let no_plan = || AdminError::Field { field: "operation", reason: format!("'{name}' has no plan") };
    let operation = BatchOperation::named(&name).ok_or_else(no_plan)?;
    let usual = operation.usual_status(query.incident.is_some()).ok_or_else(no_plan)?;
    let status = query.status.get_or_insert_with(|| usual.to_owned()).clone();
    let (search, after) = query.search()?;
    let limit = query.limit.unwrap_or(BATCH_MAX).clamp(1, BATCH_MAX);
    let may_read = |info: &InvocationInfo| visible.covers_invocation(&info.target, info.tenant.as_deref());
    let found = search_page(context.engine.partitions(), &search, &may_read, after, limit).await?;
    let matches = found.len() as u64;
    let next = found.get(limit - 1).map(|last| last.info.id.to_string());
    // A viewer, who may change nothing, gets the plan of an operator.
    let is_permitted =
        |stored: &Stored| !sender.is_limited(Action::Operate) || may_change(&context, &sender, &stored.info);
    let (found, forbidden): (Vec<_>, Vec<_>) = found.into_iter().partition(is_permitted);
    let scopes = found.iter().filter_map(|stored| stored.info.scope.clone()).collect();
    let asked = Asked {
        deployment: in_body(options.continue_on.as_deref(), DeploymentChoice::Latest)?,
        accepted: parse_accepted(options.accept.as_deref())?,
    };
    let planner = planner_for(&context, &may_read, asked.clone());
    let is_match = |stored: &Stored| search.matches(stored) && is_permitted(stored);
    let replays = PlannedReplays::new(&context, &sender, &warnings);
    let replayer = options.replay.unwrap_or(true).then_some(&replays as &dyn Replayer);
    let mut page = match operation {
        BatchOperation::Repair => planner.repairs(found, &is_match, replayer).await?,
        BatchOperation::Dismiss => {
            let open = found.iter().filter(|stored| incident_of(stored).is_some());
            Page { selected: open.map(|stored| (stored.info.id, 0)).collect(), ..Page::default() }
        }
        BatchOperation::RestartAsNew => planner.restarts(found, &is_match).await?,
        BatchOperation::Resume | BatchOperation::ResumeChecked => planner.resumes(found).await?,
        BatchOperation::Cancel => planner.cancellations(found, &is_match).await?,
        BatchOperation::Kill => Page { selected: planner.order(found, &is_match).await?, ..Page::default() },
        BatchOperation::Pause | BatchOperation::Purge | BatchOperation::KillAsFailure => {
            Page { selected: found.iter().map(|stored| (stored.info.id, 0)).collect(), ..Page::default() }
        }
        BatchOperation::PurgeJournal | BatchOperation::Answer => return Err(no_plan()),
    };
    for stored in &forbidden {
        page.left_out.push(LeftOut::not_permitted(stored, &grant_to_change(&context, &sender, &stored.info)));
    }
    replays.warn_of_doubts().await;
    let mut plan = Plan { status, matches, scopes, next, ..body(page, &asked) };
    plan.questions.take_if(|_| operation != BatchOperation::Repair);
    plan.abandoned.take_if(|_| !matches!(operation, BatchOperation::Resume | BatchOperation::ResumeChecked));
    Ok(Json(plan))
}

fn body(page: Page, asked: &Asked) -> Plan {
    let steps = page.steps.into_iter();
    let left_out = page.left_out.into_iter().map(|left_out| asked.explain(left_out));
    let kept = page.kept.into_iter();
    Plan {
        selected: page.selected.into_iter().map(|(id, rank)| Selected { id: id.to_string(), rank }).collect(),
        restarts: page.restarts,
        steps: steps
            .map(|((handler, name, finished), count)| RepeatedStep { handler, name, finished, count })
            .collect(),
        kept: kept.map(|((handler, name), count)| RepeatedStep { handler, name, finished: true, count }).collect(),
        keeps_state: page.keeps_state,
        left_out: left_out.collect(),
        questions: Some(page.questions.values().map(|question| questions::body(question, asked)).collect()),
        abandoned: Some(page.abandoned.into_iter().map(|abandoned| asked.explain(abandoned)).collect()),
        awaited: page.awaited,
        expires_at: page.expires_at.map(time_of),
        without_key: page.without_key,
        incidents: page.incidents,
        ..Plan::default()
    }
}
