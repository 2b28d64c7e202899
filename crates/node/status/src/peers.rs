//! Decides which peers may use the node port without a certificate. Start at [`check`].
//!
//! Those are this machine, `trusted-networks`, the members, and the nodes in `metadata-client.addresses`. The names of
//! the last two are resolved when a peer arrives, because a pod gets another address at each start.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use abide_access::{PortKind, Untrusted};
use abide_metadata::MetadataServer;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::HeaderMap;

use crate::joining::description;
use crate::state::NodeState;

/// Checks whether a peer may do everything at the node port.
///
/// # Errors
/// It needs a certificate.
pub async fn check(state: &NodeState, peer: Option<SocketAddr>, headers: &HeaderMap) -> Result<(), Untrusted> {
    match state.admission.trusted.check(peer, headers, PortKind::Control) {
        Err(Untrusted::Address(ip)) if is_node(state, ip).await => {}
        checked => checked?,
    }
    if let Some(peer) = peer {
        state.admission.note_admitted(peer.ip().to_canonical());
    }
    Ok(())
}

/// Whether a peer has the address of a metadata server that a recovery has replaced.
pub async fn is_replaced_server(state: &NodeState, ip: IpAddr) -> bool {
    let addresses = state.server.get().map(MetadataServer::replaced_addresses).unwrap_or_default();
    is_among(ip, &BTreeSet::from_iter(addresses)).await
}

async fn is_node(state: &NodeState, ip: IpAddr) -> bool {
    let mut addresses = addresses_of_members(state);
    addresses.extend(state.admission.listed());
    is_among(ip, &addresses).await
}

async fn is_among(ip: IpAddr, addresses: &BTreeSet<String>) -> bool {
    let mut lookups: FuturesUnordered<_> = addresses.iter().map(|address| abide_tls::current_ips(address)).collect();
    while let Some(ips) = lookups.next().await {
        if ips.contains(&ip) {
            return true;
        }
    }
    false
}

/// The `host:port` of each member, as far as this node knows before or after it has joined.
fn addresses_of_members(state: &NodeState) -> BTreeSet<String> {
    let mut addresses = BTreeSet::from([description(state).address]);
    if let Some(server) = state.server.get() {
        addresses.extend(server.member_addresses());
    }
    if let Some(member) = state.member.get() {
        addresses.extend(member.metadata.view().nodes.members().map(|(_, entry)| entry.address.clone()));
    }
    addresses
}
