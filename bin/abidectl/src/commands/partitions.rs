//! `abidectl partitions list` and `abidectl partitions locate`.

use abide_rpc::proto::cluster::{ClusterStatus, LogCopy, PartitionEntry, ReplicaStatus};
use abide_rpc::{ReplicaRole, ReplicaState};
use abide_types::{InvocationId, PartitionKey, partition_of};
use serde_json::{Value, json};

use crate::cli::Sort;
use crate::failure::Failure;
use crate::output::{json_lines, node, node_names, nodes, or_dash, table, unless_empty};

/// A copy of a log that lacks a record for this long is complete: the record is on its way.
const IN_FLIGHT_MS_MAX: u64 = 1000;

pub(crate) fn list(cluster: &ClusterStatus, sort: Sort, json: bool) -> String {
    let mut entries = all(cluster);
    match sort {
        Sort::Partition => {}
        Sort::Node => entries.sort_by_key(|entry| rank(cluster, entry.leader)),
        Sort::Active => entries.sort_by_key(|entry| state(cluster, entry) == "active"),
    }
    if json {
        return json_lines(entries.iter().map(|entry| object(cluster, entry)));
    }
    let header = [
        "PARTITION",
        "LEADER",
        "NAME",
        "EPOCH",
        "APPLIED",
        "DURABLE",
        "SNAPSHOT",
        "TAIL",
        "LAG",
        "STATE",
        "COPIES",
        "REPLICAS",
    ];
    table(&header, entries.iter().map(|entry| row(cluster, entry)))
}

/// The partitions as JSON objects.
pub(crate) fn objects(cluster: &ClusterStatus) -> Vec<Value> {
    let entries = all(cluster);
    entries.iter().map(|entry| object(cluster, entry)).collect()
}

/// Lists all replicas, including learners and those on unreachable nodes.
pub(crate) fn replicas(cluster: &ClusterStatus, sort: Sort, json: bool) -> String {
    let entries = all(cluster);
    let rows = entries.iter().flat_map(|entry| {
        entry.holders().map(|id| {
            let status = replica(cluster, *id, entry.partition);
            (entry.partition, *id, status)
        })
    });
    let mut rows: Vec<_> = rows.collect();
    let is_active = |status: &ReplicaStatus| status.state() == ReplicaState::Active;
    match sort {
        Sort::Partition => rows.sort_by_key(|(partition, id, _)| (*partition, rank(cluster, *id))),
        Sort::Node => rows.sort_by_key(|(_, id, _)| rank(cluster, *id)),
        Sort::Active => rows.sort_by_key(|(_, _, status)| status.is_some_and(is_active)),
    }
    let rows = rows.into_iter();
    if json {
        return json_lines(
            rows.map(|(partition, id, status)| replica_object(partition, id, name(cluster, id), status)),
        );
    }
    let header =
        ["PARTITION", "NODE", "NAME", "ROLE", "EPOCH", "APPLIED", "DURABLE", "SNAPSHOT", "LAG", "STATE", "PROBLEM"];
    table(&header, rows.map(|(partition, id, status)| replica_row(partition, id, name(cluster, id), status)))
}

fn replica_object(partition: u32, id: u32, name: Option<String>, status: Option<&ReplicaStatus>) -> Value {
    json!({
        "partition": partition,
        "node": node(id),
        "node_name": name,
        "role": status.map(|status| status.role.clone()),
        "epoch": status.map(|status| status.epoch),
        "applied": status.map(|status| status.applied),
        "durable": status.map(|status| status.durable),
        "snapshot_lsn": status.and_then(snapshot_lsn),
        "tail": status.map(|status| status.tail),
        "state": status.map_or("unreachable", |status| status.state.as_str()),
        "problem": status.and_then(|status| unless_empty(&status.problem)),
    })
}

fn replica_row(partition: u32, id: u32, name: Option<String>, status: Option<&ReplicaStatus>) -> Vec<String> {
    let state = status.map_or("unreachable", |status| status.state.as_str());
    vec![
        partition.to_string(),
        node(id),
        or_dash(name),
        or_dash(status.map(|status| status.role.clone())),
        or_dash(status.map(|status| status.epoch)),
        or_dash(status.map(|status| status.applied)),
        or_dash(status.map(|status| status.durable)),
        or_dash(status.and_then(snapshot_lsn)),
        or_dash(status.map(lag)),
        state.to_owned(),
        or_dash(status.and_then(|status| unless_empty(&status.problem))),
    ]
}

/// The partition key of an invocation id, or of the key of an object or workflow.
pub(crate) fn key_of(text: &str, scope: Option<&str>) -> Result<PartitionKey, Failure> {
    if !text.starts_with("inv_") {
        return Ok(scope.map_or_else(|| PartitionKey::of_key(text), PartitionKey::of_scope));
    }
    let id: InvocationId = text.parse().map_err(|_| Failure::InvocationId { text: text.to_owned() })?;
    Ok(id.partition_key())
}

