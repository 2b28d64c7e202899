//! Passes the attempts of the node on to a service, and changes how they end. Start at [`Relay::listen`].
//!
//! The relay ends a request after the journal, so the handler suspends at each wait, whatever its own timeouts are.
//! [`Attempt`] reads the frames of the response. Handlers that do not replay would never finish that way, so their
//! streams pass unchanged.

use std::collections::HashSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use abide_admin_types::services::ServiceMetadata;
use abide_service_protocol::invocation_code::{INTERNAL, JOURNAL_MISMATCH};
use abide_service_protocol::replay::can_replay;
use abide_service_protocol::{Frame, FrameDecoder, MessageType, decode_control, frame, proto};
use abide_terminal::note;
use abide_types::root_cause;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode, request::Parts};
use axum::response::{IntoResponse as _, Response};
use axum::serve::ListenerExt as _;
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use reqwest::Client;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::findings::{Findings, LOST_RESULT};
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;

/// Stands between the node and one service.
pub(super) struct Relay {
    client: Client,
    service: String,
    uses_http_11: bool,
    may_stream: bool,
    /// The handlers that do not replay, as `Service/handler`.
    exempt: Vec<String>,
    repeats_steps: bool,
    /// The steps that have lost a result: their invocations and completion ids.
    repeated: Mutex<HashSet<(String, u32)>>,
    findings: Findings,
}

/// The response to one attempt.
struct Attempt {
    relay: Arc<Relay>,
    invocation: String,
    /// `Service/handler`.
    target: String,
    decoder: FrameDecoder,
    /// Whether a result was dropped. The node then gets nothing but a final error.
    is_broken: bool,
}

impl Relay {
    pub(super) fn new(
        service: &Endpoint,
        found: &[ServiceMetadata],
        repeats_steps: bool,
        findings: Findings,
    ) -> Result<Self, Failure> {
        let exempt = Vec::from_iter(found.iter().flat_map(|service| {
            let handlers = service.handlers.iter().filter(|handler| !can_replay(&service.metadata, &handler.metadata));
            handlers.map(|handler| format!("{}/{}", service.name, handler.name))
        }));
        if !exempt.is_empty() {
            note!("these handlers do not replay, and are not interrupted: {}", exempt.join(", "));
        }
        Ok(Self {
            client: service.client()?,
            service: service.base().to_owned(),
            uses_http_11: service.uses_http_11 || exempt.is_empty(),
            may_stream: service.may_stream && !exempt.is_empty(),
            exempt,
            repeats_steps,
            repeated: Mutex::default(),
            findings,
        })
    }

    /// Serves in one of the `tasks`. Returns the endpoint to register in place of the service.
    pub(super) async fn listen(self, tasks: &mut JoinSet<()>) -> Result<Endpoint, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) = listener.map_err(Failure::cannot("find a free port"))?;
        // Frames are small, and the node waits for each.
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        let Self { uses_http_11, may_stream, .. } = self;
        let router = axum::Router::new().fallback(pass_on).with_state(Arc::new(self));
        // It never returns.
        tasks.spawn(async move { drop(axum::serve(listener, router).await) });
        Ok(Endpoint { uses_http_11, may_stream, ..Endpoint::parse(&address.to_string())? })
    }
}

async fn pass_on(State(relay): State<Arc<Relay>>, request: Parts, body: Body) -> Response {
    let path = request.uri.path();
    let target = path.strip_prefix("/invoke/");
    let is_exempt = relay.exempt.iter().any(|exempt| Some(exempt.as_str()) == target);
    let body = if is_exempt {
        reqwest::Body::wrap_stream(body.into_data_stream())
    } else {
        match journal(body).await {
            Ok(journal) => journal.into(),
            Err(error) => return (StatusCode::BAD_GATEWAY, error.to_string()).into_response(),
        }
    };
    let sent = relay
        .client
        .request(request.method, format!("{}{path}", relay.service))
        .headers(end_to_end(&request.headers))
        .body(body);
    let response = match sent.send().await {
        Ok(response) => response,
        Err(error) => return (StatusCode::BAD_GATEWAY, root_cause(&error)).into_response(),
    };
    let status = response.status();
    let headers = end_to_end(response.headers());
    let invocation = request.headers.get("x-restate-invocation-id");
    let body = match (target, invocation) {
        (Some(target), Some(invocation)) if status.is_success() && !is_exempt => {
            let invocation = String::from_utf8_lossy(invocation.as_bytes());
            let mut attempt = Attempt::new(relay, &invocation, target);
            let pieces = response.bytes_stream();
            Body::from_stream(pieces.map(move |piece| attempt.read(piece.map_err(io::Error::other)?)))
        }
        _ => Body::from_stream(response.bytes_stream()),
    };
    (status, headers, body).into_response()
}

