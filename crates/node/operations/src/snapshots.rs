//! Takes and lists snapshots through the leaders of the partitions.

use std::time::Duration;

use abide_partition_client::PartitionClient;
use abide_rpc::proto::partition::{
    Empty, SnapshotRequest, TakeSnapshot, snapshot_reply::Kind as Answer, snapshot_request::Kind as Ask,
};
use abide_rpc::proto::snapshots::{PartitionSnapshots, Snapshot};
use abide_snapshots::SnapshotRef;
use abide_types::PartitionId;

/// Time that a leader has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
/// Time that a leader has to start a snapshot. It finishes a running one first.
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How often the leader is asked whether the snapshot is uploaded.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Takes a snapshot of a partition and waits until it is uploaded.
pub(crate) async fn take(
    router: &PartitionClient,
    partition: PartitionId,
    request: TakeSnapshot,
) -> Result<SnapshotRef, String> {
    let started = call(router, partition, Ask::Take(request), START_TIMEOUT).await?;
    let ticket = match started {
        Answer::Begun(begun) => begun.ticket,
        Answer::Refused(reason) => return Err(reason),
        other => return Err(unexpected(&other)),
    };
    loop {
        match call(router, partition, Ask::Ticket(ticket), ANSWER_TIMEOUT).await? {
            Answer::Running(_) => tokio::time::sleep(POLL_INTERVAL).await,
            Answer::Done(json) => {
                return serde_json::from_slice(&json).map_err(|error| error.to_string());
            }
            Answer::Failed(reason) => return Err(reason),
            other => return Err(unexpected(&other)),
        }
    }
}

/// The destination and the stored snapshots of a partition. Errors are part of the result.
pub(crate) async fn list(router: &PartitionClient, partition: PartitionId) -> (String, PartitionSnapshots) {
    let mut found = PartitionSnapshots { partition: partition.0.into(), ..PartitionSnapshots::default() };
    let mut destination = String::new();
    match call(router, partition, Ask::Describe(Empty {}), ANSWER_TIMEOUT).await {
        Ok(Answer::Status(status)) => {
            destination = status.destination;
            found.problem = status.problem;
            match serde_json::from_slice::<Vec<SnapshotRef>>(&status.retained) {
                Ok(retained) => found.snapshots = retained.iter().map(to_wire).collect(),
                Err(error) => found.problem = error.to_string(),
            }
        }
        Ok(other) => found.problem = unexpected(&other),
        Err(error) => found.problem = error,
    }
    (destination, found)
}

pub(crate) fn to_wire(snapshot: &SnapshotRef) -> Snapshot {
    Snapshot {
        id: snapshot.id.clone(),
        lsn: snapshot.lsn,
        created_at: snapshot.created_at,
        bytes: snapshot.bytes,
        folder: snapshot.folder.clone(),
    }
}

async fn call(router: &PartitionClient, partition: PartitionId, ask: Ask, timeout: Duration) -> Result<Answer, String> {
    let request = SnapshotRequest { kind: Some(ask) };
    let answer = router.ask_about_snapshots(partition, request, timeout).await;
    answer.map_err(|error| error.to_string())
}

fn unexpected(answer: &Answer) -> String {
    format!("unexpected answer {answer:?}")
}
