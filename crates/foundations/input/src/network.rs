//! The entries of `trusted-networks`, such as `10.0.0.7` and `10.0.0.0/24`.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// How the configuration writes [`Network::ContainerHost`].
pub const CONTAINER_HOST: &str = "container-host";

/// A set of peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Network {
    /// One address, or all with a prefix.
    Addresses(IpNet),
    /// The addresses from which a container engine forwards the connections of its host to a published port.
    ContainerHost,
}

/// A text that is not a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("use an IP address such as 10.0.0.7, a network such as 10.0.0.0/24, or {CONTAINER_HOST}")]
pub struct NetworkError;

impl FromStr for Network {
    type Err = NetworkError;

    fn from_str(text: &str) -> Result<Self, NetworkError> {
        let text = text.trim();
        if text.eq_ignore_ascii_case(CONTAINER_HOST) {
            return Ok(Self::ContainerHost);
        }
        if let Ok(address) = text.parse::<IpAddr>() {
            // It would match no peer, although people write it for all of them.
            return if address.is_unspecified() {
                Err(NetworkError)
            } else {
                Ok(Self::Addresses(address.to_canonical().into()))
            };
        }
        text.parse().map(Self::Addresses).map_err(|_| NetworkError)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_an_address_a_network_or_the_host_of_the_container() {
        for (text, network) in [
            ("10.0.0.7", "10.0.0.7/32"),
            (" 10.0.0.0/24 ", "10.0.0.0/24"),
            ("::ffff:10.0.0.7", "10.0.0.7/32"),
            ("FD00::/8", "fd00::/8"),
        ] {
            assert_eq!(text.parse(), Ok(Network::Addresses(network.parse().unwrap())), "{text}");
        }
        assert_eq!("container-host".parse(), Ok(Network::ContainerHost));
        for wrong in ["", "*", "0.0.0.0", "10.0.0.*", "10.0.0.0/33", "10.0.0.7:9070", "ci.example.com"] {
            assert_eq!(wrong.parse::<Network>(), Err(NetworkError), "{wrong}");
        }
    }
}
