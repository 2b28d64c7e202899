//! Parses paths into routes. See `docs/reference/ingress-http.md`, "Routes" and "Paths".
//!
//! Parsing needs the schema, because a key follows the service only if the service is keyed. Start
//! at [`route`].

use std::borrow::Cow;

use abide_access::{Handler, Target};
use abide_schema::{Schema, ServiceView};
use abide_types::{
    AwakeableId, HandlerKind, InvocationId, InvocationTarget, LegacyAwakeableId, ServiceKeys, ServiceKind,
};

use crate::error::IngressError;
use crate::query::decode_segment;

/// The trimmed path of the status of the cluster.
pub(crate) const CLUSTER_STATS: &str = "api/v1/cluster/stats";
/// Number of slashes that a trimmed path may have.
const SLASHES: std::ops::RangeInclusive<usize> = 2..=7;

/// Whether the client waits for the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Call,
    Send,
}

/// What a client reads of an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// Wait for the result.
    Attach,
    /// Return the result if the invocation has completed.
    Output,
    /// Return whether the invocation has started, completed or failed.
    Status,
}

/// The route of a path. The method is checked later.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Route<'a> {
    Invoke {
        service: &'a ServiceView,
        key: Option<String>,
        handler: &'a str,
        mode: Mode,
        scope: Option<String>,
    },
    /// Reads the invocation in the path.
    Get {
        read_mode: ReadMode,
        id: InvocationRef<'a>,
    },
    /// Reads the invocation in the body.
    GetByBody(ReadMode),
    /// Returns the id of the invocation in the body.
    LookUp,
    /// Completes an awakeable.
    Awakeable {
        id: &'a str,
        resolve: bool,
    },
    /// The registered services.
    Health,
    /// Whether this node is ready.
    NodeHealth,
    /// The status of the cluster.
    ClusterStats,
}

/// How a path identifies an invocation.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum InvocationRef<'a> {
    /// By its id. Parsed after the method is checked, because that error has priority.
    Id(&'a str),
    /// By its target.
    Target(InvocationId, NamedHandler),
}

impl InvocationRef<'_> {
    /// The id, and the handler if the path names it.
    pub(crate) fn resolve(self) -> Result<(InvocationId, Option<NamedHandler>), IngressError> {
        match self {
            Self::Id(text) => Ok((invocation_id(text)?, None)),
            Self::Target(id, named) => Ok((id, Some(named))),
        }
    }
}

/// The handler that a request names. It does not have to exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedHandler {
    pub(crate) service: String,
    /// `None` for the handler that runs a workflow.
    pub(crate) handler: Option<String>,
    pub(crate) scope: Option<String>,
}

impl NamedHandler {
    /// The service in a path, with its likely handler. Unlike [`route`], this reveals nothing about the schema.
    pub(crate) fn in_path(path: &str) -> Option<Self> {
        let segments: Vec<_> = trimmed(path).split('/').collect();
        let (service, handler, scope) = match segments[..] {
            ["restate", "workflow", service, ..] => (service, None, None),
            ["restate", "scope", scope, _, service, .., handler] => {
                (service, Some(handler), decode_segment(scope).ok())
            }
            ["restate", "invocation", service, .., handler, _, _]
            | ["restate", "call" | "send", service, .., handler] => (service, Some(handler), None),
            ["restate", "invocation", service, _, _]
            | ["restate", "call" | "send", service]
            | ["restate", "scope", _, _, service] => (service, None, None),
            ["restate", ..] | ["api", "v1", "cluster", "stats"] => return None,
            [service, .., handler, "send"] | [service, .., handler] => (service, Some(handler), None),
            _ => return None,
        };
        Some(Self { service: service.to_owned(), handler: handler.map(str::to_owned), scope: scope.map(Into::into) })
    }

    /// The target as grants name it.
    pub(crate) fn target(&self) -> Target<'_> {
        Target::Handler(Handler {
            service: &self.service,
            handler: self.handler.as_deref(),
            scope: self.scope.as_deref(),
        })
    }
}

/// The path without leading and trailing slashes, as parsed here and sent to handlers.
pub(crate) fn trimmed(path: &str) -> &str {
    path.trim_matches('/')
}

