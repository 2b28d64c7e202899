//! The peers that this node trusts, and the nodes that it has refused. Start at [`Admission`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use abide_access::TrustedPeers;
use abide_clock::Instant;
use parking_lot::Mutex;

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

    pub(crate) fn listed(&self) -> Vec<String> {
        self.listed.lock().clone()
    }

    /// Ends the series of refusals of an address.
    pub(crate) fn note_admitted(&self, ip: IpAddr) {
        self.refused.lock().remove(&ip);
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
}

/// How to let a refused node in.
pub(crate) const REMEDIES: &str = "on each member, add a new or moved node to `metadata-client.addresses`, or the address from \
    which a node behind NAT connects to `trusted-networks`, and reload the configuration with SIGHUP";
