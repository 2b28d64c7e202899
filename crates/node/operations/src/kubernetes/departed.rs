//! Removes the nodes of pods that the StatefulSet no longer has.

use std::sync::Arc;
use std::time::Duration;

use abide_node_status::state::{Member, NodeState, Phase};
use abide_rpc::proto::operations::ChangeNode;
use abide_rpc::proto::operations::change_node::Change;
use abide_types::error_chain;
use futures::FutureExt as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::pods::Pods;
use super::{StatefulSet, stopping};
use crate::cluster_snapshot::ClusterSnapshot;
use crate::{commit, nodes};

const INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the members equal to the pods until `stop`. Asks Kubernetes only while a node is dead.
pub async fn follow(state: Arc<NodeState>, set: StatefulSet, stop: CancellationToken) {
    let Some(member) = state.member.get() else {
        return;
    };
    let following = async {
        if let Err(error) = set.ordinals().await {
            tracing::warn!(%error, "cannot read the StatefulSet; scaling down is not safe without it");
        }
        let mut is_entered = false;
        loop {
            if !is_entered {
                let entered = Pods::enter(&member.metadata, member.joined.node, &set).await;
                is_entered =
                    entered.inspect_err(|error| tracing::debug!(error, "cannot record the StatefulSet yet")).is_ok();
            }
            if state.phase() != Phase::Stopping {
                stopping::end_own_drain(&state, member).await;
            }
            if state.server.get().is_some_and(|server| server.is_leader()) {
                remove_one(&state, member, &set).await;
            }
            sleep(INTERVAL).await;
        }
    };
    stop.run_until_cancelled(following.boxed()).await;
}

/// One at a time, because each removal changes what is safe for the next.
async fn remove_one(state: &NodeState, member: &Member, set: &StatefulSet) {
    let has_dead = member.controller.health().borrow().values().any(|health| health.is_dead());
    if !has_dead {
        return;
    }
    let Some(ordinals) = set.ordinals().await.ok().filter(|ordinals| !ordinals.is_empty()) else {
        return;
    };
    let Ok(pods) = commit::load::<Pods>(&member.metadata).await else {
        return;
    };
    let cluster = ClusterSnapshot::take(state, member).await;
    for (node, entry) in cluster.nodes.members() {
        let ordinal = set.ordinal_of(&entry.name).filter(|_| pods.is_in(node, set) == Some(true));
        if cluster.is_alive(node) || ordinal.is_none_or(|ordinal| ordinals.contains(&ordinal)) {
            continue;
        }
        let request = ChangeNode {
            node: node.to_string(),
            change: Change::Remove.into(),
            // It may have stopped without a drain. The removal still checks that others have all records.
            force: true,
            ..ChangeNode::default()
        };
        match nodes::change(&cluster, &member.metadata, &request).await {
            Ok(_) => {
                return tracing::info!(%node, entry.name, "removed the node of a pod that is gone");
            }
            Err(error) => {
                tracing::debug!(%node, error = error_chain(&error), "cannot remove the node yet")
            }
        }
    }
}
