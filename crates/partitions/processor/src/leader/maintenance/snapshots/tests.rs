//! When a leader takes a snapshot, and for which snapshots it may trim its log.

use std::fs;
use std::path::PathBuf;

use abide_log::LogChain;
use abide_metadata::{Versioned, keys};
use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_types::Epoch;
use tempfile::TempDir;

use super::*;
use crate::leader::tests::{PEER, World};
use crate::limits::ProcessorOptions;
use crate::snapshots::SnapshotOptions;
use crate::snapshots::tests::recovered_chain;

/// The leader of a partition, without its loop. It takes a snapshot every 100 records, and retains two.
struct Leader {
    schedule: SnapshotSchedule,
    tasks: BackgroundTasks,
    tickets: Tickets,
    epoch: Epoch,
    store: PartitionStore,
    world: World,
    directory: TempDir,
}

impl Leader {
    /// A leader that has applied 10 records, and has not read the repository yet.
    async fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let options = SnapshotOptions {
            destination: Some(format!("file://{}", directory.path().display())),
            records: Some(100),
            num_retained: 2,
            ..SnapshotOptions::default()
        };
        let stores = PartitionStores::open(directory.path().join("stores"), StoreOptions::default());
        let mut store = stores.unwrap().partition(PEER).unwrap();
        store.set_applied(Lsn(10));
        Self {
            schedule: SnapshotSchedule::new(abide_clock::now()),
            tasks: BackgroundTasks::default(),
            tickets: Tickets::default(),
            epoch: Epoch(1),
            store,
            world: World::with_snapshots(ProcessorOptions::default(), options).await,
            directory,
        }
    }

    /// A leader that has stored a snapshot of 10 records, and has applied 20.
    async fn with_snapshot() -> Self {
        let mut leader = Self::new().await;
        leader.request(TakeSnapshot::default());
        leader.finish().await;
        leader.store.set_applied(Lsn(20));
        leader
    }

    fn grant_next_epoch(&self) {
        self.world.publish(|view| {
            let table = Arc::make_mut(&mut view.partition_table);
            table.partitions.get_mut(&PEER).unwrap().epoch = self.epoch.next();
        });
    }

    fn reelect(&mut self) {
        self.grant_next_epoch();
        self.epoch = self.epoch.next();
        self.schedule = SnapshotSchedule::new(abide_clock::now());
    }

    /// Starts what is due.
    fn check(&mut self) {
        let mut partition = Partition::new(&self.world.context, self.epoch, &mut self.store);
        self.schedule.run(abide_clock::now(), &mut partition, &mut self.tasks, &mut self.tickets);
    }

    /// Does what is due, and returns the LSN up to which the log may then be trimmed.
    async fn run(&mut self) -> Option<Lsn> {
        self.check();
        self.finish().await;
        self.schedule.snapshot_lsn()
    }

    /// Returns the LSN of the snapshot that the client gets, if it gets one.
    fn request(&mut self, request: TakeSnapshot) -> Option<u64> {
        let mut partition = Partition::new(&self.world.context, self.epoch, &mut self.store);
        match self.schedule.take_on_request(&request, &mut partition, &mut self.tasks, &mut self.tickets) {
            (Some(Answer::Begun(begun)), _) => Some(begun.lsn),
            _ => None,
        }
    }

    /// Waits for the running operations. Returns for each upload whether the log is to be trimmed at once.
    async fn finish(&mut self) -> Vec<bool> {
        let partition = Partition::new(&self.world.context, self.epoch, &mut self.store);
        let mut trims = Vec::new();
        while let Some(outcome) = self.tasks.next_outcome().await {
            match outcome {
                Outcome::SnapshotsRead(read) => self.schedule.on_read(read, &partition),
                Outcome::SnapshotStored(ticket, saved) => {
                    trims.push(self.schedule.on_stored(ticket, saved, &partition, &mut self.tickets));
                }
                _ => panic!("the schedule only reads and stores snapshots"),
            }
        }
        trims
    }

    /// Lets a read of the repository find one snapshot.
    fn find(&mut self, lsn: u64, provenance: Provenance) {
        let retained = Retained { epoch: Epoch(1), snapshots: vec![(snapshot(lsn), provenance)], bytes_set_aside: 0 };
        let partition = Partition::new(&self.world.context, self.epoch, &mut self.store);
        self.schedule.on_read(Ok(retained), &partition);
    }

    fn folder(&self) -> PathBuf {
        self.directory.path().join(PEER.to_string())
    }
}

fn snapshot(lsn: u64) -> SnapshotRef {
    SnapshotRef {
        id: String::new(),
        lsn,
        folder: String::new(),
        created_at: 0,
        bytes: 0,
        metadata_sha256: String::new(),
    }
}

fn at_least(min_lsn: u64) -> TakeSnapshot {
    TakeSnapshot { min_lsn, trim: false }
}

#[tokio::test]
async fn the_log_is_trimmed_only_for_a_proven_snapshot_of_applied_records() {
    let mut leader = Leader::new().await;
    for (lsn, provenance, expected) in [
        (10, Provenance::Own, Some(Lsn(10))),
        (11, Provenance::Own, None),
        (10, Provenance::Unproven, None),
        (10, Provenance::Foreign, None),
        (10, Provenance::Forgotten, None),
        (10, Provenance::Discarded, None),
    ] {
        leader.reelect();
        leader.find(lsn, provenance);
        assert_eq!(leader.schedule.snapshot_lsn(), expected, "{provenance:?} at {lsn}");
    }
}

