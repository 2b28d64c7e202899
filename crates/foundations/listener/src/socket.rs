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

    /// Drops the SYN segments of new connections. Their clients retransmit them after a second,
    /// when the listener is closed or the node has restarted.
    #[cfg(target_os = "linux")]
    fn refuse_new_connections(&self) -> io::Result<()> {
        SockRef::from(self).attach_filter(&drop_syn_filter())
    }

    #[cfg(not(target_os = "linux"))]
    fn refuse_new_connections(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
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

/// A classic BPF program (Linux, `Documentation/networking/filter.rst`) that drops SYN segments.
/// The filter of a TCP socket sees each segment from its TCP header, whose byte 13 contains the
/// flags (RFC 9293, section 3.1).
#[cfg(target_os = "linux")]
fn drop_syn_filter() -> [socket2::SockFilter; 5] {
    const LOAD_BYTE: u16 = 0x30;
    const AND: u16 = 0x54;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    const SYN: u32 = 0x02;
    const ACK: u32 = 0x10;
    [
        socket2::SockFilter::new(LOAD_BYTE, 0, 0, 13),
        socket2::SockFilter::new(AND, 0, 0, SYN | ACK),
        socket2::SockFilter::new(JUMP_IF_EQUAL, 0, 1, SYN),
        // Drop the segment.
        socket2::SockFilter::new(RETURN, 0, 0, 0),
        socket2::SockFilter::new(RETURN, 0, 0, u32::MAX),
    ]
}
