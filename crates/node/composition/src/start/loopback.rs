//! Keeps a node that only its own machine can reach from joining members elsewhere. Start at [`refuse`].

use std::net::UdpSocket;

use abide_config::host_name;
use abide_input::address::host_of;
use abide_node_status::state::NodeState;

use crate::error::NodeError;

/// Fails if the node would give the other members a loopback address that no operator has chosen for them.
pub(super) async fn refuse(state: &NodeState) -> Result<(), NodeError> {
    let config = &state.config;
    let bound = config.node_bind();
    let is_hidden = bound.ip().is_loopback() && config.advertised_address.is_none();
    let Some(server) = state.server.get().filter(|_| is_hidden) else {
        return Ok(());
    };
    let nodes = server.nodes();
    for (_, member) in nodes.members().filter(|(_, member)| member.name != config.node_name) {
        if !is_here(&member.address).await {
            return Err(NodeError::OnLoopback { bound, member: member.name.clone(), address: member.address.clone() });
        }
    }
    Ok(())
}

/// Whether a `host:port` is on this machine. A socket can only be bound to one of its addresses.
async fn is_here(address: &str) -> bool {
    host_of(address).eq_ignore_ascii_case(&host_name())
        || abide_tls::current_ips(address).await.into_iter().any(|ip| UdpSocket::bind((ip, 0)).is_ok())
}
