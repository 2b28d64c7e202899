//! The number of invocations by service and status, and the latest or the oldest of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_access::{Grant, Visible};
use abide_admin_types::invocations::{CompletionResult, InvocationCount, InvocationSummary, SummarizedInvocation};
use abide_inspection::search::visit_all;
use abide_partition_client::Stored;
use abide_partition_client::api::{InvocationInfo, InvocationStatus, Outcome};
use abide_partition_client::summary::{Listed, StatusCount, Summary, SummaryFilter};
use abide_types::{InvocationId, Timestamp};
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::time_of;
use super::invocations::parse_status;
use super::large_failures::LargeFailures;
use super::table::RouteTable;
use crate::authorize::{Readable, covered_parts};
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::parameters::StatusName;
use crate::openapi::responses::{BadRequest, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Query;

/// Invocations of one page.
const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 200;

#[derive(OpenApi)]
#[openapi(paths(summary))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/invocations/summary", Policy::Operate(Subject::Each), get(summary))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SummaryQuery {
    /// Only invocations of this service.
    service: Option<String>,
    /// Only list invocations with this status. Counts include all.
    #[param(value_type = Option<StatusName>, inline)]
    status: Option<String>,
    /// `next` of the last response, to list the following invocations.
    before: Option<String>,
    /// Maximum number of listed invocations.
    #[param(maximum = 200, default = 50)]
    limit: Option<usize>,
    /// Which invocations come first.
    #[serde(default)]
    #[param(inline)]
    order: Order,
}

/// Which invocations come first.
#[derive(Deserialize, Default, PartialEq, Eq, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "newest")]
enum Order {
    #[default]
    Newest,
    Oldest,
}

/// Count invocations and list the latest
///
/// Answers from the memory of the leaders, however many invocations there are. Invocations that wait for a free slot
/// are counted as running. For a token that is limited to a scope or a handler, it reads the invocations instead.
#[utoipa::path(
    get, path = "/api/v1/invocations/summary", operation_id = "summarize_invocations", tag = "invocation",
    params(SummaryQuery),
    responses(
        (status = 200, description = "The counts and the latest invocations.", body = InvocationSummary),
        BadRequest, ServerError,
    ),
)]
async fn summary(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(query): Query<SummaryQuery>,
) -> Result<Response, AdminError> {
    let filter = SummaryFilter {
        service: query.service.filter(|service| !service.is_empty()),
        status: query.status.as_deref().filter(|status| !status.is_empty()).map(parse_status).transpose()?,
        before: query.before.as_deref().filter(|before| !before.is_empty()).map(parse_position).transpose()?,
        limit: query.limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX),
        oldest_first: query.order == Order::Oldest,
        ..SummaryFilter::default()
    };
    let summary = if visible.is_limited() {
        summarize_visible(&context, &filter, &visible).await?
    } else {
        context.engine.summary(filter).await?
    };
    let counts = summary.counts.into_iter().map(|count| InvocationCount {
        service: count.service,
        status: count.status.name().to_owned(),
        count: count.count,
    });
    let large = LargeFailures::of(&summary.latest);
    let body = InvocationSummary {
        counts: counts.collect(),
        latest: summary.latest.into_iter().map(summarized).collect(),
        complete: summary.complete,
        next: summary.next.map(show_position),
    };
    Ok(large.respond(context, body, "latest"))
}

/// Summarizes only the invocations that the sender may read.
async fn summarize_visible(
    context: &Context,
    filter: &SummaryFilter,
    visible: &Visible,
) -> Result<Summary, AdminError> {
    let services = visible.limited_grants().filter_map(Grant::service);
    let services: BTreeSet<_> = services.filter(|service| visible.covers_service(service)).collect();
    let mut merged = summarize_parts(context, filter, visible).await?;
    let is_wanted = |service: &&str| filter.service.as_deref().is_none_or(|wanted| wanted == *service);
    for service in services.into_iter().filter(is_wanted) {
        let service = Some(service.to_owned());
        let filter = SummaryFilter { service, ..filter.clone() };
        let summary = context.engine.summary(filter).await?;
        merged.counts.extend(summary.counts.into_iter().filter(|count| visible.covers_service(&count.service)));
        merged.latest.extend(summary.latest);
        merged.next = merged.next.or(summary.next);
        merged.complete &= summary.complete;
    }
    merged.latest.retain(|info| visible.covers_invocation(&info.target, info.tenant.as_deref()));
    merged.latest.sort_unstable_by(|one, other| filter.compare(&Listed::from(one), &Listed::from(other)));
    let has_more = merged.next.is_some() || merged.latest.len() > filter.limit;
    merged.latest.truncate(filter.limit);
    let last = merged.latest.last().map(Listed::from);
    merged.next = last.filter(|_| has_more);
    Ok(merged)
}

