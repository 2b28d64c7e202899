//! Decides which peers may use the node port without a certificate. Start at [`Admission::check`].
//!
//! Those are this machine, `trusted-networks`, the members, and the nodes in `metadata-client.addresses`. The names of
//! the last two are resolved when a peer arrives, because a pod gets another address at each start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use abide_access::{PortKind, TrustedPeers, Untrusted};
use abide_clock::Instant;
use abide_metadata::MetadataServer;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::HeaderMap;
use parking_lot::Mutex;

use crate::joining::description;
use crate::state::NodeState;

/// A name server needs a moment to learn the address of a new node, so shorter series of refusals are not reported.
const REPORTED_AFTER: Duration = Duration::from_secs(3);
/// A node that waits tries again far sooner.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15);
/// The maximum number of refused nodes that are remembered. Further ones are not reported.
const REFUSED_MAX: usize = 16;

/// The peers that this node trusts, and the nodes that it has refused.
#[derive(Default)]
pub struct Admission {
    /// The peers that need no credential at any port.
    pub trusted: Arc<TrustedPeers>,
    /// The entries of `metadata-client.addresses`, which a reload can change.
    listed: Mutex<Vec<String>>,
    refused: Mutex<BTreeMap<IpAddr, Refusals>>,
}

/// A series of refusals of one address.
struct Refusals {
    first: Instant,
    last: Instant,
}

impl Refusals {
    fn is_reported(&self) -> bool {
        self.last - self.first >= REPORTED_AFTER
    }

    fn is_over(&self) -> bool {
        abide_clock::now() - self.last > FORGOTTEN_AFTER
    }
}

impl Admission {
    /// Replaces the `host:port` of the nodes that need not be members.
    pub fn set_listed(&self, addresses: Vec<String>) {
        *self.listed.lock() = addresses;
    }

    /// Checks whether a peer may do everything at the node port.
    ///
    /// # Errors
    /// It needs a certificate.
    pub async fn check(
        &self,
        state: &NodeState,
        peer: Option<SocketAddr>,
        headers: &HeaderMap,
    ) -> Result<(), Untrusted> {
        match self.trusted.check(peer, headers, PortKind::Control) {
            Err(Untrusted::Address(ip)) if self.is_node(state, ip).await => {}
            checked => checked?,
        }
        if let Some(peer) = peer {
            self.refused.lock().remove(&peer.ip().to_canonical());
        }
        Ok(())
    }

    /// Records that a peer was refused which has spoken like a node.
    pub fn note_refused_node(&self, ip: IpAddr) {
        let now = abide_clock::now();
        let mut refused = self.refused.lock();
        refused.retain(|_, refusals| !refusals.is_over());
        if refused.len() >= REFUSED_MAX && !refused.contains_key(&ip) {
            return;
        }
        let refusals = refused.entry(ip).or_insert(Refusals { first: now, last: now });
        let was_reported = refusals.is_reported();
        refusals.last = now;
        if refusals.is_reported() && !was_reported {
            tracing::warn!(address = %ip, "refusing a node that is not a member; {REMEDIES}");
        }
    }

    /// The addresses of the nodes that keep being refused.
    pub fn refused_nodes(&self) -> Vec<String> {
        let refused = self.refused.lock();
        let lasting = refused.iter().filter(|(_, refusals)| refusals.is_reported() && !refusals.is_over());
        lasting.map(|(ip, _)| ip.to_string()).collect()
    }

    async fn is_node(&self, state: &NodeState, ip: IpAddr) -> bool {
        let mut addresses = addresses_of_members(state);
        addresses.extend(self.listed.lock().iter().cloned());
        is_among(ip, &addresses).await
    }
}

/// Whether a peer has the address of a metadata server that a recovery has replaced.
pub async fn is_replaced_server(state: &NodeState, ip: IpAddr) -> bool {
    let addresses = state.server.get().map(MetadataServer::replaced_addresses).unwrap_or_default();
    is_among(ip, &BTreeSet::from_iter(addresses)).await
}

/// How to let a refused node in.
pub(crate) const REMEDIES: &str = "on each member, add a new or moved node to `metadata-client.addresses`, or the address from \
    which a node behind NAT connects to `trusted-networks`, and reload the configuration with SIGHUP";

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
