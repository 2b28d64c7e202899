//! Services and their handlers. All routes show the latest revision.

use std::sync::Arc;

use abide_admin_types::services::{HandlerMetadata, ListServicesResponse, SchemaInfo, ServiceMetadata};
use abide_input::ByteCount;
use abide_invoker::{SerdesOperation, SerdesRequest};
use abide_schema::{Schema, ServiceChanges, caveats, update_service};
use abide_types::Timestamp;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{OpenApi, ToSchema};

use super::bodies::{self, Offer};
use super::table::RouteTable;
use super::values::Span;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::parameters::SerdesDirection;
use crate::openapi::responses::{BadRequest, InternalServerError, InvalidJson, NotFound, ServerError};
use crate::openapi::service::service_document;
use crate::permission::{Policy, Subject};
use crate::request::Json;

#[derive(OpenApi)]
#[openapi(paths(list, get_one, update, openapi, handlers, handler, serdes))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/services", Policy::Deploy(Subject::Listed), get(list))
        .route("/services/{service}", Policy::Deploy(Subject::Definition), get(get_one).patch(update))
        .route("/services/{service}/openapi", Policy::Deploy(Subject::Service), get(openapi))
        .route("/services/{service}/handlers", Policy::Deploy(Subject::Service), get(handlers))
        .route("/services/{service}/handlers/{handler}", Policy::Deploy(Subject::Service), get(handler))
        .route(
            // The name of a handler's serializer contains a slash, as in `greet/input`.
            "/internal/services/{service}/serdes/{operation}/{*serde}",
            Policy::Operate(Subject::Service),
            post(serdes),
        )
}

/// List services
#[utoipa::path(
    get, path = "/services", operation_id = "list_services", tag = "service",
    responses((status = 200, description = "The latest revision of every service.", body = ListServicesResponse)),
)]
async fn list(State(context): State<Arc<Context>>, Readable(visible): Readable) -> Response {
    let schema = context.schema();
    let mut services: Vec<_> = schema.services().filter_map(|view| bodies::service(&schema, view)).collect();
    services.retain_mut(|service| {
        if visible.covers_definition(&service.name) {
            return true;
        }
        let grants = visible.limited_grants().filter(|grant| grant.service() == Some(&service.name));
        let granted: Vec<_> = grants.filter_map(|grant| grant.handler()).collect();
        service.handlers.retain(|handler| granted.contains(&handler.name.as_str()));
        !service.handlers.is_empty()
    });
    Json(ListServicesResponse { services }).into_response()
}

/// Get a service
#[utoipa::path(
    get, path = "/services/{service}", operation_id = "get_service", tag = "service",
    params(("service" = String, Path, description = "Name of the service.", example = "Greeter")),
    responses((status = 200, description = "The latest revision of the service.", body = ServiceMetadata), NotFound),
)]
async fn get_one(State(context): State<Arc<Context>>, Path(name): Path<String>) -> Result<Response, AdminError> {
    show(&context.schema(), &name, Vec::new())
}

fn show(schema: &Schema, name: &str, notes: Vec<String>) -> Result<Response, AdminError> {
    let view = schema.service(name).ok();
    let body = view.and_then(|view| bodies::service(schema, view));
    let mut body = body.ok_or_else(|| AdminError::ServiceNotFound(name.to_owned()))?;
    body.info.extend(notes.into_iter().map(|message| SchemaInfo { code: None, message }));
    Ok(Json(body).into_response())
}

#[derive(Serialize, ToSchema)]
struct ListServiceHandlersResponse {
    handlers: Vec<HandlerMetadata>,
}

/// List the handlers of a service
#[utoipa::path(
    get, path = "/services/{service}/handlers", operation_id = "list_service_handlers", tag = "service_handler",
    params(("service" = String, Path, description = "Name of the service.", example = "Greeter")),
    responses(
        (status = 200, description = "All handlers of the service.", body = ListServiceHandlersResponse),
        NotFound,
    ),
)]
async fn handlers(State(context): State<Arc<Context>>, Path(name): Path<String>) -> Result<Response, AdminError> {
    let schema = context.schema();
    let offer = Offer::latest(&schema, &name).ok_or(AdminError::ServiceNotFound(name))?;
    let handlers = offer.service.handlers.values();
    let handlers: Vec<_> = handlers.map(|handler| bodies::handler(offer, handler)).collect();
    Ok(Json(ListServiceHandlersResponse { handlers }).into_response())
}

