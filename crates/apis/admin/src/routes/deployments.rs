//! Deployments: service endpoints that are registered with their services.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_access::Visible;
use abide_admin_types::deployments::{DetailedDeploymentResponse, ListDeploymentsResponse, RegisterDeploymentResponse};
use abide_admin_types::services::SchemaInfo;
use abide_invoker::DiscoverRequest;
use abide_schema::{
    Deployment, Discovered, FunctionArn, HttpVersion, IdToken, RegisterOptions, Registered, RequestSettings, Schema,
    register_standby, update_deployment,
};
use abide_supervisor::may_block;
use abide_types::{DeploymentId, Timestamp};
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use utoipa::{OpenApi, ToSchema};

use super::bodies::{self, id_in_path};
use super::deployment_requests::RequestChanges;
use super::deployment_versions::{Versions, WantedVersions};
use super::deployment_warnings::{notes_on_code, unfinished_at, warn_of_ended_ramps, warn_of_settings};
use super::table::{ApiVersion, RouteTable};
use super::values::Span;
use super::{deployment_batches, deployment_removal};
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson, MethodNotAllowed, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Warnings};

const SETTINGS_STAY: &str = "The address is registered already, so its settings stay. Set `force`, or use PATCH.";

#[derive(OpenApi)]
#[openapi(paths(
    list,
    register,
    get_one,
    update,
    update_under_v2,
    deployment_removal::delete,
    deployment_batches::delete
))]
pub(super) struct Api;

#[expect(deprecated, reason = "deprecated routes keep working")]
pub(crate) fn router(version: ApiVersion) -> RouteTable {
    let put_one = match version {
        ApiVersion::V2 => put(update_under_v2),
        ApiVersion::Current => put(|| async { AdminError::PutIsGone }),
    };
    RouteTable::default()
        .route(
            "/deployments",
            Policy::Deploy(Subject::Listed),
            get(list).post(move |context, warnings, request| register(context, warnings, version, request)),
        )
        .route("/deployments/bulk-delete", Policy::Deploy(Subject::Listed), post(deployment_batches::delete))
        .route(
            "/deployments/{deployment}",
            Policy::Deploy(Subject::Listed),
            put_one.get(get_one).patch(update).delete(deployment_removal::delete),
        )
}

/// Where an endpoint is.
enum Address {
    Http(UriText),
    /// The ARNs of an AWS Lambda function and of the role for calling it.
    Function {
        arn: String,
        role: Option<String>,
    },
}

impl Address {
    fn new(uri: Option<UriText>, arn: Option<String>, role: Option<String>) -> Option<Self> {
        match (uri, arn) {
            (Some(uri), _) => Some(Self::Http(uri)),
            (None, Some(arn)) => Some(Self::Function { arn, role }),
            (None, None) => None,
        }
    }

    /// The text by which the endpoint is registered, and the role.
    fn check(self) -> Result<(String, Option<String>), AdminError> {
        match self {
            Self::Http(uri) => match abide_input::address::runners_at(&uri.text) {
                Some(Ok(name)) => Ok((format!("connect://{name}/"), None)),
                Some(Err(error)) => Err(AdminError::Field { field: "uri", reason: error.to_string() }),
                None => Ok((absolute(uri)?.to_string(), None)),
            },
            Self::Function { arn, role } => match arn.parse::<FunctionArn>() {
                Ok(arn) => Ok((arn.to_string(), role)),
                Err(error) => Err(AdminError::Field { field: "arn", reason: error.to_string() }),
            },
        }
    }
}

