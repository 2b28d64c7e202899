//! Validates a request and derives its operation. See `docs/reference/ingress-http.md`,
//! "Requests".
//!
//! The order of the checks is part of the interface: [`operation`] does those before the body is
//! read, and [`new_invocation`] those after it.

use std::borrow::Cow;

use abide_access::Handler;
use abide_input::duration;
use abide_partition_client::api::NewInvocation;
use abide_schema::{ResolvedHandler, Schema, ServiceView};
use abide_service_protocol::labels;
use abide_types::{
    AwakeableId, ConcurrencyScope, HandlerKind, InvocationId, ServiceKeys, ServiceKind, Timestamp, check_name,
    generated_key, parse_limit_key,
};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use serde::Deserialize;
use ulid::ULID_LEN;

use crate::error::IngressError;
use crate::path::{self, Mode, NamedHandler, ReadMode, Route};
use crate::query::parameter;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const IDEMPOTENCY_EXPIRES: HeaderName = HeaderName::from_static("idempotency-expires");
const LIMIT_KEY: HeaderName = HeaderName::from_static("x-restate-limit-key");
/// The header that contains the requested path and query for the handler.
const INGRESS_PATH: &str = "x-restate-ingress-path";
/// The prefix of headers that only the server sets for handlers.
const RESERVED_PREFIX: &str = "x-restate-";

/// The operation that a request asks for.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Operation<'a> {
    /// Read the body, then [`new_invocation`].
    Invoke(Callee<'a>),
    Get {
        read_mode: ReadMode,
        id: InvocationId,
        named: Option<NamedHandler>,
    },
    /// Read the body, then [`invocation_in_body`].
    GetByBody(ReadMode),
    /// Read the body, then [`invocation_in_body`].
    LookUp,
    /// Read the body; it is the value or the reason. Without an id, no invocation waits for it.
    Awakeable {
        id: Option<AwakeableId>,
        resolve: bool,
    },
    Health,
    NodeHealth,
    ClusterStats,
}

/// The target of a call or send.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Callee<'a> {
    pub(crate) handler: &'a ResolvedHandler,
    pub(crate) key: Option<String>,
    pub(crate) mode: Mode,
    idempotency_key: Option<String>,
    pub(crate) scope: Option<String>,
}

impl Callee<'_> {
    /// Whether only the generated idempotency key determines the partition.
    pub(crate) fn has_any_partition(&self) -> bool {
        self.key.is_none() && self.idempotency_key.is_none() && self.scope.is_none()
    }

    /// The id of the invocation, if the client has chosen it with an idempotency key or a workflow key.
    pub(crate) fn chosen_id(&self, keys: ServiceKeys) -> Option<InvocationId> {
        let key = self.idempotency_key.as_deref();
        let target = || self.handler.target(self.key.clone());
        self.has_chosen_id().then(|| target().id(keys, self.scope.as_deref(), key, 0))
    }

    /// Whether the request can repeat an earlier one.
    pub(crate) fn has_chosen_id(&self) -> bool {
        self.idempotency_key.is_some() || self.handler.handler_kind == HandlerKind::Workflow
    }

    /// The target as grants name it.
    pub(crate) fn target(&self) -> Handler<'_> {
        Handler { service: &self.handler.service, handler: Some(&self.handler.handler), scope: self.scope.as_deref() }
    }
}

