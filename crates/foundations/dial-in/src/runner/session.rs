//! One tunnel, as its runner serves it. Start at [`Session::open`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::random;
use abide_rpc::Stream;
use bytes::Bytes;
use futures::future::OptionFuture;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Method, Request, Response, StatusCode, header};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::program::Program;
use super::slots::Slots;
use crate::http2::{self, Forwarded};
use crate::key::ConnectKey;
use crate::signature::Verifier;
use crate::wire;

/// The interval of pings, and how long one may stay unanswered before the runner opens another tunnel.
const PINGS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(15));
/// The most slots of a runner, and the slots of one without a limit.
pub const SLOTS_MAX: u32 = 4000;
/// The streams of a tunnel that carry no attempt.
const CONTROL_STREAMS: u32 = 96;

/// What the tunnels of a runner share.
pub(super) struct Service {
    pub(super) key: ConnectKey,
    pub(super) name: String,
    pub(super) id: String,
    pub(super) verifier: Verifier,
    pub(super) slots: Option<Slots>,
    pub(super) program: Program,
    pub(super) stopping: CancellationToken,
    /// The tunnels. Each ends after its last stream once the runner stops.
    pub(super) tasks: TaskTracker,
}

/// Why a tunnel was not opened.
pub(super) enum Rejection {
    Temporary(String),
    Final(String),
}

/// An open tunnel.
pub(super) struct Session {
    /// Receives the reason why the runner needs another tunnel.
    replaced: mpsc::Receiver<String>,
}

/// What the requests of one tunnel share.
struct Tunnel {
    service: Arc<Service>,
    id: u64,
    /// Receives the trailers of the handshake.
    decision: mpsc::Sender<http::HeaderMap>,
    replaced: mpsc::Sender<String>,
}

impl Session {
    /// Serves a new connection in a task of its own, and waits for the holder's decision.
    pub(super) async fn open(stream: Box<dyn Stream>, service: Arc<Service>) -> Result<Self, Rejection> {
        let ((decision, mut decided), (on_replaced, mut replaced)) = (mpsc::channel(1), mpsc::channel(1));
        let tunnel =
            Arc::new(Tunnel { service: Arc::clone(&service), id: random::bits(), decision, replaced: on_replaced });
        // Closes the connection unless the tunnel is accepted.
        let abandoned = CancellationToken::new();
        let guard = abandoned.clone().drop_guard();
        service.tasks.spawn(abandoned.run_until_cancelled_owned(async move {
            let reason = http2::batched(Arc::clone(&tunnel).drive(stream)).await;
            // The handshake's task may still have to read a rejection that arrived just before the end.
            tokio::task::yield_now().await;
            let _ = tunnel.replaced.try_send(reason);
        }));
        let trailers = tokio::select! {
            biased;
            Some(trailers) = decided.recv() => trailers,
            reason = replaced.recv() => return Err(Rejection::Temporary(reason.unwrap_or_default())),
        };
        let status = wire::text(&trailers, &wire::STATUS);
        let reason = trailers.get(wire::REASON).map_or(status.into(), |it| String::from_utf8_lossy(it.as_bytes()));
        match status {
            wire::ACCEPTED => drop(guard.disarm()),
            wire::UNAUTHORIZED | wire::INVALID_NAME => return Err(Rejection::Final(reason.into_owned())),
            _ => return Err(Rejection::Temporary(reason.into_owned())),
        }
        Ok(Self { replaced })
    }

    /// Waits until the runner needs another tunnel, and returns why. Running attempts can continue on this one.
    pub(super) async fn serve(mut self) -> String {
        self.replaced.recv().await.unwrap_or_default()
    }
}

impl Tunnel {
    async fn drive(self: Arc<Self>, stream: Box<dyn Stream>) -> String {
        let streams = SLOTS_MAX + CONTROL_STREAMS;
        let mut connection = match http2::server().max_concurrent_streams(streams).handshake(stream).await {
            Ok(connection) => connection,
            Err(error) => return format!("the other end does not accept runners: {error}"),
        };
        let mut silent = std::pin::pin!(http2::until_silent(connection.ping_pong(), PINGS.0, PINGS.1));
        let mut is_stopping = false;
        loop {
            tokio::select! {
                biased;
                accepted = connection.accept() => match accepted {
                    Some(Ok((request, respond))) => drop(tokio::spawn(Arc::clone(&self).respond(request, respond))),
                    Some(Err(error)) => return error.to_string(),
                    None => return "the node has closed the connection".to_owned(),
                },
                () = self.service.stopping.cancelled(), if !is_stopping => {
                    is_stopping = true;
                    connection.graceful_shutdown();
                }
                () = &mut silent => return format!("the node has answered no ping for {:?}", PINGS.1),
            }
        }
    }