/// Summarizes the services of which the sender may read only a handler or a scope. Leaders do not count by those, so
/// this reads the rows. The result lists one more invocation than the limit if there are more.
async fn summarize_parts(context: &Context, filter: &SummaryFilter, visible: &Visible) -> Result<Summary, AdminError> {
    let parts = covered_parts(visible);
    let mut summary = Summary { counts: Vec::new(), latest: Vec::new(), next: None, complete: true };
    let visit = |Stored { info, .. }| {
        let service = &info.target.service;
        if filter.service.as_ref().is_none_or(|wanted| wanted == service) && !visible.covers_service(service) {
            add(&mut summary, filter, info);
        }
    };
    visit_all(context.engine.partitions(), &parts, visit).await?;
    Ok(summary)
}

fn add(summary: &mut Summary, filter: &SummaryFilter, info: InvocationInfo) {
    let counted_as = |status| if status == InvocationStatus::Ready { InvocationStatus::Running } else { status };
    let status = counted_as(info.status);
    match summary.counts.iter_mut().find(|count| count.status == status && count.service == info.target.service) {
        Some(known) => known.count += 1,
        None => summary.counts.push(StatusCount { service: info.target.service.clone(), status, count: 1 }),
    }
    let follows = |other: Listed| filter.compare(&other, &Listed::from(&info)).is_lt();
    if filter.status.is_none_or(|wanted| counted_as(wanted) == status) && filter.before.is_none_or(follows) {
        let index = summary.latest.partition_point(|other| follows(Listed::from(other)));
        summary.latest.insert(index, info);
        summary.latest.truncate(filter.limit + 1);
    }
}

pub(super) fn summarized(info: InvocationInfo) -> SummarizedInvocation {
    let (completion_result, completion_failure) = match info.outcome {
        Some(Outcome::Value(_)) => (Some(CompletionResult::Success), None),
        Some(Outcome::Failure(failure)) => (Some(CompletionResult::Failure), Some(failure.to_string())),
        None => (None, None),
    };
    SummarizedInvocation {
        restarted_as: info.restarted_as.map(|id| id.to_string()),
        completion_result,
        completion_failure,
        id: info.id.to_string(),
        target: info.target.to_string(),
        scope: info.scope,
        service: info.target.service,
        key: info.target.key,
        handler: info.target.handler,
        status: info.status.name().to_owned(),
        created_at: time_of(info.created_at),
        modified_at: time_of(info.modified_at),
        deployment: info.deployment.map(|deployment| deployment.to_string()),
        retry_count: info.retry_count,
        next_retry_at: info.next_retry_at.map(time_of),
        last_failure_error_code: info.last_failure.as_ref().and_then(|(_, _, code)| code.clone()),
        last_failure: info.last_failure.map(|(code, message, _)| format!("[{code}] {message}")),
    }
}

/// A position as text: the time_of in milliseconds, a dot and the id.
fn show_position(position: Listed) -> String {
    format!("{}.{}", position.created_at.0, position.id)
}

fn parse_position(text: &str) -> Result<Listed, AdminError> {
    let position = text.split_once('.').and_then(|(millis, id)| {
        Some(Listed { created_at: Timestamp(millis.parse().ok()?), id: id.parse::<InvocationId>().ok()? })
    });
    position.ok_or_else(|| AdminError::Parameter {
        parameter: "before",
        reason: "use `next` of the last response".to_owned(),
    })
}