/// Derives the operation from the head of a request.
pub(crate) fn operation<'a>(
    parts: &'a Parts,
    schema: &'a Schema,
    keys: ServiceKeys,
) -> Result<Operation<'a>, IngressError> {
    Ok(match path::route(parts.uri.path(), schema, keys)? {
        Route::Invoke { service, key, handler, mode, scope } => {
            let callee = callee(&parts.headers, service, key, handler, mode, scope)?;
            allow(&parts.method, &[Method::GET, Method::POST])?;
            Operation::Invoke(callee)
        }
        Route::Get { read_mode, id } => {
            allow(&parts.method, &[Method::GET])?;
            let (id, named) = id.resolve()?;
            Operation::Get { read_mode, id, named }
        }
        Route::GetByBody(read_mode) => {
            allow(&parts.method, &[Method::POST])?;
            Operation::GetByBody(read_mode)
        }
        Route::LookUp => {
            allow(&parts.method, &[Method::POST])?;
            Operation::LookUp
        }
        Route::Awakeable { id, resolve } => {
            allow(&parts.method, &[Method::POST])?;
            let id = path::awakeable_id(id)?;
            Operation::Awakeable { id, resolve }
        }
        Route::Health => {
            allow(&parts.method, &[Method::GET])?;
            Operation::Health
        }
        Route::NodeHealth => {
            allow(&parts.method, &[Method::GET, Method::HEAD])?;
            Operation::NodeHealth
        }
        Route::ClusterStats => {
            allow(&parts.method, &[Method::GET, Method::HEAD])?;
            Operation::ClusterStats
        }
    })
}

/// Checks whether the handler can be called like this.
fn callee<'a>(
    headers: &HeaderMap,
    service: &'a ServiceView,
    key: Option<String>,
    handler: &str,
    mode: Mode,
    scope: Option<String>,
) -> Result<Callee<'a>, IngressError> {
    let handler = service.handler(handler)?;
    if !handler.public {
        return Err(IngressError::NotPublic);
    }
    if !service.supported {
        return Err(IngressError::Deprecated { service: service.name.clone(), deployment: service.deployment });
    }
    let idempotency_key = headers.get(IDEMPOTENCY_KEY).map(text);
    if idempotency_key.is_some() && handler.handler_kind == HandlerKind::Workflow {
        return Err(IngressError::IdempotencyKeyOnWorkflow);
    }
    if let Some(scope) = &scope {
        check_name(scope).map_err(IngressError::BadScope)?;
    }
    Ok(Callee { handler, key, mode, idempotency_key: idempotency_key.map(Cow::into_owned), scope })
}

fn allow(method: &Method, allowed: &[Method]) -> Result<(), IngressError> {
    if allowed.contains(method) { Ok(()) } else { Err(IngressError::MethodNotAllowed) }
}

/// The arrival time of a request and a unique number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) at: Timestamp,
    pub(crate) unique: u128,
}

/// Creates the invocation for a call or send.
pub(crate) fn new_invocation(
    callee: Callee<'_>,
    parts: &Parts,
    body: Bytes,
    arrival: Arrival,
    keys: ServiceKeys,
) -> Result<NewInvocation, IngressError> {
    let Callee { handler, key, mode, idempotency_key, scope } = callee;
    let content_type = parts.headers.get(header::CONTENT_TYPE).map(text);
    handler.input.check(content_type.as_deref(), &body)?;

    let query = parts.uri.query();
    let delay =
        parameter(query, "delay").map(|text| duration::parse(&text).map_err(IngressError::BadDelay)).transpose()?;
    let limit_key = limit_key(&parts.headers, query)?;
    let concurrency_scope = match (scope, limit_key) {
        (Some(scope), limit_key) => Some(ConcurrencyScope { scope, limit_key }),
        (None, Some(_)) => return Err(IngressError::LimitKeyWithoutScope),
        (None, None) => None,
    };
    let headers = handler_headers(parts);
    labels::check(&headers).map_err(IngressError::BadLabel)?;
    if delay.is_some() && mode == Mode::Call {
        return Err(IngressError::DelayOnCall);
    }
    let target = handler.target(key);
    // Without a key of the client, use a generated one, so that the result is retained.
    let idempotency_key = idempotency_key.or_else(|| {
        (target.service_kind != ServiceKind::Workflow)
            .then(|| generated_key(arrival.unique, &mut [0; ULID_LEN]).to_owned())
    });
    let scope = concurrency_scope.as_ref().map(|scoped| scoped.scope.as_str());
    Ok(NewInvocation {
        id: target.id(keys, scope, idempotency_key.as_deref(), arrival.unique),
        target,
        concurrency_scope,
        headers,
        input: body,
        idempotency_key,
        execute_at: delay.map(|delay| arrival.at.plus(delay)),
        // The ingress retries requests when the leader changes, and a retry must find the
        // invocation even after its completion.
        retention: handler.retention(true),
        trace: None,
        client: None,
    })
}

