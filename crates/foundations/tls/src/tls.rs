//! Accepts and opens connections with TLS. Start at [`Tls`].

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{ServerName, UnixTime};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::sync::CancellationToken;

use crate::certificates::{CertificateError, Certificates};
use crate::defect::Holder;
use crate::identity::{Names, PeerIdentity};
use crate::stream::{Rewound, Stream};

/// The interval at which the files of the certificates are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for the first byte and for the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a TLS connection: the type of a handshake record (RFC 8446, section 5.1). No other
/// protocol of a node begins with it.
const HANDSHAKE_RECORD: u8 = 0x16;
/// Bytes of a rejected request that are read before its connection is closed.
const REJECTED_BYTES_MAX: u64 = 64 << 10;
/// The response to requests without TLS, if it is required.
const TLS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    content-length: 37\r\nconnection: close\r\n\r\nthis port requires TLS: use https://\n";

/// Whether connections use TLS. A running cluster switches from one mode to the next, one node at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// Accept connections with and without TLS. Open them with TLS if the other node supports it.
    Accept,
    /// Accept and open connections with TLS only.
    Required,
}

/// An accepted connection.
pub struct Accepted<S> {
    /// The connection.
    pub stream: Stream<S>,
    /// The owner of the client's certificate.
    pub client: Option<PeerIdentity>,
}

/// The TLS settings of a node.
pub struct Tls {
    mode: TlsMode,
    names: Names,
    certificates: Arc<Certificates>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Tls").field(&self.mode).finish()
    }
}

impl Tls {
    /// Creates the settings of a node in `cluster`.
    ///
    /// # Errors
    /// The name of the cluster cannot be part of a certificate.
    pub fn new(mode: TlsMode, cluster: &str, certificates: Arc<Certificates>) -> Result<Self, CertificateError> {
        let names = Names::new(cluster).ok_or_else(|| CertificateError::Cluster { name: cluster.to_owned() })?;
        Ok(Self { mode, names, certificates })
    }

    /// Whether connections without TLS are rejected.
    pub fn is_required(&self) -> bool {
        self.mode == TlsMode::Required
    }

    /// The certificates of this node.
    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Reloads the certificates of the node with the name `node` until `stop`. New connections use the new ones.
    ///
    /// While the node `has_peers`, a certificate that they would reject does not replace one that they accept. Without
    /// peers, only clients see the certificate, and they may trust other authorities.
    pub async fn follow(&self, node: &str, has_peers: impl Fn() -> bool, stop: CancellationToken) {
        loop {
            let holder = Holder { names: &self.names, node, now: UnixTime::now() };
            self.certificates.reload(has_peers().then_some(holder)).await;
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(RELOAD_INTERVAL) => {}
            }
        }
    }

    /// Accepts a connection, with TLS if the client wants it.
    ///
    /// # Errors
    /// The handshake failed or took too long, or the client must use TLS.
    pub async fn accept<S>(&self, stream: S) -> io::Result<Accepted<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        timeout(HANDSHAKE_TIMEOUT, self.accept_handshake(stream)).await?
    }

    async fn accept_handshake<S>(&self, mut stream: S) -> io::Result<Accepted<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let first = stream.read_u8().await?;
        if first != HANDSHAKE_RECORD {
            if self.is_required() {
                if first.is_ascii_uppercase() {
                    stream.write_all(TLS_REQUIRED).await?;
                    stream.shutdown().await?;
                    // Closing a connection with unread bytes resets it, and the client may lose the response.
                    let mut rest = stream.take(REJECTED_BYTES_MAX);
                    copy(&mut rest, &mut sink()).await?;
                }
                return Err(io::Error::other("the client does not use TLS"));
            }
            let stream = Stream::Plain(Rewound::new(Some(first), stream));
            return Ok(Accepted { stream, client: None });
        }
        let acceptor = TlsAcceptor::from(self.certificates.server());
        let stream = acceptor.accept(Rewound::new(Some(first), stream).read_ahead());
        let stream = stream.await?;
        let presented = stream.get_ref().1.peer_certificates();
        let client = presented.and_then(<[_]>::first).and_then(|certificate| self.names.identify(certificate));
        Ok(Accepted { stream: Stream::Tls(Box::new(TlsStream::Server(stream))), client })
    }

    /// Connects to another node. `open` opens a connection without TLS. It is called again if the other
    /// node does not support TLS yet.
    ///
    /// # Errors
    /// `open` failed, or the other node has no valid certificate.
    pub async fn connect<S, F>(&self, open: impl Fn() -> F) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        F: Future<Output = io::Result<S>>,
    {
        let wrapped = self.certificates.connect(self.names.node.clone(), open().await?);
        match wrapped.await {
            Err(error) if !self.is_required() => {
                tracing::debug!(%error, "connecting without TLS");
                Ok(Stream::plain(open().await?))
            }
            wrapped => wrapped,
        }
    }
}

impl Certificates {
    /// Starts TLS on an open connection, whose other end must have a certificate for `name`.
    pub(crate) async fn connect<S>(&self, name: ServerName<'static>, stream: S) -> io::Result<Stream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connector = TlsConnector::from(self.client());
        let connecting = connector.connect(name, Rewound::new(None, stream).read_ahead());
        let stream = timeout(HANDSHAKE_TIMEOUT, connecting).await??;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }
}

/// Whether a connection failed because one of its ends rejected the other's certificate or TLS messages.
pub fn is_tls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
}

#[cfg(test)]
mod tests;
