//! Chooses the replica that salvages a partition, and asks it to. Start at [`salvage`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_node_status::peer_calls::describe_members;
use abide_node_status::state::Member;
use abide_rpc::proto::cluster::ReplicaStatus;
use abide_rpc::proto::partition::{Request, request};
use abide_rpc::proto::snapshots::SalvageReply;
use abide_rpc::{CallError, ReplicaRole, ReplicaState, Service};
use abide_types::{NodeId, PartitionId};
use prost::Message as _;

/// A salvage reads and writes the whole partition.
const SALVAGED_WITHIN: Duration = Duration::from_secs(24 * 60 * 60);

/// Salvages a partition whose copies are all damaged, or only finds out what that would lose.
///
/// # Errors
/// Why it was refused or has failed, for the operator.
pub(crate) async fn salvage(member: &Member, partition: PartitionId, is_dry_run: bool) -> Result<SalvageReply, String> {
    let mut statuses = describe_members(member, false).await;
    let view = member.metadata.view();
    let entry = view.partition_table.partitions.get(&partition);
    let replicas = entry.into_iter().flat_map(|entry| entry.holders()).map(|node| {
        let replicas = statuses.remove(&node).and_then(Result::ok).map(|status| status.replicas);
        let mut replicas = replicas.into_iter().flatten();
        (node, replicas.find(|replica| replica.partition == u32::from(partition.0)))
    });
    let node = choose(&replicas.collect())?;
    let request = Request { partition: partition.0.into(), kind: Some(request::Kind::SalvageDryRun(is_dry_run)) };
    let payload = request.encode_to_vec().into();
    match member.fabric.call(node, Service::Partition, payload, SALVAGED_WITHIN).await {
        Ok(answer) => match SalvageReply::decode(answer) {
            Ok(reply) => Ok(SalvageReply { node: node.0, ..reply }),
            Err(error) => Err(format!("invalid answer of {node}: {error}")),
        },
        Err(CallError::Refused(reason)) => Err(format!("{node} cannot salvage its store: {reason}")),
        Err(error) => Err(format!("{node} has not answered, and may still salvage its store: {error}")),
    }
}

/// The damaged leader, or else the damaged replica that has come furthest. `None` stands for a replica that does not
/// answer.
///
/// A salvage changes rows outside of the log. A replica with an intact store would keep its own rows and differ from
/// then on, so each of the others must be about to copy the result.
fn choose(replicas: &BTreeMap<NodeId, Option<ReplicaStatus>>) -> Result<NodeId, String> {
    let mut damaged = Vec::new();
    for (node, replica) in replicas {
        match replica {
            None => {
                return Err(format!(
                    "{node} does not answer, and may have an intact copy; start it, or remove it if its disk is lost"
                ));
            }
            Some(replica) if !replica.damage.is_empty() => {
                damaged.push((replica.role() == ReplicaRole::Leader, replica.applied, *node));
            }
            Some(replica) if replica.state() == ReplicaState::Rebuilding => {}
            Some(_) => {
                return Err(format!("no damage is known on {node}; damaged replicas copy its store without a salvage"));
            }
        }
    }
    let best = damaged.into_iter().max().map(|(.., node)| node);
    best.ok_or_else(|| "no replica has a damaged store".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a replica: `down`, `intact`, `empty`, or the applied LSN of a damaged one.
    fn chosen(replicas: &str) -> Result<u32, String> {
        let replica = |word: &str| {
            (word != "down").then(|| ReplicaStatus {
                state: if word == "empty" { "rebuilding" } else { "active" }.to_owned(),
                damage: word.parse::<u64>().map_or("", |_| "a block").to_owned(),
                applied: word.parse().unwrap_or(0),
                ..ReplicaStatus::default()
            })
        };
        let replicas = (1..).map(NodeId).zip(replicas.split(' ').map(replica));
        choose(&replicas.collect()).map(|node| node.0)
    }

    #[test]
    fn a_salvage_is_refused_while_an_intact_copy_may_exist() {
        assert_eq!(chosen("7"), Ok(1));
        assert_eq!(chosen("empty 9 7"), Ok(2));
        for (replicas, reason) in [
            ("7 down", "N2 does not answer"),
            ("7 intact", "no damage is known on N2"),
            ("intact", "no damage is known on N1"),
            ("empty", "no replica has a damaged store"),
        ] {
            assert!(chosen(replicas).is_err_and(|error| error.starts_with(reason)), "{replicas}");
        }
    }
}
