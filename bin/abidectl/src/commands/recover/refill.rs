//! The first step of `recover logs` for partitions of which no replica has a store. It discards no record.

use abide_rpc::proto::recovery::{LogSurvey, RecoverLog};
use serde_json::json;

use super::confirm_loss;
use crate::client::Node;
use crate::failure::Failure;
use crate::output::{json_lines, node, nodes};

/// Whether the partition can get the store of a former replica, or needs new replicas because none runs.
pub(super) fn is_needed(log: &LogSurvey) -> bool {
    let needs_replicas = log.stores.is_empty() && !log.successors.is_empty() && log.obstacle.is_empty();
    log.offered_store.is_some() || needs_replicas
}

pub(super) async fn run(asked: &Node, survey: &[LogSurvey], json: bool) -> Result<String, Failure> {
    let logs: Vec<&LogSurvey> = survey.iter().filter(|log| is_needed(log)).collect();
    let mut plan: Vec<String> = logs.iter().copied().map(describe).collect();
    plan.push("If the disk of a missing replica still exists, start its node instead.".to_owned());
    confirm_loss(&plan, "refill".to_owned())?;
    for log in &logs {
        let accepted_store = log.offered_store.clone();
        asked
            .recover_log(RecoverLog { partition: log.partition, version: log.version, kept: log.kept, accepted_store })
            .await?;
    }
    if survey.iter().any(|log| log.stuck) {
        return Err(Failure::RecoveryPending {
            what: "replicas are being filled, and logs still lack a quorum".to_owned(),
        });
    }
    if json {
        return Ok(json_lines(logs.iter().map(|log| json!({ "partition": log.partition, "epoch": log.epoch }))));
    }
    Ok("the replicas are copying the stores; `abidectl status` shows the progress\n".to_owned())
}

fn describe(log: &LogSurvey) -> String {
    let partition = log.partition;
    match &log.offered_store {
        Some(store) => format!(
            "partition {partition}: no replica has the data. They will copy the former store of {}, which ends at record \
             {}. Its history is not proven: if data directories were put back or the metadata was recovered since it was \
             written, restore a backup instead.",
            node(store.node),
            store.applied
        ),
        None => {
            format!("partition {partition}: no replica runs. New replicas are placed on {}.", nodes(&log.successors))
        }
    }
}
