//! Tables about the cluster: `nodes`, `partitions`, `partition_state`, `log_segments`,
//! `log_replicas`, `config`.
//!
//! The status of each node is requested when the query runs. The columns of unreachable nodes are
//! null.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_rpc::ReplicaRole;
use abide_rpc::proto::cluster::{ChainSegment, ClusterStatus, LogReplica, NodeEntry, PartitionEntry, ReplicaStatus};
use abide_types::{PartitionId, partition_range};
use futures::future::BoxFuture;

use crate::column::{Cell, Column, Ty};
use crate::local::{LocalTable, ReadAll};
use crate::provider::Tables;
use crate::source::Sources;

struct Node {
    node: NodeEntry,
    metadata_version: u64,
}

struct Partition {
    entry: PartitionEntry,
    count: u16,
    metadata_version: u64,
}

struct Replica {
    node: u32,
    generation: u32,
    replica: ReplicaStatus,
    /// The version that the partition's leader applies. Followers do not have one.
    rule_book_version: Option<u64>,
}

struct Segment {
    log: u32,
    segment: ChainSegment,
}

struct LogReplicaRow {
    log: u32,
    replica: LogReplica,
}

struct Setting {
    node: String,
    start: String,
    key: String,
    value: String,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    add_logs(tables, sources);

    let nodes = rows(|sources| async move {
        let status = sources.cluster.describe().await?;
        let metadata_version = status.metadata_version;
        let node = |node| Node { node, metadata_version };
        Ok(status.nodes.into_iter().map(node).collect())
    });
    let nodes = LocalTable::new(node_columns(), nodes, sources.clone());
    tables.insert("nodes", Arc::new(nodes));

    let partitions = rows(|sources| async move {
        let status = sources.cluster.describe().await?;
        let count = u16::try_from(status.partitions_count).unwrap_or(u16::MAX);
        let partition = |entry| Partition { entry, count, metadata_version: status.metadata_version };
        Ok(status.partitions.into_iter().map(partition).collect())
    });
    let partitions = LocalTable::new(partition_columns(), partitions, sources.clone());
    tables.insert("partitions", Arc::new(partitions));

    let replicas = rows(|sources| async move { Ok(replicas(sources.cluster.describe().await?)) });
    let replicas = LocalTable::new(replica_columns(), replicas, sources.clone());
    tables.insert("partition_state", Arc::new(replicas));

    let settings = rows(|sources| async move {
        let status = sources.cluster.describe().await?;
        let here = status.nodes.iter().find(|node| node.node == status.node);
        let generation = here.map_or(0, |node| node.generation);
        let setting = |(key, value)| Setting {
            node: node_name(status.node),
            start: generation_name(status.node, generation),
            key,
            value,
        };
        Ok(sources.cluster.config().into_iter().map(setting).collect())
    });
    let settings = LocalTable::new(setting_columns(), settings, sources.clone());
    tables.insert("config", Arc::new(settings));
}

fn add_logs(tables: &mut Tables, sources: &Sources) {
    let segments = rows(|sources| async move {
        let logs = sources.cluster.logs().await?;
        let segments = logs.into_iter().flat_map(|log| {
            let segment = move |segment| Segment { log: log.partition, segment };
            log.segments.into_iter().map(segment)
        });
        Ok(segments.collect())
    });
    let segments = LocalTable::new(segment_columns(), segments, sources.clone());
    tables.insert("log_segments", Arc::new(segments));

    let log_replicas = rows(|sources| async move {
        let logs = sources.cluster.logs().await?;
        let log_replicas = logs.into_iter().flat_map(|log| {
            let replica = move |replica| LogReplicaRow { log: log.partition, replica };
            log.replicas.into_iter().map(replica)
        });
        Ok(log_replicas.collect())
    });
    let log_replicas = LocalTable::new(log_replica_columns(), log_replicas, sources.clone());
    tables.insert("log_replicas", Arc::new(log_replicas));
}

