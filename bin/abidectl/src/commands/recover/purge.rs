//! `abidectl recover purge`: deletes the stores and snapshots that were set aside.

use abide_rpc::proto::recovery::PurgeCopies;
use serde_json::json;

use crate::cli::Cli;
use crate::client::Node;
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::{json_lines, size};

/// Lists the copies of the running nodes and leaders, and deletes them after a confirmation.
pub(crate) async fn run(asked: &Node, cli: &Cli) -> Result<String, Failure> {
    let mut request = PurgeCopies::default();
    let mut plan = Vec::new();
    let mut bytes = 0;
    for node in asked.describe().await?.nodes {
        let status = node.status.unwrap_or_default();
        if status.bytes_set_aside > 0 {
            request.nodes.push(node.node);
            plan.push(format!("{} of stores on {} will be deleted.", size(status.bytes_set_aside), node.name));
            bytes += status.bytes_set_aside;
        }
        for leader in status.replicas.iter().filter(|replica| replica.snapshot_bytes_set_aside > 0) {
            request.partitions.push(leader.partition);
            plan.push(format!(
                "{} of snapshots of partition {} will be deleted.",
                size(leader.snapshot_bytes_set_aside),
                leader.partition
            ));
            bytes += leader.snapshot_bytes_set_aside;
        }
    }
    if bytes > 0 {
        plan.push("They can have calls that the cluster has lost.".to_owned());
        confirm(&plan, &Answer::Word("purge".to_owned()), cli.yes)?;
        asked.reply(asked.recovery().purge(request).await)?;
    }
    Ok(if cli.json { json_lines([json!({ "deleted_bytes": bytes })]) } else { format!("deleted {}\n", size(bytes)) })
}
