//! `abidectl upgrade status`, `hold` and `finalize`. Each prints the state of the upgrade after its change.

use abide_rpc::proto::cluster::UpgradeStatus;
use abide_rpc::proto::operations::{FinalizeUpgradeRequest, HoldUpgradeRequest};
use abide_types::Feature;
use serde_json::json;

use crate::cli::{Cli, Upgrade};
use crate::client::Node;
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::{json_lines, node_names, nodes, time};

pub(crate) async fn run(node: &Node, command: &Upgrade, cli: &Cli) -> Result<String, Failure> {
    let before = status(node).await?;
    let finalize =
        async |dry_run| node.reply(node.operations().finalize_upgrade(FinalizeUpgradeRequest { dry_run }).await);
    match command {
        Upgrade::Status => return Ok(show(&before, cli.json)),
        Upgrade::Hold => _ = node.reply(node.operations().hold_upgrade(HoldUpgradeRequest {}).await)?,
        Upgrade::Finalize => {
            let plan = finalize(true).await?;
            if !plan.nothing_to_do {
                confirm(&plan.lines, &Answer::Yes, cli.yes)?;
                finalize(false).await?;
            }
        }
    }
    Ok(show(&status(node).await?, cli.json))
}

async fn status(node: &Node) -> Result<UpgradeStatus, Failure> {
    let outdated = || node.refused("this node is not upgraded yet; set `--address` to an upgraded node".to_owned());
    node.describe().await?.upgrade.ok_or_else(outdated)
}

fn show(upgrade: &UpgradeStatus, json: bool) -> String {
    let UpgradeStatus { waiting, outdated_nodes, is_held, finalize_at } = upgrade;
    let (state, first) = match (waiting.is_empty(), outdated_nodes.is_empty()) {
        (true, _) => ("finalized", "The cluster is finalized: no node can return to an earlier release.".to_owned()),
        (false, false) => ("upgrading", format!("The upgrade has not reached {}.", nodes(outdated_nodes))),
        (false, true) => {
            ("waiting", format!("All nodes are upgraded, and can still return to release {}.", Feature::FLOOR_RELEASE))
        }
    };
    if json {
        return json_lines([json!({
            "state": state,
            "held": is_held,
            "waiting": waiting,
            "outdated_nodes": node_names(outdated_nodes),
            "finalize_at": finalize_at,
        })]);
    }
    let lines = [
        Some(first),
        (!waiting.is_empty()).then(|| format!("Waiting for the finalization: {}.", waiting.join(", "))),
        is_held.then(|| "The next finalization is postponed until you run `abidectl upgrade finalize`.".to_owned()),
        finalize_at.map(|at| {
            format!(
                "The upgrade is finalized at {} if all nodes are alive. `abidectl upgrade finalize` does it now.",
                time(at)
            )
        }),
    ];
    lines.into_iter().flatten().map(|line| line + "\n").collect()
}
