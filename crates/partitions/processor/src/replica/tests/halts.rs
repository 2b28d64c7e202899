//! When a replica stops following its log, and what lets it continue.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use abide_partition_store::{ASIDE_FOLDER, PartitionStore};
use abide_rpc::proto::partition::{Request, request::Kind};
use abide_rpc::proto::snapshots::SalvageReply;
use abide_rpc::{CallError, Service};
use abide_state_machine::keys::{self, Table};
use abide_types::{Epoch, Lsn, PartitionId};
use prost::Message as _;
use tokio_util::sync::CancellationToken;

use super::{host, set_origin, with_unverified_position};
use crate::replica::repair::Repair;
use crate::replica::{Replica, run};
use crate::reporting::status::PartitionRole::{self, Follower, Rebuilding, Stopped};
use crate::snapshots::tests::Cluster;
use crate::test_node::{Disk, OWN, PARTITION, TestNode, chain, nodes, pass, recovered, write};

/// A follower whose log has only the records 6 to 9.
pub(super) struct Following {
    pub(super) node: TestNode,
    /// A replica needs a client of the metadata, although a follower never uses it.
    cluster: Cluster,
}

impl Following {
    pub(super) async fn new() -> Self {
        let cluster = Cluster::start().await;
        cluster.server.shutdown().await;
        let node = TestNode::new();
        node.place(|entry| entry.replicas = nodes(&[1, 2]));
        node.set_chain(chain(&[(1, &[1])]));
        node.log.store(Epoch(1), 1..10, Lsn(10));
        *node.log.first.lock() = Lsn(6);
        Self { node, cluster }
    }

    /// Starts the replica, and returns its first [`Self::state`].
    pub(super) async fn start(&self, store: PartitionStore) -> (PartitionRole, Option<u64>) {
        let context = self.node.context.clone();
        let incoming = host(&context.inbox, &store);
        let replica = Replica::new(context, self.cluster.metadata.clone(), store, incoming, CancellationToken::new());
        tokio::spawn(run(replica));
        self.state().await
    }

    /// The role of the replica and the position of its store, a few seconds from now.
    pub(super) async fn state(&self) -> (PartitionRole, Option<u64>) {
        pass(Duration::from_secs(4)).await;
        let applied = self.node.context.inbox.reader(PARTITION).unwrap().applied();
        (self.node.context.statuses.all()[&PARTITION].role, applied.map(|lsn| lsn.0))
    }

    pub(super) async fn ask(&self, kind: Kind) -> Result<SalvageReply, CallError> {
        let request = Request { partition: PARTITION.0.into(), kind: Some(kind) }.encode_to_vec();
        let answer = self.node.context.fabric.call(OWN, Service::Partition, request.into(), Duration::from_secs(1));
        Ok(SalvageReply::decode(answer.await?).unwrap())
    }
}

pub(super) const DRY_RUN: Kind = Kind::SalvageDryRun(true);
pub(super) const SALVAGE: Kind = Kind::SalvageDryRun(false);

pub(super) fn store_at(disk: &Disk, applied: Lsn) -> PartitionStore {
    let mut store = disk.store();
    write(&mut store, applied, "own");
    store
}

#[tokio::test]
async fn an_intact_store_is_not_salvaged() {
    let test = Following::new().await;
    let disk = Disk::new();
    test.start(store_at(&disk, Lsn(5))).await;
    assert_eq!(test.ask(SALVAGE).await, Err(CallError::Refused("no damage is known".to_owned())));
    assert_eq!(test.state().await, (Follower, Some(9)));
}

#[tokio::test]
async fn a_halt_ends_with_a_salvage_but_not_with_a_dry_run_or_a_refusal() {
    let test = Following::new().await;
    let disk = with_unverified_position();
    test.start(disk.store()).await;
    test.ask(DRY_RUN).await.unwrap();
    assert_eq!(test.state().await, (Stopped, None));
    *test.node.log.damaged.lock() = Some(Lsn(7));
    test.ask(SALVAGE).await.unwrap_err();
    assert_eq!(test.state().await, (Stopped, None));
    *test.node.log.damaged.lock() = None;
    assert!(!test.ask(SALVAGE).await.unwrap().is_repaired);
    assert_eq!(test.state().await, (Follower, Some(9)));
}

#[tokio::test]
async fn an_intact_copy_that_has_just_appeared_takes_the_place_of_a_salvage() {
    let test = Following::new().await;
    let disk = with_unverified_position();
    test.start(disk.store()).await;
    *test.node.log.first.lock() = Lsn::FIRST;
    assert!(test.ask(SALVAGE).await.unwrap().is_repaired);
    assert_eq!(test.state().await, (Follower, Some(9)));
}

