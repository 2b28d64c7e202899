//! Which states may replace the store of a replica, and what a replica reports about its store.

#![allow(clippy::unwrap_used, reason = "tests")]

mod halts;
mod history;
mod replacements;
mod reports;
mod requirements;
mod salvage;
mod snapshots;
mod takeovers;
mod transfers;

use std::sync::Arc;

use abide_metadata::keys;
use abide_partition_store::PartitionStore;
use abide_snapshots::{ClusterId, SnapshotRef};
use abide_types::{Epoch, Lsn};

use super::rebuild::{Cause, rebuild};
use crate::event::{Incoming, queues};
use crate::node::inbox::Inbox;
use crate::snapshots::RestoreSource;
use crate::test_node::{Disk, PARTITION, TestNode};

/// Tries each source once, as for a damaged store. Returns whether the store was replaced.
async fn repair(node: &TestNode, store: &mut PartitionStore) -> bool {
    rebuild(&node.context, store, &Cause::Damaged("a wrong checksum".to_owned())).await.unwrap()
}

/// Makes `store` the replica on the node of `inbox`, and returns its queues.
fn host(inbox: &Arc<Inbox>, store: &PartitionStore) -> Incoming {
    let (senders, incoming) = queues(&Default::default());
    inbox.insert(PARTITION, senders, store.reader());
    incoming
}

/// A disk whose store has applied record 5 and knows the recovery of epoch 2. The block with these numbers is damaged,
/// but a salvage can still read them.
fn with_unverified_position() -> Disk {
    let disk = Disk::new();
    let mut store = disk.store();
    store.put("lost", vec![7; 100]);
    store.set_history(Epoch(2));
    store.set_applied(Lsn(5));
    store.flush().unwrap();
    drop(store);
    disk.invert_byte("sst", 80);
    disk.reopen()
}

/// Records that the cluster was restored from a backup that ends at `last`. The backup cannot be read.
fn set_origin(node: &TestNode, last: Lsn) {
    let snapshot = SnapshotRef {
        id: String::new(),
        lsn: last.0,
        folder: String::new(),
        created_at: 0,
        bytes: 0,
        metadata_sha256: String::new(),
    };
    let cluster = ClusterId::new("old", 1);
    let origin = RestoreSource {
        url: "invalid://".to_owned(),
        backup: String::new(),
        cluster,
        ancestors: [].into(),
        partitions: 1,
        snapshot,
    };
    node.set_document(&keys::origin(PARTITION), serde_json::to_vec(&origin).unwrap());
}
