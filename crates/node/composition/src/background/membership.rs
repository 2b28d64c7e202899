//! Maintains this node's own entry in the nodes document.
//!
//! The entry lists the features that this version supports. The node stops when the entry is removed or belongs to
//! a later start, or when the cluster requires a feature that it lacks. Start at [`run`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_metadata::{MetadataServer, NodeState as MembershipState, Nodes, Supports, View};
use abide_node_operations::commit;
use abide_node_status::state::{Member, NodeState};
use abide_processor::STATE_MACHINE_VERSION;
use abide_types::{Feature, NodeIncarnation};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::error::{FatalSender, NodeError};

/// Pause after a failed attempt to write the entry.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Metadata servers ask each other about their clusters this often.
const CONFLICTS_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the entry whenever the metadata changes.
pub(crate) async fn run(state: Arc<NodeState>, fatal: FatalSender, stop: CancellationToken) {
    let Some(member) = state.member.get() else {
        return;
    };
    let mut views = member.metadata.watch();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        if let Some(error) = check_membership(&view, member.incarnation()) {
            fatal.send(error);
            return stop.cancelled().await;
        }
        use_features(&view, member);
        let failed = is_outdated(&view, member) && !update_entry(member).await;
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(RETRY_AFTER), if failed => {}
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// Keeps `is_outnumbered` up to date: whether this node has created a second cluster beside a larger one.
pub(crate) async fn watch_other_clusters(
    server: MetadataServer,
    is_outnumbered: Arc<AtomicBool>,
    stop: CancellationToken,
) {
    loop {
        is_outnumbered.store(server.conflicts().is_outnumbered, Ordering::Relaxed);
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(CONFLICTS_INTERVAL) => {}
        }
    }
}

/// Why this process cannot be a member of the cluster.
fn check_membership(view: &View, own: NodeIncarnation) -> Option<NodeError> {
    let node = own.node;
    let entry = view.nodes.nodes.get(&node)?;
    if entry.state == MembershipState::Removed {
        return Some(NodeError::Removed { node });
    }
    // The registration of a process that was killed can be committed after that of its successor.
    if own.generation < entry.generation {
        return Some(NodeError::LaterStart { node, address: entry.address.clone() });
    }
    let cluster = view.cluster.as_ref()?;
    let required = cluster.state_machine_in_force();
    if STATE_MACHINE_VERSION < required {
        return Some(NodeError::TooOld {
            required: format!("state machine version {required} (this one supports {STATE_MACHINE_VERSION})"),
        });
    }
    let unknown = cluster.features.iter().find(|feature| Feature::names().all(|name| name != *feature))?;
    Some(NodeError::TooOld { required: format!("the feature '{unknown}'") })
}

/// Starts to write the formats that the cluster has enabled.
fn use_features(view: &View, member: &Member) {
    if let Some(server) = &member.log_server
        && view.has(Feature::SaltedWal)
    {
        server.salt_wal();
        if view.has(Feature::SealedWalFiles) {
            server.seal_wal();
        }
    }
    if let Some(stores) = member.stores.as_ref().and_then(Weak::upgrade)
        && view.has(Feature::BlobFiles)
    {
        stores.allow_blobs();
    }
}

/// Whether the entry lacks the features of this version. Nodes of earlier versions drop the list whenever they write
/// the document.
fn is_outdated(view: &View, member: &Member) -> bool {
    let entry = view.nodes.nodes.get(&member.joined.node);
    entry.is_some_and(|entry| entry.generation == member.joined.generation && entry.supports != supports())
}

fn supports() -> Supports {
    Supports {
        program: env!("CARGO_PKG_VERSION").to_owned(),
        state_machine: STATE_MACHINE_VERSION,
        features: Feature::names().map(str::to_owned).collect(),
    }
}

/// Returns whether the entry is up to date.
async fn update_entry(member: &Member) -> bool {
    let incarnation = member.incarnation();
    let written = commit::change(&member.metadata, |nodes: &mut Nodes| {
        let Some(entry) = nodes.nodes.get_mut(&incarnation.node) else {
            return Ok(false);
        };
        let is_current = entry.generation == incarnation.generation;
        let changes = is_current && entry.supports != supports();
        if changes {
            entry.supports = supports();
        }
        Ok(changes)
    })
    .await;
    written.inspect_err(|error| tracing::debug!(%error, "cannot update this node's entry, retrying")).is_ok()
}

#[cfg(test)]
mod tests {
    use abide_metadata::NodeEntry;
    use abide_types::{Generation, NodeId};

    use super::*;

    #[test]
    fn a_node_stops_when_a_later_start_is_registered() {
        let entry = NodeEntry {
            name: "node1".to_owned(),
            generation: Generation(2),
            address: String::new(),
            ingress_address: None,
            admin_address: None,
            roles: Vec::new(),
            location: String::new(),
            state: MembershipState::default(),
            directory: 0,
            never_votes: false,
            supports: supports(),
        };
        let (node, mut view) = (NodeId(1), View::default());
        Arc::make_mut(&mut view.nodes).nodes.insert(node, entry);
        let check = |generation| check_membership(&view, NodeIncarnation { node, generation });
        assert!(matches!(check(Generation(1)), Some(NodeError::LaterStart { .. })));
        assert!(check(Generation(2)).is_none());
        assert!(check(Generation(3)).is_none(), "the view can be older than the registration");
    }
}
