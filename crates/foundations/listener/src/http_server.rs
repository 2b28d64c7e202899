//! Serves HTTP/1.1 and cleartext HTTP/2 on a connection. Start at [`HttpServer::serve`].

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::num::NonZeroU32;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use axum::Router;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, RETRY_AFTER, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body::Body;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tower::Service as _;

use crate::activity::Order;
use crate::connection::{ClientInfo, Slot, UnchargedConnection, UnreadProbe};
use crate::response_body::{InProgress, ResponseBody};
use crate::unread_body::{RequestBody, discard};

/// The interval of HTTP/2 pings, which detect clients that disappeared.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Data that a client may send on an HTTP/2 stream before the server reads it. Larger windows are
/// faster over long distances and take more memory.
const STREAM_WINDOW: u32 = 256 << 10;
/// The streams of a connection, unless they are configured.
const STREAMS_DEFAULT: u32 = 200;
/// The largest window that HTTP/2 allows.
const WINDOW_MAX: u32 = (1 << 31) - 1;
/// The interval of checks for unread bytes.
const UNREAD_INTERVAL: Duration = Duration::from_millis(1);
/// How long a refusal waits for the end of its request's body, where the client could otherwise miss it. Some clients
/// of HTTP/2 fail if an error comes first, and a surplus connection can be closed right after its response.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// Handles the requests of a port. Requests for another protocol have the extension `Arc<Slot>`.
pub trait Handler: Send + Sync + 'static {
    /// The body of responses.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static;

    /// Handles one request.
    fn respond(
        &self,
        request: Request<RequestBody>,
        client: &ClientInfo,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// The response to a request above the limit of connections. `None` for a health check, which is handled anyway.
    fn refusal(&self, request: &Request<RequestBody>) -> Option<Response<Self::Body>>;
}

/// Requests have the extension [`ClientInfo`].
impl Handler for Router {
    type Body = axum::body::Body;

    async fn respond(&self, mut request: Request<RequestBody>, client: &ClientInfo) -> Response<Self::Body> {
        request.extensions_mut().insert(client.clone());
        // A router without a state is always ready.
        let responding = self.clone().call(request);
        let Ok(response) = responding.await;
        response
    }

    fn refusal(&self, request: &Request<RequestBody>) -> Option<Response<Self::Body>> {
        let is_probe = matches!(request.uri().path(), "/health" | "/metrics");
        let headers = [(CONTENT_TYPE, "application/json"), (RETRY_AFTER, "1")];
        let body = r#"{"message":"too many connections, retry later"}"#;
        (!is_probe).then(|| (StatusCode::SERVICE_UNAVAILABLE, headers, body).into_response())
    }
}

/// Serves HTTP on connections.
pub struct HttpServer {
    builder: auto::Builder<TokioExecutor>,
}

impl HttpServer {
    /// Creates a server. `streams_max` is the maximum number of concurrent streams per HTTP/2
    /// connection; `None` allows 200.
    pub fn new(streams_max: Option<NonZeroU32>) -> Self {
        let mut builder = auto::Builder::new(TokioExecutor::new());
        // The regular check of connections has the deadline.
        builder.http1().header_read_timeout(None::<Duration>);
        let streams = streams_max.map_or(STREAMS_DEFAULT, NonZeroU32::get);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(streams)
            .initial_stream_window_size(STREAM_WINDOW)
            // Room for all streams. Otherwise bodies that wait for memory would block the others, even the one that has
            // it.
            .initial_connection_window_size(streams.saturating_mul(STREAM_WINDOW).min(WINDOW_MAX))
            .keep_alive_interval(PING_INTERVAL);
        Self { builder }
    }

    /// Serves requests until the connection ends.
    ///
    /// # Errors
    /// The connection broke, or the client violated the protocol.
    pub async fn serve<H: Handler>(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        slot: &Arc<Slot>,
        handler: &Arc<H>,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let service = service_fn(|request: Request<Incoming>| {
            let (parts, body) = request.into_parts();
            let (body, mut unread) = RequestBody::lend(body);
            let mut request = Request::from_parts(parts, body);
            let is_surplus = slot.is_surplus();
            if request.version() == Version::HTTP_2 && slot.share.lock().is_none() {
                request.extensions_mut().insert(UnchargedConnection(Arc::clone(slot)));
            }
            let refusal = is_surplus.then(|| handler.refusal(&request)).flatten();
            let mut in_progress = refusal.is_none().then(|| InProgress::new(Arc::clone(slot)));
            let slot = Arc::clone(slot);
            let handler = Arc::clone(handler);
            if request.headers().contains_key(UPGRADE) {
                request.extensions_mut().insert(Arc::clone(&slot));
            }
            async move {
                let keeps_alive = request.version() < Version::HTTP_2;
                let mut response = match refusal {
                    None => handler.respond(request, slot.client()).await,
                    Some(refusal) => {
                        slot.connections.limit().on_refused(Instant::now());
                        drop(request);
                        refusal
                    }
                };
                if let Ok(rest) = unread.try_recv() {
                    let discarding = tokio::spawn(discard(rest));
                    if response.status() >= StatusCode::BAD_REQUEST && (is_surplus || !keeps_alive) {
                        in_progress = None;
                        let _ = Box::pin(tokio::time::timeout(REFUSAL_DELAY_MAX, discarding)).await;
                    }
                }
                // Such a body can be too long to discard, and then no request can follow.
                let is_unread = response.status() == StatusCode::PAYLOAD_TOO_LARGE;
                if keeps_alive && (is_surplus || is_unread || slot.connections.is_closing()) {
                    let headers = response.headers_mut();
                    headers.insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response.map(|body| ResponseBody::new(body, in_progress)))
            }
        });
        let stream = TokioIo::new(stream);
        let mut served = pin!(self.builder.serve_connection_with_upgrades(stream, service));
        tokio::select! {
            biased;
            result = served.as_mut() => return result,
            () = slot.activity.ordered(Order::Finish) => {}
        }
        let last = async {
            if let Some(result) = read_remaining(served.as_mut(), &slot.unread).await {
                return result;
            }
            served.as_mut().graceful_shutdown();
            served.await
        };
        tokio::select! {
            biased;
            result = last => result,
            () = slot.activity.ordered(Order::Abort) => Ok(()),
        }
    }
}

/// Serves until all received bytes are read or the connection has ended. Closing a connection with
/// unread bytes resets it, and the client could not tell whether its request was processed.
async fn read_remaining<T>(mut served: Pin<&mut impl Future<Output = T>>, probe: &UnreadProbe) -> Option<T> {
    loop {
        probe.arm();
        let polled = poll_fn(|context| Poll::Ready(served.as_mut().poll(context))).await;
        match polled {
            Poll::Ready(result) => return Some(result),
            Poll::Pending if probe.is_unread() => {}
            Poll::Pending => return None,
        }
        tokio::select! {
            result = served.as_mut() => return Some(result),
            () = tokio::time::sleep(UNREAD_INTERVAL) => {}
        }
    }
}
