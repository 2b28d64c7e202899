//! Creates responses for results and errors. See `docs/reference/ingress-http.md`, "Responses" and
//! "Errors".

use std::collections::BTreeMap;

use abide_partition_client::api::{Accepted, Finished, HeldMemory, InvocationInfo, InvocationStatus, Outcome};
use abide_schema::Schema;
use abide_service_protocol::Failure;
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::Full;
use serde::Serialize;

use crate::error::IngressError;

/// A response with a complete body.
pub(crate) type Response = http::Response<Full<Bytes>>;

pub(crate) const ID: HeaderName = HeaderName::from_static("x-restate-id");
pub(crate) const ERROR_SOURCE: HeaderName = HeaderName::from_static("x-restate-error-source");
pub(crate) const EXPIRES: HeaderName = HeaderName::from_static("idempotency-expires");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The origin of an error. An error of the invocation is its durable result, so that a retry
/// returns the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Invocation,
    Ingress,
}

impl Source {
    const fn name(self) -> &'static str {
        match self {
            Self::Invocation => "invocation",
            Self::Ingress => "ingress",
        }
    }
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: u16,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    stacktrace: Option<&'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<&'a str, &'a str>,
    /// Not set in the status of an invocation.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<&'static str>,
    /// The invocation that has taken over the work after this failure.
    #[serde(rename = "restartedAs", skip_serializing_if = "Option::is_none")]
    restarted_as: Option<String>,
}

impl<'a> ErrorBody<'a> {
    /// The failure of an invocation.
    fn of_failure(failure: &'a Failure, source: Option<Source>, successor: Option<InvocationId>) -> Self {
        let metadata = failure.metadata.iter();
        Self {
            code: failure.code,
            message: &failure.message,
            stacktrace: failure.stacktrace.as_deref(),
            metadata: metadata.map(|(key, value)| (key.as_str(), value.as_str())).collect(),
            source: source.map(Source::name),
            restarted_as: successor.map(|id| id.to_string()),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SendBody<'a> {
    invocation_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    execution_time: Option<String>,
    status: &'static str,
}

fn new_response(status: StatusCode, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

/// A response with a JSON body.
pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).expect("these structs are always valid JSON");
    let mut response = new_response(status, body);
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

fn with_id(mut response: Response, id: &InvocationId) -> Response {
    let id = HeaderValue::try_from(id.to_string()).expect("an id is ASCII");
    response.headers_mut().insert(ID, id);
    response
}

/// Keeps `memory` reserved until the client has read the body.
pub(crate) fn holding(response: Response, memory: HeldMemory) -> Response {
    response.map(|body| Full::new(memory.attach_to(body.into_inner().unwrap_or_default())))
}

/// The result of an invocation. A failure names the `successor`, if the invocation was restarted.
pub(crate) fn finished(
    id: &InvocationId,
    finished: Finished,
    successor: Option<InvocationId>,
    schema: &Schema,
) -> Response {
    let Finished { outcome, expires_at, target, memory } = finished;
    let mut response = match outcome {
        Outcome::Value(value) => {
            let output = schema.resolve_retained(&target.service, &target.handler);
            let content_type = match output {
                Ok(handler) => handler.output.content_type(&value).map(HeaderValue::from_str),
                // The service was removed; use the default content type.
                Err(_) => (!value.is_empty()).then_some(Ok(JSON)),
            };
            let mut response = new_response(StatusCode::OK, value);
            if let Some(Ok(content_type)) = content_type {
                response.headers_mut().insert(header::CONTENT_TYPE, content_type);
            }
            response
        }
        Outcome::Failure(failure) => holding(failed(&failure, successor), memory),
    };
    if let Some(expires) = expires_at.and_then(expiry) {
        response.headers_mut().insert(EXPIRES, expires);
    }
    with_id(response, id)
}

fn failed(failure: &Failure, successor: Option<InvocationId>) -> Response {
    // Clients would wait for another response after a 1xx status.
    let status = StatusCode::from_u16(failure.code).ok();
    let status = status.filter(|status| !status.is_informational());
    let source = Source::Invocation;
    error_response(
        status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        &ErrorBody::of_failure(failure, Some(source), successor),
        source,
    )
}

fn error_response(status: StatusCode, body: &ErrorBody<'_>, source: Source) -> Response {
    let mut response = json(status, body);
    let source = HeaderValue::from_static(source.name());
    response.headers_mut().insert(ERROR_SOURCE, source);
    response
}

/// The response to an attach request for an unknown invocation.
pub(crate) fn attach_not_found(id: &InvocationId) -> Response {
    with_id(failed(&Failure::new(StatusCode::NOT_FOUND.as_u16(), "not found"), None), id)
}

/// The response to a send.
pub(crate) fn accepted(id: &InvocationId, accepted: Accepted, execute_at: Option<Timestamp>) -> Response {
    let body = SendBody {
        invocation_id: &id.to_string(),
        execution_time: accepted
            .execute_at
            .or(execute_at.filter(|_| accepted.new))
            .map(|at| format!("{:.9}", civil(at))),
        status: if accepted.new { "Accepted" } else { "PreviouslyAccepted" },
    };
    with_id(json(StatusCode::ACCEPTED, &body), id)
}

/// How far an invocation has progressed, without its result.
pub(crate) fn invocation_status(info: &InvocationInfo) -> Response {
    #[derive(Serialize)]
    struct Body<'a> {
        stage: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<ErrorBody<'a>>,
    }
    let stage = match info.status {
        InvocationStatus::Scheduled | InvocationStatus::Pending => "created",
        InvocationStatus::Ready
        | InvocationStatus::Running
        | InvocationStatus::BackingOff
        | InvocationStatus::Suspended
        | InvocationStatus::Paused => "started",
        InvocationStatus::Completed => "completed",
    };
    let error = match &info.outcome {
        Some(Outcome::Failure(failure)) => Some(ErrorBody::of_failure(failure, None, info.restarted_as)),
        Some(Outcome::Value(_)) | None => None,
    };
    with_id(json(StatusCode::OK, &Body { stage, error }), &info.id)
}

/// The response to a lookup: the id of an invocation.
pub(crate) fn lookup_result(id: &InvocationId) -> Response {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Body {
        invocation_id: String,
    }
    json(StatusCode::OK, &Body { invocation_id: id.to_string() })
}

/// The response to a request for a WebSocket, with the answer to its key.
pub(crate) fn switching_protocols(accepted: HeaderValue) -> Response {
    let mut response = new_response(StatusCode::SWITCHING_PROTOCOLS, Bytes::new());
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accepted);
    response
}

