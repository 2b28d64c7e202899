//! Peers that have stopped for good cause hardly any connection attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use abide_rpc::{Dialer, Dialing, Fabric, FabricOptions, Identity, Peer};
use abide_types::{Generation, NodeId};
use tokio::sync::watch;

/// Refuses all connections, and counts the attempts for each address.
#[derive(Debug, Default)]
struct Attempts(watch::Sender<BTreeMap<String, usize>>);

impl Dialer for Attempts {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        self.0.send_modify(|counts| *counts.entry(address.to_owned()).or_default() += 1);
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

impl Attempts {
    async fn until(&self, address: &str, count: usize) {
        let mut counts = self.0.subscribe();
        counts.wait_for(|counts| counts.get(address) >= Some(&count)).await.unwrap();
    }
}

/// A fabric whose peers have these addresses, and IDs from 2.
fn start(addresses: &[&str]) -> (Arc<Fabric>, Arc<Attempts>) {
    let attempts = Arc::new(Attempts::default());
    let identity = Identity { fingerprint: 1, node: NodeId(1), generation: Generation(1) };
    let fabric = Fabric::new(identity, FabricOptions { dialer: attempts.clone(), ..FabricOptions::default() });
    let peers = addresses.iter().map(|address| Peer { address: (*address).to_owned(), generation: Generation(1) });
    fabric.set_peers((2..).map(NodeId).zip(peers).collect());
    (fabric, attempts)
}

#[tokio::test]
async fn attempts_pause_until_a_departed_peer_returns() {
    let (fabric, attempts) = start(&["departed", "down"]);
    fabric.set_departed(&[NodeId(2)].into());
    attempts.until("down", 5).await;
    assert_eq!(attempts.0.borrow()["departed"], 1);
    fabric.set_departed(&BTreeSet::new());
    attempts.until("down", 8).await;
    assert!(attempts.0.borrow()["departed"] > 1);
}

#[tokio::test]
async fn further_connections_skip_only_the_addresses_that_no_other_peer_has() {
    let (fabric, _) = start(&["departed", "reused", "reused"]);
    fabric.set_departed(&[NodeId(2), NodeId(3)].into());
    let dialer = fabric.dialer();
    for (address, is_tried) in [("departed", false), ("reused", true), ("unknown", true)] {
        let error = dialer.dial(address).await.err().unwrap();
        assert_eq!(error.kind() == io::ErrorKind::ConnectionRefused, is_tried, "{address}");
    }
}
