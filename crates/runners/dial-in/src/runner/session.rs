//! One tunnel, as its runner serves it. Start at [`Session::open`].

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::random;
use abide_rpc::Stream;
use bytes::Bytes;
use futures::future::OptionFuture;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response, StatusCode, header};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::service::Service;
use super::slots::SLOTS_MAX;
use crate::{http2, wire};

/// The interval of pings, and how long one may stay unanswered before the runner opens another tunnel.
const PINGS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(15));
/// The streams of a tunnel that carry no attempt.
const CONTROL_STREAMS: u32 = 96;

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
        let (decision, mut decided) = mpsc::channel(1);
        let (on_replaced, mut replaced) = mpsc::channel(1);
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
        let reason =
            trailers.get(wire::REASON).map_or(status.into(), |value| String::from_utf8_lossy(value.as_bytes()));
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
        // An attempt can have a second stream, which reads its tail or marks it as idle.
        let streams = 2 * SLOTS_MAX + CONTROL_STREAMS;
        let mut connection = match http2::server().max_concurrent_streams(streams).handshake(stream).await {
            Ok(connection) => connection,
            Err(error) => return format!("the other end does not accept runners: {error}"),
        };
        let mut silent = std::pin::pin!(http2::until_silent(connection.ping_pong(), PINGS.0, PINGS.1));
        // A leader needs new streams to read a tail, so the tunnel accepts them until the last attempt has ended.
        let mut drained = std::pin::pin!(self.service.attempts.wait());
        let mut is_stopping = false;
        loop {
            tokio::select! {
                biased;
                accepted = connection.accept() => match accepted {
                    Some(Ok((request, respond))) => drop(tokio::spawn(Arc::clone(&self).respond(request, respond))),
                    Some(Err(error)) => return error.to_string(),
                    None => return "the node has closed the connection".to_owned(),
                },
                () = &mut drained, if !is_stopping => {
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
            (wire::ATTEMPTS, _) => tokio::select! {
                biased;
                _ = self.service.offers.send_names(respond) => {}
                () = self.service.attempts.wait() => {}
            },
            (wire::ORPHAN, _) => drop(self.service.offers.obey(request.into_body(), respond).await),
            (wire::IDLE, _) => {
                let _lent = self.service.slots.as_ref().map(|slots| slots.lend());
                let _ = poll_fn(|cx| respond.poll_reset(cx)).await;
            }
            (wire::DRAIN, _) => self.replace(wire::text(request.headers(), &wire::REASON), respond).await,
            (_, Some(path)) if self.service.verifier.accepts(path, request.headers()) => {
                self.service.forward(self.id, path, request, respond).await;
            }
            (_, Some(_)) => http2::reply(&mut respond, StatusCode::UNAUTHORIZED),
            (_, None) => http2::reply(&mut respond, StatusCode::NOT_FOUND),
        }
    }

    /// Asks for another tunnel. The holder may close this one after the answer, which therefore waits until leaders can
    /// find the runner's attempts elsewhere.
    async fn replace(&self, reason: &str, mut respond: SendResponse<Bytes>) {
        let named = self.service.named.notified();
        // Nodes up to 0.6 send no reason, because they have only one.
        let reason = if reason.is_empty() { "the node is stopping" } else { reason };
        let _ = self.replaced.try_send(reason.to_owned());
        let has_other_tunnel = {
            let mut serving = self.service.serving.lock();
            serving.remove(&self.id);
            !serving.is_empty()
        };
        if !self.service.offers.is_empty() && !has_other_tunnel {
            tokio::select! {
                biased;
                () = named => {}
                _ = poll_fn(|cx| respond.poll_reset(cx)) => {}
            }
        }
        http2::reply(&mut respond, StatusCode::OK);
    }

    async fn identify(&self, mut body: RecvStream, mut respond: SendResponse<Bytes>) -> Option<()> {
        let Service { key, name, id, slots, .. } = &*self.service;
        let response = Response::builder()
            .header(header::AUTHORIZATION, format!("Bearer {}", key.token))
            .header(wire::ENVIRONMENT, &key.environment)
            .header(wire::NAME, name)
            .header(wire::RUNNER, id)
            .header(wire::FORWARDS, "true")
            .header(wire::SLOTS, slots.as_ref().map_or(SLOTS_MAX, |slots| slots.count));
        let _open = respond.send_response(response.body(()).ok()?, true).ok()?;
        self.decision.try_send(body.trailers().await.ok()??).ok()
    }

    async fn send_limits(&self, mut respond: SendResponse<Bytes>) -> Option<()> {
        // A holder asks for the limits after it has read the names of the attempts.
        let _serving = Serving::begin(self);
        self.service.named.notify_waiters();
        let slots = self.service.slots.as_ref();
        let mut health = self.service.program.health();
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
}

/// Keeps a tunnel in [`Service::serving`] until this is dropped.
struct Serving<'a>(&'a Tunnel);

impl<'a> Serving<'a> {
    fn begin(tunnel: &'a Tunnel) -> Self {
        tunnel.service.serving.lock().insert(tunnel.id);
        Self(tunnel)
    }
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        self.0.service.serving.lock().remove(&self.0.id);
    }
}