#[derive(Deserialize, ToSchema)]
#[schema(as = RegisterDeploymentRequest)]
struct RegisterBody {
    /// Absolute URI of the endpoint.
    #[schema(value_type = Option<String>, nullable = false)]
    uri: Option<UriText>,
    /// ARN of a version or alias of an AWS Lambda function, in place of a URI.
    #[schema(nullable = false)]
    arn: Option<String>,
    /// ARN of a role with which the function is called.
    assume_role_arn: Option<String>,
    /// Headers of the discovery and of every invocation.
    #[schema(value_type = Option<BTreeMap<String, String>>)]
    additional_headers: Option<Headers>,
    /// Labels.
    #[serde(default)]
    metadata: BTreeMap<String, String>,
    /// Use HTTP/1.1 only.
    #[serde(default)]
    use_http_11: bool,
    /// Keep the request of an attempt open over HTTP/1.1, if the endpoint offers that. No proxy before it may buffer.
    /// By default, a replaced deployment keeps its setting, and a new one does not stream.
    stream_http_11: Option<bool>,
    /// Allow streams on each transport, or on none. Turn them off behind a proxy that buffers HTTP/2.
    /// By default, a replaced deployment keeps its setting.
    stream: Option<bool>,
    /// End a request after this time, as soon as no step runs. `0s` restores the default, which is 270 seconds over
    /// HTTP/1.1 and unlimited otherwise.
    /// By default, a replaced deployment keeps its setting.
    #[schema(value_type = Option<String>, example = "20s")]
    request_limit: Option<Span>,
    /// Code versions by service, for code that declares none or a higher one. `*` means all that declare one, or else all.
    #[schema(value_type = Option<BTreeMap<String, u32>>)]
    code_versions: Option<Versions>,
    /// Change nothing unless the services declare these code versions. `*` means all that declare one.
    #[schema(value_type = Option<BTreeMap<String, u32>>)]
    expected_versions: Option<Versions>,
    /// How requests to the URI are authenticated.
    #[schema(inline)]
    auth: Option<Auth>,
    /// Allow services to change their type.
    #[serde(default)]
    breaking: bool,
    /// Replace the deployment that is registered at the same address. Implies `breaking`.
    force: Option<bool>,
    /// Give the deployment no invocations until it is promoted or ramped.
    #[serde(default)]
    standby: bool,
    /// Keep a private service private even if its code changes from private to public.
    #[serde(default)]
    keep_private: bool,
    /// Keep the headers, the role, the authentication and the labels of a replaced deployment, unless this request has
    /// others. Otherwise they are removed.
    #[serde(default)]
    keep_omitted: bool,
    /// Validate the request and return the response without storing anything.
    #[serde(default)]
    dry_run: bool,
}

/// How requests to the endpoint are authenticated.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
enum Auth {
    GoogleIdToken {
        /// For whom the token is. By default, the origin of the URI.
        audience: Option<String>,
        /// E-mail address of the service account to use.
        impersonate_service_account: Option<String>,
    },
}

impl From<Auth> for IdToken {
    fn from(auth: Auth) -> Self {
        let Auth::GoogleIdToken { audience, impersonate_service_account } = auth;
        Self { audience, service_account: impersonate_service_account }
    }
}

/// A URI and its original text.
struct UriText {
    text: String,
    uri: Uri,
}

impl<'de> Deserialize<'de> for UriText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        // Other schemes and relative references are left to `absolute`.
        let uri = abide_input::address::url(&text).or_else(|_| text.trim().parse());
        let uri = uri.map_err(D::Error::custom)?;
        Ok(Self { text, uri })
    }
}

/// Valid HTTP headers with names in lower case.
#[derive(Default)]
struct Headers(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let invalid = |name: &str| D::Error::custom(format!("invalid header '{name}'"));
        let headers = BTreeMap::<String, String>::deserialize(deserializer)?;
        let headers = headers.into_iter().map(|(name, value)| {
            let parsed = HeaderName::try_from(name.as_str()).map_err(|_| invalid(&name))?;
            HeaderValue::try_from(value.as_str()).map_err(|_| invalid(&name))?;
            Ok((parsed.as_str().to_owned(), value))
        });
        headers.collect::<Result<_, _>>().map(Self)
    }
}

