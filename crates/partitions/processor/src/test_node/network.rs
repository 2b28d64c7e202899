//! Connects fabrics in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_rpc::{Dialer, Dialing, Fabric, FabricOptions, Identity, Peer, Sniffed, Stream, sniff};
use abide_types::{Generation, NodeId};
use parking_lot::Mutex;

/// Longer than any test, so that the fabrics need no heartbeats.
const HOUR: Duration = Duration::from_secs(3600);

/// The fabrics by their addresses.
#[derive(Default)]
pub(super) struct Network(Mutex<BTreeMap<String, Weak<Fabric>>>);

impl Network {
    /// Creates the fabric of `node`, and lets it connect to all others.
    pub(super) fn join(self: &Arc<Self>, node: NodeId) -> Arc<Fabric> {
        let generation = Generation(1);
        let options = FabricOptions {
            heartbeat_interval: HOUR,
            silence_timeout: HOUR,
            dialer: self.clone(),
            ..FabricOptions::default()
        };
        let joined = Fabric::new(Identity { fingerprint: 1, node, generation }, options);
        self.0.lock().insert(node.to_string(), Arc::downgrade(&joined));
        let fabrics: Vec<_> = self.0.lock().values().filter_map(Weak::upgrade).collect();
        let nodes = fabrics.iter().map(|fabric| fabric.identity().node);
        let peers: BTreeMap<_, _> = nodes.map(|node| (node, Peer { address: node.to_string(), generation })).collect();
        for fabric in fabrics {
            fabric.set_peers(peers.clone());
        }
        joined
    }
}

impl Dialer for Network {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        let fabric = self.0.lock()[address].upgrade();
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            if let Some(fabric) = fabric
                && let Ok(Sniffed::Fabric(stream)) = sniff(far, HOUR).await
            {
                fabric.accept(stream).await;
            }
        });
        Box::pin(async { Ok(Box::new(near) as Box<dyn Stream>) })
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.lock().keys()).finish()
    }
}
