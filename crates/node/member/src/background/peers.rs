//! Connects the fabric to the nodes that the metadata lists.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_metadata::{Metadata, Nodes};
use abide_rpc::{Fabric, Peer};
use abide_types::NodeId;
use tokio_util::sync::CancellationToken;

/// Updates the peers whenever the nodes document changes.
pub(crate) async fn follow(metadata: Metadata, fabric: Arc<Fabric>, stop: CancellationToken) {
    let mut views = metadata.watch();
    let mut applied = None;
    loop {
        let nodes = Arc::clone(&views.borrow_and_update().nodes);
        if applied != Some(nodes.version) {
            applied = Some(nodes.version);
            fabric.set_peers(of(&nodes));
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// The addresses and generations of all members.
pub(crate) fn of(nodes: &Nodes) -> BTreeMap<NodeId, Peer> {
    let peer =
        |entry: &abide_metadata::NodeEntry| Peer { address: entry.address.clone(), generation: entry.generation };
    nodes.members().map(|(node, entry)| (node, peer(entry))).collect()
}
