//! Delays the stop of a pod while the cluster needs it. Start at [`wait_until_dispensable`].

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use abide_node_status::state::{Member, NodeState};
use abide_node_status::survival::{Layout, Liveness};
use abide_rpc::proto::operations::ChangeNode;
use abide_rpc::proto::operations::change_node::Change;
use abide_types::{NodeId, error_chain};
use tokio::time::{sleep, timeout};

use super::StatefulSet;
use super::stateful_set::ApiError;
use crate::cluster_snapshot::ClusterSnapshot;
use crate::holdings::Held;
use crate::nodes;

const INTERVAL: Duration = Duration::from_secs(1);
/// The failed requests after which a pod assumes that the set has not shrunk.
const API_ATTEMPTS: u32 = 5;

/// Returns when the other nodes can do without this one, or after `kubernetes.drain-timeout`.
pub async fn wait_until_dispensable(state: &NodeState, member: &Member, set: &StatefulSet) {
    let waiting = async {
        let mut ordinals = first_ordinals(set).await;
        let mut reported = None;
        while let Some(reason) = is_needed(state, member, set, ordinals.as_ref()).await {
            if reported.as_ref() != Some(&reason) {
                tracing::info!(reason, "the cluster still needs this node");
                reported = Some(reason);
            }
            sleep(INTERVAL).await;
            ordinals = set.ordinals().await.ok().or(ordinals);
        }
    };
    if timeout(state.config.kubernetes.drain_timeout, waiting).await.is_err() {
        tracing::error!("stopping although the cluster needs this node; raise `kubernetes.drain-timeout`");
    }
}

async fn first_ordinals(set: &StatefulSet) -> Option<Range<u32>> {
    for _ in 0..API_ATTEMPTS {
        match set.ordinals().await {
            Ok(ordinals) => return Some(ordinals),
            // Also when the whole release is deleted.
            Err(error @ ApiError::Denied(_)) => {
                tracing::warn!(%error, "cannot read the StatefulSet; stopping at once");
                return Some(0..0);
            }
            Err(error) => tracing::warn!(%error, "cannot read the StatefulSet"),
        }
        sleep(INTERVAL).await;
    }
    None
}

/// Why the node should keep running. Starts its drain if the set has no place for it.
async fn is_needed(
    state: &NodeState,
    member: &Member,
    set: &StatefulSet,
    ordinals: Option<&Range<u32>>,
) -> Option<String> {
    if ordinals.is_some_and(Range::is_empty) {
        return None;
    }
    let cluster = ClusterSnapshot::take(state, member).await;
    let own = member.joined.node;
    let ordinal = set.ordinal_of(&state.config.node_name);
    if ordinal.zip(ordinals).is_none_or(|(ordinal, ordinals)| ordinals.contains(&ordinal)) {
        return is_indispensable(&cluster, own).then(|| "another node is down or still copies its data".to_owned());
    }
    let held = Held::of(&cluster, own);
    if held.is_empty() && !cluster.replica_nodes().any(|(node, _)| node == own) {
        return None;
    }
    let marked = std::fs::write(drain_mark(state), []).map_err(|error| error_chain(&error));
    Some(match marked.and(change(&cluster, member, Change::Drain).await) {
        Ok(()) => format!("it is draining and has {held}"),
        Err(error) => format!("it cannot drain: {error}"),
    })
}

/// Whether something stops without `own` that would not stop once the other nodes have returned and caught up.
fn is_indispensable(cluster: &ClusterSnapshot, own: NodeId) -> bool {
    let layout = cluster.layout();
    let without_own = |layout: Layout| layout.with(own, Liveness::Down).survival().outage();
    let stopped = without_own(layout.clone()).beyond(&layout.survival().outage());
    !stopped.beyond(&without_own(layout.healed())).is_empty()
}

/// Ends the drain of a pod for which the set has a place again. A drain by an operator continues.
pub(super) async fn end_own_drain(state: &NodeState, member: &Member) {
    if drain_mark(state).exists() {
        let cluster = ClusterSnapshot::take(state, member).await;
        let ended = change(&cluster, member, Change::Activate).await;
        let unmark = |()| std::fs::remove_file(drain_mark(state)).map_err(|error| error_chain(&error));
        if let Err(error) = ended.and_then(unmark) {
            tracing::warn!(error, "cannot end the drain of this node");
        }
    }
}

/// Exists if this node has started its own drain.
fn drain_mark(state: &NodeState) -> PathBuf {
    state.config.node_dir().join("draining")
}

async fn change(cluster: &ClusterSnapshot, member: &Member, change: Change) -> Result<(), String> {
    let request = ChangeNode {
        node: member.joined.node.to_string(),
        change: change.into(),
        // Fewer nodes than the write quorum are what the user has asked for.
        force: true,
        ..ChangeNode::default()
    };
    let changed = nodes::change(cluster, &member.metadata, &request).await;
    changed.map(drop).map_err(|error| error_chain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{cluster, kill, place, set_progress, set_replication};

    #[test]
    fn a_pod_waits_for_a_node_that_is_down_or_incomplete() {
        let mut cluster = cluster(3);
        place(&mut cluster, &[1, 2, 3], &[(1, &[1]), (2, &[1, 2, 3])]);
        assert!(!is_indispensable(&cluster, NodeId(1)));
        set_progress(&mut cluster, 2, 12, 12);
        set_progress(&mut cluster, 3, 12, 12);
        assert!(is_indispensable(&cluster, NodeId(1)));
        assert!(!is_indispensable(&cluster, NodeId(2)));
        kill(&mut cluster, 3);
        assert!(is_indispensable(&cluster, NodeId(2)));
    }

    #[test]
    fn a_pod_does_not_wait_if_waiting_cannot_help() {
        let mut cluster = cluster(3);
        set_replication(&mut cluster, 1, 1);
        place(&mut cluster, &[1], &[(1, &[1])]);
        assert!(!is_indispensable(&cluster, NodeId(1)));
    }
}
