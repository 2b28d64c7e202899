//! Finds other nodes for a partition whose replicas are lost or empty. The controller uses neither kind by itself,
//! because it has no evidence that the missing disks are gone, or that an old store belongs to this history.

use abide_log::LogChain;
use abide_metadata::{NodeEntry, NodeState, PartitionEntry, View};
use abide_rpc::proto::recovery::PartitionStore;
use abide_types::{NodeId, PartitionId, Role};

use super::{NodeStatuses, is_complete, log_of};

/// The replicas that continue a recovered log.
pub(super) struct Succession {
    /// The present replicas that run.
    pub(super) running: Vec<NodeId>,
    /// As many other nodes as the write quorum still needs, as far as there are any.
    pub(super) successors: Vec<NodeId>,
    pub(super) write_quorum: usize,
}

impl Succession {
    pub(super) fn of(view: &View, partition: PartitionId, statuses: &NodeStatuses) -> Option<Self> {
        let entry = view.partition_table.partitions.get(&partition)?;
        let replication = view.cluster.as_ref()?.replication;
        // An operator may have lowered the replication, which the controller cannot apply without a takeover.
        let (_, configured) = replication.effective(entry.replicas.len());
        let write_quorum = entry.quorum(replication).min(configured.into());
        let mut running = Vec::new();
        let mut successors = Vec::new();
        let can_succeed =
            |member: &NodeEntry| member.state == NodeState::Active && member.roles.contains(&Role::Worker);
        for (node, member) in view.nodes.with_role(Role::LogServer) {
            match statuses.get(&node) {
                Some(Ok(_)) if entry.replicas.contains(&node) => running.push(node),
                Some(Ok(_)) if can_succeed(member) => successors.push(node),
                _ => {}
            }
        }
        successors.sort_by_key(|node| !entry.holds(*node));
        successors.truncate(write_quorum.saturating_sub(running.len()));
        Some(Self { running, successors, write_quorum })
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.running.len() + self.successors.len() >= self.write_quorum
    }

    /// Leaves `entry` with the nodes that run, unless its replicas can commit as they are.
    pub(super) fn apply(&self, entry: &mut PartitionEntry) {
        if self.running.len() >= self.write_quorum.max(entry.write_quorum.into()) {
            return;
        }
        entry.replicas = [&self.running[..], &self.successors].concat();
        entry.replicas.sort_unstable();
        entry.next.clear();
        entry.write_quorum = u8::try_from(self.write_quorum).unwrap_or(u8::MAX);
    }
}

/// The furthest former store that the log continues. `None` if the replicas have a store among `stores`, or can copy a
/// proven one.
pub(super) fn offered_store(
    partition: PartitionId,
    chain: &LogChain,
    stores: &[PartitionStore],
    statuses: &NodeStatuses,
) -> Option<PartitionStore> {
    let logs = statuses.values().flatten().filter_map(|status| log_of(status, partition));
    let first = logs.clone().map(|log| log.trimmed).fold(chain.first_lsn().0, u64::max);
    if stores.iter().any(|store| is_complete(store) && store.applied + 1 >= first) {
        return None;
    }
    let open = logs.flat_map(|log| &log.segments).filter(|segment| segment.epoch == chain.epoch().0);
    let tail = open.map(|segment| segment.tail).fold(chain.last()?.base().0, u64::max);
    let former = statuses.values().flatten().filter_map(|status| {
        let store = status.former_stores.iter().find(|store| store.partition == u32::from(partition.0))?;
        (first..=tail).contains(&(store.applied + 1)).then_some((status.node, store))
    });
    let (node, best) = former.max_by_key(|(_, store)| (store.is_proven, store.applied))?;
    (!best.is_proven).then(|| PartitionStore { node, applied: best.applied, state: "former".to_owned() })
}