/// Parses a path.
pub(crate) fn route<'a>(path: &'a str, schema: &'a Schema, keys: ServiceKeys) -> Result<Route<'a>, IngressError> {
    let path = trimmed(path);
    // These paths cannot be calls: the first has no handler, and only `send` can follow a handler.
    match path {
        "health" => return Ok(Route::NodeHealth),
        CLUSTER_STATS => return Ok(Route::ClusterStats),
        _ => {}
    }
    // Includes the leading slash, which was trimmed.
    let slashes = 1 + path.bytes().filter(|byte| *byte == b'/').count();
    if !SLASHES.contains(&slashes) {
        return Err(IngressError::BadPath(format!("/{path}")));
    }
    let mut segments = path.split('/');
    match segments.next().unwrap_or_default() {
        "restate" => restate(segments, schema, keys),
        "openapi" => Err(IngressError::NotFound),
        service => {
            let service = schema.service(service)?;
            let (key, handler) = callee(service, &mut segments, IngressError::ExpectedOldPath)?;
            let mode = match (segments.next(), segments.next()) {
                (None, _) => Mode::Call,
                (Some("send"), None) => Mode::Send,
                _ => return Err(IngressError::ExpectedOldPath),
            };
            Ok(Route::Invoke { service, key, handler, mode, scope: None })
        }
    }
}

/// Adds the admin port to the error for a path that belongs there, such as `/ui/`.
pub(crate) fn name_admin_port(path: &str, error: IngressError, port: Option<u16>) -> IngressError {
    let first = trimmed(path).split('/').next().unwrap_or_default();
    let is_of_admin = matches!(first, "ui" | "deployments" | "services" | "invocations" | "schedules" | "query");
    let is_unknown = matches!(error, IngressError::BadPath(_)) || error.status() == http::StatusCode::NOT_FOUND;
    match port.filter(|_| is_of_admin && is_unknown) {
        Some(port) => IngressError::AdminPath { error: Box::new(error), port },
        None => error,
    }
}

type Segments<'a> = std::str::Split<'a, char>;

fn restate<'a>(mut segments: Segments<'a>, schema: &'a Schema, keys: ServiceKeys) -> Result<Route<'a>, IngressError> {
    match segments.next().unwrap_or_default() {
        "call" => invoke(Mode::Call, None, segments, schema),
        "send" => invoke(Mode::Send, None, segments, schema),
        "scope" => {
            let scope = decode(segments.next().unwrap_or_default())?.into_owned();
            let mode = match segments.next() {
                Some("call") => Mode::Call,
                Some("send") => Mode::Send,
                _ => return Err(IngressError::ExpectedNewPath),
            };
            invoke(mode, Some(scope), segments, schema)
        }
        "attach" => get(ReadMode::Attach, segments),
        "output" => get(ReadMode::Output, segments),
        "status" => get(ReadMode::Status, segments),
        "lookup" if segments.next().is_none() => Ok(Route::LookUp),
        "lookup" => Err(IngressError::ExpectedNewPath),
        "invocation" => invocation(segments, schema, keys),
        "workflow" => workflow(segments),
        "awakeables" | "a" => awakeable(segments),
        "health" => Ok(Route::Health),
        _ => Err(IngressError::NotFound),
    }
}

fn invoke<'a>(
    mode: Mode,
    scope: Option<String>,
    mut segments: Segments<'a>,
    schema: &'a Schema,
) -> Result<Route<'a>, IngressError> {
    let service = segments.next().ok_or(IngressError::ExpectedNewPath)?;
    let service = schema.service(service)?;
    let (key, handler) = callee(service, &mut segments, IngressError::ExpectedNewPath)?;
    if segments.next().is_some() {
        return Err(IngressError::ExpectedNewPath);
    }
    Ok(Route::Invoke { service, key, handler, mode, scope })
}

/// Parses the key, if the service is keyed, and the handler.
fn callee<'a>(
    service: &ServiceView,
    segments: &mut Segments<'a>,
    otherwise: IngressError,
) -> Result<(Option<String>, &'a str), IngressError> {
    let key = match (service.kind.is_keyed(), segments.clone().next()) {
        (false, _) => None,
        (true, None) => return Err(otherwise),
        (true, Some(key)) => {
            segments.next();
            Some(decode(key)?.into_owned())
        }
    };
    // An empty name is reported as an unknown handler.
    segments.next().map(|handler| (key, handler)).ok_or(otherwise)
}

fn get<'a>(read_mode: ReadMode, mut segments: Segments<'a>) -> Result<Route<'a>, IngressError> {
    match (segments.next(), segments.next()) {
        (None, _) => Ok(Route::GetByBody(read_mode)),
        (Some(id), None) => Ok(Route::Get { read_mode, id: InvocationRef::Id(id) }),
        _ => Err(IngressError::ExpectedNewPath),
    }
}

