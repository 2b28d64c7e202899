//! Finds and counts invocations by a name that users know, a status, a handler or a deployment.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use abide_admin_types::invocations::{FoundInvocation, InvocationSearch};
use abide_input::time::Direction;
use abide_inspection::incidents::incident_of;
use abide_inspection::search::{Search, StatusFilter, newest_ranked, search_newest, search_page};
use abide_partition_client::Stored;
use abide_partition_client::api::InvocationInfo;
use abide_types::{InvocationId, Timestamp};
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use jiff::tz::TimeZone;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::invocations::parse_status;
use super::large_failures::LargeFailures;
use super::summary::summarized;
use super::table::RouteTable;
use super::values::Moment;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Query;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 10_000;

#[derive(OpenApi)]
#[openapi(paths(search))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/invocations", Policy::Operate(Subject::Each), get(search))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct SearchQuery {
    /// An id, a key, an idempotency key or the value of a label. Also `name=value` and `Service/key`.
    q: Option<String>,
    /// Only of this service.
    service: Option<String>,
    /// Only of this object or workflow key.
    key: Option<String>,
    /// Only in this scope.
    scope: Option<String>,
    /// Only of this handler.
    handler: Option<String>,
    /// A status, or `unfinished`, `succeeded`, `failed`, or `held` by a pause or a rule.
    pub(super) status: Option<String>,
    /// Only those that are pinned to this deployment or, before their first step, had their last attempt there.
    deployment: Option<String>,
    /// Only those that belong to the incident with this id.
    pub(super) incident: Option<String>,
    /// Only those created at this time or later, such as `2027-01-31T09:00:00Z` or `2h ago`.
    #[param(value_type = Option<String>)]
    since: Option<Moment>,
    /// Only those created before this time.
    #[param(value_type = Option<String>)]
    until: Option<Moment>,
    /// `newest` also counts all matches. `id` returns pages.
    #[serde(default)]
    #[param(inline)]
    order: Order,
    /// With `false`, the order `newest` counts the matches only if it has to read all of them.
    #[param(default = true)]
    count: Option<bool>,
    /// With the order `id`: `next` of the last response.
    after: Option<String>,
    /// Has no effect: each search is exact.
    #[serde(default, rename = "exact")]
    _exact: bool,
    /// Maximum number of listed invocations. A page of a plan has at most 1,000.
    #[param(maximum = 10000, default = 50)]
    pub(super) limit: Option<usize>,
}

impl SearchQuery {
    /// The conditions, and the id after which a page begins.
    pub(super) fn search(&self) -> Result<(Search, Option<InvocationId>), AdminError> {
        // An empty filter is not dropped: a script with an unset variable must not act on all invocations.
        let search = Search {
            name: self.q.clone(),
            service: self.service.clone(),
            key: self.key.clone(),
            scope: self.scope.clone(),
            handler: self.handler.clone(),
            status: self.status.as_deref().map(status).transpose()?,
            deployment: id("deployment", self.deployment.as_deref())?,
            incident: id("incident", self.incident.as_deref())?,
            since: time("since", self.since.as_ref())?,
            until: time("until", self.until.as_ref())?,
        };
        Ok((search, id("after", self.after.as_deref())?))
    }
}

#[derive(Deserialize, Default, PartialEq, Eq, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "newest")]
enum Order {
    #[default]
    Newest,
    Id,
}

/// Search invocations
///
/// `q`, `key`, `scope`, `incident`, and each status except `succeeded` and `completed` use indexes. Without them, a search
/// reads all stored invocations, unless `count` is false.
#[utoipa::path(
    get, path = "/api/v1/invocations", operation_id = "search_invocations", tag = "invocation",
    params(SearchQuery),
    responses((status = 200, description = "The matches.", body = InvocationSearch), BadRequest, ServerError),
)]
async fn search(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(query): Query<SearchQuery>,
) -> Result<Response, AdminError> {
    let (search, after) = query.search()?;
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT).min(LIMIT_MAX);
    let may_read = |info: &InvocationInfo| visible.covers_invocation(&info.target, info.tenant.as_deref());
    let partitions = context.engine.partitions();
    let (page, count, next) = if query.order == Order::Id || after.is_some() {
        let page = search_page(partitions, &search, &may_read, after, limit).await?;
        let last = page.last().filter(|_| page.len() == limit);
        let next = last.map(|last| last.info.id.to_string());
        (page, None, next)
    } else if query.count == Some(false)
        && let Some(found) = newest_ranked(partitions, &search, &may_read, limit).await?
    {
        (found.into_values().rev().collect(), None, None)
    } else {
        let newest = search_newest(partitions, &search, &may_read, limit).await?;
        let page = newest.found.into_values().rev().collect();
        (page, Some(newest.count), None)
    };
    let large = LargeFailures::of(page.iter().map(|stored| &stored.info));
    let body = InvocationSearch { invocations: page.into_iter().map(found).collect(), count, complete: true, next };
    Ok(large.respond(context, body, "invocations"))
}

fn status(text: &str) -> Result<StatusFilter, AdminError> {
    let text = text.trim().to_ascii_lowercase().replace('_', "-");
    match text.as_str() {
        "unfinished" => Ok(StatusFilter::Unfinished),
        "held" => Ok(StatusFilter::Held),
        "succeeded" => Ok(StatusFilter::Succeeded),
        "failed" => Ok(StatusFilter::Failed),
        _ => parse_status(&text).map(StatusFilter::Is).map_err(|error| match error {
            AdminError::Parameter { parameter, reason } => {
                AdminError::Parameter { parameter, reason: format!("{reason}, unfinished, succeeded, failed, held") }
            }
            other => other,
        }),
    }
}

fn id<T: FromStr<Err: Display>>(parameter: &'static str, text: Option<&str>) -> Result<Option<T>, AdminError> {
    let parsed = text.map(|text| text.trim().parse::<T>()).transpose();
    parsed.map_err(|error| AdminError::Parameter { parameter, reason: error.to_string() })
}

fn time(parameter: &'static str, moment: Option<&Moment>) -> Result<Option<Timestamp>, AdminError> {
    let parsed = moment.map(|moment| moment.in_zone(TimeZone::UTC, Direction::Past)).transpose();
    parsed.map_err(|reason| AdminError::Parameter { parameter, reason })
}

fn found(stored: Stored) -> FoundInvocation {
    let labels = stored.labels().map(|(name, value)| (name.to_owned(), value.to_owned()));
    FoundInvocation {
        labels: labels.collect(),
        idempotency_key: stored.info.idempotency_key.clone(),
        invoked_by_id: stored.info.invoked_by.map(|id| id.to_string()),
        journal_size: stored.info.journal_length,
        incident: incident_of(&stored).map(|id| id.to_string()),
        restarted: stored.row.is_restarted,
        invocation: summarized(stored.info),
    }
}
