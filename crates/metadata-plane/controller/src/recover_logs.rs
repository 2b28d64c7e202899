//! Lets an operator recover a log that has permanently lost too many voters for a takeover.
//!
//! [`survey`] shows what the reachable log servers and partition stores still have. After the operator has confirmed
//! the result, [`order`] lets the next leader continue from there. Records that only unreachable servers have are lost.
//!
//! Two positions decide what is kept. The *tail* is the first record that no reachable log server has, and the *floor*
//! is the first that no reachable store has applied. The log continues at the higher one, unless there is a [`gap`].
//! For example, if the last log server has the records up to 90 and a store has applied those up to 99, it continues at
//! 100.

use std::collections::BTreeMap;

use abide_log::{LogChain, Member as LogMember, RecoveryOrder, Segment, fence_quorum};
use abide_metadata::{CommitError, Metadata, NodeEntry, NodeState, PartitionEntry, PartitionTable, Txn, View, keys};
use abide_rpc::proto::cluster::{LogStatus, NodeStatus, ReplicaStatus};
use abide_rpc::proto::recovery::log_voter::State;
use abide_rpc::proto::recovery::{LogSurvey, LogVoter, PartitionStore, RecoverLog};
use abide_rpc::{CallError, ReplicaState};
use abide_types::{Epoch, Lsn, NodeId, NodeIncarnation, PartitionId, Role};

/// The status of each member of the cluster, or why it is unknown.
pub type NodeStatuses = BTreeMap<NodeId, Result<NodeStatus, CallError>>;

const NO_SUCCESSOR: &str = "no reachable replica can become the leader";
const NO_DATA: &str = "no reachable replica can become the leader, because none has the data; unless one is still \
                       copying it, start a node that has it, or restore a backup";

/// Why a recovery was rejected.
#[derive(Debug, thiserror::Error)]
pub enum RecoverLogError {
    /// There is nothing to recover.
    #[error("partition {0} does not exist or never had a leader")]
    Unknown(u32),
    /// A leader can take over without losing anything.
    #[error("log {0} has a quorum and needs no recovery")]
    NotStuck(u32),
    /// The log has changed since the survey that the operator confirmed, so the recovery could lose other records than
    /// expected.
    #[error(
        "log {partition} has changed: it is at version {version} now and would keep records below {kept}; check it \
         again"
    )]
    Changed {
        /// The partition of the log.
        partition: u32,
        /// The current version of its chain.
        version: u64,
        /// Records below this position would be kept.
        kept: u64,
    },
    /// No replica could continue.
    #[error("log {partition}: {obstacle}")]
    Obstacle {
        /// The partition of the log.
        partition: u32,
        /// What must change first.
        obstacle: String,
    },
    /// The order cannot be written to the metadata.
    #[error("cannot store the recovery order")]
    Commit(#[source] CommitError),
}