/// The limit key in the header or, without one, in the query.
fn limit_key(headers: &HeaderMap, query: Option<&str>) -> Result<Option<String>, IngressError> {
    let key = headers.get(&LIMIT_KEY).map(text).or_else(|| parameter(query, "limit-key"));
    let Some(key) = key else { return Ok(None) };
    let key = parse_limit_key(&key).map_err(IngressError::BadLimitKey)?;
    Ok(key.map(str::to_owned))
}

/// The headers for the handler: the requested path, then the first value of each request header.
///
/// Over HTTP/2, browsers send each cookie in a field of its own, so these are joined (RFC 9113, section 8.2.3).
/// Handlers trust reserved headers to come from the server, so those of clients are dropped.
fn handler_headers(parts: &Parts) -> Vec<(String, String)> {
    let mut headers = Vec::with_capacity(parts.headers.keys_len() + 1);
    let mut path = format!("/{}", path::trimmed(parts.uri.path()));
    if let Some(query) = parts.uri.query() {
        path.push('?');
        path.push_str(query);
    }
    headers.push((INGRESS_PATH.to_owned(), path));
    for name in parts.headers.keys() {
        if matches!(*name, header::CONNECTION | header::HOST)
            || *name == IDEMPOTENCY_KEY
            || *name == IDEMPOTENCY_EXPIRES
            || name.as_str().starts_with(RESERVED_PREFIX)
        {
            continue;
        }
        if *name == header::COOKIE {
            let cookies: Vec<_> = parts.headers.get_all(name).iter().map(text).collect();
            headers.push((name.as_str().to_owned(), cookies.join("; ")));
        } else if let Some(value) = parts.headers.get(name) {
            headers.push((name.as_str().to_owned(), text(value).into_owned()));
        }
    }
    headers
}

fn text(value: &HeaderValue) -> Cow<'_, str> {
    abide_input::text::of_header(value.as_bytes())
}

#[derive(Deserialize)]
#[serde(tag = "target", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum InvocationSelector {
    Workflow {
        workflow_name: String,
        workflow_key: String,
        scope: Option<String>,
    },
    IdempotentInvocation {
        service: String,
        key: Option<String>,
        handler: String,
        idempotency_key: String,
        scope: Option<String>,
    },
    Invocation {
        invocation_id: String,
    },
}

/// The id of the invocation that a body selects, and its handler if the body names it. Neither
/// has to exist.
pub(crate) fn invocation_in_body(
    body: &[u8],
    keys: ServiceKeys,
) -> Result<(InvocationId, Option<NamedHandler>), IngressError> {
    let checked = |scope: Option<String>| match scope {
        Some(scope) => match check_name(&scope) {
            Ok(()) => Ok(Some(scope)),
            Err(error) => Err(IngressError::BadScope(error)),
        },
        None => Ok(None),
    };
    match serde_json::from_slice(body).map_err(IngressError::BadJson)? {
        InvocationSelector::Workflow { workflow_name, workflow_key, scope } => {
            let scope = checked(scope)?;
            let id = path::workflow_id(scope.as_deref(), &workflow_name, workflow_key);
            let named = NamedHandler { service: workflow_name, handler: None, scope };
            Ok((id, Some(named)))
        }
        InvocationSelector::IdempotentInvocation { service, key, handler, idempotency_key, scope } => {
            let scope = checked(scope)?;
            let id = path::idempotent_id(keys, scope.as_deref(), &service, key, &handler, &idempotency_key);
            let named = NamedHandler { service, handler: Some(handler), scope };
            Ok((id, Some(named)))
        }
        InvocationSelector::Invocation { invocation_id } => Ok((path::invocation_id(&invocation_id)?, None)),
    }
}

#[cfg(test)]
mod tests;
