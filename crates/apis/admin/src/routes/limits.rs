//! The rule book of limits, and the queues of invocations that wait under it.

use std::sync::Arc;

use abide_metadata::keys;
use abide_schema::{Pattern, RuleBook, RuleChange};
use abide_types::{QueueId, Timestamp};
use axum::Extension;
use axum::extract::{Path, State};
use axum::routing::{post, put};
use http::StatusCode;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::limit_bodies::{Missing, RuleBody, RuleRequest, pattern};
use super::table::RouteTable;
use crate::context::Context;
use crate::document_change::{outgrows_limit, take_turn};
use crate::engine::StoreError;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query, Warnings};

#[derive(OpenApi)]
#[openapi(paths(replace, update, delete, pause, resume))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/limits/rules", Policy::Operate(Subject::Cluster), put(replace).patch(update))
        .route("/limits/rules/bulk-delete", Policy::Operate(Subject::Cluster), post(delete))
        .route("/vqueues/{vqueue_id}/pause", Policy::Operate(Subject::Cluster), post(pause))
        .route("/vqueues/{vqueue_id}/resume", Policy::Operate(Subject::Cluster), post(resume))
}

#[derive(Deserialize, ToSchema)]
#[schema(as = DeleteRuleRequest)]
struct DeleteRule {
    #[serde(deserialize_with = "pattern")]
    #[schema(value_type = String)]
    pattern: Pattern,
    #[serde(default)]
    expected_version: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct UpdateQuery {
    /// Create a rule although its subject is not registered, or its scope has the name of a service.
    #[serde(default)]
    force: bool,
}

/// Whether a new rule must name something that exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subjects {
    Known,
    Any,
}

/// Create or replace rules atomically
///
/// Creates or replaces all of the rules or none.
#[utoipa::path(
    put, path = "/limits/rules", operation_id = "upsert_rules", tag = "rule",
    request_body = Vec<RuleRequest>,
    responses(
        (status = 200, description = "The written rules.", body = Vec<RuleBody>),
        BadRequest, Conflict, InvalidJson, ServerError,
    ),
)]
async fn replace(
    State(context): State<Arc<Context>>,
    Extension(warnings): Extension<Warnings>,
    Json(rules): Json<Vec<RuleRequest>>,
) -> Result<Json<Vec<RuleBody>>, AdminError> {
    change(&context, &warnings, &rules, Missing::Reset, Subjects::Any).await
}

/// Create or change rules atomically; missing fields keep their values
#[utoipa::path(
    patch, path = "/limits/rules", operation_id = "update_rules", tag = "rule",
    params(UpdateQuery),
    request_body = Vec<RuleRequest>,
    responses(
        (status = 200, description = "The written rules.", body = Vec<RuleBody>),
        BadRequest, Conflict, InvalidJson, ServerError,
    ),
)]
async fn update(
    State(context): State<Arc<Context>>,
    Extension(warnings): Extension<Warnings>,
    Query(UpdateQuery { force }): Query<UpdateQuery>,
    Json(rules): Json<Vec<RuleRequest>>,
) -> Result<Json<Vec<RuleBody>>, AdminError> {
    let subjects = if force { Subjects::Any } else { Subjects::Known };
    change(&context, &warnings, &rules, Missing::Keep, subjects).await
}

async fn change(
    context: &Context,
    warnings: &Warnings,
    rules: &[RuleRequest],
    missing: Missing,
    subjects: Subjects,
) -> Result<Json<Vec<RuleBody>>, AdminError> {
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let schema = context.schema();
    let (book, written) = context
        .change_rules(|book| {
            let mut changes = Vec::new();
            for rule in rules {
                let mut change = rule.change(book, missing)?;
                if subjects == Subjects::Known
                    && book.get(&change.pattern).is_none()
                    && let Some(mismatch) = rule.mismatch(&schema)
                {
                    return Err(AdminError::UnknownSubject(mismatch));
                }
                change.limits.pause_mark = book.pause_mark(&change.pattern, &change.limits, rule.intent(missing));
                changes.push(change);
            }
            let next = book.with(&changes, now)?;
            let body = |change: &RuleChange| Some(RuleBody::new(&change.pattern, next.get(&change.pattern)?));
            let written: Vec<_> = changes.iter().filter_map(body).collect();
            Ok((next, written))
        })
        .await?;
    for warning in rules.iter().flat_map(|rule| rule.warnings(&schema, now)) {
        warnings.add(&warning);
    }
    for warning in rules.iter().filter_map(|rule| rule.unmarked_pause_warning(&book)) {
        warnings.add(&warning);
    }
    Ok(Json(written))
}