pub(crate) fn locate(cluster: &ClusterStatus, key: PartitionKey, json: bool) -> String {
    let count = u16::try_from(cluster.partitions_count).unwrap_or(u16::MAX);
    let partition = u32::from(partition_of(key, count).0);
    let entry = entry(cluster, partition);
    if json {
        return json_lines([object(cluster, &entry)]);
    }
    let header = ["PARTITION", "LEADER", "NAME", "EPOCH", "STATE", "REPLICAS"];
    let leader = leader(&entry);
    table(
        &header,
        [vec![
            partition.to_string(),
            or_dash(leader.map(node)),
            or_dash(leader.and_then(|leader| name(cluster, leader))),
            entry.epoch.to_string(),
            state(cluster, &entry),
            nodes(&entry.replicas),
        ]],
    )
}

/// The number of partitions whose leader serves requests.
pub(crate) fn active(cluster: &ClusterStatus) -> usize {
    all(cluster).iter().filter(|entry| state(cluster, entry) == "active").count()
}

fn row(cluster: &ClusterStatus, entry: &PartitionEntry) -> Vec<String> {
    let leader = leader(entry);
    let status = leader.and_then(|leader| replica(cluster, leader, entry.partition));
    vec![
        entry.partition.to_string(),
        or_dash(leader.map(node)),
        or_dash(leader.and_then(|leader| name(cluster, leader))),
        entry.epoch.to_string(),
        or_dash(status.map(|status| status.applied)),
        or_dash(status.map(|status| status.durable)),
        or_dash(status.and_then(snapshot_lsn)),
        or_dash(status.map(|status| status.tail)),
        or_dash(status.map(lag)),
        state(cluster, entry),
        or_dash(status.and_then(|status| complete_copies(cluster, status))),
        nodes(&entry.replicas),
    ]
}

fn object(cluster: &ClusterStatus, entry: &PartitionEntry) -> Value {
    let leader = leader(entry);
    let status = leader.and_then(|leader| replica(cluster, leader, entry.partition));
    json!({
        "partition": entry.partition,
        "leader": leader.map(node),
        "leader_name": leader.and_then(|leader| name(cluster, leader)),
        "epoch": entry.epoch,
        "applied": status.map(|status| status.applied),
        "durable": status.map(|status| status.durable),
        "snapshot_lsn": status.and_then(snapshot_lsn),
        "tail": status.map(|status| status.tail),
        "state": state(cluster, entry),
        "log_copies": status.map(|status| status.log_copies.iter().map(copy_object).collect::<Vec<_>>()),
        "replicas": node_names(&entry.replicas),
    })
}

fn copy_object(copy: &LogCopy) -> Value {
    json!({
        "node": node(copy.node),
        "connected": copy.connected,
        "end": copy.end,
        "behind_ms": copy.behind_ms,
    })
}

/// How many log servers have all committed records and can read them, such as `2/3`. `status` is that of the leader.
fn complete_copies(cluster: &ClusterStatus, status: &ReplicaStatus) -> Option<String> {
    let copies = &status.log_copies;
    let is_damaged = |id: u32| {
        let nodes = cluster.nodes.iter().filter(|entry| entry.node == id);
        let mut logs = nodes.flat_map(|entry| &entry.status).flat_map(|status| &status.logs);
        logs.any(|log| log.partition == status.partition && log.damaged_records > 0)
    };
    let is_complete = |copy: &&LogCopy| copy.behind_ms <= IN_FLIGHT_MS_MAX && !is_damaged(copy.node);
    let complete = copies.iter().filter(is_complete).count();
    (!copies.is_empty()).then(|| format!("{complete}/{}", copies.len()))
}

/// Every partition, those that were never placed included.
fn all(cluster: &ClusterStatus) -> Vec<PartitionEntry> {
    (0..cluster.partitions_count).map(|partition| entry(cluster, partition)).collect()
}

fn entry(cluster: &ClusterStatus, partition: u32) -> PartitionEntry {
    let known = cluster.partitions.iter().find(|entry| entry.partition == partition);
    known.cloned().unwrap_or(PartitionEntry { partition, ..PartitionEntry::default() })
}

fn leader(entry: &PartitionEntry) -> Option<u32> {
    (entry.leader > 0).then_some(entry.leader)
}

/// The position of a node in lists. The server sorts them by name.
fn rank(cluster: &ClusterStatus, id: u32) -> Option<usize> {
    cluster.nodes.iter().position(|entry| entry.node == id)
}

fn name(cluster: &ClusterStatus, id: u32) -> Option<String> {
    let entry = cluster.nodes.iter().find(|entry| entry.node == id)?;
    Some(entry.name.clone())
}

fn replica(cluster: &ClusterStatus, id: u32, partition: u32) -> Option<&ReplicaStatus> {
    let entry = cluster.nodes.iter().find(|entry| entry.node == id)?;
    let status = entry.status.as_ref()?;
    status.replicas.iter().find(|replica| replica.partition == partition)
}

