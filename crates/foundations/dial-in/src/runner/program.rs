//! Passes requests to the program of a runner. Start at [`Program::connection`].
//!
//! Web frameworks often lack HTTP/2. For such a program, an adapter in this process translates each stream to a
//! connection of HTTP/1.1, so that the rest of the runner needs only one protocol.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::timeout;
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

use crate::http2;
use crate::wire::{self, Health};

/// How long a program may take to accept a connection, and to answer the start of HTTP/2.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of pings. A program that has not answered one after the same time gets no new attempts.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The requests of one connection. Hypercorn closes a connection at the thousandth, and cuts the attempts that still run.
const REQUESTS_MAX: u32 = 500;
const ADAPTER_BUFFER_BYTES: usize = 64 << 10;

/// The program, which listens on a port of this machine.
pub(super) struct Program {
    port: Arc<Port>,
    path: String,
    connections: Mutex<Vec<Connection>>,
}

struct Port {
    dialer: Arc<dyn Dialer>,
    address: String,
    health: watch::Sender<Health>,
}

struct Connection {
    requests: SendRequest<Bytes>,
    /// Each open stream holds a clone.
    streams: Arc<()>,
    used: u32,
    task: JoinHandle<()>,
}

impl Program {
    pub(super) fn new(dialer: Arc<dyn Dialer>, address: String, path: String) -> Self {
        let port = Arc::new(Port { dialer, address, health: watch::Sender::default() });
        Self { port, path, connections: Mutex::default() }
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
    pub(super) async fn connection(&self) -> Option<(SendRequest<Bytes>, Arc<()>)> {
        let failures = self.port.health.borrow().failures;
        let mut connections = self.connections.lock().await;
        // A connection that is dropped here closes after its last stream.
        connections.retain(|it| it.used < REQUESTS_MAX && !it.task.is_finished() && !http2::has_ended(&it.requests));
        // Above the program's limit on streams, a request would wait for the end of another one.
        let has_room = |it: &&mut Connection| Arc::strong_count(&it.streams) <= it.requests.current_max_send_streams();
        if let Some(connection) = connections.iter_mut().find(has_room) {
            return Some(connection.stream());
        }
        // The requests that have waited for a failed connection would otherwise time out one after another.
        if failures != self.port.health.borrow().failures {
            return None;
        }
        let connected = timeout(CONNECT_TIMEOUT, self.connect()).await.ok().flatten();
        Some(connections.push_mut(connected.or_else(|| self.port.fail())?).stream())
    }

    /// Makes the holders repeat their discovery before they send further attempts.
    pub(super) fn doubt(&self) {
        self.port.fail::<()>();
    }

    async fn connect(&self) -> Option<Connection> {
        let stream = self.port.dialer.dial(&self.port.address).await.ok()?;
        let (requests, mut connection) = match http2::connect(stream).await {
            // HTTP/1.1 begins with `HTTP`, which reads as the length of an oversized frame.
            Err(error) if error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR) => http2::connect(self.adapter()).await,
            connected => connected,
        }
        .ok()?;
        let port = Arc::clone(&self.port);
        let task = tokio::spawn(async move {
            let set_silent = |is_silent| port.health.send_modify(|health| health.is_silent = is_silent);
            let pinging = http2::watch_silence(connection.ping_pong(), PING_INTERVAL, None, set_silent);
            tokio::select! {
                biased;
                _ = http2::batched(connection) => set_silent(false),
                () = pinging => {}
            }
        });
        Some(Connection { requests, streams: Arc::default(), used: 0, task })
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
    fn stream(&mut self) -> (SendRequest<Bytes>, Arc<()>) {
        self.used += 1;
        (self.requests.clone(), Arc::clone(&self.streams))
    }
}

impl Port {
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