/// Get a handler
#[utoipa::path(
    get, path = "/services/{service}/handlers/{handler}", operation_id = "get_service_handler", tag = "service_handler",
    params(
        ("service" = String, Path, description = "Name of the service.", example = "Greeter"),
        ("handler" = String, Path, description = "Name of the handler.", example = "greet"),
    ),
    responses((status = 200, description = "The handler.", body = HandlerMetadata), NotFound),
)]
async fn handler(
    State(context): State<Arc<Context>>,
    Path((name, handler)): Path<(String, String)>,
) -> Result<Response, AdminError> {
    let schema = context.schema();
    let found = Offer::latest(&schema, &name).and_then(|offer| Some((offer, offer.service.handlers.get(&handler)?)));
    match found {
        Some((offer, handler)) => Ok(Json(bodies::handler(offer, handler)).into_response()),
        None => Err(AdminError::HandlerNotFound { service: name, handler }),
    }
}

/// Get the OpenAPI document of a service
#[utoipa::path(
    get, path = "/services/{service}/openapi", operation_id = "get_service_openapi", tag = "service",
    params(("service" = String, Path, description = "Name of the service.", example = "Greeter")),
    responses(
        (status = 200, description = "Describes the ingress routes of the public handlers.", body = Object),
        NotFound,
    ),
)]
async fn openapi(State(context): State<Arc<Context>>, Path(name): Path<String>) -> Result<Response, AdminError> {
    let schema = context.schema();
    let offer = Offer::latest(&schema, &name).ok_or(AdminError::ServiceNotFound(name))?;
    let ingress = context.options.ingress_endpoint.as_deref();
    Ok(Json(service_document(offer.service, ingress)).into_response())
}

/// Decode or encode a payload with a serializer of the endpoint
///
/// Forwards the payload to the deployment of the latest revision, under the path
/// `/serdes/{service}/{operation}/{serde}`.
#[utoipa::path(
    post, path = "/internal/services/{service}/serdes/{operation}/{serde}",
    operation_id = "service_serdes", tag = "service",
    params(
        ("service" = String, Path, description = "Name of the service.", example = "Greeter"),
        ("operation" = inline(SerdesDirection), Path, description = "Direction of the conversion."),
        ("serde" = String, Path, description = "Name of the serializer. Those of a handler are `<handler>/input` and \
            `<handler>/output`; the slash may be sent as it is.", example = "greet/input"),
    ),
    request_body(content(("application/octet-stream"), ("application/json"))),
    responses(
        (
            status = 200,
            description = "The response of the endpoint.",
            content(("application/json"), ("application/octet-stream")),
        ),
        (status = 404, description = "Unknown service, with an error description; or unknown operation, without one."),
        BadRequest, InternalServerError,
    ),
)]
async fn serdes(
    State(context): State<Arc<Context>>,
    Path((service, operation, serde)): Path<(String, String, String)>,
    body: Bytes,
) -> Result<Response, AdminError> {
    let operation = match operation.as_str() {
        "decode" => SerdesOperation::Decode,
        "encode" => SerdesOperation::Encode,
        _ => return Ok(StatusCode::NOT_FOUND.into_response()),
    };
    let schema = context.schema();
    let deployment =
        schema.latest_deployment_of(&service).ok_or_else(|| AdminError::ServiceNotFound(service.clone()))?;
    let request = SerdesRequest { deployment, service: &service, operation, serde: &serde, body };
    let answer = context.engine.serdes(request).await?;
    // The response has no content type, because only the caller knows it.
    Ok(axum::body::Body::from(answer).into_response())
}