/// Delete rules atomically
///
/// Deletes all of the rules or none. Absent rules count as deleted.
#[utoipa::path(
    post, path = "/limits/rules/bulk-delete", operation_id = "bulk_delete_rules", tag = "rule",
    request_body = Vec<DeleteRule>,
    responses(
        (status = 200, description = "The patterns of the deleted rules.", body = Vec<String>),
        BadRequest, Conflict, InvalidJson, ServerError,
    ),
)]
async fn delete(
    State(context): State<Arc<Context>>,
    Json(rules): Json<Vec<DeleteRule>>,
) -> Result<Json<Vec<String>>, AdminError> {
    let removals: Vec<_> = rules.into_iter().map(|rule| (rule.pattern, rule.expected_version)).collect();
    let (_, removed) = context.change_rules(|book| Ok(book.without(&removals)?)).await?;
    Ok(Json(removed.iter().map(Pattern::to_string).collect()))
}

/// Pause a virtual queue
#[utoipa::path(
    post, path = "/vqueues/{vqueue_id}/pause", operation_id = "pause_vqueue", tag = "vqueue",
    params(("vqueue_id" = String, Path, description = "Id of the virtual queue.")),
    responses((status = 202, description = "Accepted."), BadRequest, NotFound, ServerError),
)]
async fn pause(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    set_paused(&context, &id, true).await
}

/// Resume a virtual queue
#[utoipa::path(
    post, path = "/vqueues/{vqueue_id}/resume", operation_id = "resume_vqueue", tag = "vqueue",
    params(("vqueue_id" = String, Path, description = "Id of the virtual queue.")),
    responses((status = 202, description = "Accepted."), BadRequest, NotFound, ServerError),
)]
async fn resume(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    set_paused(&context, &id, false).await
}

async fn set_paused(context: &Context, id: &str, paused: bool) -> Result<StatusCode, AdminError> {
    let id: QueueId = id.parse().map_err(|error: abide_types::IdError| {
        let reason = error.to_string();
        let field = "vqueue_id";
        AdminError::Field { field, reason }
    })?;
    context.engine.pause_queue(id, paused).await?;
    Ok(StatusCode::ACCEPTED)
}

impl Context {
    /// Applies `change` to the stored rules. `change` may run several times, each time with newer rules.
    ///
    /// The rules of ended pauses are removed before the change, which must not revive them, and again after it.
    async fn change_rules<T>(
        &self,
        change: impl Fn(&RuleBook) -> Result<(RuleBook, T), AdminError> + Send,
    ) -> Result<(RuleBook, T), AdminError> {
        let _turn = take_turn(&self.rules_change, keys::LIMITS).await?;
        self.change_document(keys::LIMITS, move |stored| {
            let current = match &*stored.value {
                [] => RuleBook::default(),
                stored => RuleBook::from_json(stored).map_err(|error| StoreError::Broken(error.to_string()))?,
            };
            let now = Timestamp::from_system(abide_clock::time_of_day());
            let mut in_force = current.clone();
            in_force.remove_ended_pauses(now);
            let (mut next, answer) = change(&in_force)?;
            next.remove_ended_pauses(now);
            let changed = (next != current).then(|| next.to_json());
            if changed.as_ref().is_some_and(|document| outgrows_limit(stored, document)) {
                return Err(AdminError::LimitReached {
                    content: "rules",
                    advice: "remove rules with `abide limits delete`",
                });
            }
            Ok((changed, (next, answer)))
        })
        .await
    }
}
