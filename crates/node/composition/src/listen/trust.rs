//! Tells the ports whom they trust without a credential. Start at [`configure`].

use std::net::IpAddr;

use abide_config::Config;
use abide_input::network::Network;
use abide_node_status::state::NodeState;

/// Applies `trusted-networks` and `metadata-client.addresses`, at the start and at each reload.
pub(crate) fn configure(state: &NodeState, config: &Config) {
    let mut networks = config.trusted();
    // A port that is bound to one address sees the programs of its own machine at that address.
    let bound = state.ports.iter().map(|port| port.address.ip()).filter(|ip| !ip.is_unspecified() && !ip.is_loopback());
    networks.extend(bound.map(|ip| Network::Addresses(ip.into())));
    let container_host = if networks.contains(&Network::ContainerHost) { container_host() } else { Vec::new() };
    state.admission.trusted.set(networks, container_host);
    state.admission.set_listed(config.metadata_client.hosts_and_ports());
}

/// The addresses of this machine's interfaces, without loopback.
#[cfg(target_os = "linux")]
pub(crate) fn own_addresses() -> Vec<IpAddr> {
    let interfaces = netdev::interfaces().filter(|interface| !interface.is_loopback());
    interfaces.flat_map(|interface| interface.ip_addrs()).collect()
}

/// Other systems serve a developer, who uses localhost.
#[cfg(not(target_os = "linux"))]
pub(crate) fn own_addresses() -> Vec<IpAddr> {
    Vec::new()
}

/// The addresses from which connections to a published port arrive: the gateway with Docker, and the container's own
/// address with rootless Podman.
#[cfg(target_os = "linux")]
fn container_host() -> Vec<IpAddr> {
    /// Docker Desktop forwards them from the gateway of its virtual machine.
    const DOCKER_DESKTOP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 168, 65, 1));
    let mut addresses = own_addresses();
    for gateway in netdev::interfaces().filter_map(|interface| interface.gateway) {
        addresses.extend(gateway.ipv4.into_iter().map(IpAddr::from));
        addresses.extend(gateway.ipv6.into_iter().map(IpAddr::from));
    }
    addresses.push(DOCKER_DESKTOP);
    addresses
}

/// Containers run Linux.
#[cfg(not(target_os = "linux"))]
fn container_host() -> Vec<IpAddr> {
    Vec::new()
}
