//! Completions, failures, durations and bytes of a service, by handler and deployment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_partition_client::figures::{Period, Query as FiguresQuery, Series};
use abide_partition_client::millis;
use abide_types::Timestamp;
use axum::extract::{Path, State};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::time;
use super::table::RouteTable;
use super::traffic::{ReleaseBody, releases};
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, NotFound};
use crate::request::{Json, Query};

const MINUTE_MS: u64 = 60_000;
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(OpenApi)]
#[openapi(paths(figures))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/services/{service}/figures", get(figures))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Selection {
    /// How far to look back, up to the default of a day.
    last: Option<String>,
    /// Only this handler.
    handler: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ServiceFigures)]
struct FiguresBody {
    #[schema(format = DateTime)]
    from: String,
    #[schema(format = DateTime)]
    to: String,
    /// The length of each period: a minute for up to an hour, otherwise ten minutes.
    period_ms: u64,
    /// False if a node has not answered, so that its part is missing.
    complete: bool,
    /// The sums for each handler and deployment.
    totals: Vec<TotalBody>,
    /// The history of each deployment.
    deployments: Vec<HistoryBody>,
    releases: Vec<ReleaseBody>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = HandlerFigures)]
struct TotalBody {
    handler: String,
    /// Null for invocations that ended before an attempt.
    #[schema(required = true)]
    deployment: Option<String>,
    #[serde(flatten)]
    #[schema(inline)]
    counts: Counts,
}

#[derive(Serialize, ToSchema)]
#[schema(as = DeploymentFigures)]
struct HistoryBody {
    #[schema(required = true)]
    deployment: Option<String>,
    /// The oldest first. Those in which nothing happened are left out.
    periods: Vec<PeriodBody>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = PeriodFigures)]
struct PeriodBody {
    #[schema(format = DateTime)]
    at: String,
    #[serde(flatten)]
    #[schema(inline)]
    counts: Counts,
}

#[derive(Serialize, ToSchema)]
struct Counts {
    succeeded: u64,
    failed: u64,
    failed_attempts: u64,
    /// Attempts that have reached the service. Each counts when it fails, suspends or completes.
    attempts: u64,
    /// Those of them whose journal had more than the input.
    replays: u64,
    /// All bytes that they have sent to the service.
    sent_bytes: u64,
    /// The state among these bytes that was sent with the start of an attempt.
    state_bytes: u64,
    /// The journals of the replays among these bytes.
    replayed_bytes: u64,
    largest_journal_bytes: u64,
    /// The median time from when an invocation was due until it completed, estimated from buckets.
    #[schema(required = true)]
    p50_ms: Option<f64>,
    #[schema(required = true)]
    p99_ms: Option<f64>,
}

/// Get the figures of a service
#[utoipa::path(
    get, path = "/api/v1/services/{service}/figures", operation_id = "get_service_figures", tag = "service",
    params(("service" = String, Path, description = "Name of the service."), Selection),
    responses((status = 200, description = "The figures.", body = FiguresBody), BadRequest, NotFound),
)]
async fn figures(
    State(context): State<Arc<Context>>,
    Path(service): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<Json<FiguresBody>, AdminError> {
    let invalid = |reason: String| AdminError::Parameter {
        parameter: "last",
        reason,
    };
    let last = selection
        .last
        .as_deref()
        .map_or(Ok(DAY), abide_input::duration::parse);
    let last = last.map_err(|error| invalid(error.to_string()))?;
    if DAY < last {
        return Err(invalid("figures are kept for a day".to_owned()));
    }
    let schema = context.schema();
    if !(schema.deployments()).any(|deployment| deployment.services.contains_key(&service)) {
        return Err(AdminError::ServiceNotFound(service));
    }
    let period_ms = if last <= HOUR {
        MINUTE_MS
    } else {
        10 * MINUTE_MS
    };
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let since = now.0.saturating_sub(millis(last)) / period_ms * period_ms;
    let query = FiguresQuery {
        service,
        since,
        period_ms,
    };
    let figures = context.engine.partitions().figures(&query).await;
    let mut series = figures.report.series;
    series.retain(|series| (selection.handler.as_ref()).is_none_or(|it| *it == series.handler));
    Ok(Json(FiguresBody {
        from: time(Timestamp(since)),
        to: time(now),
        period_ms,
        complete: figures.has_all_nodes,
        totals: totals(&series),
        deployments: histories(&series),
        releases: releases(&schema, Timestamp(since), |name| name == query.service),
    }))
}

fn totals(all: &[Series]) -> Vec<TotalBody> {
    let mut sums = BTreeMap::<_, Period>::new();
    for series in all {
        for period in &series.periods {
            sums.entry((&series.handler, &series.deployment))
                .or_default()
                .add(period);
        }
    }
    let bodies = sums
        .into_iter()
        .map(|((handler, deployment), sum)| TotalBody {
            handler: handler.clone(),
            deployment: unless_empty(deployment),
            counts: Counts::from(&sum),
        });
    bodies.collect()
}

fn histories(all: &[Series]) -> Vec<HistoryBody> {
    let mut sums = BTreeMap::<_, BTreeMap<_, Period>>::new();
    for series in all {
        for period in &series.periods {
            let history = sums.entry(&series.deployment).or_default();
            history.entry(period.at).or_default().add(period);
        }
    }
    let period = |(at, sum): (u64, Period)| PeriodBody {
        at: time(Timestamp(at)),
        counts: Counts::from(&sum),
    };
    let bodies = sums.into_iter().map(|(deployment, history)| HistoryBody {
        deployment: unless_empty(deployment),
        periods: history.into_iter().map(period).collect(),
    });
    bodies.collect()
}

fn unless_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

impl From<&Period> for Counts {
    fn from(period: &Period) -> Self {
        let quantile = |share| {
            period
                .quantile(share)
                .map(|millis| (millis * 10.0).round() / 10.0)
        };
        Self {
            succeeded: period.succeeded,
            failed: period.failed,
            failed_attempts: period.failed_attempts,
            attempts: period.attempts,
            replays: period.replays,
            sent_bytes: period.sent_bytes,
            state_bytes: period.state_bytes,
            replayed_bytes: period.replayed_bytes,
            largest_journal_bytes: period.largest_journal_bytes,
            p50_ms: quantile(0.5),
            p99_ms: quantile(0.99),
        }
    }
}
