//! Maintains this node's own entry in the nodes document.
//!
//! The entry lists the features that this version supports. The node stops when the entry is removed or belongs to
//! a later start, or when the cluster requires a feature that it lacks. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_metadata::{Formats, NodeState as MembershipState, Nodes, Supports, View};
use abide_node_operations::commit;
use abide_node_status::state::{Member, NodeState};
use abide_types::{NodeId, NodeIncarnation};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Pause after a failed attempt to write the entry.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Why a process cannot stay in its cluster.
#[derive(Debug)]
pub enum Exclusion {
    /// An operator has removed the node.
    Removed(NodeId),
    /// Another process has registered as this node.
    LaterStart {
        /// This node.
        node: NodeId,
        /// The node port of the later start.
        address: String,
    },
    /// The cluster uses this format, which the program does not support.
    TooOld(String),
    /// The metadata was recovered without this node, as the text describes.
    Recovered(String),
}

/// Checks the entry whenever the metadata changes.
pub(crate) async fn run(
    state: Arc<NodeState>,
    supports: Supports,
    on_exclusion: Arc<dyn Fn(Exclusion) + Send + Sync>,
    stop: CancellationToken,
) {
    let Some(member) = state.member.get() else {
        return;
    };
    let mut views = member.metadata.watch();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        if let Some(exclusion) = check_membership(&view, member.incarnation(), &supports) {
            on_exclusion(exclusion);
            return stop.cancelled().await;
        }
        let failed = is_outdated(&view, member, &supports) && !update_entry(member, &supports).await;
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(RETRY_AFTER), if failed => {}
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// Ends the process when its cluster was recovered without it, so that the next start joins the recovered cluster.
pub(crate) async fn watch_recovery(
    mut superseded: watch::Receiver<Option<String>>,
    on_exclusion: Arc<dyn Fn(Exclusion) + Send + Sync>,
) {
    let found = superseded.wait_for(Option::is_some).await;
    if let Ok(Some(reason)) = found.as_deref() {
        on_exclusion(Exclusion::Recovered(reason.clone()));
    }
}

/// Why this process cannot be a member of the cluster.
pub fn check_membership(view: &View, own: NodeIncarnation, supports: &Supports) -> Option<Exclusion> {
    let node = own.node;
    let entry = view.nodes.nodes.get(&node)?;
    if entry.state == MembershipState::Removed {
        return Some(Exclusion::Removed(node));
    }
    // The registration of a process that was killed can be committed after that of its successor.
    if own.generation < entry.generation {
        return Some(Exclusion::LaterStart { node, address: entry.address.clone() });
    }
    let cluster = view.cluster.as_ref()?;
    let required = cluster.state_machine_in_force();
    let supported = supports.state_machine;
    if supported < required {
        return Some(Exclusion::TooOld(format!("state machine version {required} (this one supports {supported})")));
    }
    let unknown = cluster.features.difference(&supports.features).next()?;
    Some(Exclusion::TooOld(format!("the feature '{unknown}'")))
}

/// Whether the entry lacks the features of this version, as it does after each join.
fn is_outdated(view: &View, member: &Member, supports: &Supports) -> bool {
    let entry = view.nodes.nodes.get(&member.joined.node);
    entry.is_some_and(|entry| entry.generation == member.joined.generation && entry.supports != *supports)
}

/// The formats that this program supports.
pub fn supports() -> Supports {
    let Formats { state_machine, features } = Formats::latest();
    Supports { program: env!("CARGO_PKG_VERSION").to_owned(), state_machine, features }
}

/// Returns whether the entry is up to date.
async fn update_entry(member: &Member, supports: &Supports) -> bool {
    let incarnation = member.incarnation();
    let written = commit::change(&member.metadata, |nodes: &mut Nodes| {
        let Some(entry) = nodes.nodes.get_mut(&incarnation.node) else {
            return Ok(false);
        };
        let is_current = entry.generation == incarnation.generation;
        let changes = is_current && entry.supports != *supports;
        if changes {
            entry.supports = supports.clone();
        }
        Ok(changes)
    })
    .await;
    written.inspect_err(|error| tracing::debug!(%error, "cannot update this node's entry, retrying")).is_ok()
}

#[cfg(test)]
mod tests {
    use abide_metadata::NodeEntry;
    use abide_types::Generation;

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
            is_replaced: false,
            supports: supports(),
        };
        let node = NodeId(1);
        let mut view = View::default();
        Arc::make_mut(&mut view.nodes).nodes.insert(node, entry);
        let check = |generation| check_membership(&view, NodeIncarnation { node, generation }, &supports());
        assert!(matches!(check(Generation(1)), Some(Exclusion::LaterStart { .. })));
        assert!(check(Generation(2)).is_none());
        assert!(check(Generation(3)).is_none(), "the view can be older than the registration");
    }
}
