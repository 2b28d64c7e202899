//! HTTP/1.1 connections to one deployment.
//!
//! A connection carries one exchange at a time. Afterwards it waits in [`IdleConnections`] for the
//! next one, until the endpoint closes it, it times out, or its lifetime has ended.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use abide_schema::HttpVersion;
use bytes::Bytes;
use futures::Stream as _;
use futures::channel::mpsc;
use hyper::body::{Body, Frame};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::connection::address::Address;
use crate::connection::connect::{Transport, connect};
use crate::connection::error::{ConnectError, ExchangeError};
use crate::transport::http2_pool::lifetime;
use crate::transport::sockets::Sockets;

/// Maximum number of idle connections per deployment.
const IDLE_MAX: usize = 256;

/// The idle connections of one deployment.
#[derive(Default)]
pub(crate) struct IdleConnections(Mutex<Vec<IdleConnection>>);

struct IdleConnection {
    connection: Connection,
    until: Instant,
}

impl IdleConnections {
    pub(crate) fn is_empty(&self) -> bool {
        let now = Instant::now();
        let mut idle = self.0.lock();
        idle.retain(|entry| now < entry.until && !entry.connection.sender.is_closed());
        idle.is_empty()
    }

    /// Takes the most recently used idle connection, which the endpoint is least likely to close.
    pub(crate) fn take(&self) -> Option<Connection> {
        let now = Instant::now();
        let mut idle = self.0.lock();
        idle.retain(|entry| now < entry.until && !entry.connection.sender.is_closed());
        idle.pop().map(|entry| entry.connection)
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn put(&self, connection: Connection, keep: Duration) {
        let mut idle = self.0.lock();
        if idle.len() < IDLE_MAX && !connection.sender.is_closed() {
            let until = (Instant::now() + keep).min(connection.expires_at);
            idle.push(IdleConnection { connection, until });
        }
    }
}

/// An open connection, which carries one exchange at a time.
pub(crate) struct Connection {
    pub(crate) sender: SendRequest<RequestBody>,
    /// When the connection stops being reused. A load balancer can then pass its replacement to another process.
    expires_at: Instant,
    /// The task that sends and receives the bytes. It is aborted when the connection is dropped.
    _driver: AbortOnDropHandle<()>,
}

impl Connection {
    pub(crate) async fn open(address: &Address, sockets: &Sockets, limit: Duration) -> Result<Self, ExchangeError> {
        let socket = sockets.acquire().await?;
        let opening = async {
            match connect(address, &[HttpVersion::Http11]).await? {
                Transport::Plain(stream) => Self::over(TokioIo::new(stream), socket).await,
                Transport::Tls(stream) => Self::over(TokioIo::new(stream), socket).await,
            }
        };
        timeout(limit, opening).await.unwrap_or(Err(ConnectError::TimedOut(limit).into()))
    }

    async fn over<T>(io: T, socket: OwnedSemaphorePermit) -> Result<Self, ExchangeError>
    where
        T: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        let (sender, connection) = hyper::client::conn::http1::handshake(io).await?;
        let driver = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "connection to a deployment ended");
            }
            drop(socket);
        });
        Ok(Self { sender, expires_at: Instant::now() + lifetime(), _driver: AbortOnDropHandle::new(driver) })
    }
}

/// A request body that is sent piece by piece. An empty piece ends it.
///
/// Without that piece the body fails, because a proxy that buffers would pass on an aborted request that looks complete.
pub(crate) struct RequestBody(pub(crate) mpsc::Receiver<Bytes>);

impl Body for RequestBody {
    type Data = Bytes;
    type Error = &'static str;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_next(cx)) {
            Some(piece) if piece.is_empty() => None,
            Some(piece) => Some(Ok(Frame::data(piece))),
            None => Some(Err("the request was aborted")),
        })
    }
}
