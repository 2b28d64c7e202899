//! Decides where and how an attempt runs, and creates its request. Start at [`plan`].

use std::time::Duration;

use abide_probe::flaw::{self, Flaw};
use abide_schema::{Deployment, HttpVersion, Schema};
use abide_service_protocol::{ErrorCode, ProtocolVersion, proto};
use abide_types::{CodeVersion, DeploymentId, InvocationId, InvocationTarget, TraceContext};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, header};

use crate::api::{Attempt, PinnedDeployment};
use crate::attempt::shared::Shared;
use crate::connection::address::percent_encoded;
use crate::failure::AttemptError;
use crate::metrics::RequestType;
use crate::transport::pool::Remote;

/// The upper bound of timeouts. Longer ones could overflow an `Instant`.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
/// The lower bound of the abort timeout. With a shorter one, attempts would fail before the endpoint can answer.
const ABORT_TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// The maximum size of a header value that a caller has chosen: the key or the trace state. A longer value is left out,
/// because servers and proxies would reject the request. The handler still receives its key in the body.
const HEADER_BYTES_MAX: usize = 4096;

/// The deployment, protocol and timeouts of an attempt.
pub(crate) struct Plan {
    pub(crate) deployment: DeploymentId,
    pub(crate) version: ProtocolVersion,
    /// The version that the handler sees among the headers of its input.
    pub(crate) code_version: Option<CodeVersion>,
    /// The deployment to pin with the first entry, if the invocation is not pinned yet.
    pub(crate) unpinned: Option<PinnedDeployment>,
    pub(crate) request_response: bool,
    pub(crate) inactivity_timeout: Duration,
    pub(crate) abort_timeout: Duration,
    /// Whether the handler can be asked to suspend when others need its slot.
    pub(crate) preemptable: bool,
    pub(crate) can_replay: bool,
    pub(crate) http_version: HttpVersion,
    /// The limit on the duration of requests that was registered with the deployment.
    pub(crate) request_limit: Option<Duration>,
}

impl Plan {
    pub(crate) fn streams_over_http1(&self) -> bool {
        self.http_version == HttpVersion::Http11 && !self.request_response
    }

    pub(crate) fn request_type(&self) -> RequestType {
        if self.request_response { RequestType::RequestResponse } else { RequestType::Bidirectional }
    }
}

/// A retry alone does not help an invocation whose handler a registration has dropped.
const MISSING_HANDLER_ADVICE: &str =
    "Register the handler again, or resume the invocation with `--deployment` at a standby that has it.";

/// Why an attempt could not start, and its deployment if it was known.
pub(crate) type StartError = (AttemptError, Option<DeploymentId>);

/// Chooses the deployment and the protocol version.
pub(crate) fn plan<'s>(schema: &'s Schema, attempt: &Attempt) -> Result<(Plan, &'s Deployment), StartError> {
    let target = &attempt.target;
    let deployment = match attempt.pinned {
        Some(pinned) => schema.deployment(pinned.deployment).ok_or_else(|| {
            let message =
                format!("the invocation is bound to deployment {}, which is no longer registered", pinned.deployment);
            (no_deployment(message), Some(pinned.deployment))
        })?,
        None => schema
            .deployment_for(&attempt.invocation, target, attempt.caller)
            .and_then(|id| schema.deployment(id))
            .ok_or_else(|| {
                let message = format!("no deployment has the service {}", target.service);
                (no_deployment(message), None)
            })?,
    };
    let fail = |error| (error, Some(deployment.id));
    let version = version(deployment, attempt.pinned).map_err(fail)?;
    let handler = schema
        .resolve_at(deployment.id, &target.service, &target.handler)
        .map_err(|error| fail(no_deployment(format!("{error} {MISSING_HANDLER_ADVICE}"))))?;
    let settings = &handler.settings;
    let code_version = match attempt.pinned {
        Some(pinned) if !flaw::is_planted(Flaw::RegisteredVersionInEachAttempt) => pinned.code_version,
        _ => handler.code_version,
    };
    let plan = Plan {
        deployment: deployment.id,
        version,
        code_version,
        unpinned: attempt.pinned.is_none().then_some(PinnedDeployment {
            deployment: deployment.id,
            protocol: version.number(),
            code_version,
        }),
        request_response: !deployment.is_bidirectional() || settings.inactivity_timeout.is_zero(),
        inactivity_timeout: settings.inactivity_timeout.min(TIMEOUT_MAX),
        abort_timeout: settings.abort_timeout.clamp(ABORT_TIMEOUT_MIN, TIMEOUT_MAX),
        preemptable: settings.preemptable,
        can_replay: settings.can_replay,
        http_version: deployment.http_version,
        request_limit: deployment.requests.limit,
    };
    Ok((plan, deployment))
}