#[tokio::test]
async fn a_halt_outlasts_a_repair_that_fails() {
    let mut test = Following::new().await;
    let disk = Disk::with_lost_position();
    let mut source = disk.stores.partition(PartitionId(1)).unwrap();
    write(&mut source, Lsn(7), "peer");
    host(&test.node.connect(2).await, &source);
    test.node.set_disk_full(true);
    assert_eq!(test.start(disk.store()).await, (Stopped, None));
    test.node.set_disk_full(false);
    pass(Duration::from_secs(20)).await;
    assert_eq!(test.state().await, (Follower, Some(9)));
}

#[tokio::test]
async fn a_store_is_repaired_three_times_at_most() {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut repair = Repair::new(node.context.clone(), &disk.store());
    for _ in 0..3 {
        repair.begin().unwrap();
        repair.failed();
        repair.begin().unwrap();
        repair.succeeded();
    }
    assert!(repair.begin().is_err());
}

#[tokio::test]
async fn a_repair_that_cannot_write_condemns_no_store() {
    let mut test = Following::new().await;
    let disk = Disk::with_lost_position();
    let mut source = disk.stores.partition(PartitionId(1)).unwrap();
    write(&mut source, Lsn(7), "peer");
    host(&test.node.connect(2).await, &source);
    // RocksDB writes such a file when it creates the column family for the replacement.
    for number in 0..100 {
        fs::create_dir(disk.stores.dir().join(format!("OPTIONS-{number:06}.dbtmp"))).unwrap();
    }
    assert_eq!(test.start(disk.store()).await, (Stopped, None));
    assert!(!disk.stores.dir().join("CONDEMNED").exists());
}

#[tokio::test]
async fn a_record_that_meets_damage_leaves_no_rows_for_a_salvage() {
    let test = Following::new().await;
    test.node.log.store(Epoch(1), 1..12, Lsn(12));
    let disk = Disk::with_damaged_value_of(keys::table_start(Table::Term));
    let mut store = disk.store();
    let rows = store.reader();
    write(&mut store, Lsn(10), "in memory");
    // The records of the test are empty, so this stands for a row that record 11 writes before it fails.
    store.put("half", "");
    assert_eq!(test.start(store).await, (Stopped, Some(9)));
    test.ask(SALVAGE).await.unwrap();
    assert_eq!(test.state().await, (Follower, Some(11)));
    assert_eq!(rows.view().unwrap().get(b"half").unwrap(), None);
}

#[tokio::test]
async fn a_store_with_discarded_records_stays_while_it_cannot_be_set_aside() {
    let test = Following::new().await;
    test.node.set_chain(recovered(&chain(&[(1, &[1])]), Lsn(7)));
    let disk = Disk::new();
    fs::write(disk.dir.path().join(ASIDE_FOLDER), "not a folder").unwrap();
    assert_eq!(test.start(store_at(&disk, Lsn(9))).await, (Stopped, Some(9)));
}

#[tokio::test]
async fn an_empty_replica_of_a_restored_cluster_waits_for_its_backup() {
    let test = Following::new().await;
    test.node.set_chain(Default::default());
    set_origin(&test.node, Lsn(5));
    let disk = Disk::new();
    assert_eq!(test.start(disk.store()).await, (Rebuilding, Some(0)));
}

#[tokio::test]
async fn a_replica_that_has_loaded_its_backup_no_longer_needs_it() {
    let test = Following::new().await;
    set_origin(&test.node, Lsn(5));
    let disk = Disk::new();
    assert_eq!(test.start(store_at(&disk, Lsn(5))).await, (Follower, Some(9)));
}

#[tokio::test]
async fn a_restored_replica_without_a_position_does_not_wait_for_its_backup() {
    let test = Following::new().await;
    set_origin(&test.node, Lsn(3));
    let disk = Disk::with_lost_position();
    assert_eq!(test.start(disk.store()).await, (Stopped, None));
}

#[tokio::test]
async fn a_recovery_during_a_read_is_noted_before_its_records_are_applied() {
    let mut test = Following::new().await;
    test.node.log.store(Epoch(2), 7..10, Lsn(10));
    let chains = test.node.chains.clone();
    // A follower asks for room after it has compared its store with the chain, and just before it reads.
    Arc::get_mut(&mut test.node.context).unwrap().disk_full = Arc::new(move || {
        if chains.cached.borrow().recoveries().is_empty() {
            chains.cached.send_replace(Arc::new(recovered(&chain(&[(1, &[1])]), Lsn(7))));
        }
        false
    });
    let disk = Disk::new();
    assert_eq!(test.start(store_at(&disk, Lsn(6))).await, (Follower, Some(9)));
    assert_eq!(disk.stores.bytes_set_aside(), 0);
}

#[tokio::test]
async fn a_follower_does_not_report_unflushed_records_as_durable() {
    let test = Following::new().await;
    let disk = Disk::new();
    assert_eq!(test.start(store_at(&disk, Lsn(5))).await, (Follower, Some(9)));
    assert_eq!(test.node.context.statuses.all()[&PARTITION].durable, Lsn::ZERO);
}
