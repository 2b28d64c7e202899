//! An accepted connection. Start at [`Connection`].

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use abide_tls::{PeerIdentity, Role, Stream, Tls};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::activity::{Activity, Order};
use crate::connections::Connections;
use crate::room::Share;

/// What is known about the client of a connection.
#[derive(Debug, Clone, Default)]
pub struct ClientInfo {
    /// `None` for Unix sockets.
    pub address: Option<SocketAddr>,
    /// The owner of its certificate. Set after the handshake.
    identity: OnceLock<PeerIdentity>,
}

impl ClientInfo {
    /// The role in the client's certificate.
    pub fn role(&self) -> Option<Role> {
        self.identity.get().map(|identity| identity.role)
    }

    /// Whether the client may be the node with this name. Its certificate can be limited to one node.
    pub fn may_be(&self, node: Option<&str>) -> bool {
        let identity = self.identity.get();
        identity.is_none_or(|identity| identity.may_be(node))
    }

    /// Why the client needs no token, or `None` if it needs one. The permissions of a Unix socket
    /// decide which programs can open it.
    pub fn trusted_as(&self) -> Option<&'static str> {
        match (self.address, self.role()) {
            (None, _) => Some("socket"),
            (_, Some(Role::Node)) => Some("node"),
            (_, Some(Role::Operator)) => Some("operator"),
            (Some(_), None) => None,
        }
    }
}

/// The place of a connection among those of its port. Freed when the last clone is dropped.
pub struct Slot {
    pub(crate) connections: Arc<Connections>,
    pub(crate) number: u64,
    pub(crate) activity: Arc<Activity>,
    pub(crate) unread: UnreadProbe,
    pub(crate) client: ClientInfo,
    /// See [`UnchargedConnection`].
    pub(crate) share: Mutex<Option<Share>>,
}

/// The extension of an HTTP/2 request whose connection counts for no party yet. Its streams keep a connection in use
/// together, so it counts for one of them until all have ended.
#[derive(Clone)]
pub struct UnchargedConnection(pub(crate) Arc<Slot>);

impl UnchargedConnection {
    /// Keeps the share that `enter` returns, unless another request was first. Returns false if `enter` refuses.
    pub fn charge(&self, enter: impl FnOnce() -> Option<Share>) -> bool {
        let mut share = self.0.share.lock();
        if share.is_none() {
            *share = enter();
        }
        share.is_some()
    }
}

impl Slot {
    /// What is known about the client.
    pub fn client(&self) -> &ClientInfo {
        &self.client
    }

    /// Exempts the connection from deadlines and limits, because another node uses it.
    pub fn mark_as_peer(&self) {
        self.connections.exempt(&self.activity);
    }

    /// Whether a request would exceed the limit of connections.
    pub(crate) fn is_surplus(&self) -> bool {
        self.connections.is_full() && self.activity.is_idle()
    }

    /// Waits until the connection has to close.
    pub async fn closing(&self) {
        self.activity.ordered(Order::Finish).await;
    }

    /// Runs `connection` until it ends or the port aborts it.
    pub async fn run(&self, connection: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = connection => {}
            () = self.activity.ordered(Order::Abort) => {}
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.remove(self.number);
    }
}

/// An accepted connection, which reports its activity.
pub struct Connection<S> {
    pub(crate) stream: S,
    pub(crate) slot: Arc<Slot>,
}

impl<S> Connection<S> {
    /// Registers a connection.
    pub(crate) fn admit(connections: &Arc<Connections>, stream: S, address: Option<SocketAddr>) -> Self {
        let (number, activity) = connections.insert(address.map(|address| address.ip()));
        let slot = Slot {
            connections: Arc::clone(connections),
            number,
            activity,
            unread: UnreadProbe::default(),
            share: Mutex::default(),
            client: ClientInfo { address, identity: OnceLock::new() },
        };
        Self { stream, slot: Arc::new(slot) }
    }

