//! Passes requests to the program of a runner. Start at [`Program::connection`].
//!
//! Web frameworks often lack HTTP/2. For such a program, an adapter in this process translates each stream to a
//! connection of HTTP/1.1, so that the rest of the runner needs only one protocol.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, timeout};
use abide_rpc::{Dialer, Stream};
use bytes::Bytes;
use h2::client::SendRequest;
use http::{HeaderValue, Request, Response, Uri, Version, header};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::http2;
use crate::wire::{self, Health};

/// How long a program may take to accept a connection, and to answer the start of HTTP/2.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of pings. A program that has not answered one after the same time gets no new attempts.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The requests of one connection. Hypercorn closes a connection at the thousandth, and cuts the attempts that still run.
const REQUESTS_MAX: u32 = 500;
/// A connection reaches only one worker process of the program. So each slot gets a connection, up to this many.
const SPREAD_MAX: usize = 64;
/// The same for a runner without a number of slots.
const SPREAD_DEFAULT: usize = 8;
/// A connection is replaced after this time, because several may have reached the same worker.
const LIFETIME: Duration = Duration::from_secs(5);
const ADAPTER_BUFFER_BYTES: usize = 64 << 10;

/// The program, which listens on a port of this machine.
pub(super) struct Program {
    port: Arc<Port>,
    path: String,
    /// Up to this many connections, a request gets one of its own.
    spread: usize,
    connections: Mutex<Connections>,
    /// Cancelled when the runner stops.
    stopping: CancellationToken,
}

/// What the streams of one connection to the program share.
pub(super) struct Link {
    pub(super) requests: SendRequest<Bytes>,
    /// Whether the requests reach the program over HTTP/1.1.
    pub(super) is_http1: bool,
    /// Cancelled when the runner stops, or the program sends GOAWAY.
    pub(super) stopping: CancellationToken,
}

#[derive(Default)]
struct Connections {
    open: Vec<Connection>,
    /// When connecting has last failed.
    failed_at: Option<Instant>,
}

struct Port {
    dialer: Arc<dyn Dialer>,
    address: String,
    health: watch::Sender<Health>,
    /// For each open connection, whether the answer to a ping is overdue.
    silent: parking_lot::Mutex<BTreeMap<u64, bool>>,
}

struct Connection {
    link: Arc<Link>,
    /// Each open stream holds a clone.
    streams: Arc<()>,
    used: u32,
    opened_at: Instant,
    task: JoinHandle<()>,
}

impl Program {
    pub(super) fn new(
        dialer: Arc<dyn Dialer>,
        address: String,
        path: String,
        slots: Option<NonZeroU32>,
        stopping: CancellationToken,
    ) -> Self {
        let spread = slots.map_or(SPREAD_DEFAULT, |slots| SPREAD_MAX.min(slots.get() as usize));
        let port =
            Arc::new(Port { dialer, address, health: watch::Sender::default(), silent: parking_lot::Mutex::default() });
        Self { port, path, spread, connections: Mutex::default(), stopping }
    }

    /// The URL of a path below the program's handlers.
    pub(super) fn url(&self, path: &str) -> Uri {
        Uri::try_from(format!("http://{}{}{path}", self.port.address, self.path)).unwrap_or_default()
    }

    pub(super) fn health(&self) -> watch::Receiver<Health> {
        self.port.health.subscribe()
    }

    /// A connection with room for another stream. The stream counts until the second value is dropped. `None` if the
    /// program accepts no connection.
    pub(super) async fn connection(&self) -> Option<(Arc<Link>, Arc<()>)> {
        let asked_at = now();
        let Connections { open, failed_at } = &mut *self.connections.lock().await;
        // A connection that is dropped here closes after its last stream.
        open.retain(Connection::is_usable);
        let with_room = (0..open.len()).filter(|index| open[*index].has_room());
        let best = with_room.min_by_key(|index| open[*index].streams());
        let replaced =
            best.filter(|index| open[*index].streams() == 0 && open[*index].opened_at + LIFETIME <= asked_at);
        let wants_another = best.is_none_or(|index| open[index].streams() > 0 && open.len() < self.spread);
        // The requests that have waited for a failed connection would otherwise time out one after another.
        if (wants_another || replaced.is_some()) && failed_at.is_none_or(|at| at < asked_at) {
            if let Ok(Some(connection)) = timeout(CONNECT_TIMEOUT, self.connect()).await {
                drop(replaced.map(|index| open.remove(index)));
                return Some(open.push_mut(connection).stream());
            }
            *failed_at = Some(now());
        }
        // A program that computes accepts no connection, but will read an open one later.
        best.map(|index| open[index].stream()).or_else(|| self.port.fail())
    }

