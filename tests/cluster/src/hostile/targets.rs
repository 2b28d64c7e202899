//! The ports that hostile clients attack. Start at [`Targets::connect`].

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

/// A port of each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// For clients that call handlers.
    Ingress,
    /// For operators.
    Admin,
    /// For other nodes.
    Node,
}

pub(super) const PORTS: [Port; 3] = [Port::Ingress, Port::Admin, Port::Node];

/// The ports of one node.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) ingress: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) node: SocketAddr,
    /// Whether the node accepts only clients with TLS and a token.
    pub(super) is_protected: bool,
}

impl Node {
    fn address(&self, port: Port) -> SocketAddr {
        match port {
            Port::Ingress => self.ingress,
            Port::Admin => self.admin,
            Port::Node => self.node,
        }
    }
}

/// Tokens that hostile clients have.
#[derive(Debug, Clone)]
pub(super) struct Tokens {
    /// Allows reading everything, such as with expensive queries.
    pub(super) viewer: String,
    /// Allows calling one service.
    pub(super) caller: String,
    /// Was revoked.
    pub(super) revoked: String,
}

/// What hostile clients know about the cluster.
pub(super) struct Targets {
    pub(super) nodes: Vec<Node>,
    pub(super) connector: TlsConnector,
    pub(super) tokens: Tokens,
    /// Identifies the cluster in the protocol between nodes.
    pub(super) fingerprint: u64,
    /// Requests that should have been refused.
    pub(super) breaches: Mutex<Vec<String>>,
}

/// A connection with or without TLS.
pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// An open connection.
pub(super) struct Connection {
    pub(super) stream: Box<dyn Io>,
    /// Whether only clients with TLS and a token may use the port.
    pub(super) is_protected: bool,
}

impl Targets {
    /// Connects to a port of a random node, with TLS if the node requires it and otherwise sometimes.
    pub(super) async fn connect(&self, port: Port, random: &mut StdRng) -> io::Result<Connection> {
        let node = self.choose(random);
        let with_tls = node.is_protected || random.random_bool(0.5);
        let stream = open(node.address(port), random).await?;
        let stream: Box<dyn Io> = if with_tls {
            let name = ServerName::from(node.address(port).ip());
            Box::new(self.connector.connect(name, stream).await?)
        } else {
            Box::new(stream)
        };
        Ok(Connection { stream, is_protected: node.is_protected })
    }

    /// Connects to a random port without TLS, even if it is required.
    pub(super) async fn connect_plain(&self, random: &mut StdRng) -> io::Result<TcpStream> {
        let port = PORTS[random.random_range(0..PORTS.len())];
        open(self.choose(random).address(port), random).await
    }

    fn choose(&self, random: &mut StdRng) -> &Node {
        &self.nodes[random.random_range(0..self.nodes.len())]
    }

    /// Reports a request that should have been refused.
    pub(super) fn report(&self, breach: String) {
        let mut breaches = self.breaches.lock().unwrap_or_else(PoisonError::into_inner);
        breaches.push(breach);
    }
}

/// Connects from an address that ordinary clients do not use, because nodes limit the connections of each address.
async fn open(address: SocketAddr, random: &mut StdRng) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    let own = Ipv4Addr::new(127, 0, 0, random.random_range(2..=250));
    // Some systems have only one loopback address.
    let _ = socket.bind((own, 0).into());
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
