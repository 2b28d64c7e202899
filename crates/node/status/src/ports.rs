//! Binds one TCP port and explains failures in terms of the configuration.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use abide_listener::TcpPort;
use tokio::net::TcpSocket;

/// The purpose of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// For other nodes and `abidectl`.
    Node,
    /// For calls of clients.
    Ingress,
    /// For the admin API.
    Admin,
    /// For metrics only, if a separate port is configured.
    Metrics,
    /// For runners, if it is configured.
    DialIn,
}

impl Port {
    /// The name in the health report.
    pub const fn server_name(self) -> &'static str {
        match self {
            Self::Node => "message-fabric-server",
            Self::Ingress => "http-ingress-server",
            Self::Admin => "admin-api-server",
            Self::Metrics => "metrics-server",
            Self::DialIn => "dial-in-server",
        }
    }

    /// The configuration keys that set the address.
    const fn keys(self) -> &'static str {
        match self {
            Self::Node => "`bind-address`, or `bind-ip` and `bind-port`",
            Self::Ingress => "`bind-address`, or `bind-ip` and `bind-port`, under [ingress]",
            Self::Admin => "`bind-address`, or `bind-ip` and `bind-port`, under [admin]",
            Self::Metrics => "`bind-address` under [metrics]",
            Self::DialIn => "`bind-ip` and `bind-port` under [dial-in]",
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::Node => "node port",
            Self::Ingress => "ingress port",
            Self::Admin => "admin port",
            Self::Metrics => "metrics port",
            Self::DialIn => "port for runners",
        }
    }
}

/// A bound port.
#[derive(Debug, Clone)]
pub struct BoundPort {
    /// Its purpose.
    pub port: Port,
    /// The local address.
    pub address: SocketAddr,
    /// The URL at which clients and other nodes reach it.
    pub advertised: String,
}

/// A port that cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot bind the {} to {address}{}; change {}", port.label(), cause(source), port.keys())]
pub struct BindError {
    /// The port.
    pub port: Port,
    /// The configured address.
    pub address: SocketAddr,
    /// The error of the operating system.
    pub source: io::Error,
}

fn cause(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => ": another program uses this port",
        io::ErrorKind::PermissionDenied => ": permission denied",
        io::ErrorKind::AddrNotAvailable => ": this machine does not have this address",
        _ => "",
    }
}

/// Connections that the operating system queues until the node accepts them.
const BACKLOG: u32 = 1024;

/// A port that is bound, but refuses connections until [`ReservedPort::listen`].
#[derive(Debug)]
pub struct ReservedPort {
    port: Port,
    address: SocketAddr,
    socket: TcpSocket,
    /// The same port on `::1`.
    twin: Option<TcpSocket>,
}

impl ReservedPort {
    /// The local address.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Begins to accept connections. Fails if another program has begun to listen on the port in the meantime.
    pub fn listen(self) -> Result<TcpPort, BindError> {
        let Self { port, address, socket, twin } = self;
        let main = socket.listen(BACKLOG).map_err(|source| BindError { port, address, source })?;
        Ok(TcpPort { main, twin: twin.and_then(|twin| twin.listen(BACKLOG).ok()) })
    }
}

/// Listens on `address`.
pub fn bind(port: Port, address: SocketAddr) -> Result<TcpPort, BindError> {
    reserve(port, address)?.listen()
}

/// Binds `address` without listening. On a machine without IPv6, `::` means all IPv4 addresses.
///
/// 127.0.0.1 includes `::1` if that is available, because some clients try only the first address of `localhost`.
pub fn reserve(port: Port, address: SocketAddr) -> Result<ReservedPort, BindError> {
    let bound = bound_socket(port, address).or_else(|error| {
        let no_ipv6 = matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::Unsupported)
            || error.raw_os_error() == Some(ADDRESS_FAMILY_NOT_SUPPORTED);
        if no_ipv6 && address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) {
            let any_ipv4 = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port());
            bound_socket(port, any_ipv4)
        } else {
            Err(error)
        }
    });
    let mut reserved = bound.map_err(|source| BindError { port, address, source })?;
    if address.ip() == Ipv4Addr::LOCALHOST {
        let twin = SocketAddr::new(Ipv6Addr::LOCALHOST.into(), reserved.address.port());
        reserved.twin = bound_socket(port, twin).ok().map(|twin| twin.socket);
    }
    Ok(reserved)
}

/// `EAFNOSUPPORT` on Linux.
const ADDRESS_FAMILY_NOT_SUPPORTED: i32 = 97;

fn bound_socket(port: Port, address: SocketAddr) -> io::Result<ReservedPort> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Otherwise a restart has to wait until the connections of the last run time out.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let address = socket.local_addr()?;
    Ok(ReservedPort { port, address, socket, twin: None })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_taken_port_is_reported_with_its_configuration_keys() {
        let first = bind(Port::Ingress, "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = first.main.local_addr().unwrap();
        let error = bind(Port::Admin, address).unwrap_err();
        let expected = format!(
            "cannot bind the admin port to {address}: another program uses this port; change `bind-address`, or `bind-ip` and `bind-port`, under [admin]"
        );
        assert_eq!(error.to_string(), expected);
    }
}
