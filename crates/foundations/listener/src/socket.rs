//! Listeners that can be closed without resetting connections.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// The interval of keep-alive probes on idle connections.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// A connection, and the address of the client if it has one.
pub(crate) type Accepted<L> = (<L as Listen>::Stream, Option<SocketAddr>);

/// A socket that accepts connections.
pub trait Listen: Send {
    /// A connection.
    type Stream: AsyncRead + AsyncWrite + AsFd + Unpin + Send + 'static;

    /// Accepts the next connection. Also returns the address of the client if it has one.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, Option<SocketAddr>)>> + Send;

    /// Refuses new connections. Connections that are being established can still be accepted.
    ///
    /// # Errors
    ///
    /// The system does not support it. Connections that arrive while the listener closes are reset.
    fn refuse_new_connections(&self) -> io::Result<()>;
}

impl Listen for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, Option<SocketAddr>)> {
        let (stream, client) = TcpListener::accept(self).await?;
        if let Err(error) = prepare(&stream) {
            tracing::debug!(%error, "cannot set socket options");
        }
        Ok((stream, Some(client)))
    }

    /// Binds the listener to a network interface that does not exist, so that no new connection finds it. Unlike a packet
    /// filter, this needs no privilege from Linux 5.7 on. The option is the same for IPv6.
    #[cfg(target_os = "linux")]
    fn refuse_new_connections(&self) -> io::Result<()> {
        SockRef::from(self).bind_device_by_index_v4(std::num::NonZeroU32::new(i32::MAX.unsigned_abs()))
    }

    #[cfg(not(target_os = "linux"))]
    fn refuse_new_connections(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A TCP port on one or two addresses. No single socket has both loopback addresses, and only those.
#[derive(Debug)]
pub struct TcpPort {
    /// The listener on the configured address.
    pub main: TcpListener,
    /// One with the same port on another address.
    pub twin: Option<TcpListener>,
}

impl Listen for TcpPort {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, Option<SocketAddr>)> {
        let Some(twin) = &self.twin else {
            return Listen::accept(&self.main).await;
        };
        tokio::select! {
            accepted = Listen::accept(&self.main) => accepted,
            accepted = Listen::accept(twin) => accepted,
        }
    }

    fn refuse_new_connections(&self) -> io::Result<()> {
        self.main.refuse_new_connections()?;
        self.twin.as_ref().map_or(Ok(()), Listen::refuse_new_connections)
    }
}

impl Listen for UnixListener {
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<(UnixStream, Option<SocketAddr>)> {
        let (stream, _) = UnixListener::accept(self).await?;
        Ok((stream, None))
    }

    fn refuse_new_connections(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Accepts a connection if one is already established.
pub(crate) async fn try_accept<L: Listen>(listener: &L) -> Option<Accepted<L>> {
    let mut accepting = pin!(listener.accept());
    poll_fn(|context| {
        Poll::Ready(match accepting.as_mut().poll(context) {
            Poll::Ready(accepted) => accepted.ok(),
            Poll::Pending => None,
        })
    })
    .await
}

/// Disables Nagle's algorithm, because responses are small, and enables keep-alive to detect
/// clients that disappeared.
fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keep_alive = socket2::TcpKeepalive::new().with_time(KEEP_ALIVE);
    SockRef::from(stream).set_tcp_keepalive(&keep_alive)
}

#[cfg(all(test, target_os = "linux"))]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closing_listener_refuses_new_connections_and_accepts_the_established_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let early = TcpStream::connect(address).await.unwrap();
        listener.refuse_new_connections().unwrap();
        assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(listener.accept().await.unwrap().1, early.local_addr().unwrap());
    }
}
