//! Asks the nodes and the repository what they have. It changes nothing. Start at [`Survey::facts`].

use std::time::Duration;

use abide_log::{LogChain, PublishedChain};
use abide_metadata::{PartitionEntry, View, keys};
use abide_node_status::peer_calls::describe_members;
use abide_node_status::state::{Member, NodeState};
use abide_processor::SnapshotRepository;
use abide_rpc::proto::recovery::{MetadataSurvey, PlanOptions, SnapshotCopies};
use abide_types::{PartitionId, error_chain};
use futures::future::{join_all, try_join_all};
use tonic::Status;

use super::facts::{Facts, PartitionFacts};
use super::{metadata, plan, processes, snapshots};

/// The time that a node has for one request.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// A node that examines its cluster.
pub(crate) struct Survey<'a> {
    pub(crate) state: &'a NodeState,
    pub(crate) member: &'a Member,
    pub(crate) repository: &'a SnapshotRepository,
    pub(crate) options: PlanOptions,
    /// The metadata servers. Steps that follow the recovery of the metadata do without them.
    pub(crate) servers: Option<&'a MetadataSurvey>,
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
        let without_majority = self.servers.filter(|servers| !servers.quorum);
        let mut facts = Facts {
            nodes: view.nodes.clone(),
            replication: cluster.replication,
            statuses,
            recovers_metadata: without_majority.is_some(),
            revokes_votes: without_majority.is_some_and(metadata::has_old_copies),
            ..Facts::default()
        };
        facts.processes = processes::find(self.state, &facts, self.servers.unwrap_or(&MetadataSurvey::default())).await;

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
