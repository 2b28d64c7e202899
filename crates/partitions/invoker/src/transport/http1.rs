//! HTTP/1.1 exchanges. Their connections are in [`crate::transport::http1_pool`].

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{Sink as _, SinkExt as _};
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use hyper::body::{Body as _, Incoming};

use crate::connection::error::ExchangeError;
use crate::transport::http1_pool::{Connection, RequestBody};
use crate::transport::outgoing::{Outgoing, PIECE_MAX};
use crate::transport::pool::{OwnConnection, Remote};

/// Connections are closed this long before the keep-alive timeout of the endpoint, to avoid a race.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(1);

type Responding = Pin<Box<dyn Future<Output = Result<(Response<Incoming>, Connection), ExchangeError>> + Send>>;

/// One exchange over HTTP/1.1.
pub(crate) struct Http1 {
    pub(super) remote: Arc<Remote>,
    /// Takes the pieces of the request's body. `None` after the body has ended.
    request: Option<mpsc::Sender<Bytes>>,
    /// Resolves to the head of the response, and owns the connection until then. `None` afterwards.
    response: Option<Responding>,
    body: Option<Incoming>,
    /// Set from the head of the response until the connection is returned to the pool.
    connection: Option<Connection>,
    keep: Duration,
    pub(super) is_reusable: bool,
    _permit: Option<OwnConnection>,
}

/// Marks a request that must not wait for the limit on connections, because it examines why they hang. Over
/// HTTP/2 it gets a connection of its own, because an unusual request can make a server close that.
#[derive(Clone)]
pub(crate) struct BeyondLimit;

impl Http1 {
    pub(crate) async fn start(remote: &Arc<Remote>, request: Request<()>) -> Result<Self, ExchangeError> {
        let is_limited = request.extensions().get::<BeyondLimit>().is_none();
        let permit = if is_limited { remote.own_connection().await } else { None };
        let idle = remote.idle_http1.take();
        let is_reused = idle.is_some();
        let connection = match idle {
            Some(connection) => connection,
            None => open(remote).await?,
        };
        let (pieces, body) = mpsc::channel::<Bytes>(1);
        let (mut parts, ()) = request.into_parts();
        origin_form(&mut parts);
        let request = Request::from_parts(parts, RequestBody(body));
        let exchange = exchange(remote.clone(), connection, is_reused, request);
        Ok(Self {
            remote: remote.clone(),
            request: Some(pieces),
            response: Some(Box::pin(exchange)),
            body: None,
            connection: None,
            keep: Duration::ZERO,
            is_reusable: true,
            _permit: permit,
        })
    }

    pub(crate) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response<()>, ExchangeError>> {
        let Some(response) = &mut self.response else {
            return Poll::Pending;
        };
        let response = ready!(response.as_mut().poll(cx));
        self.response = None;
        let (response, connection) = response?;
        let (parts, body) = response.into_parts();
        self.keep = keep_alive(&parts.headers, self.remote.idle_timeout());
        self.body = Some(body);
        self.connection = Some(connection);
        Poll::Ready(Ok(Response::from_parts(parts, ())))
    }

    pub(crate) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ExchangeError>>> {
        let Some(body) = &mut self.body else {
            return Poll::Pending;
        };
        loop {
            return match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => Poll::Ready(Some(Ok(data))),
                    Err(_trailers) => continue,
                },
                Some(Err(error)) => {
                    self.connection = None;
                    Poll::Ready(Some(Err(error.into())))
                }
                None => {
                    if self.request.is_none()
                        && self.is_reusable
                        && let Some(connection) = self.connection.take()
                        // If no socket is free, close the connection, because another request may wait for its socket.
                        && !self.remote.sockets.is_exhausted()
                    {
                        self.remote.idle_http1.put(connection, self.keep);
                    }
                    Poll::Ready(None)
                }
            };
        }
    }

    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        outgoing: &mut Outgoing,
        end: bool,
    ) -> Poll<Result<(), ExchangeError>> {
        let Some(request) = &mut self.request else {
            outgoing.clear();
            return Poll::Ready(Ok(()));
        };
        let closed = |_| ExchangeError::Broken("the endpoint closed the connection".into());
        while !outgoing.is_empty() {
            ready!(request.poll_ready_unpin(cx)).map_err(closed)?;
            if let Some(piece) = outgoing.take(PIECE_MAX) {
                Pin::new(&mut *request).start_send(piece).map_err(closed)?;
            }
        }
        if end {
            // Each sender has a place of its own in the channel, so the end never waits for the last piece.
            let _ = request.clone().try_send(Bytes::new());
            self.request = None;
        }
        Poll::Ready(Ok(()))
    }
}

/// Sends a request. Opens a new connection if a reused one was closed before the request was sent.
async fn exchange(
    remote: Arc<Remote>,
    mut connection: Connection,
    mut is_reused: bool,
    mut request: Request<RequestBody>,
) -> Result<(Response<Incoming>, Connection), ExchangeError> {
    loop {
        // A reused connection may still be processing the end of its last exchange.
        let sent = match connection.sender.ready().await {
            Ok(()) => connection.sender.try_send_request(request).await,
            Err(_) if is_reused => {
                is_reused = false;
                drop(connection);
                connection = open(&remote).await?;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let mut error = match sent {
            Ok(response) => return Ok((response, connection)),
            Err(error) => error,
        };
        match error.take_message() {
            Some(unsent) if is_reused => {
                is_reused = false;
                request = unsent;
                drop(connection);
                connection = open(&remote).await?;
            }
            _ if is_reused => return Err(ExchangeError::Stale(error.into_error().to_string())),
            _ => return Err(error.into_error().into()),
        }
    }
}

/// How long a connection can stay idle: up to `max`, or less if the endpoint has a shorter timeout.
fn keep_alive(headers: &HeaderMap, max: Duration) -> Duration {
    let offered = headers
        .get("keep-alive")
        .and_then(|value| value.to_str().ok())
        .and_then(|text| text.split(',').find_map(|part| part.trim().strip_prefix("timeout=")))
        .and_then(|seconds| seconds.trim().parse().ok())
        .map(Duration::from_secs);
    offered.map_or(max, |offered| offered.saturating_sub(KEEP_ALIVE_MARGIN).min(max))
}

/// Converts a URI to the form that HTTP/1.1 requires: the path only, with the host in a header.
pub(crate) fn origin_form(parts: &mut http::request::Parts) {
    if let Some(authority) = parts.uri.authority()
        && let Ok(host) = HeaderValue::from_str(authority.as_str())
    {
        parts.headers.insert(header::HOST, host);
    }
    if let Some(path) = parts.uri.path_and_query() {
        parts.uri = Uri::from(path.clone());
    }
}

async fn open(remote: &Remote) -> Result<Connection, ExchangeError> {
    Connection::open(&remote.address, &remote.sockets, remote.connect_timeout()).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn idle_connections_respect_the_timeout_of_the_endpoint() {
        let max = Duration::from_secs(300);
        let keep = |value: &str| {
            let value = HeaderValue::from_str(value).unwrap();
            keep_alive(&HeaderMap::from_iter([("keep-alive".parse().unwrap(), value)]), max)
        };
        assert_eq!(keep_alive(&HeaderMap::new(), max), max);
        assert_eq!(keep("timeout=5"), Duration::from_secs(4));
        assert_eq!(keep("max=10, timeout=5"), Duration::from_secs(4));
        assert_eq!(keep("timeout=0"), Duration::ZERO);
        assert_eq!(keep("timeout=100000"), max);
        assert_eq!(keep("nonsense"), max);
    }
}
