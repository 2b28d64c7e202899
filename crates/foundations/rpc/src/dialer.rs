//! Opens connections to other nodes. The simulation replaces [`Tcp`]. Start at [`Dialer`].

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use abide_tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to another node.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection that is being opened.
pub type Dialing<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send + 'a>>;

/// Opens connections to other nodes.
pub trait Dialer: Debug + Send + Sync {
    /// Connects to an address. The error [`io::ErrorKind::ConnectionRefused`] means that no process
    /// listens there.
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a>;
}

/// Connects over TCP, and with TLS if there are certificates.
#[derive(Debug, Default)]
pub struct Tcp {
    /// The certificates.
    pub tls: Option<Arc<Tls>>,
}

impl Dialer for Tcp {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            let open = || abide_tls::open(address);
            let stream = match &self.tls {
                Some(tls) => tls.connect(open).await?,
                None => abide_tls::Stream::plain(open().await?),
            };
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}