/// The state that the leader reports, or why there is none.
fn state(cluster: &ClusterStatus, entry: &PartitionEntry) -> String {
    let Some(leader) = leader(entry) else {
        return "no-leader".to_owned();
    };
    match replica(cluster, leader, entry.partition) {
        Some(status) if status.role() == ReplicaRole::Leader => status.state.clone(),
        Some(_) => "taking-over".to_owned(),
        None => "unreachable".to_owned(),
    }
}

/// The last record that all retained snapshots contain. Only leaders know it.
fn snapshot_lsn(status: &ReplicaStatus) -> Option<u64> {
    (status.snapshot_lsn > 0).then_some(status.snapshot_lsn)
}

/// The number of records that are not applied yet.
pub(crate) fn lag(status: &ReplicaStatus) -> u64 {
    status.tail.saturating_sub(status.applied + 1)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::commands::samples;
    use abide_rpc::proto::cluster::LogStatus;
    use expect_test::expect;

    #[test]
    fn the_list_has_a_row_per_partition() {
        expect![[r#"
            PARTITION  LEADER  NAME   EPOCH  APPLIED  DURABLE  SNAPSHOT  TAIL  LAG  STATE        COPIES  REPLICAS
            0          N1      node1  7      180      170      120       184   3    active       2/3     N1 N2 N3
            1          N3      node3  4      -        -        -         -     -    unreachable  -       N1 N2 N3
        "#]]
        .assert_eq(&list(&samples::cluster(), Sort::Partition, false));
    }

    #[test]
    fn a_damaged_log_is_not_a_complete_copy() {
        let mut cluster = samples::cluster();
        cluster.nodes[1].status.as_mut().unwrap().logs = vec![LogStatus { damaged_records: 1, ..LogStatus::default() }];
        assert!(list(&cluster, Sort::Partition, false).contains(" 1/3 "));
    }

    #[test]
    fn programs_get_an_object_per_partition() {
        expect![[r#"
            {"applied":180,"durable":170,"epoch":7,"leader":"N1","leader_name":"node1","log_copies":[{"behind_ms":0,"connected":true,"end":184,"node":"N1"},{"behind_ms":0,"connected":true,"end":184,"node":"N2"},{"behind_ms":90000,"connected":false,"end":160,"node":"N3"}],"partition":0,"replicas":["N1","N2","N3"],"snapshot_lsn":120,"state":"active","tail":184}
            {"applied":null,"durable":null,"epoch":4,"leader":"N3","leader_name":"node3","log_copies":null,"partition":1,"replicas":["N1","N2","N3"],"snapshot_lsn":null,"state":"unreachable","tail":null}
        "#]]
        .assert_eq(&list(&samples::cluster(), Sort::Partition, true));
    }

    #[test]
    fn every_replica_has_a_row() {
        expect![[r#"
            PARTITION  NODE  NAME   ROLE      EPOCH  APPLIED  DURABLE  SNAPSHOT  LAG  STATE        PROBLEM
            0          N1    node1  leader    7      180      170      120       3    active       -
            0          N2    node2  follower  7      150      100      -         33   catching-up  -
            0          N3    node3  -         -      -        -        -         -    unreachable  -
            1          N1    node1  -         -      -        -        -         -    unreachable  -
            1          N2    node2  -         -      -        -        -         -    unreachable  -
            1          N3    node3  -         -      -        -        -         -    unreachable  -
        "#]]
        .assert_eq(&replicas(&samples::cluster(), Sort::Partition, false));
    }

    #[test]
    fn inactive_partitions_can_come_first() {
        let text = list(&samples::cluster(), Sort::Active, false);
        let partitions: Vec<&str> = text.lines().map(|line| &line[..1]).collect();
        assert_eq!(partitions, ["P", "1", "0"]);
    }

    #[test]
    fn invocations_and_keys_are_located() {
        let key = key_of("k1", None).unwrap();
        expect![[r#"
            {"applied":180,"durable":170,"epoch":7,"leader":"N1","leader_name":"node1","log_copies":[{"behind_ms":0,"connected":true,"end":184,"node":"N1"},{"behind_ms":0,"connected":true,"end":184,"node":"N2"},{"behind_ms":90000,"connected":false,"end":160,"node":"N3"}],"partition":0,"replicas":["N1","N2","N3"],"snapshot_lsn":120,"state":"active","tail":184}
        "#]]
        .assert_eq(&locate(&samples::cluster(), key, true));
        let id = InvocationId::new(PartitionKey(u64::MAX), [7; 16]);
        let key = key_of(&id.to_string(), None).unwrap();
        expect![[r#"
            PARTITION  LEADER  NAME   EPOCH  STATE        REPLICAS
            1          N3      node3  4      unreachable  N1 N2 N3
        "#]]
        .assert_eq(&locate(&samples::cluster(), key, false));
        assert_eq!(key_of("k1", Some("acme")).unwrap(), PartitionKey::of_scope("acme"));
        assert!(key_of("inv_nonsense", None).is_err());
    }
}