fn no_deployment(message: String) -> AttemptError {
    AttemptError::coded(ErrorCode::Rt0011, message).not_counted()
}

fn version(deployment: &Deployment, pinned: Option<PinnedDeployment>) -> Result<ProtocolVersion, AttemptError> {
    match pinned {
        Some(pinned) => ProtocolVersion::from_number(pinned.protocol).ok_or_else(|| {
            let message = format!(
                "the invocation is bound to service protocol {}, which this server does not support",
                pinned.protocol
            );
            AttemptError::coded(ErrorCode::Rt0014, message).not_counted()
        }),
        None => {
            ProtocolVersion::choose(deployment.min_protocol_version, deployment.max_protocol_version).ok_or_else(|| {
                let message = format!(
                    "deployment {} supports service protocol {} to {}, this server {} to {}",
                    deployment.id,
                    deployment.min_protocol_version,
                    deployment.max_protocol_version,
                    ProtocolVersion::MIN.number(),
                    ProtocolVersion::MAX.number(),
                );
                let dropped = deployment.max_protocol_version < ProtocolVersion::MIN.number().into();
                let code = if dropped { ErrorCode::Rt0020 } else { ErrorCode::Rt0013 };
                AttemptError::coded(code, message).not_counted()
            })
        }
    }
}

/// Creates the head of the request.
pub(crate) fn request(shared: &Shared, remote: &Remote, plan: &Plan, attempt: &Attempt) -> Request<()> {
    let mut request = untraced_request(shared, remote, plan, attempt.invocation, &attempt.target);
    if let Some(trace) = &attempt.trace {
        put_trace(&trace.context, request.headers_mut());
    }
    request
}

/// Creates the head of a request without the headers of a trace.
pub(crate) fn untraced_request(
    shared: &Shared,
    remote: &Remote,
    plan: &Plan,
    invocation: InvocationId,
    target: &InvocationTarget,
) -> Request<()> {
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    let path = ["invoke", &target.service, &target.handler];
    *request.uri_mut() = remote.address.uri(&path);
    let headers = request.headers_mut();
    headers.clone_from(&remote.address.headers);
    let content_type = HeaderValue::from_static(plan.version.content_type());
    headers.insert(header::CONTENT_TYPE, content_type.clone());
    headers.insert(header::ACCEPT, content_type);
    let id = Bytes::from(invocation.to_string());
    if let Ok(id) = HeaderValue::from_maybe_shared(id) {
        headers.insert(const { HeaderName::from_static("x-restate-invocation-id") }, id);
    }
    if let Some(key) = target.key.as_deref().map(percent_encoded)
        && key.len() <= HEADER_BYTES_MAX
    {
        headers.insert("x-restate-service-key", key);
    }
    if let Some(identity) = &shared.options.identity {
        identity.sign(&path, target.key.as_deref(), headers);
    }
    request
}

/// The first message of the request.
pub(crate) fn start_message(attempt: Attempt, known_entries: usize, version: ProtocolVersion) -> proto::Start {
    proto::Start {
        id: attempt.awakeable_owner.with_run(attempt.run),
        debug_id: attempt.invocation.to_string(),
        known_entries: u32::try_from(known_entries).unwrap_or(u32::MAX),
        state_map: attempt.state.into_iter().map(|(key, value)| proto::start::StateEntry { key, value }).collect(),
        partial_state: attempt.partial_state,
        key: attempt.target.key.unwrap_or_default(),
        retry_count_since_last_stored_entry: attempt.retry_count,
        duration_since_last_stored_entry: u64::try_from(attempt.since_last_entry.as_millis()).unwrap_or(u64::MAX),
        random_seed: attempt.random_seed,
        scope: attempt.scope.filter(|_| version >= ProtocolVersion::V7),
        limit_key: attempt.limit_key.filter(|_| version >= ProtocolVersion::V7),
        idempotency_key: attempt.idempotency_key.filter(|_| version >= ProtocolVersion::V7),
    }
}

/// Adds the trace headers. `tracestate` is always present, even if it is empty.
fn put_trace(context: &TraceContext, headers: &mut HeaderMap) {
    let value = |text: String| HeaderValue::from_maybe_shared(Bytes::from(text));
    let state = if context.state.len() <= HEADER_BYTES_MAX { context.state.clone() } else { String::new() };
    if let (Ok(parent), Ok(state)) = (value(context.parent()), value(state)) {
        headers.insert("traceparent", parent);
        headers.insert("tracestate", state);
    }
}