/// Describes what remains of the log of `partition`, whether it needs a recovery, and which records a recovery would
/// keep. Returns `None` if the partition never had a leader, or if its chain cannot be parsed.
pub fn survey(view: &View, partition: PartitionId, statuses: &NodeStatuses) -> Option<LogSurvey> {
    let stored = view.raw(&keys::log(partition))?;
    let chain = LogChain::from_json(&stored.value).ok()?;
    let last = chain.last()?;
    let voters: Vec<LogVoter> =
        last.members().iter().filter_map(|member| voter(partition, last, member, statuses)).collect();
    let stores = stores(view, partition, statuses);
    let needed = fence_quorum(voters.len(), last.write_quorum());
    let present = || voters.iter().filter(|found| found.state() == State::Present);
    let stuck = present().count() < needed;
    let tail = present().map(|found| found.tail).max().unwrap_or(last.base().0);
    let floor = floor(&stores);
    let committed = voters.iter().map(|found| found.committed).max();
    let gap = gap(partition, &chain, floor, statuses).filter(|_| stuck);
    // Until a store has reached the gap, a recovery would lose records that a log server still has.
    let catches_up = gap
        .filter(|gap| floor < *gap)
        .map(|gap| format!("a replica still applies the records below {gap}; repeat the command"));
    // Empty stores could never reach the kept records, and the recovery would discard those of nodes that return.
    let is_empty = floor == Lsn::FIRST.0 && present().count() == 0;
    let lacks_records = chain.first_lsn() > Lsn::FIRST || first_missing(partition, &chain, floor, statuses).is_some();
    let lacks_data = (is_empty && lacks_records).then(|| NO_DATA.to_owned());
    let succession = Succession::of(view, partition, statuses)?;
    Some(LogSurvey {
        partition: partition.0.into(),
        version: stored.version,
        epoch: last.epoch().0,
        base: last.base().0,
        needed: u32::try_from(needed).unwrap_or(u32::MAX),
        stuck,
        kept: gap.unwrap_or(tail.max(floor)),
        known: tail.max(floor).max(committed.unwrap_or(0)),
        restarts_from_store: tail < floor,
        ordered: chain.order().is_some(),
        obstacle: obstacle(&succession, &stores).or(lacks_data).or(catches_up).unwrap_or_default(),
        successors: succession.successors.iter().filter(|_| stuck).map(|node| node.0).collect(),
        offered_store: offered_store(partition, &chain, &stores, statuses).filter(|_| !succession.running.is_empty()),
        voters,
        stores,
    })
}

/// Describes the copy that a member of the last segment has, or why it has none.
fn voter(partition: PartitionId, last: &Segment, member: &LogMember, statuses: &NodeStatuses) -> Option<LogVoter> {
    // A member without a storage id never answered the leader, so it stores nothing.
    let storage = member.storage?;
    let mut voter = LogVoter { node: member.node.0, storage: storage.0, ..LogVoter::default() };
    let status = match statuses.get(&member.node) {
        Some(Ok(status)) => status,
        Some(Err(error)) => {
            voter.unreachable = error.to_string();
            return Some(voter);
        }
        None => {
            voter.unreachable = "it was removed from the cluster".to_owned();
            return Some(voter);
        }
    };
    let Some(log) = log_of(status, partition) else {
        voter.unreachable = "it does not run a log server".to_owned();
        return Some(voter);
    };
    if log.storage != storage.0 {
        voter.set_state(State::OtherDisk);
        return Some(voter);
    }
    voter.set_state(State::Present);
    let held = log.segments.iter().find(|held| held.epoch == last.epoch().0);
    voter.tail = tail_in(log, last);
    voter.committed = held.map_or(0, |held| held.committed).max(log.trimmed);
    Some(voter)
}

/// Returns the first record of a closed segment that the most advanced store still needs, but that no reachable log
/// server has. `floor` is the first record that this store has not applied.
///
/// Such a gap exists if the remaining replica has missed a change of the leader. A recovery keeps only the records
/// below it.
fn gap(partition: PartitionId, chain: &LogChain, floor: u64, statuses: &NodeStatuses) -> Option<u64> {
    // Such a store is empty, or is about to be restored from a snapshot. Its position therefore does not show which
    // records are needed, and must not cause any to be discarded.
    if floor <= Lsn::FIRST.0 || floor < chain.first_lsn().0 {
        return None;
    }
    first_missing(partition, chain, floor, statuses)
}

/// The first record of a closed segment, from `floor` on, that no reachable log server has.
fn first_missing(partition: PartitionId, chain: &LogChain, floor: u64, statuses: &NodeStatuses) -> Option<u64> {
    chain.segments().iter().find_map(|segment| {
        let logs = segment.nodes().filter_map(|node| log_of(statuses.get(&node)?.as_ref().ok()?, partition));
        let tails = logs.map(|log| tail_in(log, segment));
        let missing = tails.fold(floor.max(segment.base().0), u64::max);
        (missing < segment.end()?.0).then_some(missing)
    })
}