/// Register a deployment
///
/// Discovers the services of an endpoint and makes them the latest revisions. Under `/v2`, `force` defaults to true,
/// replacing a deployment answers 201, and a known deployment without `force` answers 409.
#[utoipa::path(
    post, path = "/deployments", operation_id = "create_deployment", tag = "deployment",
    request_body = RegisterBody,
    responses(
        (
            status = 200,
            description = "The address was registered before. Nothing changes unless `force` is set.",
            body = RegisterDeploymentResponse,
            headers(("location" = String, description = "Path of the resource, relative to the API.")),
        ),
        (
            status = 201,
            description = "The deployment is registered.",
            body = RegisterDeploymentResponse,
            headers(("location" = String, description = "Path of the resource, relative to the API.")),
        ),
        BadRequest, Conflict, InvalidJson, ServerError,
    ),
)]
async fn register(
    State(context): State<Arc<Context>>,
    Extension(warnings): Extension<Warnings>,
    version: ApiVersion,
    Json(body): Json<RegisterBody>,
) -> Result<Response, AdminError> {
    let Some(address) = Address::new(body.uri, body.arn, body.assume_role_arn) else {
        // As for other missing fields.
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, "missing field `uri` or `arn`").into_response());
    };
    let (address, role) = address.check()?;
    let id_token = body.auth.map(IdToken::from);
    if id_token.is_some() && FunctionArn::is_arn(&address) {
        let reason = "AWS Lambda functions are not called with Google ID tokens".to_owned();
        return Err(AdminError::Field { field: "auth", reason });
    }
    let Headers(additional_headers) = body.additional_headers.unwrap_or_default();
    let force = body.force.unwrap_or(version == ApiVersion::V2);
    let routing_headers = &context.options.deployment_routing_headers;
    let versions = WantedVersions {
        assigned: body.code_versions.unwrap_or_default(),
        expected: body.expected_versions.unwrap_or_default(),
    };
    let requests = RequestChanges {
        stream: body.stream,
        stream_http_11: body.stream_http_11,
        limit: body.request_limit.map(Span::duration),
    };

    let schema = context.schema();
    let known = schema.deployment_at(&address, &additional_headers, routing_headers);
    if let Some(known) = known
        && !force
    {
        versions.check_unchanged(known)?;
        let has_other_settings = requests.applied_to(Some(known)) != known.requests;
        let note = has_other_settings.then(|| SchemaInfo { code: None, message: SETTINGS_STAY.to_owned() });
        return unchanged(version, &schema, known, Vec::from_iter(note));
    }
    requests.check()?;
    let mut request =
        DiscoverRequest { uri: address, role, id_token, use_http_11: body.use_http_11, additional_headers };
    let mut labels = body.metadata;
    if let Some(replaced) = known.filter(|_| body.keep_omitted) {
        keep_omitted(replaced, &mut request, &mut labels);
    }
    let discovered = discover(&context, request, labels, &versions).await?;
    let options = RegisterOptions {
        id: DeploymentId(ulid::Ulid::generate().into()),
        at: Timestamp::from_system(abide_clock::time_of_day()),
        force,
        breaking: body.breaking,
        routing_headers,
    };
    let add = if body.standby { register_standby } else { abide_schema::register };
    let mut registered = Registered::Created(options.id);
    let change = |schema: &Schema| {
        // Another request can have changed the deployment during the discovery.
        let known = schema.deployment_at(&discovered.uri, &discovered.additional_headers, routing_headers);
        if let Some(known) = known.filter(|_| !force) {
            versions.check_unchanged(known)?;
        }
        let discovered = Discovered { requests: requests.applied_to(known), ..discovered.clone() };
        let (next, outcome) = add(schema, discovered, &options)?;
        registered = match outcome {
            // An earlier attempt stored this id, but its acknowledgement was lost.
            Registered::Unchanged(id) if id == options.id => Registered::Created(id),
            outcome => outcome,
        };
        if body.keep_private { Ok(next.keep_private(schema, None)) } else { Ok(next) }
    };
    let (before, next) = store(&context, &warnings, body.dry_run, change).await?;
    let mut notes = notes_on_code(&context, &before, &next, registered.deployment()).await;
    if let Some(replaced) = known.filter(|_| !body.dry_run) {
        notes.extend(unfinished_at(&context, &schema, replaced).await);
    }
    may_block(|| registration(version, &next, registered, body.dry_run, notes))
}

/// Completes a registration from the deployment that it replaces, so that a pipeline needs none of its secrets.
fn keep_omitted(replaced: &Deployment, request: &mut DiscoverRequest, labels: &mut BTreeMap<String, String>) {
    if request.role.is_none() {
        request.role.clone_from(&replaced.role);
    }
    if request.id_token.is_none() {
        request.id_token.clone_from(&replaced.id_token);
    }
    if request.additional_headers.is_empty() {
        request.additional_headers.clone_from(&replaced.additional_headers);
    }
    if labels.is_empty() {
        labels.clone_from(&replaced.metadata);
    }
}

