//! Trims a log on request. The leader of the partition decides how far that is possible; this module explains it.
//!
//! Start at [`trim`].

use std::time::Duration;

use abide_partition_client::PartitionClient;
use abide_rpc::proto::operations::{Plan, TrimPartition, TrimReply};
use abide_rpc::proto::partition::{
    ReplicaDisk, SnapshotRequest, TrimLog, TrimState, snapshot_reply::Kind as Answer, snapshot_request::Kind as Ask,
};
use abide_types::{NodeId, PartitionId};

use super::cluster_snapshot::ClusterSnapshot;
use super::error::OperationError;

/// Time that the leader has to answer, including a flush of its store.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Trims a log. A dry run only returns the plan.
pub(crate) async fn trim(
    cluster: &ClusterSnapshot,
    router: &PartitionClient,
    request: &TrimPartition,
) -> Result<TrimReply, OperationError> {
    let partition = cluster.partition(request.partition)?;
    let before = ask(router, partition, request, true).await?;
    let (reply, nothing_to_do) = plan(partition, request, &before)?;
    if request.dry_run || nothing_to_do {
        return Ok(reply);
    }
    let after = ask(router, partition, request, false).await?;
    if !after.done {
        // A replica or a snapshot disappeared between the two calls.
        plan(partition, request, &after)?;
        return Err(OperationError::Contended);
    }
    Ok(TrimReply { first: after.first.max(reply.to.saturating_add(1)), ..reply })
}

async fn ask(
    router: &PartitionClient,
    partition: PartitionId,
    request: &TrimPartition,
    dry_run: bool,
) -> Result<TrimState, OperationError> {
    let trim = Ask::Trim(TrimLog { to: request.to, force: request.force, dry_run });
    let asked = SnapshotRequest { kind: Some(trim) };
    match router.ask_about_snapshots(partition, asked, ANSWER_TIMEOUT).await {
        Ok(Answer::Trim(state)) => Ok(state),
        Ok(Answer::Refused(reason)) => Err(OperationError::Leader { partition, reason }),
        Ok(other) => Err(OperationError::Leader { partition, reason: format!("unexpected answer {other:?}") }),
        Err(source) => Err(OperationError::NoLeader { partition, source }),
    }
}

/// The plan, and whether there is nothing to do.
fn plan(
    partition: PartitionId,
    request: &TrimPartition,
    state: &TrimState,
) -> Result<(TrimReply, bool), OperationError> {
    let to = match request.to {
        0 => state.safe,
        to => to,
    };
    if state.possible < to {
        return Err(OperationError::TrimBeyond { partition, to, possible: state.possible });
    }
    let risky = state.safe < to;
    if risky && !request.force {
        return Err(OperationError::TrimUnsafe { partition, to, safe: state.safe, why: remaining_copies(state) });
    }
    let nothing_to_do = to < state.first;
    let lines = match (nothing_to_do, risky) {
        (true, _) => vec![format!("Log {partition} already starts at {}.", state.first)],
        (false, false) => vec![
            trimmed_records(partition, state, to),
            format!("The effects of the trimmed records are safe: {}.", remaining_copies(state)),
        ],
        (false, true) => vec![
            trimmed_records(partition, state, to),
            format!(
                "The effects of records {} to {to} will only be on the disks of {}: {}.",
                state.safe + 1,
                holders(state, to),
                remaining_copies(state)
            ),
            "The other replicas copy them from there. If these disks fail first, the effects are lost.".to_owned(),
        ],
    };
    let reply = TrimReply {
        plan: Some(Plan { lines, nothing_to_do }),
        partition: partition.0.into(),
        first: state.first,
        to,
        safe: state.safe,
        risky,
    };
    Ok((reply, nothing_to_do))
}

fn trimmed_records(partition: PartitionId, state: &TrimState, to: u64) -> String {
    format!("Log {partition} will start at {} instead of {}.", to.saturating_add(1), state.first)
}

/// The snapshots and disks that have the effects of trimmed records.
fn remaining_copies(state: &TrimState) -> String {
    let snapshots = match state.snapshot_lsn {
        0 => "there is no snapshot".to_owned(),
        snapshot_lsn => format!("snapshots cover records up to {snapshot_lsn}"),
    };
    let disk = |disk: &ReplicaDisk| {
        let unreachable = if disk.in_reach { "" } else { " (unreachable)" };
        let node = NodeId(disk.node);
        match disk.durable {
            0 => format!("{node}{unreachable} has not reported yet"),
            durable => format!("{node}{unreachable} has flushed records up to {durable}"),
        }
    };
    let disks: Vec<String> = state.disks.iter().map(disk).collect();
    format!("{snapshots}, {}", disks.join(", "))
}

/// The nodes that have the effects of all records up to `to` on disk. The leader comes first and flushes before it
/// trims.
fn holders(state: &TrimState, to: u64) -> String {
    let holders = state.disks.iter().enumerate();
    let holders = holders.filter(|(index, disk)| *index == 0 || to <= disk.durable);
    let names: Vec<String> = holders.map(|(_, disk)| NodeId(disk.node).to_string()).collect();
    names.join(", ")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
