//! Tells the router of runners what the metadata says: the other nodes, the registered names and the signing key.

use std::sync::Arc;

use abide_dial_in::{Router, Signer};
use abide_metadata::{Metadata, View, keys};
use abide_rpc::Peer;
use abide_schema::Schema;
use abide_types::NodeId;
use tokio::sync::watch;

/// Runs until the node stops.
pub(crate) async fn follow(
    router: Arc<Router>,
    own: NodeId,
    metadata: Metadata,
    mut schema: watch::Receiver<Arc<Schema>>,
) {
    let mut views = metadata.watch();
    views.mark_changed();
    schema.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = schema.changed() => register(&router, &schema.borrow_and_update()),
            Ok(()) = views.changed() => apply(&router, own, &views.borrow_and_update()),
            else => return,
        }
    }
}

fn register(router: &Router, schema: &Schema) {
    let headers = schema
        .runners()
        .iter()
        .filter_map(|(id, name)| Some((name.clone(), schema.deployment(*id)?.additional_headers.clone())));
    router.set_registered(schema.handlers_of_runners(), headers.collect());
}

fn apply(router: &Router, own: NodeId, view: &View) {
    let Some(secret) = view.raw(keys::HEADER_KEY) else {
        return;
    };
    router.holder().enable(|| Signer::derived_from(&secret.value));
    let others = view.nodes.members().filter(|(node, _)| *node != own);
    router.set_peers(
        others.map(|(node, entry)| (node, Peer { address: entry.address.clone(), generation: entry.generation })),
    );
}