#[tokio::test]
async fn a_snapshot_names_the_number_of_partitions_that_a_replica_expects() {
    let leader = Leader::with_snapshot().await;
    let context = &leader.world.context;
    let snapshots = context.snapshots.snapshots_of(&context.view(), PEER).unwrap();
    let metadata = snapshots.metadata(leader.schedule.newest().unwrap()).await.unwrap();
    assert_eq!(metadata.partitions, context.partitions);
}

#[tokio::test]
async fn a_recovery_that_the_view_still_lacks_makes_a_snapshot_unusable() {
    let mut leader = Leader::with_snapshot().await;
    leader.reelect();
    assert_eq!(leader.run().await, Some(Lsn(10)));
    leader.reelect();
    let chain = LogChain::from_json(&recovered_chain(&[(leader.epoch, Lsn(10))])).unwrap();
    leader.world.context.chains.publish(PEER, 0, &chain).await.unwrap();
    assert_eq!(leader.run().await, None);
}

#[tokio::test]
async fn a_snapshot_with_discarded_records_is_set_aside_at_once() {
    let mut leader = Leader::with_snapshot().await;
    leader.request(at_least(20));
    leader.finish().await;
    let discarded = leader.schedule.newest().unwrap().clone();
    leader.reelect();
    let chain = Versioned { version: 1, value: recovered_chain(&[(leader.epoch, Lsn(15))]) };
    leader.world.publish(|view| view.set_raw(&keys::log(PEER), chain));
    assert_eq!(leader.run().await, Some(Lsn(10)));
    assert_eq!(leader.run().await, Some(Lsn(10)));
    assert!(leader.folder().join("kept").join(discarded.folder).exists());
}

#[tokio::test]
async fn a_damaged_snapshot_allows_no_trim_and_is_replaced_at_once() {
    let mut leader = Leader::with_snapshot().await;
    let folder = leader.folder().join(&leader.schedule.newest().unwrap().folder);
    fs::write(folder.join("metadata.json"), "{").unwrap();
    leader.reelect();
    assert_eq!(leader.run().await, None);
    assert_eq!(leader.run().await, Some(Lsn(20)));
}

#[tokio::test]
async fn a_snapshot_on_request_does_not_hide_an_older_one_that_the_leader_has_not_read() {
    let mut leader = Leader::with_snapshot().await;
    leader.reelect();
    leader.request(at_least(20));
    leader.finish().await;
    assert_eq!(leader.schedule.snapshot_lsn(), Some(Lsn(10)));
    // A read that began earlier ends now, with a snapshot that no longer exists.
    leader.find(5, Provenance::Own);
    assert_eq!(leader.request(at_least(5)), Some(20));
}

#[tokio::test]
async fn a_request_gets_a_snapshot_with_the_records_that_it_asks_for() {
    let mut leader = Leader::with_snapshot().await;
    assert_eq!(leader.request(at_least(21)), None);
    assert_eq!(leader.request(at_least(10)), Some(10));
    assert_eq!(leader.request(TakeSnapshot { min_lsn: 11, trim: true }), Some(20));
    assert_eq!(leader.finish().await, [true]);
    leader.store.set_applied(Lsn(30));
    assert_eq!(leader.request(TakeSnapshot::default()), Some(30));
    assert_eq!(leader.finish().await, [false]);
}

/// The cleanup of one snapshot would delete the files that another one of the same epoch has uploaded.
#[tokio::test]
async fn a_leader_takes_one_snapshot_at_a_time() {
    let mut leader = Leader::new().await;
    leader.run().await;
    leader.store.set_applied(Lsn(100));
    leader.check();
    leader.check();
    assert_eq!(leader.request(TakeSnapshot::default()), None);
    assert_eq!(leader.finish().await.len(), 1);
}

#[tokio::test]
async fn a_deposed_leader_publishes_nothing_and_does_not_trim() {
    let mut leader = Leader::new().await;
    leader.grant_next_epoch();
    assert_eq!(leader.request(TakeSnapshot { min_lsn: 0, trim: true }), Some(10));
    assert_eq!(leader.finish().await, [false]);
    assert_eq!(leader.schedule.snapshot_lsn(), None);
}

#[test]
fn a_snapshot_from_before_a_recovery_does_not_raise_the_trim_point() {
    let mut schedule = SnapshotSchedule::new(abide_clock::now());
    schedule.retained = Some(vec![snapshot(245), snapshot(206)]);
    assert_eq!(schedule.snapshot_lsn(), Some(Lsn(206)));
}

#[test]
fn a_snapshot_from_the_future_does_not_suppress_the_next_one() {
    let now = Timestamp(1_000_000);
    assert_eq!(assumed_age(Timestamp(999_000), now), Duration::from_secs(1));
    assert_eq!(assumed_age(Timestamp(1_001_000), now), Duration::ZERO);
    assert_eq!(assumed_age(Timestamp(9_000_000), now), Duration::MAX);
}