    /// Makes the holders repeat their discovery before they send further attempts.
    pub(super) fn doubt(&self) {
        self.port.fail::<()>();
    }

    async fn connect(&self) -> Option<Connection> {
        let stream = self.port.dialer.dial(&self.port.address).await.ok()?;
        let mut connected = http2::connect(stream).await;
        // HTTP/1.1 begins with `HTTP`, which reads as the length of an oversized frame.
        let is_http1 = matches!(&connected, Err(error) if error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR));
        if is_http1 {
            connected = http2::connect(self.adapter()).await;
        }
        let (requests, mut connection) = connected.ok()?;
        let link = Arc::new(Link { requests, is_http1, stopping: self.stopping.child_token() });
        // A strong reference would keep the connection open.
        let watched = Arc::downgrade(&link);
        let port = Arc::clone(&self.port);
        let task = tokio::spawn(async move {
            let id = abide_clock::random::bits();
            let set_silent = |is_silent| port.set_silent(id, Some(is_silent));
            set_silent(false);
            let pinging = http2::watch_silence(connection.ping_pong(), PING_INTERVAL, None, set_silent);
            let driving = poll_fn(|cx| {
                let polled = Pin::new(&mut connection).poll(cx);
                if let Some(link) = watched.upgrade().filter(|link| http2::has_ended(&link.requests)) {
                    link.stopping.cancel();
                }
                polled
            });
            tokio::select! {
                biased;
                _ = http2::batched(driving) => port.set_silent(id, None),
                () = pinging => {}
            }
        });
        Some(Connection { link, streams: Arc::default(), used: 0, opened_at: now(), task })
    }

    /// A connection to a server of HTTP/2 that sends each request to the program over HTTP/1.1.
    fn adapter(&self) -> Box<dyn Stream> {
        let (near, far) = tokio::io::duplex(ADAPTER_BUFFER_BYTES);
        let port = Arc::clone(&self.port);
        let service = service_fn(move |request| Arc::clone(&port).over_http1(request));
        let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.max_concurrent_streams(None).serve_connection(TokioIo::new(far), service));
        Box::new(near)
    }
}

impl Connection {
    fn is_usable(&self) -> bool {
        self.used < REQUESTS_MAX && !self.task.is_finished() && !http2::has_ended(&self.link.requests)
    }

    fn streams(&self) -> usize {
        Arc::strong_count(&self.streams) - 1
    }

    /// Above the program's limit on streams, a request would wait for the end of another one.
    fn has_room(&self) -> bool {
        self.streams() < self.link.requests.current_max_send_streams()
    }

    fn stream(&mut self) -> (Arc<Link>, Arc<()>) {
        self.used += 1;
        (Arc::clone(&self.link), Arc::clone(&self.streams))
    }
}

impl Port {
    /// Notes the state of a connection, or its end with `None`. The program is silent if none of its workers answers.
    fn set_silent(&self, connection: u64, is_silent: Option<bool>) {
        let mut silent = self.silent.lock();
        silent.remove(&connection);
        silent.extend(is_silent.map(|is_silent| (connection, is_silent)));
        let are_all = !silent.is_empty() && silent.values().all(|is_silent| *is_silent);
        self.health.send_if_modified(|health| std::mem::replace(&mut health.is_silent, are_all) != are_all);
    }

    /// Reports a failure to connect.
    fn fail<T>(&self) -> Option<T> {
        self.health.send_modify(|health| health.failures += 1);
        None
    }

    async fn over_http1(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> io::Result<Response<Either<Incoming, Empty<Bytes>>>> {
        let Some(stream) = self.dialer.dial(&self.address).await.ok().or_else(|| self.fail()) else {
            return Ok(wire::refusal(Either::Right(Empty::new())));
        };
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        *request.uri_mut() = request.uri().path().parse().map_err(io::Error::other)?;
        *request.version_mut() = Version::HTTP_11;
        request.headers_mut().insert(header::HOST, HeaderValue::try_from(&self.address).map_err(io::Error::other)?);
        Ok(sender.send_request(request).await.map_err(io::Error::other)?.map(Either::Left))
    }
}