/// The response to a deletion.
pub(crate) fn no_content() -> Response {
    new_response(StatusCode::NO_CONTENT, Bytes::new())
}

/// The response to the completion of an awakeable, also if it was completed before.
pub(crate) fn completed() -> Response {
    new_response(StatusCode::ACCEPTED, Bytes::new())
}

/// The response to a health check: the registered services.
pub(crate) fn health<'a>(services: impl Iterator<Item = &'a str>) -> Response {
    #[derive(Serialize)]
    struct Body<'a> {
        services: Vec<&'a str>,
    }
    json(StatusCode::OK, &Body { services: services.collect() })
}

/// Whether the node is ready, and if not, why. The same as `/health/ready` at the node port.
pub(crate) fn node_health(unready_reason: Option<String>) -> Response {
    #[derive(Serialize)]
    struct Body {
        ready: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    }
    let status = match unready_reason {
        None => StatusCode::OK,
        Some(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let body = Body { ready: unready_reason.is_none(), reason: unready_reason };
    json(status, &body)
}

/// The status of the cluster.
pub(crate) fn cluster_stats(stats: &serde_json::Value) -> Response {
    json(StatusCode::OK, stats)
}

/// An error of the ingress itself.
pub(crate) fn error(error: &IngressError) -> Response {
    let status = error.status();
    let source = Source::Ingress;
    let body = ErrorBody {
        code: status.as_u16(),
        message: &error.to_string(),
        stacktrace: None,
        metadata: BTreeMap::new(),
        source: Some(source.name()),
        restarted_as: None,
    };
    let mut response = error_response(status, &body, source);
    if let Some(seconds) = error.retry_after() {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    response
}

/// The response if `content-length` exceeds the limit. In plain text, like the reference interface.
pub(crate) fn content_length_exceeded() -> Response {
    let mut response = new_response(StatusCode::PAYLOAD_TOO_LARGE, "length limit exceeded");
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}

/// The time for texts.
pub(crate) fn civil(at: Timestamp) -> jiff::Timestamp {
    let millis = i64::try_from(at.0).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX)
}

fn expiry(at: Timestamp) -> Option<HeaderValue> {
    let utc = format!("{:.3}", civil(at));
    HeaderValue::try_from(utc.replace('Z', "+00:00")).ok()
}

#[cfg(test)]
mod tests;