/// Asks an endpoint for its services. The result has the default settings for requests.
async fn discover(
    context: &Context,
    request: DiscoverRequest,
    metadata: BTreeMap<String, String>,
    versions: &WantedVersions,
) -> Result<Discovered, AdminError> {
    if abide_input::address::runners_at(&request.uri).is_some() && request.id_token.is_some() {
        let reason = "runners are not called with Google ID tokens".to_owned();
        return Err(AdminError::Field { field: "auth", reason });
    }
    let mut endpoint = context.engine.discover(request.clone()).await?;
    versions.apply(&mut endpoint.manifest)?;
    Ok(Discovered {
        uri: request.uri,
        role: request.role,
        id_token: request.id_token,
        additional_headers: request.additional_headers,
        metadata,
        http_version: endpoint.http_version,
        requests: RequestSettings::default(),
        sdk_version: endpoint.sdk_version,
        manifest: endpoint.manifest,
    })
}

/// Returns the schema before and after a change, and stores the change except in a dry run.
async fn store(
    context: &Context,
    warnings: &Warnings,
    dry_run: bool,
    mut change: impl FnMut(&Schema) -> Result<Schema, AdminError> + Send,
) -> Result<(Schema, Schema), AdminError> {
    let mut before = context.stored_schema().await?;
    // The processes of a rolling update can register at the same time. Each must learn what its own change replaces.
    let change = |schema: &Schema| {
        before = schema.clone();
        change(schema)
    };
    let next = if dry_run { context.preview_schema(change).await? } else { context.change_schema(change).await? };
    warn_of_ended_ramps(warnings, &before, &next);
    // `abide dev` polls with dry runs, which would repeat these warnings although nothing changes.
    if !dry_run {
        warn_of_settings(warnings, "", &before, &next);
    }
    Ok((before, next))
}

/// The response to a registration.
fn registration(
    version: ApiVersion,
    schema: &Schema,
    registered: Registered,
    dry_run: bool,
    notes: Vec<SchemaInfo>,
) -> Result<Response, AdminError> {
    let id = registered.deployment();
    let deployment = schema.deployment(id).ok_or(AdminError::DeploymentNotFound(id))?;
    let (status, event) = match (registered, version) {
        (Registered::Unchanged(_), _) => return unchanged(version, schema, deployment, notes),
        (Registered::Created(_), _) => (StatusCode::CREATED, "deployment registered"),
        (Registered::Replaced(_), ApiVersion::V2) => (StatusCode::CREATED, "deployment replaced"),
        (Registered::Replaced(_), ApiVersion::Current) => (StatusCode::OK, "deployment replaced"),
    };
    if !dry_run {
        tracing::info!(deployment = %id, uri = deployment.uri, "{event}");
    }
    Ok(show_registered(status, schema, deployment, notes))
}

/// The response if the address was registered before and `force` is off.
fn unchanged(
    version: ApiVersion,
    schema: &Schema,
    deployment: &Deployment,
    notes: Vec<SchemaInfo>,
) -> Result<Response, AdminError> {
    match version {
        ApiVersion::V2 => Err(AdminError::DeploymentExists(deployment.id)),
        ApiVersion::Current => Ok(show_registered(StatusCode::OK, schema, deployment, notes)),
    }
}

fn show_registered(status: StatusCode, schema: &Schema, deployment: &Deployment, notes: Vec<SchemaInfo>) -> Response {
    let location = [(header::LOCATION, format!("deployments/{}", deployment.id))];
    let mut body = bodies::registered(schema, deployment);
    body.info.extend(notes);
    (status, location, Json(body)).into_response()
}

/// List deployments
#[utoipa::path(
    get, path = "/deployments", operation_id = "list_deployments", tag = "deployment",
    responses((status = 200, description = "All deployments.", body = ListDeploymentsResponse)),
)]
async fn list(State(context): State<Arc<Context>>, Readable(visible): Readable) -> Response {
    let _turn = context.deployment_list.lock().await;
    let schema = context.schema();
    let deployments = schema.deployments().filter_map(|deployment| visible_part(deployment, &visible));
    let summaries = deployments.map(|deployment| bodies::deployment_summary(&deployment));
    may_block(|| Json(ListDeploymentsResponse { deployments: summaries.collect() }).into_response())
}

