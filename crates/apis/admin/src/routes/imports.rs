//! Receives the delayed calls, results and promises that `abide services move` reads from another server.

use std::sync::Arc;
use std::time::Duration;

use abide_admin_types::Time;
use abide_admin_types::imports::{
    IMPORTS_MAX, ImportRequest, ImportResponse, ImportedCall, ImportedInvocation, ImportedOutcome, ImportedPair,
    ImportedPromise, ImportedResult,
};
use abide_partition_client::ObjectId;
use abide_partition_client::api::{NewInvocation, Outcome};
use abide_partition_client::imports::RetainedResult;
use abide_schema::{Retention, Schema};
use abide_service_protocol::Failure;
use abide_types::{
    ConcurrencyScope, Feature, HandlerKind, InvocationId, InvocationTarget, ServiceKeys, ServiceKind, Timestamp,
    call_limits,
};
use axum::extract::{DefaultBodyLimit, State};
use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::future::try_join_all;
use http::request::Parts;
use utoipa::OpenApi;

use super::table::RouteTable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, InvalidJson, NotImplemented, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Json;

const PATH: &str = "/api/v1/imports";

#[derive(OpenApi)]
#[openapi(paths(import))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    let methods = post(import).layer(DefaultBodyLimit::disable());
    RouteTable::default().route(PATH, Policy::Operate(Subject::Cluster), methods)
}

/// Whether the body of a request can contain the largest input or result, in Base64.
pub(crate) fn is_import(request: &Parts) -> bool {
    request.uri.path().ends_with(PATH)
}

/// Import from another server
///
/// Stores each call, result and promise that does not exist yet, so the request can be repeated. If one is invalid,
/// none is stored.
#[utoipa::path(
    post, path = "/api/v1/imports", operation_id = "import", tag = "invocation",
    request_body = ImportRequest,
    responses(
        (status = 200, description = "All are stored.", body = ImportResponse),
        BadRequest, InvalidJson, NotImplemented, ServerError,
    ),
)]
async fn import(
    State(context): State<Arc<Context>>,
    Json(request): Json<ImportRequest>,
) -> Result<Json<ImportResponse>, AdminError> {
    if !context.engine.has(Feature::Imports) {
        return Err(AdminError::ImportsUnsupported);
    }
    let ImportRequest { calls, results, promises } = request;
    if calls.len() + results.len() + promises.len() > IMPORTS_MAX {
        return Err(AdminError::Body(format!("send at most {IMPORTS_MAX} calls, results and promises at once")));
    }
    let schema = context.schema();
    let bytes_max = context.options.state_value_bytes_max;
    let reader = Reader { schema: &schema, keys: context.engine.service_keys(), bytes_max };
    let mut calls = read_all("calls", calls, |call| reader.call(call))?;
    let results = read_all("results", results, |result| reader.result(result))?;
    let promises = read_all("promises", promises, |promise| reader.promise(promise))?;
    for call in &mut calls {
        context.secret_headers.encrypt(&mut call.headers);
    }
    let response = ImportResponse {
        calls: calls.iter().map(|call| call.id.to_string()).collect(),
        results: results.iter().map(|result| result.id.to_string()).collect(),
    };
    let partitions = context.engine.partitions();
    let promises =
        promises.into_iter().map(|(workflow, name, outcome)| partitions.import_promise(workflow, name, outcome));
    try_join_all(promises).await?;
    try_join_all(results.into_iter().map(|result| partitions.import_result(result))).await?;
    try_join_all(calls.into_iter().map(|call| partitions.send(call))).await?;
    Ok(Json(response))
}

/// Why a part of the request is invalid.
type Reason = Box<dyn std::error::Error>;

fn read_all<Given, Read>(
    field: &'static str,
    items: Vec<Given>,
    read: impl Fn(Given) -> Result<Read, String>,
) -> Result<Vec<Read>, AdminError> {
    items.into_iter().map(|item| read(item).map_err(|reason| AdminError::Field { field, reason })).collect()
}

struct Reader<'a> {
    schema: &'a Schema,
    keys: ServiceKeys,
    /// The limit of an input or a result.
    bytes_max: usize,
}

/// An invocation as this cluster would have created it.
struct Resolved {
    id: InvocationId,
    target: InvocationTarget,
    concurrency_scope: Option<ConcurrencyScope>,
    idempotency_key: Option<String>,
    retention: Retention,
}