    /// The place of the connection among those of its port.
    pub fn slot(&self) -> Arc<Slot> {
        Arc::clone(&self.slot)
    }
}

impl<S: AsyncRead + AsyncWrite + AsFd + Unpin> Connection<S> {
    /// Starts TLS if the client wants it. Without `tls`, the client cannot use it.
    ///
    /// # Errors
    /// The handshake failed, the client must use TLS, or the port is closing.
    pub async fn secure(self, tls: Option<&Tls>) -> io::Result<Stream<Self>> {
        let Some(tls) = tls else {
            return Ok(Stream::plain(self));
        };
        let slot = self.slot();
        let accepted = tokio::select! {
            biased;
            accepted = tls.accept(self) => accepted?,
            () = slot.activity.ordered(Order::Finish) => {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        };
        if let Some(identity) = accepted.client {
            // Set once, here.
            let _ = slot.client.identity.set(identity);
        }
        Ok(accepted.stream)
    }
}

/// Detects received bytes that were not read yet, from outside the task that owns the stream.
#[derive(Debug, Default)]
pub(crate) struct UnreadProbe {
    armed: AtomicBool,
    unread: AtomicBool,
}

impl UnreadProbe {
    /// Makes the next read that would wait check for unread bytes.
    pub(crate) fn arm(&self) {
        self.unread.store(false, Ordering::Relaxed);
        self.armed.store(true, Ordering::Relaxed);
    }

    /// Whether a read since [`arm`](Self::arm) returned pending although bytes were available. This
    /// happens when the runtime has not processed the readiness event yet.
    pub(crate) fn is_unread(&self) -> bool {
        self.unread.load(Ordering::Relaxed)
    }

    fn check(&self, stream: &impl AsFd) {
        if self.armed.load(Ordering::Relaxed) {
            let mut byte = [MaybeUninit::uninit()];
            let found = SockRef::from(stream).peek(&mut byte);
            let unread = found.is_ok_and(|count| count > 0);
            self.unread.store(unread, Ordering::Relaxed);
        }
    }
}

impl<S: AsyncRead + AsFd + Unpin> AsyncRead for Connection<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if polled.is_pending() {
            self.slot.unread.check(&self.stream)
        } else {
            self.slot.activity.on_read(buffer.filled().len() - before)
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.slot.activity.on_write(polled.is_pending());
        polled
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.slot.activity.on_write(polled.is_pending());
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::io::Write;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::limits::Limits;

    fn read(connection: &mut Connection<TcpStream>) -> Poll<usize> {
        let mut bytes = [0; 8];
        let mut buffer = ReadBuf::new(&mut bytes);
        let mut context = Context::from_waker(std::task::Waker::noop());
        Pin::new(connection)
            .poll_read(&mut context, &mut buffer)
            .map(|read| read.map(|()| buffer.filled().len()).unwrap())
    }

    #[tokio::test]
    async fn bytes_are_detected_before_the_runtime_reports_them() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.set_nodelay(true).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let connections = Arc::new(Connections::new(Limits::default()));
        let mut connection = Connection::admit(&connections, stream, None);
        let slot = connection.slot();
        let probe = &slot.unread;
        while read(&mut connection).is_ready() {}
        assert!(!probe.is_unread(), "the probe is not armed");
        probe.arm();
        assert_eq!(read(&mut connection), Poll::Pending);
        assert!(!probe.is_unread(), "there are no bytes");

        // No await, so that the runtime cannot process the event.
        client.write_all(b"GET").unwrap();
        assert_eq!(read(&mut connection), Poll::Pending);
        assert!(probe.is_unread());
        probe.arm();
        assert!(!probe.is_unread(), "arming resets the probe");

        while read(&mut connection) != Poll::Ready(3) {
            tokio::task::yield_now().await;
        }
        assert_eq!(read(&mut connection), Poll::Pending);
        assert!(!probe.is_unread());
    }
}
