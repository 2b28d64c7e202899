//! Records leader changes and failed nodes in the history of the cluster.
//!
//! Compares this node's view before and after each change, so that the times are those at which this node knew.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_controller::Health;
use abide_metadata::PartitionTable;
use abide_node_status::history::ClusterHistory;
use abide_node_status::state::NodeState;
use abide_types::NodeId;
use tokio_util::sync::CancellationToken;

/// Records until the node stops.
pub(crate) async fn record(state: Arc<NodeState>, stop: CancellationToken) {
    let Some(member) = state.member.get() else {
        return;
    };
    let mut views = member.metadata.watch();
    let mut health = member.controller.health();
    let mut known_table = Arc::clone(&views.borrow_and_update().partition_table);
    let mut known_health = Arc::clone(&health.borrow_and_update());
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            changed = views.changed() => if changed.is_err() { return },
            changed = health.changed() => if changed.is_err() { return },
        }
        let table = Arc::clone(&views.borrow_and_update().partition_table);
        if table.version != known_table.version {
            record_leaders(&state.history, &known_table, &table);
            known_table = table;
        }
        let health = Arc::clone(&health.borrow_and_update());
        record_nodes(&state.history, &known_health, &health);
        known_health = health;
    }
}

fn record_leaders(history: &ClusterHistory, before: &PartitionTable, after: &PartitionTable) {
    for (partition, entry) in &after.partitions {
        let former = before.partitions.get(partition);
        let former = former.and_then(|entry| entry.leader);
        if let Some(leader) = entry.leader
            && former != Some(leader)
        {
            history.leader_changed(*partition, former.map(|former| former.node), leader.node);
        }
    }
}

fn record_nodes(history: &ClusterHistory, before: &BTreeMap<NodeId, Health>, after: &BTreeMap<NodeId, Health>) {
    for (node, health) in after {
        let had_failed = before.get(node).is_some_and(|health| health.is_dead());
        if health.is_dead() != had_failed {
            history.node_changed(*node, health.is_dead());
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_metadata::PartitionEntry;
    use abide_types::{Generation, NodeIncarnation, PartitionId};

    use super::*;

    fn table(leaders: &[(u32, u32)]) -> PartitionTable {
        let entry = |(partition, (node, generation)): (u16, &(u32, u32))| {
            let leader = NodeIncarnation { node: NodeId(*node), generation: Generation(*generation) };
            let entry = PartitionEntry { leader: Some(leader), ..PartitionEntry::default() };
            (PartitionId(partition), entry)
        };
        PartitionTable { partitions: (0..).zip(leaders).map(entry).collect(), ..PartitionTable::default() }
    }

    #[test]
    fn only_changed_leaders_and_failures_are_recorded() {
        let history = ClusterHistory::default();
        let before = table(&[(1, 1), (1, 1), (2, 1)]);
        record_leaders(&history, &before, &table(&[(1, 1), (3, 1), (2, 2)]));
        let health = |health| BTreeMap::from([(NodeId(1), Health::Alive), (NodeId(2), health)]);
        record_nodes(&history, &health(Health::Suspect), &health(Health::Dead));
        record_nodes(&history, &health(Health::Dead), &health(Health::Lost));
        record_nodes(&history, &health(Health::Lost), &health(Health::Alive));
        let messages = history.after(0).into_iter().map(|event| event.message);
        let expected = [
            "N3 leads partition 1 instead of N1",
            "N2 leads partition 2 again after a restart",
            "N2 has failed",
            "N2 is reachable again",
        ];
        assert!(messages.eq(expected));
    }
}