impl Reader<'_> {
    fn call(&self, call: ImportedCall) -> Result<NewInvocation, String> {
        let name = call.invocation.id.clone();
        let read = || -> Result<_, Reason> {
            let Resolved { id, target, concurrency_scope, idempotency_key, retention } =
                self.resolve(call.invocation)?;
            let headers = pairs(call.headers);
            call_limits::check_headers(idempotency_key.as_deref(), headers.iter().map(|(name, value)| (name, value)))?;
            Ok(NewInvocation {
                id,
                target,
                concurrency_scope,
                headers,
                input: self.bytes(&call.input_base64)?,
                idempotency_key,
                execute_at: Some(timestamp(call.start_at)?),
                retention,
                trace: None,
                client: None,
            })
        };
        read().map_err(|reason| format!("{name}: {reason}"))
    }

    fn result(&self, result: ImportedResult) -> Result<RetainedResult, String> {
        let name = result.invocation.id.clone();
        let read = || -> Result<_, Reason> {
            let Resolved { id, target, concurrency_scope, idempotency_key, .. } = self.resolve(result.invocation)?;
            Ok(RetainedResult {
                id,
                target,
                concurrency_scope,
                idempotency_key,
                outcome: self.outcome(result.outcome)?,
                created_at: timestamp(result.created_at)?,
                completed_at: timestamp(result.completed_at)?,
                retention: Duration::from_millis(result.retention_ms),
            })
        };
        read().map_err(|reason| format!("{name}: {reason}"))
    }

    fn promise(&self, promise: ImportedPromise) -> Result<(ObjectId, String, Outcome), String> {
        let ImportedPromise { service, key, scope, name, outcome } = promise;
        let read = || -> Result<_, Reason> {
            if self.schema.service(&service)?.kind != ServiceKind::Workflow {
                return Err("only workflows have promises".into());
            }
            abide_service_protocol::scope::check(scope.as_deref(), None)?;
            call_limits::check_key(&key)?;
            self.outcome(outcome)
        };
        let outcome = read().map_err(|reason| format!("'{name}' of {service}/{key}: {reason}"))?;
        Ok((ObjectId { scope, service, key }, name, outcome))
    }

    fn resolve(&self, given: ImportedInvocation) -> Result<Resolved, Reason> {
        let ImportedInvocation { id, service, key, handler, scope, limit_key, idempotency_key } = given;
        let id: InvocationId = id.parse()?;
        let handler = self.schema.resolve(&service, &handler)?;
        if handler.service_kind.is_keyed() != key.is_some() {
            return Err(format!("the service '{service}' has another type in this cluster").into());
        }
        abide_service_protocol::scope::check(scope.as_deref(), limit_key.as_deref())?;
        call_limits::check_key(key.as_deref().unwrap_or_default())?;
        let target = handler.target(key);
        let is_run = target.handler_kind == HandlerKind::Workflow;
        let idempotency_key = idempotency_key.filter(|_| !is_run);
        let own = target.id(self.keys, scope.as_deref(), idempotency_key.as_deref(), 0);
        // A retry must find the invocation, and a handler its state.
        let id = if is_run || idempotency_key.is_some() {
            own
        } else if scope.is_some() || target.key.is_some() {
            InvocationId::new(own.partition_key(), id.uuid())
        } else {
            id
        };
        Ok(Resolved {
            id,
            target,
            concurrency_scope: scope.map(|scope| ConcurrencyScope { scope, limit_key }),
            retention: handler.retention(idempotency_key.is_some()),
            idempotency_key,
        })
    }

    fn outcome(&self, outcome: ImportedOutcome) -> Result<Outcome, Reason> {
        Ok(match outcome {
            ImportedOutcome::ValueBase64(value) => Outcome::Value(self.bytes(&value)?),
            ImportedOutcome::Failure(failure) => {
                Failure { metadata: pairs(failure.metadata), ..Failure::new(failure.code, failure.message) }.into()
            }
        })
    }

    fn bytes(&self, base64: &str) -> Result<Bytes, Reason> {
        let bytes = BASE64_STANDARD.decode(base64)?;
        if bytes.len() > self.bytes_max {
            return Err(format!("it has {} bytes; raise `networking.message-size-limit`", bytes.len()).into());
        }
        Ok(bytes.into())
    }
}

fn pairs(pairs: Vec<ImportedPair>) -> Vec<(String, String)> {
    pairs.into_iter().map(|pair| (pair.name, pair.value)).collect()
}

fn timestamp(time: Time) -> Result<Timestamp, Reason> {
    Ok(Timestamp(time.0.as_millisecond().try_into()?))
}