    async fn respond(self: Arc<Self>, request: Request<RecvStream>, mut respond: SendResponse<Bytes>) {
        let uri = request.uri().clone();
        match (uri.path(), uri.path().strip_prefix(wire::PREFIX)) {
            (wire::START, _) => drop(self.identify(request.into_body(), respond).await),
            (wire::LIMITS, _) => drop(self.service.stopping.run_until_cancelled(self.send_limits(respond)).await),
            (wire::DRAIN, _) => {
                http2::reply(&mut respond, StatusCode::OK);
                let _ = self.replaced.try_send("the node is stopping".to_owned());
            }
            (_, Some(path)) if self.service.verifier.accepts(path, request.headers()) => {
                self.forward(path, request, respond).await;
            }
            (_, Some(_)) => http2::reply(&mut respond, StatusCode::UNAUTHORIZED),
            (_, None) => http2::reply(&mut respond, StatusCode::NOT_FOUND),
        }
    }

    async fn identify(&self, mut body: RecvStream, mut respond: SendResponse<Bytes>) -> Option<()> {
        let Service { key, name, id, slots, .. } = &*self.service;
        let response = Response::builder()
            .header(header::AUTHORIZATION, format!("Bearer {}", key.token))
            .header(wire::ENVIRONMENT, &key.environment)
            .header(wire::NAME, name)
            .header(wire::RUNNER, id)
            .header(wire::SLOTS, slots.as_ref().map_or(SLOTS_MAX, |slots| slots.count));
        let _open = respond.send_response(response.body(()).ok()?, true).ok()?;
        self.decision.try_send(body.trailers().await.ok()??).ok()
    }

    async fn send_limits(&self, mut respond: SendResponse<Bytes>) -> Option<()> {
        let (slots, mut health) = (self.service.slots.as_ref(), self.service.program.health());
        let mut body = respond.send_response(Response::new(()), false).ok()?;
        loop {
            let limit = slots.map_or(SLOTS_MAX, |slots| slots.limit(self.id));
            let limits = wire::Limits { slots: limit, program: *health.borrow_and_update() };
            http2::send_line(&mut body, &limits).await.ok()?;
            tokio::select! {
                biased;
                () = http2::until_reset(&mut body) => return None,
                Some(()) = OptionFuture::from(slots.map(|slots| slots.until_limit_differs(self.id, limit))) => {}
                _ = health.changed() => {}
            }
        }
    }

    async fn forward(&self, path: &str, request: Request<RecvStream>, respond: SendResponse<Bytes>) {
        let Service { slots, program, stopping, .. } = &*self.service;
        let (mut head, body) = request.into_parts();
        let needs_slot = head.headers.remove(wire::CONTROL).is_none();
        let mut slot = match slots.as_ref().filter(|_| needs_slot).map(|slots| slots.try_take(self.id)) {
            Some(None) => return refuse(respond),
            _ if stopping.is_cancelled() => return refuse(respond),
            slot => slot.flatten(),
        };
        let step_max = Duration::from_millis(wire::text(&head.headers, &wire::STEP_MAX).parse().unwrap_or_default());
        head.uri = program.url(path);
        // Hypercorn closes its connection if the end of a request arrives after the response.
        let is_empty = body.is_end_stream() || head.method == Method::GET;
        let sent = program.connection().await.and_then(|(mut requests, stream)| {
            Some((requests.send_request(Request::from_parts(head, ()), is_empty).ok()?, stream))
        });
        let Some((sent, _stream)) = sent else { return refuse(respond) };
        let mut forwarded = Forwarded::new(sent);
        http2::relay(body, respond, &mut forwarded, || slot = None).await;
        if needs_slot && forwarded.status == Some(StatusCode::NOT_FOUND) {
            // The program may have reloaded other code.
            program.doubt();
        }
        if let Some(slot) = &mut slot {
            // Several SDKs cannot interrupt a step, so only the end of the response shows that the slot is free.
            slot.orphan();
            forwarded.wind_down(step_max).await;
        }
    }
}

fn refuse(mut respond: SendResponse<Bytes>) {
    let _ = respond.send_response(wire::refusal(()), true);
}
