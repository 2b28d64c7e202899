//! An HTTP/1.1 client that keeps its connections, with or without TLS. Start at [`Server::post`].
//!
//! The caller's task writes and reads the socket itself. A general client needs more CPU for a request than a server
//! needs to refuse it, and takes that CPU from servers on the same machine.

use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use http::Uri;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::response::Response;

/// A connection that was idle for longer is not used again. The server could close it while the request is on its way.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Connections without a request, and since when.
type Idle = Vec<(Box<dyn Stream>, Instant)>;

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A server, and the idle connections to it.
pub struct Server {
    /// Its host and port.
    pub address: String,
    base_path: String,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    idle: Mutex<Idle>,
}

impl Server {
    /// The server at a base URL. With `https`, the client trusts the authority whose certificate is in a file.
    pub fn new(url: &str, authority: Option<&Path>) -> Result<Self, Box<dyn Error>> {
        let uri: Uri = url.parse()?;
        let (host, port, tls) = match (uri.scheme_str(), uri.host()) {
            (Some("http"), Some(host)) => (host, 80, None),
            (Some("https"), Some(host)) => {
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
                (host, 443, Some((connector(authority)?, name)))
            }
            _ => return Err(format!("{url} must begin with http:// or https://").into()),
        };
        Ok(Self {
            address: format!("{host}:{}", uri.port_u16().unwrap_or(port)),
            base_path: uri.path().trim_end_matches('/').to_owned(),
            tls,
            idle: Mutex::default(),
        })
    }

    /// Sends JSON. Each line of `headers` ends with `\r\n`.
    pub async fn post(&self, path: &str, headers: &str, body: &str) -> io::Result<Response> {
        let host = &self.address;
        let base = &self.base_path;
        let length = body.len();
        let request = format!(
            "POST {base}{path} HTTP/1.1\r\nhost: {host}\r\ncontent-type: application/json\r\n\
             content-length: {length}\r\n{headers}\r\n{body}"
        );
        let mut stream = match self.take_idle() {
            Some(stream) => stream,
            None => Box::pin(self.connect()).await?,
        };
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let response = Response::read(&mut stream).await?;
        if !response.closes {
            self.idle().push((stream, Instant::now()));
        }
        Ok(response)
    }

    /// The most recent connection that the server has not closed.
    fn take_idle(&self) -> Option<Box<dyn Stream>> {
        loop {
            let (mut stream, since) = self.idle().pop()?;
            if since.elapsed() < IDLE_MAX && stream.read_u8().now_or_never().is_none() {
                return Some(stream);
            }
        }
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        Ok(match &self.tls {
            Some((connector, name)) => Box::new(connector.connect(name.clone(), stream).await?),
            None => Box::new(stream),
        })
    }
}

fn connector(authority: Option<&Path>) -> Result<TlsConnector, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    if let Some(authority) = authority {
        for certificate in CertificateDer::pem_file_iter(authority)? {
            roots.add(certificate?)?;
        }
    }
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let provider = rustls::crypto::ring::default_provider();
    let config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}
