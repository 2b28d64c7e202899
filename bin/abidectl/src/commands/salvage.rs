//! `abidectl storage salvage`: keeps what is readable of a partition whose last copy is damaged.

use abide_rpc::proto::snapshots::{SalvageReply, SalvageRequest};
use abide_terminal::note;
use serde_json::json;

use crate::cli::{Cli, Salvage};
use crate::client::Node;
use crate::confirm::{Answer, confirm};
use crate::failure::Failure;
use crate::output::{self, count, json_lines, table};

/// Shows what would be lost, asks, and salvages the partition.
pub(crate) async fn run(node: &Node, wanted: &Salvage, cli: &Cli) -> Result<String, Failure> {
    let partition = wanted.partition;
    note!("reading all rows of partition {partition}; its requests wait meanwhile");
    let mut reply = send(node, partition, true).await?;
    let is_planned = wanted.dry_run && !reply.is_repaired;
    if !reply.is_repaired && !wanted.dry_run {
        let plan = format!(
            "{} will replace the damaged store of partition {partition} with its readable rows, \
             and keep the old files in `partitions.salvaged-<time>`.\n{}",
            output::node(reply.node),
            losses(&reply)
        );
        let plan: Vec<_> = plan.lines().map(str::to_owned).collect();
        confirm(&plan, &Answer::Word(partition.to_string()), cli.yes)?;
        reply = send(node, partition, false).await?;
    }
    if cli.json {
        let losses = reply.losses.iter();
        let losses =
            losses.map(|loss| json!({ "kind": loss.kind, "name": loss.name, "consequence": loss.consequence }));
        return Ok(json_lines([json!({
            "partition": partition,
            "node": output::node(reply.node),
            "done": !is_planned,
            "losses": losses.collect::<Vec<_>>(),
            "loss_count": reply.count,
            "may_lose_more": reply.may_lose_more,
        })]));
    }
    Ok(match (reply.is_repaired, is_planned) {
        (true, _) => {
            format!("an intact copy has repaired partition {partition}; nothing is lost\n")
        }
        (false, true) => losses(&reply),
        (false, false) => format!("salvaged partition {partition}\n{}", losses(&reply)),
    })
}

async fn send(node: &Node, partition: u16, dry_run: bool) -> Result<SalvageReply, Failure> {
    let partition = partition.into();
    let request = SalvageRequest { partition, dry_run };
    let mut replies = node.reply(node.snapshots().salvage(request).await)?;
    let reply = replies.message().await.map_err(|status| node.failure(&status))?;
    reply.ok_or_else(|| node.refused("the node closed the connection before the salvage was complete".to_owned()))
}

fn losses(reply: &SalvageReply) -> String {
    let rows = reply.losses.iter().map(|loss| vec![loss.kind.clone(), loss.name.clone(), loss.consequence.clone()]);
    let mut text = match (reply.count, reply.may_lose_more) {
        (0, false) => "nothing is lost\n".to_owned(),
        (0, true) => "no loss is known\n".to_owned(),
        _ => table(&["LOST", "NAME", "CONSEQUENCE"], rows),
    };
    let unlisted = (reply.count as usize).saturating_sub(reply.losses.len());
    if unlisted > 0 {
        text += &format!("and {}, which the salvage writes to the log of the node\n", count(unlisted, "further item"));
    }
    if reply.may_lose_more {
        text += "The damage may also have destroyed the keys of some rows. Such rows are lost without being listed.\n";
    }
    text
}
