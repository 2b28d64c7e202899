//! The peers that control a node without a credential. Start at [`TrustedPeers::check`].

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use abide_input::network::Network;
use http::{HeaderMap, HeaderName, header};
use parking_lot::RwLock;

/// The headers in which a proxy names its client.
static CLIENT_HEADERS: [HeaderName; 3] =
    [header::FORWARDED, HeaderName::from_static("x-forwarded-for"), HeaderName::from_static("x-real-ip")];

/// The port at which a request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortKind {
    /// It is published for everyone, and a container engine can make each of its clients look like the host.
    Ingress,
    /// The admin API or the node port.
    Control,
}

/// A peer that needs a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Untrusted {
    /// Another machine.
    Address(IpAddr),
    /// A proxy, which speaks for an unknown client. `None` if it uses a Unix socket.
    Proxy(Option<IpAddr>),
}

/// This machine, and the option `trusted-networks`.
#[derive(Debug, Default)]
pub struct TrustedPeers {
    configured: RwLock<Configured>,
}

#[derive(Debug, Default)]
struct Configured {
    networks: Vec<Network>,
    container_host: Vec<IpAddr>,
}

impl TrustedPeers {
    /// Replaces the networks. `container_host` has the addresses for which [`Network::ContainerHost`] stands.
    pub fn set(&self, networks: Vec<Network>, container_host: Vec<IpAddr>) {
        *self.configured.write() = Configured { networks, container_host };
    }

    /// The addresses that are trusted as the host of this container.
    pub fn container_host(&self) -> Vec<IpAddr> {
        self.configured.read().container_host.clone()
    }

    /// Checks whether a request is trusted for where it comes from. `peer` is `None` for a Unix socket.
    ///
    /// # Errors
    /// The request needs a credential.
    pub fn check(&self, peer: Option<SocketAddr>, headers: &HeaderMap, port: PortKind) -> Result<(), Untrusted> {
        // A socket that is bound to `::` shows its IPv4 peers as `::ffff:10.0.0.7`.
        let ip = peer.map(|peer| peer.ip().to_canonical());
        if is_forwarded(headers) {
            return Err(Untrusted::Proxy(ip));
        }
        match ip {
            Some(ip) if !is_this_machine(ip) && !self.is_configured(ip, port) => Err(Untrusted::Address(ip)),
            _ => Ok(()),
        }
    }

    fn is_configured(&self, ip: IpAddr, port: PortKind) -> bool {
        let configured = self.configured.read();
        configured.networks.iter().any(|network| match network {
            Network::Addresses(addresses) => addresses.contains(&ip),
            Network::ContainerHost => port == PortKind::Control && configured.container_host.contains(&ip),
        })
    }
}

impl fmt::Display for Untrusted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(ip) => write!(formatter, "this node does not trust the address {ip}"),
            Self::Proxy(Some(ip)) => {
                write!(formatter, "this node does not trust requests that the proxy at {ip} forwards")
            }
            Self::Proxy(None) => {
                formatter.write_str("this node does not trust requests that a proxy forwards to its socket")
            }
        }
    }
}

/// The rest of 127.0.0.0/8 does not count: the sidecar of Istio passes on the connections of all pods from 127.0.0.6.
fn is_this_machine(ip: IpAddr) -> bool {
    ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST
}

/// Whether a proxy says that it sends the request for another client.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    CLIENT_HEADERS.iter().any(|name| headers.contains_key(name))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn peers() -> TrustedPeers {
        let peers = TrustedPeers::default();
        let networks = ["10.1.0.0/16", "fd00::7", "container-host"].map(|text| text.parse().unwrap());
        peers.set(networks.to_vec(), vec!["172.17.0.1".parse().unwrap()]);
        peers
    }

    fn from(ip: &str) -> Option<SocketAddr> {
        Some(SocketAddr::new(ip.parse().unwrap(), 1))
    }

    #[test]
    fn only_this_machine_and_the_configured_networks_are_trusted() {
        let is_trusted = |ip, port| peers().check(from(ip), &HeaderMap::new(), port).is_ok();
        for port in [PortKind::Ingress, PortKind::Control] {
            for ip in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "10.1.2.3", "::ffff:10.1.2.3", "fd00::7"] {
                assert!(is_trusted(ip, port), "{ip}");
            }
            for ip in ["127.0.0.6", "10.2.0.1", "::ffff:10.2.0.1", "fd00::8", "172.17.0.2", "::127.0.0.1"] {
                assert!(!is_trusted(ip, port), "{ip}");
            }
            assert_eq!(peers().check(None, &HeaderMap::new(), port), Ok(()));
        }
        assert!(is_trusted("172.17.0.1", PortKind::Control));
        assert!(!is_trusted("172.17.0.1", PortKind::Ingress));
    }

    #[test]
    fn a_forwarded_request_is_never_trusted() {
        for name in ["forwarded", "x-forwarded-for", "x-real-ip"].map(HeaderName::from_static) {
            let headers = HeaderMap::from_iter([(name, "127.0.0.1".parse().unwrap())]);
            for peer in [None, from("127.0.0.1"), from("10.1.2.3")] {
                let expected = Untrusted::Proxy(peer.map(|peer| peer.ip()));
                assert_eq!(peers().check(peer, &headers, PortKind::Control), Err(expected));
            }
        }
    }
}
