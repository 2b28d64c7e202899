//! What a salvage keeps, reports and refuses.

use std::fs;
use std::path::PathBuf;

use abide_metadata::ClusterDocument;
use abide_metadata::keys::MANY_SERVICE_KEYS;
use abide_partition_store::PartitionStore;
use abide_rpc::proto::snapshots::SalvageReply;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{AnnounceLeader, Batch, Command, command::Kind};
use abide_state_machine::{StateMachine, VERSION};
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;

use super::{set_origin, with_unverified_position};
use crate::replica::salvage::salvage;
use crate::test_node::{Disk, TestNode, chain, content, recovered, write};

fn single_node() -> TestNode {
    let node = TestNode::new();
    node.set_chain(chain(&[(1, &[1])]));
    node
}

fn items() -> Bytes {
    keys::state("Cart", "ada", b"items")
}

async fn run(node: &TestNode, store: &mut PartitionStore) -> Result<SalvageReply, String> {
    salvage(&node.context, store, false).await.unwrap()
}

/// The folder in which a salvage keeps the damaged files.
fn kept_files(node: &TestNode, disk: &Disk) -> PathBuf {
    disk.stores.dir().with_extension(format!("salvaged-{}", node.context.now().0))
}

fn losses(reply: &SalvageReply) -> Vec<String> {
    reply.losses.iter().map(|lost| format!("{} {}", lost.kind, lost.name)).collect()
}

#[tokio::test]
async fn a_dry_run_changes_nothing_and_names_what_the_salvage_then_loses() {
    let node = single_node();
    let disk = Disk::with_damaged_value_of(items());
    let damaged = disk.file("blob");
    let mut store = disk.store();
    store.set_history(Epoch(2));
    write(&mut store, Lsn(10), "unflushed");

    let planned = salvage(&node.context, &mut store, true).await.unwrap().unwrap();
    assert_eq!(losses(&planned), ["state Cart/ada: items"]);
    assert_eq!((planned.count, planned.may_lose_more), (1, false));
    assert_eq!(content(&store), "10: row 1 unflushed");
    assert!(store.get(&items()).is_err());
    assert!(!kept_files(&node, &disk).exists());

    write(&mut store, Lsn(11), "later");
    assert_eq!(run(&node, &mut store).await, Ok(planned));
    assert_eq!(content(&store), "11: later row 1 unflushed");
    assert_eq!(store.get(&items()).unwrap(), None);
    assert_eq!(store.history(), Epoch(2));
    assert!(kept_files(&node, &disk).join(damaged.file_name().unwrap()).exists());
}

#[tokio::test]
async fn a_store_stays_as_it_is_while_its_damaged_files_cannot_be_kept() {
    let node = single_node();
    let disk = Disk::with_damaged_value_of(items());
    let mut store = disk.store();
    fs::write(kept_files(&node, &disk), "not a folder").unwrap();
    assert!(run(&node, &mut store).await.unwrap_err().contains("keep the damaged files"));
    assert_eq!(content(&store), "9: row 1");
    assert!(store.get(&items()).is_err());
}

#[tokio::test]
async fn a_file_whose_keys_are_unknown_is_reported_as_a_loss() {
    let node = single_node();
    let disk = Disk::new();
    let mut store = disk.store();
    write(&mut store, Lsn(1), "lost");
    store.flush().unwrap();
    let older = disk.file("sst");
    write(&mut store, Lsn(2), "kept");
    store.flush().unwrap();
    fs::write(&older, "truncated").unwrap();
    let reply = run(&node, &mut store).await.unwrap();
    assert_eq!(losses(&reply), [format!("file {}", older.file_name().unwrap().display())]);
    assert_eq!((reply.count, reply.may_lose_more), (1, true));
    assert_eq!(content(&store), "2: kept");
}

#[tokio::test]
async fn a_loss_that_does_not_fit_into_the_reply_is_only_counted() {
    let node = single_node();
    let name = "n".repeat(1 << 20);
    let disk = Disk::with_damaged_value_of(keys::state("Cart", "ada", name.as_bytes()));
    let reply = run(&node, &mut disk.store()).await.unwrap();
    assert_eq!((reply.count, reply.losses.len()), (1, 0));
}

#[tokio::test]
async fn a_position_without_a_checksum_counts_only_if_the_log_continues_from_it() {
    let node = TestNode::new();
    let disk = with_unverified_position();
    let mut store = disk.store();
    let known = recovered(&chain(&[(1, &[1])]), Lsn(3));
    node.set_chain(known.clone());
    node.log.store(Epoch(2), 3..5, Lsn(5));
    assert!(run(&node, &mut store).await.is_err(), "the log ends before record 5");
    node.log.store(Epoch(2), 3..9, Lsn(9));
    *node.log.first.lock() = Lsn(7);
    assert!(run(&node, &mut store).await.is_err(), "record 6 is trimmed");
    *node.log.first.lock() = Lsn(6);
    node.set_chain(recovered(&known, Lsn(5)));
    node.log.store(Epoch(3), 5..9, Lsn(9));
    assert!(run(&node, &mut store).await.is_err(), "a later recovery has discarded record 5");
    assert!(store.is_position_lost());

    node.set_chain(known);
    node.log.store(Epoch(2), 3..6, Lsn(6));
    run(&node, &mut store).await.unwrap();
    assert_eq!((store.applied(), store.history()), (Lsn(5), Epoch(2)));
}

#[tokio::test]
async fn a_store_whose_position_is_unreadable_is_not_salvaged() {
    let node = single_node();
    node.log.store(Epoch(1), 1..9, Lsn(9));
    let disk = with_unverified_position();
    let mut store = disk.store();
    fs::write(disk.file("sst"), "truncated").unwrap();
    assert!(run(&node, &mut store).await.unwrap_err().ends_with("restore a backup"));
    assert!(store.is_position_lost());
}

#[tokio::test]
async fn a_lost_term_becomes_that_of_the_leader_of_the_last_applied_record() {
    let term = keys::table_start(Table::Term);
    let state_machine_version = VERSION - 1;
    let node = TestNode::new();
    node.set_chain(chain(&[(1, &[1]), (9, &[1]), (10, &[1])]));
    node.set_cluster(ClusterDocument { state_machine: state_machine_version, ..Default::default() });
    node.set_document(MANY_SERVICE_KEYS, Vec::new());
    let disk = Disk::with_damaged_value_of(term.clone());
    let mut store = disk.store();
    run(&node, &mut store).await.unwrap();

    let mut intact = disk.stores.partition(PartitionId(1)).unwrap();
    let leader = AnnounceLeader { epoch: 2, state_machine_version, has_many_service_keys: true, ..Default::default() };
    let batch = Batch { commands: vec![Command { kind: Some(Kind::AnnounceLeader(leader)) }], ..Batch::default() };
    StateMachine::new(PartitionId(1), 2).apply(&mut intact, Lsn(9), batch).unwrap();
    assert_eq!(store.get(&term).unwrap(), intact.get(&term).unwrap());
}

#[tokio::test]
async fn a_restored_cluster_does_not_derive_a_lost_term_from_its_epochs() {
    let node = single_node();
    set_origin(&node, Lsn(3));
    let disk = Disk::with_damaged_value_of(keys::table_start(Table::Term));
    assert!(run(&node, &mut disk.store()).await.unwrap_err().contains("the term of the last leader"));
}
