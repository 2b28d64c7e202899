//! The plans of trims, and the requests that reach the leader.

use std::sync::Arc;

use abide_partition_client::protocol::{Request, Response};
use abide_partition_client::{Leader, Leaders, LocalPartitions, Responder};
use abide_rpc::proto::partition::SnapshotReply;
use abide_rpc::{Fabric, FabricOptions, Identity};
use abide_types::{Epoch, Generation};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::*;
use crate::samples;

fn state() -> TrimState {
    let disk = |node, durable, in_reach| ReplicaDisk { node, durable, in_reach };
    TrimState {
        first: 17,
        safe: 50,
        possible: 120,
        snapshot_lsn: 50,
        disks: vec![disk(1, 90, true), disk(2, 70, true), disk(3, 0, false)],
        done: false,
    }
}

fn planned(to: u64, force: bool) -> String {
    let request = TrimPartition { partition: 4, to, force, dry_run: false };
    match plan(PartitionId(4), &request, &state()) {
        Ok((reply, _)) => reply.plan.unwrap_or_default().lines.join("\n"),
        Err(error) => format!("error: {error}"),
    }
}

#[test]
fn a_safe_trim_names_the_remaining_copies() {
    let expected = "Log 4 will start at 51 instead of 17.\n\
         The effects of the trimmed records are safe: snapshots cover records up to 50, N1 has flushed records up to 90, \
         N2 has flushed records up to 70, N3 (unreachable) has not reported yet.";
    assert_eq!(planned(0, false), expected);
    assert_eq!(planned(50, true), expected);
    assert_eq!(planned(16, false), "Log 4 already starts at 17.");
}

#[test]
fn a_forced_trim_names_the_disks_that_have_the_only_copies() {
    assert!(
        planned(60, false)
            .starts_with("error: cannot trim log 4 to 60, only to 50: snapshots cover records up to 50, N1 ")
    );
    assert!(planned(60, true).contains("The effects of records 51 to 60 will only be on the disks of N1, N2:"));
    assert!(planned(80, true).contains("The effects of records 51 to 80 will only be on the disks of N1:"));
    assert_eq!(planned(121, true), "error: cannot trim log 4 to 121: only records up to 120 are committed and applied");
}

#[tokio::test]
async fn a_trim_stops_at_the_safe_position_unless_it_is_forced() {
    let request = |to, force| TrimPartition { to, force, ..TrimPartition::default() };
    assert_eq!(run(request(50, false), 50).await, (Ok(51), 51));
    assert_eq!(run(request(51, true), 50).await, (Ok(52), 52));
    let (reply, first) = run(request(51, false), 50).await;
    assert!(reply.unwrap_err().contains("only to 50"));
    assert_eq!(first, 17);
}

#[tokio::test]
async fn a_dry_run_trims_nothing() {
    let request = TrimPartition { to: 50, dry_run: true, ..TrimPartition::default() };
    assert_eq!(run(request, 50).await, (Ok(17), 17));
}

#[tokio::test]
async fn a_trim_fails_if_a_copy_has_disappeared_since_the_plan() {
    let (reply, first) = run(TrimPartition { to: 50, ..TrimPartition::default() }, 30).await;
    assert!(reply.unwrap_err().contains("only to 30"));
    assert_eq!(first, 17);
}

/// Returns the first record according to the reply, and according to the leader.
async fn run(request: TrimPartition, safe_after_plan: u64) -> (Result<u64, String>, u64) {
    let node = NodeId(1);
    let fabric = Fabric::new(Identity { fingerprint: 0, node, generation: Generation(1) }, FabricOptions::default());
    let leaders = Leaders::from_iter([(PartitionId(0), Leader { node, epoch: Epoch(1) })]);
    let (_sender, leaders) = watch::channel(leaders);
    let leader = Arc::new(FakeLeader { state: Mutex::new(state()), safe_after_plan });
    let router = PartitionClient::new(fabric, leaders, leader.clone(), 1, ANSWER_TIMEOUT);
    let reply = trim(&samples::cluster(3), &router, &request).await;
    let first = leader.state.lock().first;
    (reply.map(|reply| reply.first).map_err(|error| error.to_string()), first)
}

/// A leader whose safe position changes after its first answer.
struct FakeLeader {
    state: Mutex<TrimState>,
    safe_after_plan: u64,
}

impl LocalPartitions for FakeLeader {
    fn ask(&self, _: PartitionId, request: Request, responder: Responder) {
        let Request::SnapshotRepository(SnapshotRequest { kind: Some(Ask::Trim(trim)) }) = request else {
            panic!("expected a trim");
        };
        let mut state = self.state.lock();
        state.done = !trim.dry_run && (trim.force || trim.to <= state.safe);
        if state.done {
            state.first = trim.to + 1;
        }
        responder.answer(Response::SnapshotRepository(SnapshotReply { kind: Some(Answer::Trim(state.clone())) }));
        state.safe = self.safe_after_plan;
    }
}
