//! Opens connections to deployments, with TLS and through a proxy if configured. Start at
//! [`connect`].

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use abide_schema::HttpVersion;
use bytes::Bytes;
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
const HEADER_LIST_SIZE: u32 = 64 * 1024;

/// A connected socket.
pub(crate) enum Transport {
    Plain(QuickAckStream),
    Tls(Box<tokio_rustls::client::TlsStream<QuickAckStream>>),
}

/// Opens a connection. With TLS, negotiates one of `versions`.
pub(crate) async fn connect(
    address: &Address,
    versions: &[HttpVersion],
) -> Result<Transport, ConnectError> {
    let failed = |error: io::Error| ConnectError::Connect {
        authority: address.authority.to_string(),
        reason: error.to_string(),
    };
    let stream = match &address.proxy {
        None => connect_tcp(address.host(), address.port())
            .await
            .map_err(failed)?,
        Some(proxy) => {
            let tunnel = proxy.tunnel(address.host(), address.port()).await;
            tunnel.map_err(|reason| ConnectError::Connect {
                authority: address.authority.to_string(),
                reason,
            })?
        }
    };
    let stream = QuickAckStream::new(stream).map_err(failed)?;
    if address.is_tls() {
        let stream = tls::wrap(address, stream, versions)
            .await
            .map_err(ConnectError::Tls)?;
        Ok(Transport::Tls(Box::new(stream)))
    } else {
        Ok(Transport::Plain(stream))
    }
}

/// Connects to the first address of a host that accepts.
async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut last = io::Error::other("the host has no address");
    for address in tokio::net::lookup_host((host, port)).await? {
        if is_link_local(address.ip()) {
            last = io::Error::other("link-local addresses are not allowed");
            continue;
        }
        match TcpStream::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Clouds provide credentials of the machine at link-local addresses. Clients that register deployments
/// must not be able to read them.
fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Starts HTTP/2 with prior knowledge.
pub(crate) async fn handshake<T>(
    stream: T,
) -> Result<(SendRequest<Bytes>, h2::client::Connection<T, Bytes>), h2::Error>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let mut builder = h2::client::Builder::new();
    if abide_clock::simulated::is_active() {
        // The library measures this time with the real clock, which must not influence a simulation.
        builder.reset_stream_duration(Duration::from_secs(86_400));
    }
    builder
        .enable_push(false)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER)
        .max_header_list_size(HEADER_LIST_SIZE)
        .handshake(stream)
        .await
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
        assert!(connect_tcp("localhost", port).await.is_ok());
    }
}