/// The first record of a segment that a log server has not received.
fn tail_in(log: &LogStatus, segment: &Segment) -> u64 {
    let held = log.segments.iter().find(|held| held.epoch == segment.epoch().0);
    held.map_or(0, |held| held.tail).max(log.trimmed).max(segment.base().0)
}

fn log_of(status: &NodeStatus, partition: PartitionId) -> Option<&LogStatus> {
    let of = |log: &&LogStatus| log.partition == u32::from(partition.0);
    status.logs.iter().find(of)
}

/// The partition stores of the reachable replicas.
fn stores(view: &View, partition: PartitionId, statuses: &NodeStatuses) -> Vec<PartitionStore> {
    let replicas = view.partition_table.partitions.get(&partition);
    let nodes = replicas.map_or(&[][..], |entry| &entry.replicas);
    let of = |replica: &&ReplicaStatus| replica.partition == u32::from(partition.0);
    nodes
        .iter()
        .filter_map(|node| {
            let status = statuses.get(node)?.as_ref().ok()?;
            let replica = status.replicas.iter().find(of)?;
            Some(PartitionStore { node: node.0, applied: replica.applied, state: replica.state.clone() })
        })
        .collect()
}

/// Whether a store can serve as the basis of a recovery. The store of a replica that is rebuilding or has stopped
/// cannot.
fn is_complete(store: &PartitionStore) -> bool {
    ReplicaState::named(&store.state).has_usable_store()
}

/// Returns the first record that no reachable, complete store has applied, or 0 if there is no such store.
fn floor(stores: &[PartitionStore]) -> u64 {
    let complete = stores.iter().filter(|store| is_complete(store));
    complete.map(|store| store.applied + 1).max().unwrap_or(0)
}

/// Returns why a recovery would fail, or `None` if nothing prevents it. The new leader needs a complete store, and must
/// reach a write quorum.
fn obstacle(succession: &Succession, stores: &[PartitionStore]) -> Option<String> {
    if !succession.has_quorum() {
        let wanted = succession.write_quorum;
        let running = succession.running.len() + succession.successors.len();
        return Some(format!(
            "{wanted} of its replicas must run, but only {running} do; start the others again, or start further nodes \
             with empty disks"
        ));
    }
    let lacks_store = !succession.running.is_empty() && stores.iter().all(|store| !is_complete(store));
    lacks_store.then(|| NO_DATA.to_owned())
}