/// A deployment with the services that the sender may read. `None` if it has none of them.
fn visible_part(deployment: &Deployment, visible: &Visible) -> Option<Deployment> {
    let mut deployment = deployment.clone();
    visible.mask_credentials(&mut deployment.uri, &mut deployment.additional_headers);
    let services = &mut deployment.services;
    services.retain(|service, _| visible.covers_service(service));
    (!visible.is_limited() || !services.is_empty()).then_some(deployment)
}

/// Get a deployment
#[utoipa::path(
    get, path = "/deployments/{deployment}", operation_id = "get_deployment", tag = "deployment",
    params(
        ("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr"),
    ),
    responses(
        (status = 200, description = "The deployment with its services.", body = DetailedDeploymentResponse),
        BadRequest, NotFound,
    ),
)]
async fn get_one(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(id): Path<String>,
) -> Result<Response, AdminError> {
    let schema = context.schema();
    let id = id_in_path("deployment", id)?;
    let deployment = schema.deployment(id);
    let deployment = deployment.and_then(|deployment| visible_part(deployment, &visible));
    let deployment = deployment.ok_or(AdminError::DeploymentNotFound(id))?;
    Ok(Json(bodies::deployment(&schema, &deployment)).into_response())
}

fn show(schema: &Schema, id: DeploymentId, notes: Vec<SchemaInfo>) -> Result<Response, AdminError> {
    let deployment = schema.deployment(id).ok_or(AdminError::DeploymentNotFound(id))?;
    let mut body = bodies::deployment(schema, deployment);
    body.info.extend(notes);
    Ok(Json(body).into_response())
}

#[derive(Deserialize, ToSchema)]
#[schema(as = UpdateDeploymentRequest)]
struct UpdateBody {
    /// The new address.
    #[schema(value_type = Option<String>)]
    uri: Option<UriText>,
    /// The new AWS Lambda function.
    arn: Option<String>,
    /// ARN of a role with which the function is called.
    assume_role_arn: Option<String>,
    /// Replaces all headers.
    #[schema(value_type = Option<BTreeMap<String, String>>)]
    additional_headers: Option<Headers>,
    /// Use HTTP/1.1 only.
    use_http_11: Option<bool>,
    /// Keep the request of an attempt open over HTTP/1.1, if the endpoint offers that. No proxy before it may buffer.
    stream_http_11: Option<bool>,
    /// Allow streams on each transport, or on none. Turn them off behind a proxy that buffers HTTP/2.
    stream: Option<bool>,
    /// End a request after this time, as soon as no step runs. `0s` restores the default, which is 270 seconds over
    /// HTTP/1.1 and unlimited otherwise.
    #[schema(value_type = Option<String>, example = "20s")]
    request_limit: Option<Span>,
    /// Code versions by service, for code that declares none or a higher one. `*` means all that declare one, or else all.
    /// Requires `overwrite`.
    #[schema(value_type = Option<BTreeMap<String, u32>>)]
    code_versions: Option<Versions>,
    /// Change nothing unless the services declare these code versions. `*` means all that declare one.
    /// Requires `overwrite`.
    #[schema(value_type = Option<BTreeMap<String, u32>>)]
    expected_versions: Option<Versions>,
    /// The labels that a response has shown. They cannot be changed.
    #[schema(ignore)]
    metadata: Option<BTreeMap<String, String>>,
    /// Replace the recorded services by those of the new address.
    #[serde(default)]
    overwrite: bool,
    /// Validate the request and return the response without storing anything.
    #[serde(default)]
    dry_run: bool,
}

