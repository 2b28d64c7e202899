//! Tables about the cluster.

use std::sync::Arc;

use abide_query::Cluster;
use abide_rpc::proto::cluster::{AuditEntry, ClusterStatus, LogEntry, NodeEntry, NodeStatus, ReplicaStatus};
use async_trait::async_trait;
use serde_json::Value;

use crate::fixture::sql_with_cluster;

struct Status(ClusterStatus);

#[async_trait]
impl Cluster for Status {
    async fn describe(&self) -> Result<ClusterStatus, String> {
        Ok(self.0.clone())
    }

    async fn logs(&self) -> Result<Vec<LogEntry>, String> {
        Ok(Vec::new())
    }

    async fn audit(&self) -> Result<Vec<(u32, AuditEntry)>, String> {
        let refused = AuditEntry {
            kind: "refusal".to_owned(),
            number: 4,
            at_ms: 1,
            sender: "anonymous".to_owned(),
            client: "10.0.0.7:4242".to_owned(),
            action: "GET /services".to_owned(),
            intact: true,
            ..AuditEntry::default()
        };
        Ok(vec![(2, refused)])
    }

    fn config(&self) -> Vec<(String, String)> {
        Vec::new()
    }
}

/// One replica of partition 0 on each node: role, epoch and version of the rule book.
fn partition_0(replicas: &[(&str, u64, Option<u64>)]) -> ClusterStatus {
    let nodes = (1..).zip(replicas).map(|(node, (role, epoch, version))| {
        let replica = ReplicaStatus {
            role: (*role).to_owned(),
            epoch: *epoch,
            rule_book_version: *version,
            ..ReplicaStatus::default()
        };
        NodeEntry {
            node,
            status: Some(NodeStatus { replicas: vec![replica], ..NodeStatus::default() }),
            ..NodeEntry::default()
        }
    });
    ClusterStatus { nodes: nodes.collect(), ..ClusterStatus::default() }
}

async fn rule_books(status: ClusterStatus) -> Vec<Value> {
    let sql = sql_with_cluster(Arc::new(Status(status)));
    let text = "select applied_rule_book_version as v from partition_state order by plain_node_id";
    let rows = sql.rows(text).await;
    rows.iter().map(|row| row["v"].clone()).collect()
}

#[tokio::test]
async fn every_replica_shows_the_rule_book_that_its_leader_applies() {
    let follower = ("follower", 4, None);
    let led = partition_0(&[follower, ("leader", 4, Some(7)), follower]);
    assert_eq!(rule_books(led).await, [7, 7, 7]);
    // The former leader does not know yet that it was replaced. Its successor has no rules yet.
    let moved = partition_0(&[("leader", 4, None), ("leader", 3, Some(7))]);
    assert_eq!(rule_books(moved).await, [Value::Null, Value::Null]);
}

#[tokio::test]
async fn the_audit_log_names_the_node_and_the_sender() {
    let sql = sql_with_cluster(Arc::new(Status(ClusterStatus::default())));
    let text = "select at, plain_node_id, sender, action, intact from sys_audit where kind = 'refusal' order by at desc limit 20";
    let expected = serde_json::json!({
        "at": "1970-01-01T00:00:00.001Z",
        "plain_node_id": "N2",
        "sender": "anonymous",
        "action": "GET /services",
        "intact": true,
    });
    assert_eq!(sql.rows(text).await, [expected]);
}
