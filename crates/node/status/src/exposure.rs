//! Finds ports through which other machines can control the cluster without credentials.

use abide_config::{AccessMode, Config, TlsMode};

use crate::ports::BoundPort;
use crate::ports::Port;

/// The addresses of these ports. Ports for calls are not among them, because many handlers are public.
pub fn open_addresses(config: &Config, ports: &[BoundPort]) -> Vec<String> {
    let is_open = |bound: &&BoundPort| match bound.port {
        Port::Node => config.tls.mode != TlsMode::Required,
        Port::Admin => !config.admin.require_client_certificate && config.access.mode != AccessMode::Required,
        Port::Ingress | Port::Metrics | Port::DialIn => false,
    };
    let open = ports.iter().filter(is_open);
    let reachable = open.filter(|bound| !bound.address.ip().is_loopback());
    reachable.map(|bound| bound.address.to_string()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn ports(ip: &str) -> [BoundPort; 3] {
        [Port::Node, Port::Ingress, Port::Admin].map(|port| BoundPort {
            port,
            address: format!("{ip}:{}", port as u16).parse().unwrap(),
            advertised: String::new(),
        })
    }

    #[test]
    fn ports_are_open_without_credentials_unless_only_this_machine_reaches_them() {
        let mut config = Config::default();
        let open = |config: &Config, ip| open_addresses(config, &ports(ip));
        assert_eq!(open(&config, "127.0.0.1"), [""; 0]);
        assert_eq!(open(&config, "10.0.0.1"), ["10.0.0.1:0", "10.0.0.1:2"]);
        config.tls.mode = TlsMode::Accept;
        assert_eq!(open(&config, "0.0.0.0").len(), 2);
        config.tls.mode = TlsMode::Required;
        assert_eq!(open(&config, "10.0.0.1"), ["10.0.0.1:2"]);
        config.access.mode = AccessMode::Required;
        assert_eq!(open(&config, "10.0.0.1"), [""; 0]);
        config.access.mode = AccessMode::Watch;
        config.admin.require_client_certificate = true;
        assert_eq!(open(&config, "10.0.0.1"), [""; 0]);
    }
}
