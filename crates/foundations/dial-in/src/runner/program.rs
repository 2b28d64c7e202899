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
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use crate::http2;

/// How long a program may take to accept a connection, and to answer the start of HTTP/2.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ADAPTER_BUFFER_BYTES: usize = 64 << 10;

/// The program, which listens on a port of this machine.
pub(super) struct Program {
    dialer: Arc<dyn Dialer>,
    address: String,
    path: String,
    connections: Mutex<Vec<Connection>>,
}

struct Connection {
    requests: SendRequest<Bytes>,
    /// Each open stream holds a clone.
    streams: Arc<()>,
    task: JoinHandle<()>,
}

impl Program {
    pub(super) fn new(dialer: Arc<dyn Dialer>, address: String, path: String) -> Self {
        Self { dialer, address, path, connections: Mutex::default() }
    }

    /// The URL of a path below the program's handlers.
    pub(super) fn url(&self, path: &str) -> Uri {
        Uri::try_from(format!("http://{}{}{path}", self.address, self.path)).unwrap_or_default()
    }

    /// A connection with room for another stream. The stream counts until the second value is dropped.
    pub(super) async fn connection(&self) -> io::Result<(SendRequest<Bytes>, Arc<()>)> {
        let mut connections = self.connections.lock().await;
        connections.retain_mut(|Connection { requests, task, .. }| {
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            !task.is_finished() && matches!(requests.poll_ready(&mut context), std::task::Poll::Ready(Ok(())))
        });
        // Above the program's limit on streams, a request would wait for the end of another one.
        let has_room = |it: &&Connection| Arc::strong_count(&it.streams) <= it.requests.current_max_send_streams();
        if let Some(Connection { requests, streams, .. }) = connections.iter().find(has_room) {
            return Ok((requests.clone(), Arc::clone(streams)));
        }
        let stream = timeout(CONNECT_TIMEOUT, self.dialer.dial(&self.address)).await.map_err(io::Error::other)??;
        let (requests, connection) =
            match timeout(CONNECT_TIMEOUT, http2::connect(stream)).await.map_err(io::Error::other)? {
                Ok(connected) => connected,
                // HTTP/1.1 begins with `HTTP`, which reads as the length of an oversized frame.
                Err(error) if error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR) => {
                    http2::connect(self.adapter()).await.map_err(io::Error::other)?
                }
                Err(error) => return Err(io::Error::other(error)),
            };
        let streams = Arc::new(());
        let task = tokio::spawn(async { drop(connection.await) });
        connections.push(Connection { requests: requests.clone(), streams: Arc::clone(&streams), task });
        Ok((requests, streams))
    }

    /// A connection to a server of HTTP/2 that sends each request to the program over HTTP/1.1.
    fn adapter(&self) -> Box<dyn Stream> {
        let (near, far) = tokio::io::duplex(ADAPTER_BUFFER_BYTES);
        let (dialer, address) = (Arc::clone(&self.dialer), self.address.clone());
        let service = service_fn(move |request| over_http1(Arc::clone(&dialer), address.clone(), request));
        let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.max_concurrent_streams(None).serve_connection(TokioIo::new(far), service));
        Box::new(near)
    }
}

async fn over_http1(
    dialer: Arc<dyn Dialer>,
    address: String,
    mut request: Request<Incoming>,
) -> io::Result<Response<Incoming>> {
    let stream = TokioIo::new(dialer.dial(&address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
    tokio::spawn(connection);
    *request.uri_mut() = request.uri().path().parse().map_err(io::Error::other)?;
    *request.version_mut() = Version::HTTP_11;
    request.headers_mut().insert(header::HOST, HeaderValue::try_from(address).map_err(io::Error::other)?);
    sender.send_request(request).await.map_err(io::Error::other)
}