pub(super) fn rows<R, F>(give: impl Fn(Sources) -> F + Send + Sync + 'static) -> ReadAll<R>
where
    F: Future<Output = Result<Vec<R>, String>> + Send + 'static,
{
    Box::new(move |sources| Box::pin(give(sources)) as BoxFuture<'static, _>)
}

fn replicas(status: ClusterStatus) -> Vec<Replica> {
    let rule_books = &applied_rule_books(&status);
    let of_node = |node: NodeEntry| {
        let id = node.node;
        let generation = node.generation;
        let replicas = node.status.map(|status| status.replicas).unwrap_or_default();
        replicas.into_iter().map(move |replica| Replica {
            node: id,
            generation,
            rule_book_version: rule_books.get(&replica.partition).copied().flatten(),
            replica,
        })
    };
    status.nodes.into_iter().flat_map(of_node).collect()
}

/// The version of the rule book by partition, from the leader with the highest epoch. A former
/// leader may not know yet that it was replaced.
fn applied_rule_books(status: &ClusterStatus) -> BTreeMap<u32, Option<u64>> {
    let statuses = status.nodes.iter().filter_map(|node| node.status.as_ref());
    let mut leaders: Vec<&ReplicaStatus> =
        statuses.flat_map(|status| &status.replicas).filter(|replica| replica.role() == ReplicaRole::Leader).collect();
    leaders.sort_by_key(|leader| leader.epoch);
    let versions = leaders.iter().map(|leader| (leader.partition, leader.rule_book_version));
    versions.collect()
}

pub(super) fn node_name(node: u32) -> String {
    format!("N{node}")
}

fn generation_name(node: u32, generation: u32) -> String {
    format!("N{node}:{generation}")
}

fn has_role(node: &Node, role: &str) -> Cell<'static> {
    node.node.roles.iter().any(|has| has == role).into()
}

pub(super) fn not_empty(text: &String) -> Option<&String> {
    (!text.is_empty()).then_some(text)
}

fn node_columns() -> Vec<Column<Node>> {
    vec![
        Column::new("plain_node_id", Ty::Text, |row| node_name(row.node.node).into()),
        Column::new("gen_node_id", Ty::Text, |row| generation_name(row.node.node, row.node.generation).into()),
        Column::new("state", Ty::Text, |row| (&row.node.liveness).into()),
        Column::new("name", Ty::Text, |row| (&row.node.name).into()),
        Column::new("address", Ty::Text, |row| (&row.node.address).into()),
        // The control address of the reference interface; here it is the same port.
        Column::new("ctrl_address", Ty::Text, |row| (&row.node.address).into()),
        Column::new("location", Ty::Text, |row| not_empty(&row.node.location).into()),
        Column::new("has_admin_role", Ty::Bool, |row| has_role(row, "admin")),
        Column::new("has_worker_role", Ty::Bool, |row| has_role(row, "worker")),
        Column::new("has_metadata_server_role", Ty::Bool, |row| has_role(row, "metadata-server")),
        Column::new("has_log_server_role", Ty::Bool, |row| has_role(row, "log-server")),
        Column::new("has_ingress_role", Ty::Bool, |row| has_role(row, "http-ingress")),
        Column::new("storage_state", Ty::Text, |row| (&row.node.state).into()),
        Column::new("worker_state", Ty::Text, |row| (&row.node.state).into()),
        Column::new("metadata_server_state", Ty::Text, |row| {
            let status = row.node.status.as_ref();
            status.and_then(|status| status.metadata_server.as_ref()).map(|server| &server.state).into()
        }),
        Column::new("nodes_configuration_version", Ty::U64, |row| row.metadata_version.into()),
        Column::new("binary_version", Ty::Text, |row| row.node.status.as_ref().map(|status| &status.version).into()),
        Column::new("unreachable", Ty::Text, |row| not_empty(&row.node.unreachable).into()),
    ]
}

fn range(row: &Partition) -> Option<std::ops::RangeInclusive<abide_types::PartitionKey>> {
    let partition = PartitionId(u16::try_from(row.entry.partition).ok()?);
    Some(partition_range(partition, row.count))
}

fn nodes(ids: &[u32]) -> Cell<'static> {
    ids.iter().map(|id| node_name(*id)).collect::<Vec<_>>().into()
}