/// Reads a request up to the end of its journal. The rest is discarded, and the next attempt finds it in the journal.
async fn journal(body: Body) -> io::Result<Bytes> {
    let mut pieces = body.into_data_stream();
    let mut decoder = FrameDecoder::new(usize::MAX);
    let mut out = BytesMut::new();
    let mut frames_left = 1;
    while frames_left > 0 {
        if let Some(frame) = decoder.next_frame().map_err(io::Error::other)? {
            frames_left -= 1;
            if frame.ty == MessageType::Start.code() {
                frames_left = decode_control::<proto::Start>(&frame).map_err(io::Error::other)?.known_entries;
            }
            frame::put_frame(&frame, &mut out);
        } else if let Some(piece) = pieces.next().await {
            decoder.push(piece.map_err(io::Error::other)?);
        } else {
            return Ok(out.freeze());
        }
    }
    // Dropping the rest would reset the stream.
    tokio::spawn(async move { while let Some(Ok(_)) = pieces.next().await {} });
    Ok(out.freeze())
}

/// The headers that do not describe the connection.
fn end_to_end(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    for name in [CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    headers
}

impl Attempt {
    fn new(relay: Arc<Relay>, invocation: &str, target: &str) -> Self {
        Self {
            relay,
            invocation: invocation.to_owned(),
            target: target.to_owned(),
            // The node enforces the limit.
            decoder: FrameDecoder::new(usize::MAX),
            is_broken: false,
        }
    }

    /// Reads a piece of the response, and returns what the node gets for it.
    fn read(&mut self, piece: Bytes) -> io::Result<Bytes> {
        self.decoder.push(piece);
        let mut out = BytesMut::new();
        while let Some(frame) = self.decoder.next_frame().map_err(io::Error::other)? {
            match self.replacement(&frame) {
                Some(error) => frame::put_message(MessageType::Error, &error, &mut out),
                None if self.is_broken => {}
                None => frame::put_frame(&frame, &mut out),
            }
        }
        Ok(out.freeze())
    }

    /// The error that ends the attempt in place of this frame.
    fn replacement(&mut self, frame: &Frame) -> Option<proto::Error> {
        let ty = MessageType::from_code(frame.ty)?;
        if ty == MessageType::Error
            && let Ok(mut error) = decode_control::<proto::Error>(frame)
            && error.code == u32::from(JOURNAL_MISMATCH)
        {
            self.relay.findings.add_mismatch(&self.target, &difference(&error));
            // A retry could succeed by chance.
            error.set_behavior(proto::ErrorBehavior::Fail);
            return Some(error);
        }
        if ty == MessageType::ProposeRunCompletion && self.relay.repeats_steps {
            let proposal: proto::ProposeRunCompletion = decode_control(frame).ok()?;
            let step = (self.invocation.clone(), proposal.result_completion_id);
            let repeated = self.relay.repeated.lock();
            self.is_broken |= repeated.unwrap_or_else(PoisonError::into_inner).insert(step);
        }
        // Only at the end, so that concurrent steps lose their results together, and none overlaps with its repetition.
        let is_last = matches!(ty, MessageType::Suspension | MessageType::End | MessageType::Error);
        (self.is_broken && is_last).then(|| proto::Error {
            code: INTERNAL.into(),
            message: LOST_RESULT.to_owned(),
            // With a delay of its own, the attempt does not count for the retry policy.
            next_retry_delay: Some(0),
            ..proto::Error::default()
        })
    }
}

/// The step that differs. The SDK logs the details, which are needed here only if the step has no name.
fn difference(error: &proto::Error) -> String {
    match error.related_command_name() {
        "" => Vec::from_iter(error.message.split_whitespace()).join(" "),
        name => format!("a replay differs from the journal at the step '{name}'"),
    }
}
