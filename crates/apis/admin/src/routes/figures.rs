//! Completions, failures, durations and bytes of a service, by handler and deployment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_admin_types::figures::{Counts, DeploymentFigures, HandlerFigures, PeriodFigures, ServiceFigures};
use abide_figures::{Period, Query as FiguresQuery, Series};
use abide_partition_client::millis;
use abide_types::Timestamp;
use axum::extract::{Path, State};
use axum::routing::get;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi};

use super::bodies::time_of;
use super::table::RouteTable;
use super::traffic::releases;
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

/// Get the figures of a service
#[utoipa::path(
    get, path = "/api/v1/services/{service}/figures", operation_id = "get_service_figures", tag = "service",
    params(("service" = String, Path, description = "Name of the service."), Selection),
    responses((status = 200, description = "The figures.", body = ServiceFigures), BadRequest, NotFound),
)]
async fn figures(
    State(context): State<Arc<Context>>,
    Path(service): Path<String>,
    Query(selection): Query<Selection>,
) -> Result<Json<ServiceFigures>, AdminError> {
    let invalid = |reason: String| AdminError::Parameter { parameter: "last", reason };
    let last = selection.last.as_deref().map_or(Ok(DAY), abide_input::duration::parse);
    let last = last.map_err(|error| invalid(error.to_string()))?;
    if last > DAY {
        return Err(invalid("figures are kept for a day".to_owned()));
    }
    let schema = context.schema();
    if !schema.deployments().any(|deployment| deployment.services.contains_key(&service)) {
        return Err(AdminError::ServiceNotFound(service));
    }
    let period_ms = if last <= HOUR { MINUTE_MS } else { 10 * MINUTE_MS };
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let since = now.0.saturating_sub(millis(last)) / period_ms * period_ms;
    let query = FiguresQuery { service, since, period_ms };
    let figures = abide_figures::collect(context.engine.partitions(), &query).await;
    let mut series = figures.report.series;
    series.retain(|series| selection.handler.as_ref().is_none_or(|handler| *handler == series.handler));
    Ok(Json(ServiceFigures {
        from: time_of(Timestamp(since)),
        to: time_of(now),
        period_ms,
        complete: figures.has_all_nodes,
        totals: totals(&series),
        deployments: histories(&series),
        releases: releases(&schema, Timestamp(since), |name| name == query.service),
    }))
}

fn totals(all: &[Series]) -> Vec<HandlerFigures> {
    let mut sums = BTreeMap::<_, Period>::new();
    for series in all {
        for period in &series.periods {
            sums.entry((&series.handler, &series.deployment)).or_default().add(period);
        }
    }
    let bodies = sums.into_iter().map(|((handler, deployment), sum)| HandlerFigures {
        handler: handler.clone(),
        deployment: unless_empty(deployment),
        counts: counts(&sum),
    });
    bodies.collect()
}

fn histories(all: &[Series]) -> Vec<DeploymentFigures> {
    let mut sums = BTreeMap::<_, BTreeMap<_, Period>>::new();
    for series in all {
        for period in &series.periods {
            let history = sums.entry(&series.deployment).or_default();
            history.entry(period.at).or_default().add(period);
        }
    }
    let period = |(at, sum): (u64, Period)| PeriodFigures { at: time_of(Timestamp(at)), counts: counts(&sum) };
    let bodies = sums.into_iter().map(|(deployment, history)| DeploymentFigures {
        deployment: unless_empty(deployment),
        periods: history.into_iter().map(period).collect(),
    });
    bodies.collect()
}

fn unless_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn counts(period: &Period) -> Counts {
    let quantile = |share| period.quantile(share).map(|millis| (millis * 10.0).round() / 10.0);
    Counts {
        succeeded: period.succeeded,
        failed: period.failed,
        cancelled: Some(period.cancelled),
        failed_attempts: period.failed_attempts,
        attempts: Some(period.attempts),
        replays: Some(period.replays),
        sent_bytes: Some(period.sent_bytes),
        state_bytes: Some(period.state_bytes),
        replayed_bytes: Some(period.replayed_bytes),
        largest_journal_bytes: Some(period.largest_journal_bytes),
        p50_ms: quantile(0.5),
        p99_ms: quantile(0.99),
    }
}
