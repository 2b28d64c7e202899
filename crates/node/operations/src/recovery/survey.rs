//! Asks the nodes and the repository what they have. It changes nothing. Start at [`Survey::facts`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_log::{LogChain, PublishedChain};
use abide_metadata::{PartitionEntry, View, keys};
use abide_node_status::peer_calls::describe_members;
use abide_node_status::state::{Member, NodeState, Phase};
use abide_processor::SnapshotRepository;
use abide_rpc::proto::recovery::{PlanOptions, SnapshotCopies};
use abide_types::{NodeId, PartitionId, error_chain};
use futures::future::{join_all, try_join_all};
use tonic::Status;

use super::facts::{Facts, PartitionFacts, is_name_taken};
use super::{metadata, plan, snapshots};

/// The time that a node has for one request.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// A node that examines its cluster.
pub(crate) struct Survey<'a> {
    pub(crate) state: &'a NodeState,
    pub(crate) member: &'a Member,
    pub(crate) repository: &'a SnapshotRepository,
    pub(crate) options: PlanOptions,
}

impl Survey<'_> {
    pub(super) async fn facts(&self) -> Result<Facts, Status> {
        let mut view = self.member.metadata.view();
        let mut statuses = describe_members(self.member, false).await;
        // Reports that are newer than the metadata would look like a loss, such as a trim beyond the open segment.
        let newest = statuses.values().flatten().map(|status| status.metadata_version).max().unwrap_or(0);
        if newest > view.version {
            crate::commit::wait_for_view(&self.member.metadata, newest).await;
            view = self.member.metadata.view();
            statuses = describe_members(self.member, false).await;
        }
        let cluster = view.cluster.as_ref().ok_or_else(|| Status::unavailable("the node is starting"))?;
        let mut facts =
            Facts { nodes: view.nodes.clone(), replication: cluster.replication, statuses, ..Facts::default() };
        facts.starting = starting(self.state, &facts).await;

        let mut affected = Vec::new();
        for (id, entry) in view.partition_table.partitions.iter().filter(|(_, entry)| !entry.replicas.is_empty()) {
            let mut partition = stored(&view, *id, entry)?;
            if !plan::is_intact(&facts, &partition) {
                affected.push(*id);
                if !cluster.former_fingerprints.is_empty() {
                    self.find_lost_chain(&facts, &mut partition).await?;
                }
            }
            facts.partitions.push(partition);
        }

        let mut found = vec![SnapshotCopies::default(); affected.len()];
        if !self.options.without_snapshots {
            found = snapshots::survey(self.state, self.repository, &view, &facts, &affected).await;
        }
        let partitions = facts.partitions.iter_mut().filter(|partition| affected.contains(&partition.id));
        let mut origins = Vec::new();
        for (partition, snapshots) in partitions.zip(found) {
            partition.snapshots = snapshots;
            origins.push(snapshots::add_origin(self.repository, &view, partition));
        }
        join_all(origins).await;
        Ok(facts)
    }

    /// Replaces the chain with a later one, if a log server has any. The metadata may be from before a move.
    async fn find_lost_chain(&self, facts: &Facts, partition: &mut PartitionFacts) -> Result<(), Status> {
        let id = partition.id;
        let servers = facts.running().map(|(node, _)| node).filter(|node| facts.log(*node, id).is_some());
        let asked: Vec<_> = servers.map(|node| self.member.log.tail(node, id, ANSWER_WITHIN)).collect();
        let replies = try_join_all(asked).await.map_err(|error| Status::unavailable(error_chain(&error)))?;
        let copies = replies.into_iter().filter_map(|reply| reply.chain);
        let newest = copies.reduce(|best: PublishedChain, copy| if copy.is_newer_than(&best) { copy } else { best });
        // A chain of the current epoch or a later one was published during this survey.
        let lost = newest.filter(|copy| {
            copy.chain.epoch() < partition.entry.epoch && copy.is_lost(partition.version, &partition.chain)
        });
        if let Some(lost) = lost {
            partition.chain = lost.chain;
            partition.is_chain_lost = true;
        }
        Ok(())
    }
}

/// The members whose processes run without having reported their disks. After a recovery of the metadata, each node
/// passes through this state, and must not be taken for a lost one.
pub(super) async fn starting(state: &NodeState, facts: &Facts) -> BTreeSet<NodeId> {
    let checks = facts.nodes.members().map(|(node, member)| async move {
        if let Some(status) = facts.status(node) {
            return (status.state == Phase::Starting.name()).then_some(node);
        }
        let has_successor = facts.running().any(|(_, other)| other.address == member.address);
        let process = metadata::ask(state, &member.address).await;
        // A node that is connected has joined, and was only too busy to report.
        let is_connected = state.member.get().is_some_and(|own| own.fabric.connection(node).is_some());
        let is_refused = process.node == 0 && is_name_taken(member) && !is_connected;
        (process.unreachable.is_empty() && !has_successor && !is_refused).then_some(node)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// What the metadata has of a partition.
fn stored(view: &View, id: PartitionId, entry: &PartitionEntry) -> Result<PartitionFacts, Status> {
    let document = view.raw(&keys::log(id));
    let chain = document.map(|document| LogChain::from_json(&document.value)).transpose();
    let chain = chain.map_err(|error| Status::data_loss(format!("partition {id}: {}", error_chain(&error))))?;
    Ok(PartitionFacts {
        id,
        entry: entry.clone(),
        version: document.map_or(0, |document| document.version),
        chain: chain.unwrap_or_default(),
        is_chain_lost: false,
        snapshots: SnapshotCopies::default(),
    })
}