fn read_mode(segment: Option<&str>, otherwise: IngressError) -> Result<ReadMode, IngressError> {
    match segment {
        Some("attach") => Ok(ReadMode::Attach),
        Some("output") => Ok(ReadMode::Output),
        Some("status") => Ok(ReadMode::Status),
        Some(_) => Err(IngressError::NotFound),
        None => Err(otherwise),
    }
}

/// The older forms: an id, or a target with an idempotency key. The number of segments
/// distinguishes them. Segments after the verb of the second form are ignored.
fn invocation<'a>(
    mut segments: Segments<'a>,
    schema: &'a Schema,
    keys: ServiceKeys,
) -> Result<Route<'a>, IngressError> {
    let otherwise = || IngressError::ExpectedInvocationPath;
    let first = segments.next().ok_or_else(otherwise)?;
    if segments.clone().count() <= 1 {
        let read_mode = read_mode(segments.next(), otherwise())?;
        let id = InvocationRef::Id(first);
        return Ok(Route::Get { read_mode, id });
    }
    let service = schema.service(first)?;
    let (key, handler) = callee(service, &mut segments, otherwise())?;
    let idempotency_key = segments.next().ok_or_else(otherwise)?;
    let read_mode = read_mode(segments.next(), otherwise())?;
    let id = idempotent_id(keys, None, &service.name, key, handler, idempotency_key);
    let named = NamedHandler { service: service.name.clone(), handler: Some(handler.to_owned()), scope: None };
    let id = InvocationRef::Target(id, named);
    Ok(Route::Get { read_mode, id })
}

/// The service does not have to be a registered workflow.
fn workflow(mut segments: Segments<'_>) -> Result<Route<'_>, IngressError> {
    let otherwise = || IngressError::ExpectedWorkflowPath;
    let name = segments.next().ok_or_else(otherwise)?;
    let key = segments.next().ok_or_else(otherwise)?;
    let read_mode = read_mode(segments.next(), otherwise())?;
    let named = NamedHandler { service: name.to_owned(), handler: None, scope: None };
    let id = InvocationRef::Target(workflow_id(None, name, decode(key)?.into_owned()), named);
    Ok(Route::Get { read_mode, id })
}

fn awakeable(mut segments: Segments<'_>) -> Result<Route<'_>, IngressError> {
    let otherwise = || IngressError::ExpectedAwakeablePath;
    let id = segments.next().ok_or_else(otherwise)?;
    let resolve = match segments.next() {
        Some("resolve") => true,
        Some("reject") => false,
        Some(_) => return Err(IngressError::NotFound),
        None => return Err(otherwise()),
    };
    Ok(Route::Awakeable { id, resolve })
}

/// Parses the id of an awakeable. `None` is a valid id in the older format, which this server never
/// creates.
pub(crate) fn awakeable_id(id: &str) -> Result<Option<AwakeableId>, IngressError> {
    let read =
        if id.starts_with("prom_") { id.parse::<LegacyAwakeableId>().map(|_| None) } else { id.parse().map(Some) };
    read.map_err(|source| IngressError::BadAwakeableId { id: id.to_owned(), source })
}

/// Parses the id of an invocation.
pub(crate) fn invocation_id(id: &str) -> Result<InvocationId, IngressError> {
    id.parse().map_err(|source| IngressError::BadInvocationId { id: id.to_owned(), source })
}

/// The id of a workflow run.
pub(crate) fn workflow_id(scope: Option<&str>, workflow: &str, key: String) -> InvocationId {
    let target = InvocationTarget {
        service: workflow.to_owned(),
        key: Some(key),
        // Not part of the id, because a key has one run.
        handler: String::new(),
        service_kind: ServiceKind::Workflow,
        handler_kind: HandlerKind::Workflow,
    };
    target.scoped_id(scope, None, 0)
}

/// The id of an invocation with an idempotency key. It depends on the target, but not on the kinds
/// of service and handler.
pub(crate) fn idempotent_id(
    keys: ServiceKeys,
    scope: Option<&str>,
    service: &str,
    key: Option<String>,
    handler: &str,
    idempotency_key: &str,
) -> InvocationId {
    let (service_kind, handler_kind) = match key {
        Some(_) => (ServiceKind::VirtualObject, HandlerKind::Exclusive),
        None => (ServiceKind::Service, HandlerKind::Plain),
    };
    let target =
        InvocationTarget { service: service.to_owned(), key, handler: handler.to_owned(), service_kind, handler_kind };
    target.id(keys, scope, Some(idempotency_key), 0)
}

fn decode(segment: &str) -> Result<Cow<'_, str>, IngressError> {
    decode_segment(segment).map_err(IngressError::BadKey)
}
