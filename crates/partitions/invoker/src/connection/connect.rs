//! Opens connections to deployments, with TLS and through a proxy if configured. Start at
//! [`connect`].

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use abide_clock::timeout;
use abide_schema::HttpVersion;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use h2::client::SendRequest;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::connection::address::Address;
use crate::connection::error::ConnectError;
use crate::connection::quick_ack::QuickAckStream;
use crate::connection::tls;

const STREAM_WINDOW: u32 = 2 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 5 * 1024 * 1024;
/// Maximum number of bytes of one stream that h2 buffers until the peer's window opens.
const SEND_BUFFER: usize = 256 * 1024;
/// The maximum size of an HTTP/2 frame from the endpoint. It is large because endpoints write each frame with a system
/// call, and a message that spans several frames has to be copied.
const FRAME_SIZE: u32 = 256 * 1024;
const HEADER_LIST_SIZE: u32 = 64 * 1024;
/// How long an address may be silent before the next one is tried as well (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// A connected socket.
pub(crate) enum Transport {
    Plain(QuickAckStream),
    Tls(Box<tokio_rustls::client::TlsStream<QuickAckStream>>),
}

/// Opens a connection. With TLS, negotiates one of `versions`.
pub(crate) async fn connect(address: &Address, versions: &[HttpVersion]) -> Result<Transport, ConnectError> {
    let stream = open_socket(address).await?;
    if address.is_tls() {
        let stream = tls::wrap(address, stream, versions).await.map_err(ConnectError::Tls)?;
        Ok(Transport::Tls(Box::new(stream)))
    } else {
        Ok(Transport::Plain(stream))
    }
}

/// Opens a TCP connection to the address, or a tunnel through its proxy.
pub(crate) async fn open_socket(address: &Address) -> Result<QuickAckStream, ConnectError> {
    let failed = |reason: String| ConnectError::Connect { authority: address.shown(), reason };
    let host = address.host();
    let port = address.port();
    let stream = match &address.proxy {
        None => connect_tcp(host, port, address.next_turn()).await.map_err(|error| error.to_string()),
        Some(proxy) => proxy.tunnel(host, port).await,
    };
    QuickAckStream::new(stream.map_err(failed)?).map_err(|error| failed(error.to_string()))
}

/// Resolves a host and connects to one of its IP addresses. `turn` selects the one that is tried first, so that
/// successive connections begin with different ones.
async fn connect_tcp(host: &str, port: u16, turn: usize) -> io::Result<TcpStream> {
    let mut addresses: Vec<_> = tokio::net::lookup_host((host, port)).await?.collect();
    let found = addresses.len();
    addresses.retain(|address| !is_link_local(address.ip()));
    if addresses.is_empty() && found > 0 {
        return Err(io::Error::other("link-local addresses are not allowed"));
    }
    connect_to_any(in_turn(addresses, turn)).await
}

/// Sorts addresses into the order in which to try them. IPv4 and IPv6 alternate, starting with the family that the
/// resolver prefers. Within each family, the addresses are rotated by `turn`.
fn in_turn(addresses: Vec<SocketAddr>, turn: usize) -> Vec<SocketAddr> {
    let prefers_v4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let families: (Vec<_>, Vec<_>) = addresses.into_iter().partition(|address| address.is_ipv4() == prefers_v4);
    let mut ordered = Vec::new();
    for mut family in [families.0, families.1] {
        // Name servers shuffle their answers, so the rotation needs a sorted list.
        family.sort_unstable();
        let first = turn.checked_rem(family.len()).unwrap_or(0);
        family.rotate_left(first);
        ordered.extend(family.into_iter().enumerate());
    }
    ordered.sort_by_key(|(place, _)| *place);
    ordered.into_iter().map(|(_, address)| address).collect()
}

/// Connects to the first address that accepts. If an address is silent for [`NEXT_ADDRESS_AFTER`], the next one is
/// tried in parallel.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the host has no address");
    let mut addresses = addresses.into_iter();
    let mut connecting = FuturesUnordered::new();
    loop {
        connecting.extend(addresses.next().map(TcpStream::connect));
        match timeout(NEXT_ADDRESS_AFTER, connecting.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => last = error,
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

/// Whether an address is link-local. Such addresses are refused, because clouds serve the credentials of the machine
/// there. Clients that register deployments must not be able to read them.
fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Starts HTTP/2 with prior knowledge.
pub(crate) async fn handshake<T>(stream: T) -> Result<(SendRequest<Bytes>, h2::client::Connection<T, Bytes>), h2::Error>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    builder().handshake(stream).await
}

/// Starts HTTP/2 and waits for the settings of the endpoint. Streams that began earlier could exceed the endpoint's
/// limit on streams. If the connection then broke, it would be unknown whether their handlers ran.
pub(crate) async fn handshake_with_settings<T>(
    stream: T,
) -> Result<(SendRequest<Bytes>, h2::client::Connection<T, Bytes>), h2::Error>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let mut builder = builder();
    builder.initial_max_send_streams(0);
    let (sender, mut connection) = builder.handshake(stream).await?;
    poll_fn(|cx| match Pin::new(&mut connection).poll(cx) {
        Poll::Ready(ended) => Poll::Ready(ended.and(Err(h2::Reason::REFUSED_STREAM.into()))),
        Poll::Pending if sender.current_max_send_streams() > 0 => Poll::Ready(Ok(())),
        Poll::Pending => Poll::Pending,
    })
    .await?;
    Ok((sender, connection))
}

fn builder() -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    if abide_clock::simulated::is_active() {
        // The library measures this time with the real clock, which must not influence a simulation.
        builder.reset_stream_duration(Duration::from_secs(86_400));
    }
    builder
        .enable_push(false)
        .max_frame_size(FRAME_SIZE)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER)
        .max_header_list_size(HEADER_LIST_SIZE);
    builder
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn addresses_with_credentials_of_the_machine_are_recognized() {
        for address in ["169.254.169.254", "::ffff:169.254.169.254", "fe80::1"] {
            assert!(is_link_local(address.parse().unwrap()), "{address}");
        }
        for address in ["127.0.0.1", "::1", "169.253.0.1", "fd00::1"] {
            assert!(!is_link_local(address.parse().unwrap()), "{address}");
        }
    }

    #[tokio::test]
    async fn a_host_name_is_resolved() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(connect_tcp("localhost", port, 0).await.is_ok());
    }

    #[test]
    fn connections_take_turns_among_the_addresses_of_a_host() {
        let order = |turn| {
            let found = ["127.0.0.3:1", "127.0.0.1:1", "127.0.0.2:1", "[::1]:1"];
            let found = found.map(|address| address.parse().unwrap());
            format!("{:?}", in_turn(found.into(), turn))
        };
        assert_eq!(order(0), "[127.0.0.1:1, [::1]:1, 127.0.0.2:1, 127.0.0.3:1]");
        assert_eq!(order(4), "[127.0.0.2:1, [::1]:1, 127.0.0.3:1, 127.0.0.1:1]");
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next_one() {
        // A listener with a full backlog ignores further connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(1).unwrap();
        let silent = full.local_addr().unwrap();
        let mut backlog = Vec::new();
        while let Ok(stream) = timeout(NEXT_ADDRESS_AFTER, TcpStream::connect(silent)).await {
            backlog.push(stream.unwrap());
        }
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let connected = timeout(Duration::from_secs(30), connect_to_any(vec![silent, open])).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), open);
    }
}
