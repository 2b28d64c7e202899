//! Completions, failures, durations and bytes: of one service by handler and deployment, or the sums of all services.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_access::Visible;
use abide_admin_types::figures::{
    Counts, DeploymentFigures, HandlerFigures, OverallFigures, PeriodFigures, ServiceFigures, ServiceTotal,
};
use abide_figures::{Period, Query as FiguresQuery, Series};
use abide_inspection::search::{Search, StatusFilter, visit_all};
use abide_partition_client::api::{InvocationStatus, Outcome};
use abide_partition_client::{Stored, millis};
use abide_types::Timestamp;
use axum::extract::{Path, State};
use axum::routing::get;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi};

use super::bodies::time_of;
use super::table::RouteTable;
use super::traffic::releases;
use crate::authorize::{Readable, covered_parts};
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};

const MINUTE_MS: u64 = 60_000;
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(OpenApi)]
#[openapi(paths(figures, overall))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/api/v1/services/{service}/figures", Policy::Operate(Subject::Service), get(figures))
        .route("/api/v1/figures", Policy::Operate(Subject::Listed), get(overall))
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
    let Window { since, now, period_ms } = Window::of_last(selection.last.as_deref())?;
    let schema = context.schema();
    if !schema.deployments().any(|deployment| deployment.services.contains_key(&service)) {
        return Err(AdminError::ServiceNotFound(service));
    }
    let query = FiguresQuery { service, since, period_ms, all_services: false };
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

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct OverallQuery {
    /// How far to look back, up to the default of a day.
    last: Option<String>,
}

/// Get the figures of all services
///
/// Answers from the memory of the nodes. For a token that is limited to a scope or a handler, it reads the invocations
/// instead.
#[utoipa::path(
    get, path = "/api/v1/figures", operation_id = "get_overall_figures", tag = "service",
    params(OverallQuery),
    responses((status = 200, description = "The figures.", body = OverallFigures), BadRequest, ServerError),
)]
async fn overall(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(query): Query<OverallQuery>,
) -> Result<Json<OverallFigures>, AdminError> {
    let window = Window::of_last(query.last.as_deref())?;
    let Window { since, now, period_ms } = window;
    let query = FiguresQuery { service: String::new(), since, period_ms, all_services: true };
    let figures = abide_figures::collect(context.engine.partitions(), &query).await;
    let mut sums = Sums::default();
    for series in figures.report.series.iter().filter(|series| visible.covers_service(&series.service)) {
        series.periods.iter().for_each(|period| sums.add(&series.service, period));
    }
    let retained_only = add_covered_parts(&context, &visible, window, &mut sums).await?;
    let services = sums.services.into_iter().map(|(service, sum)| ServiceTotal { service, counts: counts(&sum) });
    Ok(Json(OverallFigures {
        from: time_of(Timestamp(since)),
        to: time_of(now),
        period_ms,
        complete: figures.has_all_nodes,
        retained_only,
        total: counts(&sums.total),
        services: services.collect(),
        periods: sums.periods.into_iter().map(period_body).collect(),
    }))
}

/// Adds the completions in the scopes and handlers that limited grants cover. Nodes count whole services, so this
/// reads the rows. Returns whether the sender has such grants.
async fn add_covered_parts(
    context: &Context,
    visible: &Visible,
    window: Window,
    sums: &mut Sums,
) -> Result<bool, AdminError> {
    let status = Some(StatusFilter::Is(InvocationStatus::Completed));
    let parts: Vec<_> = covered_parts(visible).into_iter().map(|part| Search { status, ..part }).collect();
    let visit = |stored: Stored| {
        let Stored { info, row, .. } = &stored;
        let is_counted = visible.covers_service(&info.target.service);
        if is_counted || row.completed_at < window.since {
            return;
        }
        let mut period = Period { at: row.completed_at / window.period_ms * window.period_ms, ..Period::default() };
        let took = row.completed_at.saturating_sub(row.created_at.max(row.execute_at));
        let has_failed = matches!(info.outcome, Some(Outcome::Failure(_)));
        period.add_completion(has_failed, took);
        period.cancelled = stored.was_interrupted().into();
        sums.add(&info.target.service, &period);
    };
    visit_all(context.engine.partitions(), &parts, visit).await?;
    Ok(!parts.is_empty())
}

/// The periods that a request asks for. Times are in milliseconds.
#[derive(Clone, Copy)]
struct Window {
    since: u64,
    now: Timestamp,
    period_ms: u64,
}

impl Window {
    fn of_last(last: Option<&str>) -> Result<Self, AdminError> {
        let invalid = |reason: String| AdminError::Parameter { parameter: "last", reason };
        let last = last.map_or(Ok(DAY), abide_input::duration::parse);
        let last = last.map_err(|error| invalid(error.to_string()))?;
        if last > DAY {
            return Err(invalid("figures are kept for a day".to_owned()));
        }
        let period_ms = if last <= HOUR { MINUTE_MS } else { 10 * MINUTE_MS };
        let now = Timestamp::from_system(abide_clock::time_of_day());
        let since = now.0.saturating_sub(millis(last)) / period_ms * period_ms;
        Ok(Self { since, now, period_ms })
    }
}

/// The same periods, added up in three ways.
#[derive(Default)]
struct Sums {
    total: Period,
    services: BTreeMap<String, Period>,
    /// By the start of the period.
    periods: BTreeMap<u64, Period>,
}

impl Sums {
    fn add(&mut self, service: &str, period: &Period) {
        self.total.add(period);
        self.services.entry(service.to_owned()).or_default().add(period);
        self.periods.entry(period.at).or_default().add(period);
    }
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
    let bodies = sums.into_iter().map(|(deployment, history)| DeploymentFigures {
        deployment: unless_empty(deployment),
        periods: history.into_iter().map(period_body).collect(),
    });
    bodies.collect()
}

fn period_body((at, sum): (u64, Period)) -> PeriodFigures {
    PeriodFigures { at: time_of(Timestamp(at)), counts: counts(&sum) }
}

fn unless_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn counts(period: &Period) -> Counts {
    let quantile = |share| period.quantile(share).map(|millis| (millis * 10.0).round() / 10.0);
    Counts {
        succeeded: period.succeeded,
        failed: period.failed,
        cancelled: period.cancelled,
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