#[derive(Deserialize, ToSchema)]
#[schema(as = ModifyServiceRequest)]
struct UpdateBody {
    /// Whether clients can call the service through the ingress.
    public: Option<bool>,
    /// Retention of the result of an idempotent call. Such as `10s`, `2 days` or ISO 8601.
    #[schema(value_type = Option<String>)]
    idempotency_retention: Option<Span>,
    /// Retention of the result of a workflow. Such as `10s`, `2 days` or ISO 8601.
    #[schema(value_type = Option<String>)]
    workflow_completion_retention: Option<Span>,
    /// Retention of journals. Such as `10s`, `2 days` or ISO 8601.
    #[schema(value_type = Option<String>)]
    journal_retention: Option<Span>,
    /// Idle time after which the handler is asked to suspend. Such as `10s`, `2 days` or ISO 8601.
    #[schema(value_type = Option<String>)]
    inactivity_timeout: Option<Span>,
    /// Further idle time after which the attempt is aborted. Such as `10s`, `2 days` or ISO 8601.
    #[schema(value_type = Option<String>)]
    abort_timeout: Option<Span>,
    /// Time after the last use at which the state of an object is deleted, such as `30 days`. `0s`: never.
    #[schema(value_type = Option<String>)]
    state_retention: Option<Span>,
    /// Maximum size of an object's state in bytes, or as a text such as `1 MB`. `0`: unlimited.
    #[schema(value_type = Option<u64>)]
    state_size_limit: Option<ByteCount>,
    /// Whether the service has streams. Turning them off deletes none.
    streams: Option<bool>,
    /// Time after the last use at which a stream without an expiry of its own is deleted, such as `7 days`. `0s`:
    /// never.
    #[schema(value_type = Option<String>)]
    stream_retention: Option<Span>,
    /// Maximum size of a stream in bytes, or as a text such as `1 MB`. `0`: unlimited.
    #[schema(value_type = Option<u64>)]
    stream_size_limit: Option<ByteCount>,
    // A response shows these settings, but only the code of the service changes them.
    #[schema(ignore)]
    enable_lazy_state: Option<Value>,
    #[schema(ignore)]
    state_preload_policy: Option<Value>,
    #[schema(ignore)]
    retry_policy: Option<Value>,
}

impl UpdateBody {
    /// Fails if the request would change a setting that belongs to the code.
    fn check_settings_of_code(&self, service: &ServiceMetadata) -> Result<(), AdminError> {
        check_unchanged("enable_lazy_state", self.enable_lazy_state.as_ref(), &service.enable_lazy_state)?;
        check_unchanged("state_preload_policy", self.state_preload_policy.as_ref(), &service.state_preload_policy)?;
        check_unchanged("retry_policy", self.retry_policy.as_ref(), &service.retry_policy)
    }
}

fn check_unchanged<T>(field: &'static str, sent: Option<&Value>, current: &T) -> Result<(), AdminError>
where
    T: DeserializeOwned + PartialEq,
{
    if sent.is_none_or(|sent| T::deserialize(sent).is_ok_and(|sent| sent == *current)) {
        return Ok(());
    }
    let reason = "set it in the options of the service in its code, and register the service again".to_owned();
    Err(AdminError::Field { field, reason })
}

impl From<UpdateBody> for ServiceChanges {
    fn from(body: UpdateBody) -> Self {
        let read = |span: Option<Span>| span.map(Span::duration);
        Self {
            public: body.public,
            idempotency_retention: read(body.idempotency_retention),
            workflow_completion_retention: read(body.workflow_completion_retention),
            journal_retention: read(body.journal_retention),
            inactivity_timeout: read(body.inactivity_timeout),
            abort_timeout: read(body.abort_timeout),
            state_retention: read(body.state_retention).map(|retention| (!retention.is_zero()).then_some(retention)),
            state_size_limit: body.state_size_limit.map(|ByteCount(size)| (size > 0).then_some(size)),
            streams: body.streams,
            stream_retention: read(body.stream_retention),
            stream_size_limit: body.stream_size_limit.map(|ByteCount(size)| size),
            at: Timestamp::from_system(abide_clock::time_of_day()),
        }
    }
}

/// Change settings of a service
///
/// A value stays across releases, until it is changed here or the code of the service changes its own value.
#[utoipa::path(
    patch, path = "/services/{service}", operation_id = "modify_service", tag = "service",
    params(("service" = String, Path, description = "Name of the service.", example = "Greeter")),
    request_body = UpdateBody,
    responses(
        (status = 200, description = "The changed service.", body = ServiceMetadata),
        BadRequest, NotFound, InvalidJson, ServerError,
    ),
)]
async fn update(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Json(body): Json<UpdateBody>,
) -> Result<Response, AdminError> {
    let known = context.schema();
    if let Some(service) = known.service(&name).ok().and_then(|view| bodies::service(&known, view)) {
        body.check_settings_of_code(&service)?;
    }
    let changes = ServiceChanges::from(body);
    let schema = context.change_schema(|schema| Ok(update_service(schema, &name, &changes)?)).await?;
    show(&schema, &name, caveats(&schema, &name, &changes))
}
