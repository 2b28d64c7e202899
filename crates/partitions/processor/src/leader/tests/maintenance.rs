//! What a running leader deletes after a snapshot, and whose disks it waits for.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Arc;

use abide_partition_client::Responder;
use abide_partition_client::protocol::{Request, Response};
use abide_rpc::proto::partition::{
    SnapshotRequest, TakeSnapshot, TrimLog, TrimState, snapshot_reply::Kind as Answer, snapshot_request::Kind as Ask,
};
use abide_snapshots::SnapshotRef;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::World;
use crate::limits::ProcessorOptions;
use crate::log_trim::DurabilityMode;
use crate::snapshots::SnapshotOptions;
use crate::test_node::{PARTITION, nodes};

/// A leader that retains one snapshot in the returned directory, and trims its log only on request.
async fn start(options: SnapshotOptions) -> (World, TempDir) {
    let directory = TempDir::new().unwrap();
    let destination = Some(format!("file://{}", directory.path().display()));
    let options = SnapshotOptions { destination, num_retained: 1, durability: DurabilityMode::None, ..options };
    let mut world = World::with_snapshots(ProcessorOptions::default(), options).await;
    world.run("send a").await;
    (world, directory)
}

async fn ask(world: &World, kind: Ask) -> Answer {
    let (client, response) = oneshot::channel();
    let request = Request::SnapshotRepository(SnapshotRequest { kind: Some(kind) });
    world.context.inbox.ask(PARTITION, request, Responder::Local(client));
    match response.await.unwrap() {
        Response::SnapshotRepository(reply) => reply.kind.unwrap(),
        other => panic!("{other:?}"),
    }
}

async fn take(world: &World, request: TakeSnapshot) -> SnapshotRef {
    let Answer::Begun(begun) = ask(world, Ask::Take(request)).await else { panic!("the leader refuses") };
    loop {
        match ask(world, Ask::Ticket(begun.ticket)).await {
            Answer::Running(_) => tokio::task::yield_now().await,
            Answer::Done(json) => return serde_json::from_slice(&json).unwrap(),
            other => panic!("{other:?}"),
        }
    }
}

async fn log(world: &World) -> TrimState {
    match ask(world, Ask::Trim(TrimLog { dry_run: true, ..TrimLog::default() })).await {
        Answer::Trim(state) => state,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_snapshot_trims_the_log_only_if_its_request_says_so() {
    let (mut world, _directory) = start(SnapshotOptions::default()).await;
    let min_lsn = take(&world, TakeSnapshot::default()).await.lsn;
    take(&world, TakeSnapshot { min_lsn, trim: false }).await;
    assert_eq!(log(&world).await.first, 1);
    world.run("send b").await;
    take(&world, TakeSnapshot { min_lsn, trim: true }).await;
    assert_eq!(log(&world).await.first, min_lsn + 1);
}

#[tokio::test]
async fn an_older_snapshot_is_deleted_only_if_the_cleanup_is_on() {
    for cleanup in [false, true] {
        let (mut world, directory) = start(SnapshotOptions { cleanup, ..SnapshotOptions::default() }).await;
        let older = take(&world, TakeSnapshot::default()).await;
        world.run("send b").await;
        take(&world, TakeSnapshot::default()).await;
        assert_eq!(directory.path().join("0").join(older.folder).exists(), !cleanup);
    }
}

#[tokio::test]
async fn the_disk_of_a_learner_counts_for_a_trim() {
    let mut world = World::new(ProcessorOptions::default()).await;
    world.publish(|view| {
        let table = Arc::make_mut(&mut view.partition_table);
        table.version += 1;
        table.partitions.get_mut(&PARTITION).unwrap().next = nodes(&[1, 2]);
    });
    world.run("send a").await;
    let counted: Vec<_> = log(&world).await.disks.iter().map(|disk| disk.node).collect();
    assert_eq!(counted, [1, 2]);
}