fn partition_columns() -> Vec<Column<Partition>> {
    vec![
        Column::new("partition_id", Ty::U32, |row| row.entry.partition.into()),
        Column::new("start_key", Ty::U64, |row| range(row).map(|range| range.start().0).into()),
        Column::new("end_key", Ty::U64, |row| range(row).map(|range| range.end().0).into()),
        Column::new("log_id", Ty::U32, |row| row.entry.partition.into()),
        Column::new("leader_gen_node_id", Ty::Text, |row| {
            let leader = (row.entry.leader, row.entry.leader_generation);
            (leader.0 > 0).then(|| generation_name(leader.0, leader.1)).into()
        }),
        Column::new("leader_plain_node_id", Ty::Text, |row| {
            (row.entry.leader > 0).then(|| node_name(row.entry.leader)).into()
        }),
        Column::new("leader_epoch", Ty::U64, |row| row.entry.epoch.into()),
        Column::new("current_replica_set", Ty::Texts, |row| nodes(&row.entry.replicas)),
        Column::new("partition_table_version", Ty::U64, |row| row.metadata_version.into()),
    ]
}

fn replica_columns() -> Vec<Column<Replica>> {
    vec![
        Column::new("partition_id", Ty::U32, |row| row.replica.partition.into()),
        Column::new("plain_node_id", Ty::Text, |row| node_name(row.node).into()),
        Column::new("gen_node_id", Ty::Text, |row| generation_name(row.node, row.generation).into()),
        Column::new("effective_mode", Ty::Text, |row| (&row.replica.role).into()),
        Column::new("replay_status", Ty::Text, |row| (&row.replica.state).into()),
        Column::new("leader_epoch", Ty::U64, |row| row.replica.epoch.into()),
        Column::new("applied_log_lsn", Ty::U64, |row| row.replica.applied.into()),
        Column::new("durable_log_lsn", Ty::U64, |row| row.replica.durable.into()),
        // Only reported by leaders.
        Column::new("archived_log_lsn", Ty::U64, |row| {
            (row.replica.snapshot_lsn > 0).then_some(row.replica.snapshot_lsn).into()
        }),
        Column::new("target_tail_lsn", Ty::U64, |row| row.replica.tail.into()),
        Column::new("applied_rule_book_version", Ty::U64, |row| row.rule_book_version.into()),
        Column::new("broken_reason", Ty::Text, |row| not_empty(&row.replica.problem).into()),
    ]
}

fn segment_columns() -> Vec<Column<Segment>> {
    vec![
        Column::new("log_id", Ty::U32, |row| row.log.into()),
        Column::new("epoch", Ty::U64, |row| row.segment.epoch.into()),
        Column::new("base_lsn", Ty::U64, |row| row.segment.base.into()),
        // Null for the open segment.
        Column::new("end_lsn", Ty::U64, |row| row.segment.end.into()),
        Column::new("replica_set", Ty::Texts, |row| nodes(&row.segment.replicas)),
        Column::new("write_quorum", Ty::U32, |row| row.segment.write_quorum.into()),
    ]
}

fn log_replica_columns() -> Vec<Column<LogReplicaRow>> {
    vec![
        Column::new("log_id", Ty::U32, |row| row.log.into()),
        Column::new("plain_node_id", Ty::Text, |row| node_name(row.replica.node).into()),
        Column::new("promised_epoch", Ty::U64, |row| row.replica.status.as_ref().map(|status| status.promised).into()),
        Column::new("trimmed_lsn", Ty::U64, |row| row.replica.status.as_ref().map(|status| status.trimmed).into()),
        Column::new("tail_lsn", Ty::U64, |row| {
            let status = row.replica.status.as_ref();
            status.and_then(|status| status.segments.last()).map(|segment| segment.tail).into()
        }),
        Column::new("committed_lsn", Ty::U64, |row| {
            let status = row.replica.status.as_ref();
            status.and_then(|status| status.segments.last()).map(|segment| segment.committed).into()
        }),
        // What the leader knows about the copies of the open segment.
        Column::new("acknowledged_lsn", Ty::U64, |row| row.replica.copy.as_ref().map(|copy| copy.end).into()),
        Column::new("behind_ms", Ty::U64, |row| row.replica.copy.as_ref().map(|copy| copy.behind_ms).into()),
        Column::new("unreachable", Ty::Text, |row| not_empty(&row.replica.unreachable).into()),
    ]
}

fn setting_columns() -> Vec<Column<Setting>> {
    vec![
        Column::new("plain_node_id", Ty::Text, |row| (&row.node).into()),
        Column::new("gen_node_id", Ty::Text, |row| (&row.start).into()),
        Column::new("key", Ty::Text, |row| (&row.key).into()),
        Column::new("value", Ty::Text, |row| (&row.value).into()),
    ]
}
