//! Binds all ports and Unix sockets of the node at once, and works out their advertised addresses.
//!
//! Start at [`Listeners::bind`]. Binding comes before everything else, so that a taken port fails the start early.
//!
//! The port of the ingress refuses connections until the node serves. A node can wait minutes for its cluster. If it
//! queued connections, a load balancer would send it calls that hang, instead of trying the next node.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use abide_config::{Config, ListenMode, TlsMode};
use abide_listener::TcpPort;
use abide_node_status::ports::{self, BindError, BoundPort, Port, ReservedPort};
use abide_types::Role;
use abide_types::credentials::{MASK, masked_address};
use tokio::net::UnixListener;

/// A Unix socket that cannot be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on the socket {}; set `listen-mode = \"tcp\"` to disable sockets", path.display())]
pub struct SocketError {
    /// The path of the socket.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

/// Why a port or socket cannot be bound.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListenError {
    #[error(transparent)]
    Port(#[from] BindError),
    #[error(transparent)]
    Socket(#[from] SocketError),
}

/// The bound ports and sockets.
pub(crate) struct Listeners {
    pub(crate) node: TcpPort,
    pub(crate) ingress: ClientListeners<ReservedPort>,
    pub(crate) admin: ClientListeners,
    /// `None` unless a separate port for metrics is configured.
    pub(crate) metrics: Option<TcpPort>,
    /// `None` unless a port for runners is configured. Like that of the ingress, it opens when the node serves.
    pub(crate) dial_in: Option<ReservedPort>,
}

/// The listeners of the ingress or of the admin API. Both are `None` if the node lacks the role.
pub(crate) struct ClientListeners<P = TcpPort> {
    pub(crate) port: Option<P>,
    pub(crate) socket: Option<UnixListener>,
}

impl ClientListeners {
    pub(crate) fn is_empty(&self) -> bool {
        self.port.is_none() && self.socket.is_none()
    }
}

impl ClientListeners<ReservedPort> {
    const NONE: Self = Self { port: None, socket: None };

    /// Lets the port accept connections.
    pub(crate) fn listen(self) -> Result<ClientListeners, BindError> {
        Ok(ClientListeners { port: self.port.map(ReservedPort::listen).transpose()?, socket: self.socket })
    }

    fn bind(mode: ListenMode, port: Port, address: SocketAddr, socket: &Path) -> Result<Self, ListenError> {
        let mut listeners = Self::NONE;
        if mode.has_port() {
            listeners.port = Some(ports::reserve(port, address)?);
        }
        if mode.has_socket() {
            match socket_at(socket) {
                Ok(listener) => listeners.socket = Some(listener),
                // The operating system limits the length of socket paths. With a port, the socket is optional.
                Err(error) if mode.has_port() => {
                    tracing::warn!(error = %error.source, path = %error.path.display(), "cannot create a socket; clients can use the port");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(listeners)
    }
}

/// Replaces a socket that an earlier run left behind. The lock on the data directory guarantees that it is not in use.
fn socket_at(path: &Path) -> Result<UnixListener, SocketError> {
    let failed = |source| SocketError { path: path.to_owned(), source };
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    UnixListener::bind(path).map_err(failed)
}

impl Listeners {
    /// Binds the ports and sockets that the node's roles need.
    pub(crate) fn bind(config: &Config) -> Result<Self, ListenError> {
        let directory = config.node_dir();
        let clients = |role, mode, port, address, name| {
            if config.roles.contains(&role) {
                ClientListeners::bind(mode, port, address, &directory.join(name))
            } else {
                Ok(ClientListeners::NONE)
            }
        };
        Ok(Self {
            node: ports::bind(Port::Node, config.node_bind())?,
            ingress: clients(
                Role::HttpIngress,
                config.ingress_listen_mode(),
                Port::Ingress,
                config.ingress_bind(),
                "ingress.sock",
            )?,
            admin: clients(Role::Admin, config.admin_listen_mode(), Port::Admin, config.admin_bind(), "admin.sock")?
                .listen()?,
            metrics: config.metrics.bind_address.map(|address| ports::bind(Port::Metrics, address)).transpose()?,
            dial_in: config.dial_in_bind().map(|address| ports::reserve(Port::DialIn, address)).transpose()?,
        })
    }

    /// The bound ports with their advertised URLs.
    pub(crate) fn bound_ports(&self, config: &Config) -> Vec<BoundPort> {
        let host = advertised_host(config);
        let advertised_node = config.advertised_host_port();
        let local = |listener: Option<&TcpPort>| listener?.main.local_addr().ok();
        // The configuration decides whether runners need TLS, so a scheme in their address does not count.
        let for_runners =
            config.dial_in.advertised_address.as_deref().and_then(|address| abide_input::address::url(address).ok());
        let for_runners =
            for_runners.and_then(|url| Some(format!("{}://{}", scheme(config, Port::DialIn), url.authority()?)));
        let listed = [
            (Port::Node, local(Some(&self.node)), &advertised_node),
            (Port::Ingress, self.ingress.port.as_ref().map(ReservedPort::address), &config.ingress.advertised_address),
            (Port::Admin, local(self.admin.port.as_ref()), &config.admin.advertised_address),
            (Port::Metrics, local(self.metrics.as_ref()), &None),
            (Port::DialIn, self.dial_in.as_ref().map(ReservedPort::address), &for_runners),
        ];
        let bound = listed.into_iter().filter_map(|(port, address, advertised)| {
            let address = address?;
            let advertised = match advertised {
                Some(url) if url.contains("://") => url.clone(),
                Some(bare) => format!("http://{bare}"),
                // This port is often bound to loopback while the others are not.
                None if port == Port::DialIn && config.tls.mode == TlsMode::Off => format!("http://{address}"),
                None => format!("{}://{host}:{}", scheme(config, port), address.port()),
            };
            // Clients without a token can read this address. They connect to it, so a masked user must not remain.
            let advertised = masked_address(&advertised).replacen(&format!("{MASK}@"), "", 1);
            Some(BoundPort { port, address, advertised })
        });
        bound.collect()
    }
}

/// The scheme with which clients reach a port. Nodes and `abidectl` need none.
fn scheme(config: &Config, port: Port) -> &'static str {
    let is_tls = config.tls.mode == TlsMode::Required;
    match port {
        Port::Ingress | Port::Admin if is_tls => "https",
        Port::DialIn if config.tls.mode != TlsMode::Off => "https",
        _ => "http",
    }
}

/// The host of `advertised-address`; else the configured IP address, unless it is a wildcard; else a name of this machine.
pub(crate) fn advertised_host(config: &Config) -> String {
    if let Some(advertised) = config.advertised_host_port()
        && let Some((host, _)) = advertised.rsplit_once(':')
    {
        return host.to_owned();
    }
    let is_configured = config.bind_ip.is_some() || config.bind_address.is_some();
    match config.node_bind() {
        // Backups and snapshots record this name as that of the machine.
        address if address.ip().is_loopback() && !is_configured => "localhost".to_owned(),
        address if !address.ip().is_unspecified() => host_of(address),
        _ => abide_config::host_name(),
    }
}

fn host_of(address: SocketAddr) -> String {
    match address.ip() {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn config() -> Config {
        let mut config = Config {
            listen_mode: ListenMode::Tcp,
            bind_ip: "127.0.0.1".parse().ok(),
            bind_port: 0,
            ..Config::default()
        };
        config.ingress.bind_port = 0;
        config.admin.bind_port = 0;
        config
    }

    #[tokio::test]
    async fn ports_are_advertised_at_the_bound_address() {
        let config = config();
        let listeners = Listeners::bind(&config).unwrap();
        for bound in listeners.bound_ports(&config) {
            assert_eq!(bound.advertised, format!("http://{}", bound.address));
        }
    }

    #[tokio::test]
    async fn without_a_configured_address_all_ports_are_on_localhost() {
        let config = Config { bind_ip: None, ..config() };
        for bound in Listeners::bind(&config).unwrap().bound_ports(&config) {
            assert_eq!(bound.address.ip().to_string(), "127.0.0.1");
            assert_eq!(bound.advertised, format!("http://localhost:{}", bound.address.port()));
        }
    }

    #[tokio::test]
    async fn all_ports_share_the_advertised_host_and_roles_select_the_ports() {
        let config = Config {
            advertised_address: Some("http://node1:7000".to_owned()),
            roles: vec![Role::HttpIngress],
            ..config()
        };
        let listeners = Listeners::bind(&config).unwrap();
        let bound = listeners.bound_ports(&config);
        assert_eq!(bound.len(), 2);
        assert_eq!(bound[0].advertised, "http://node1:7000");
        let port = bound[1].address.port();
        assert_eq!(bound[1].advertised, format!("http://node1:{port}"));
    }

    #[tokio::test]
    async fn no_port_is_advertised_with_credentials() {
        let mut config = Config { advertised_address: Some("http://ada:secret@node1:7000".to_owned()), ..config() };
        config.ingress.advertised_address = Some("https://ada:secret@calls/shop".to_owned());
        config.admin.advertised_address = Some("ada:secret@admin:9070".to_owned());
        let bound = Listeners::bind(&config).unwrap().bound_ports(&config);
        let advertised: Vec<&str> = bound.iter().map(|bound| bound.advertised.as_str()).collect();
        assert_eq!(advertised, ["http://node1:7000", "https://calls/shop", "http://admin:9070"]);
    }

    #[tokio::test]
    async fn the_ingress_refuses_connections_until_the_node_serves() {
        let ingress = Listeners::bind(&config()).unwrap().ingress;
        let address = ingress.port.as_ref().unwrap().address();
        let refused = tokio::net::TcpStream::connect(address).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let _listening = ingress.listen().unwrap();
        tokio::net::TcpStream::connect(address).await.unwrap();
    }

    #[tokio::test]
    async fn a_configured_metrics_port_is_bound() {
        let mut config = config();
        assert!(Listeners::bind(&config).unwrap().metrics.is_none());
        config.metrics.bind_address = Some("127.0.0.1:0".parse().unwrap());
        let listeners = Listeners::bind(&config).unwrap();
        let bound = listeners.bound_ports(&config);
        let metrics = bound.iter().find(|bound| bound.port == Port::Metrics);
        assert_ne!(metrics.unwrap().address.port(), 0);
    }

    #[tokio::test]
    async fn listen_mode_selects_ports_and_sockets() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config {
            listen_mode: ListenMode::All,
            base_dir: directory.path().to_owned(),
            node_name: "n".to_owned(),
            ..config()
        };
        config.admin.listen_mode = Some(ListenMode::Unix);
        std::fs::create_dir(config.node_dir()).unwrap();
        // The second start replaces the sockets of the first.
        for _ in 0..2 {
            let listeners = Listeners::bind(&config).unwrap();
            assert!(listeners.ingress.port.is_some() && listeners.ingress.socket.is_some());
            assert!(listeners.admin.port.is_none() && listeners.admin.socket.is_some());
            let socket = config.node_dir().join("admin.sock");
            assert!(tokio::net::UnixStream::connect(socket).await.is_ok());
            assert_eq!(listeners.bound_ports(&config).len(), 2);
        }
    }

    #[tokio::test]
    async fn a_missing_socket_is_an_error_only_without_a_port() {
        let mut config = Config {
            listen_mode: ListenMode::All,
            base_dir: PathBuf::from("/".to_owned() + &"long".repeat(50)),
            ..config()
        };
        assert!(Listeners::bind(&config).unwrap().admin.socket.is_none());
        config.admin.listen_mode = Some(ListenMode::Unix);
        let error = Listeners::bind(&config).err().unwrap();
        assert!(error.to_string().contains("admin.sock; set `listen-mode"), "{error}");
    }
}
