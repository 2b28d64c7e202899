//! Says what a batch operation would do to the invocations that match a filter.

use std::sync::Arc;

use abide_admin_types::plans::{LeftOut, Plan, Reason, RepeatedStep, Selected};
use abide_inspection::plan::{self, Page};
use abide_inspection::search::search_page;
use abide_partition_client::Stored;
use abide_partition_client::api::InvocationInfo;
use axum::extract::{Path, State};
use axum::routing::get;
use utoipa::OpenApi;

use super::invocations::planner;
use super::search::SearchQuery;
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::{AdminError, BATCH_MAX};
use crate::openapi::parameters::PlannedOperation;
use crate::openapi::responses::{BadRequest, ServerError};
use crate::request::{Json, Query};

#[derive(OpenApi)]
#[openapi(paths(plan_operation))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/plans/{operation}", get(plan_operation))
}

/// Plan a batch operation
///
/// Selects and orders the invocations, and changes nothing. Without a status, the usual one for the operation applies.
/// Pages always have the order `id`, and examine 1000 matches by default.
#[utoipa::path(
    get, path = "/api/v1/plans/{operation}", operation_id = "plan_operation", tag = "invocation",
    params(("operation" = inline(PlannedOperation), Path, description = "The operation."), SearchQuery),
    responses((status = 200, description = "One page of the plan.", body = Plan), BadRequest, ServerError),
)]
async fn plan_operation(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(operation): Path<String>,
    Query(mut query): Query<SearchQuery>,
) -> Result<Json<Plan>, AdminError> {
    let usual = match &*operation {
        // An incident includes those that retry.
        "resume" if query.incident.is_none() => "paused",
        "cancel" | "kill" | "pause" | "resume" => "unfinished",
        "restart-as-new" | "repair" => "failed",
        "purge" => "completed",
        _ => return Err(AdminError::Field { field: "operation", reason: format!("'{operation}' has no plan") }),
    };
    let status = query.status.get_or_insert_with(|| usual.to_owned()).clone();
    let ((search, after), limit) = (query.search()?, query.limit.unwrap_or(BATCH_MAX).clamp(1, BATCH_MAX));
    let may_read = |info: &InvocationInfo| visible.covers_invocation(info.id, &info.target, info.scope.as_deref());
    let found = search_page(context.engine.partitions(), &search, &may_read, after, limit).await?;
    let (matches, next) = (found.len() as u64, found.get(limit - 1).map(|last| last.info.id.to_string()));
    let scopes = found.iter().filter_map(|it| it.info.scope.clone()).collect();
    let (planner, is_match) = (planner(&context, &may_read), |stored: &Stored| search.matches(stored));
    let page = match &*operation {
        "repair" => planner.repairs(found, &is_match).await?,
        "restart-as-new" => planner.restarts(found, &is_match).await?,
        "cancel" | "kill" => Page { selected: planner.order(found, &is_match).await?, ..Page::default() },
        _ => Page { selected: found.iter().map(|it| (it.info.id, 0)).collect(), ..Page::default() },
    };
    Ok(Json(Plan { status, matches, scopes, next, ..body(page) }))
}

fn body(page: Page) -> Plan {
    let steps = page.steps.into_iter();
    let left_out = page.left_out.into_iter().map(|(id, target, obstacle)| LeftOut {
        id: id.to_string(),
        target,
        reason: reason(obstacle.reason),
        message: obstacle.message,
    });
    Plan {
        selected: page.selected.into_iter().map(|(id, rank)| Selected { id: id.to_string(), rank }).collect(),
        restarts: page.restarts,
        steps: steps
            .map(|((handler, name, finished), count)| RepeatedStep { handler, name, finished, count })
            .collect(),
        keeps_state: page.keeps_state,
        left_out: left_out.collect(),
        incidents: page.incidents,
        ..Plan::default()
    }
}

fn reason(reason: plan::Reason) -> Reason {
    match reason {
        plan::Reason::Cancelled => Reason::Cancelled,
        plan::Reason::Restarted => Reason::Restarted,
        plan::Reason::CallerRestarts => Reason::CallerRestarts,
        plan::Reason::PartCancelled => Reason::PartCancelled,
        plan::Reason::PartRestarted => Reason::PartRestarted,
        plan::Reason::WentOn => Reason::WentOn,
        plan::Reason::ReadState => Reason::ReadState,
        plan::Reason::NoReplay => Reason::NoReplay,
        plan::Reason::RetainedFailure => Reason::RetainedFailure,
        plan::Reason::Gone => Reason::Gone,
        plan::Reason::NotFailed => Reason::NotFailed,
        plan::Reason::NotPermitted => Reason::NotPermitted,
        plan::Reason::TooLarge => Reason::TooLarge,
        plan::Reason::NotFinalized => Reason::NotFinalized,
    }
}