/// Orders the log to continue without its lost voters, and makes the replica that has applied the most records the
/// leader. Returns the new epoch and the leader. If no replica runs, this only places the successors, which can then
/// load a snapshot or a former store.
///
/// # Errors
///
/// Fails if the log has a quorum, or if it differs from what the operator has confirmed. Also fails if too few replicas
/// run, or if the order cannot be committed.
pub async fn order(
    metadata: &Metadata,
    request: &RecoverLog,
    statuses: &NodeStatuses,
    is_alive: impl Fn(NodeId) -> bool,
) -> Result<(Epoch, NodeId), RecoverLogError> {
    let number = request.partition;
    let unknown = || RecoverLogError::Unknown(number);
    let partition = PartitionId(u16::try_from(number).map_err(|_| unknown())?);
    let view = metadata.view();
    let found = survey(&view, partition, statuses).ok_or_else(unknown)?;
    if !found.stuck {
        return Err(RecoverLogError::NotStuck(number));
    }
    if found.version != request.version || found.kept != request.kept {
        return Err(RecoverLogError::Changed { partition: number, version: found.version, kept: found.kept });
    }
    if !found.obstacle.is_empty() {
        return Err(RecoverLogError::Obstacle { partition: number, obstacle: found.obstacle });
    }
    let stored = view.raw(&keys::log(partition)).ok_or_else(unknown)?;
    let chain = LogChain::from_json(&stored.value).map_err(|_| unknown())?;
    let lost = found
        .voters
        .iter()
        .filter(|voter| voter.state() != State::Present)
        .map(|voter| (NodeId(voter.node), abide_log::StorageId(voter.storage)));
    let recovery = RecoveryOrder {
        segment: Epoch(found.epoch),
        lost: lost.collect(),
        floor: Lsn(floor(&found.stores)),
        has_gap: found.kept < found.base,
    };
    let ordered = chain.with_order(recovery).ok_or_else(unknown)?;
    let mut table = PartitionTable::clone(&view.partition_table);
    let entry = table.partitions.get_mut(&partition).ok_or_else(unknown)?;
    let succession = Succession::of(&view, partition, statuses).ok_or_else(unknown)?;
    succession.apply(entry);
    if succession.running.is_empty() {
        return place_successors(metadata, &view, table, partition).await;
    }
    let leader = successor(&view, &found.stores, is_alive)
        .ok_or_else(|| RecoverLogError::Obstacle { partition: number, obstacle: NO_SUCCESSOR.to_owned() })?;
    // The new epoch stops a running takeover, which does not know about the recovery.
    *entry = PartitionEntry { epoch: entry.epoch.next(), leader: Some(leader), ..entry.clone() };
    let epoch = entry.epoch;
    let key = keys::log(partition);
    let txn = Txn::new().expect(&key, found.version).put(&key, ordered.to_json()).replace(&table);
    metadata.commit(txn).await.map_err(RecoverLogError::Commit)?;
    tracing::warn!(
        %partition, %epoch, leader = %leader.node, kept = found.kept, known = found.known,
        "an operator recovers the log from its remaining replicas"
    );
    Ok((epoch, leader.node))
}

/// Commits `table`, in which `partition` has only new replicas. The log stays as it is.
async fn place_successors(
    metadata: &Metadata,
    view: &View,
    mut table: PartitionTable,
    partition: PartitionId,
) -> Result<(Epoch, NodeId), RecoverLogError> {
    let unknown = || RecoverLogError::Unknown(partition.0.into());
    let entry = table.partitions.get_mut(&partition).ok_or_else(unknown)?;
    let leader = *entry.replicas.first().ok_or_else(unknown)?;
    let epoch = entry.epoch.next();
    entry.epoch = epoch;
    entry.leader = view.nodes.get(leader).map(|member| member.incarnation(leader));
    metadata.commit(Txn::new().replace(&table)).await.map_err(RecoverLogError::Commit)?;
    tracing::warn!(%partition, %epoch, "an operator has replaced all replicas");
    Ok((epoch, leader))
}

/// The live replica that has applied the most records, or the lowest node among equal ones.
fn successor(view: &View, stores: &[PartitionStore], is_alive: impl Fn(NodeId) -> bool) -> Option<NodeIncarnation> {
    stores
        .iter()
        .filter(|store| is_complete(store) && is_alive(NodeId(store.node)))
        .max_by_key(|store| (store.applied, std::cmp::Reverse(store.node)))
        .and_then(|store| {
            let node = NodeId(store.node);
            Some(view.nodes.get(node)?.incarnation(node))
        })
}

/// The replicas that continue a recovered log.
struct Succession {
    /// The present replicas that run.
    running: Vec<NodeId>,
    /// As many other nodes as the write quorum still needs, as far as there are any.
    successors: Vec<NodeId>,
    write_quorum: usize,
}

impl Succession {
    fn of(view: &View, partition: PartitionId, statuses: &NodeStatuses) -> Option<Self> {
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

    fn has_quorum(&self) -> bool {
        self.running.len() + self.successors.len() >= self.write_quorum
    }

    /// Leaves `entry` with the nodes that run, unless its replicas can commit as they are.
    fn apply(&self, entry: &mut PartitionEntry) {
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
fn offered_store(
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
