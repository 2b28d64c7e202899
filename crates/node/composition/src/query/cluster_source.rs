//! The cluster data behind SQL tables: nodes, partitions, logs and the configuration of this node.

use std::sync::Arc;

use abide_node_status::peer_calls::{describe_members, read_audit_logs};
use abide_node_status::state::{Member, NodeState};
use abide_node_status::{cluster, logs};
use abide_query::Cluster;
use abide_rpc::proto::cluster::{AuditEntry, ClusterStatus, LogEntry};
use abide_types::Timestamp;
use abide_types::credentials::is_secret_name;
use async_trait::async_trait;
use serde_json::Value;

/// Maximum number of entries that a query reads from each node and kind.
const AUDIT_ENTRIES_MAX: u32 = 1000;

/// Asks the nodes of the cluster for each query.
pub(crate) struct ClusterSource(pub(crate) Arc<NodeState>);

impl ClusterSource {
    fn member(&self) -> Result<&Member, String> {
        self.0.joined().map_err(|blocker| blocker.to_string())
    }
}

#[async_trait]
impl Cluster for ClusterSource {
    async fn describe(&self) -> Result<ClusterStatus, String> {
        let member = self.member()?;
        let statuses = describe_members(member, false).await;
        Ok(cluster::describe(&self.0, member, statuses))
    }

    async fn logs(&self) -> Result<Vec<LogEntry>, String> {
        let member = self.member()?;
        let statuses = describe_members(member, false).await;
        Ok(logs::describe(&member.metadata.view(), &[], &statuses))
    }

    async fn audit(&self) -> Result<Vec<(u32, AuditEntry)>, String> {
        let answers = read_audit_logs(self.member()?, AUDIT_ENTRIES_MAX).await;
        let read = answers.into_iter().flat_map(|(node, answer)| {
            // An error would hide the entries of the other nodes during each outage.
            let gap = |error| AuditEntry {
                kind: "gap".to_owned(),
                at_ms: Timestamp::from_system(abide_clock::time_of_day()).0,
                result: format!("cannot read the audit log of {node}: {error}"),
                intact: true,
                ..AuditEntry::default()
            };
            let entries = answer.map_or_else(|error| vec![gap(error)], |log| log.entries);
            entries.into_iter().map(move |entry| (node.0, entry))
        });
        Ok(read.collect())
    }

    fn config(&self) -> Vec<(String, String)> {
        let mut settings = Vec::new();
        match serde_json::to_value(self.0.config.without_secrets()) {
            Ok(tree) => flatten(String::new(), &tree, &mut settings),
            Err(error) => tracing::error!(%error, "cannot serialize the configuration"),
        }
        settings
    }
}

/// Adds one setting for each leaf of the tree, with secrets hidden.
fn flatten(name: String, value: &Value, settings: &mut Vec<(String, String)>) {
    match value {
        Value::Object(members) => {
            for (member, value) in members {
                let name = if name.is_empty() { member.clone() } else { format!("{name}.{member}") };
                flatten(name, value, settings);
            }
        }
        _ if is_secret_name(&name) => settings.push((name, "[hidden]".to_owned())),
        Value::String(text) => settings.push((name, text.clone())),
        value => settings.push((name, value.to_string())),
    }
}