/// Update a deployment in place
///
/// Moves a deployment, with the invocations that are pinned to it, to another address.
#[utoipa::path(
    patch, path = "/deployments/{deployment}", operation_id = "update_deployment", tag = "deployment",
    params(
        ("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr"),
    ),
    request_body = UpdateBody,
    responses(
        (status = 200, description = "The updated deployment.", body = DetailedDeploymentResponse),
        BadRequest, NotFound, Conflict, InvalidJson, ServerError,
    ),
)]
async fn update(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Json(body): Json<UpdateBody>,
) -> Result<Response, AdminError> {
    let id = id_in_path("deployment", id)?;
    let schema = context.schema();
    let old = schema.deployment(id).ok_or(AdminError::DeploymentNotFound(id))?;
    if body.metadata.as_ref().is_some_and(|labels| *labels != old.metadata) {
        let reason = "register the deployment again with `force` to change its labels".to_owned();
        return Err(AdminError::Field { field: "metadata", reason });
    }
    let role = body.assume_role_arn;
    let address = Address::new(body.uri, body.arn, role.clone());
    let versions = WantedVersions {
        assigned: body.code_versions.unwrap_or_default(),
        expected: body.expected_versions.unwrap_or_default(),
    };
    let requests = RequestChanges {
        stream: body.stream,
        stream_http_11: body.stream_http_11,
        limit: body.request_limit.map(Span::duration),
    };
    requests.check()?;
    if !versions.is_empty() && !body.overwrite {
        let reason = "set it to change or to expect code versions".to_owned();
        return Err(AdminError::Field { field: "overwrite", reason });
    }
    let changes_endpoint = address.is_some() || role.is_some() || body.additional_headers.is_some();
    let changes_protocol = body.use_http_11.is_some() || !requests.is_empty();
    if !changes_endpoint && !changes_protocol && versions.is_empty() {
        warnings.add(
            "nothing has changed: set `uri`, `arn`, `assume_role_arn`, `additional_headers`, \
             `use_http_11`, `stream` or `request_limit`",
        );
        return show(&schema, id, Vec::new());
    }
    // A new address may support another HTTP version, so discovery tries HTTP/2 first.
    let keep_http_11 = address.is_none() && old.http_version == HttpVersion::Http11;
    let (uri, role) = match address {
        Some(address) => address.check()?,
        None => (old.uri.clone(), role.or_else(|| old.role.clone())),
    };
    // A function at the new address needs none.
    let id_token = old.id_token.clone().filter(|_| !FunctionArn::is_arn(&uri));
    let additional_headers = match body.additional_headers {
        Some(Headers(headers)) => headers,
        None => old.additional_headers.clone(),
    };
    let request = DiscoverRequest {
        uri,
        role,
        id_token,
        use_http_11: body.use_http_11.unwrap_or(keep_http_11),
        additional_headers,
    };
    let discovered = discover(&context, request, old.metadata.clone(), &versions).await?;
    let change = |schema: &Schema| {
        let discovered = Discovered { requests: requests.applied_to(schema.deployment(id)), ..discovered.clone() };
        Ok(update_deployment(schema, id, discovered, body.overwrite)?)
    };
    let (before, next) = store(&context, &warnings, body.dry_run, change).await?;
    show(&next, id, notes_on_code(&context, &before, &next, id).await)
}

/// Update a deployment in place, under /v2 only
#[utoipa::path(
    put, path = "/deployments/{deployment}", operation_id = "put_deployment", tag = "deployment",
    params(
        ("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr"),
    ),
    request_body = UpdateBody,
    responses(
        (status = 200, description = "The updated deployment.", body = DetailedDeploymentResponse),
        BadRequest, NotFound, MethodNotAllowed, Conflict, InvalidJson, ServerError,
    ),
)]
#[deprecated]
async fn update_under_v2(
    context: State<Arc<Context>>,
    id: Path<String>,
    warnings: Extension<Warnings>,
    body: Json<UpdateBody>,
) -> Result<Response, AdminError> {
    update(context, id, warnings, body).await
}

/// Checks that a URI is absolute. A URI without a path gets a slash.
fn absolute(UriText { text, uri }: UriText) -> Result<Uri, AdminError> {
    let invalid = |reason: String| AdminError::Field { field: "uri", reason };
    match (uri.scheme_str(), uri.authority()) {
        (Some("http" | "https" | "registry"), Some(_)) => Ok(uri),
        (Some("http" | "https" | "registry"), None) | (None, _) => {
            let text = abide_types::credentials::masked_address(&text);
            Err(invalid(format!("The provided uri {text} is not absolute, only absolute URIs can be used.")))
        }
        (Some(scheme), _) => Err(invalid(format!("the scheme '{scheme}' is not supported, use http or https"))),
    }
}
