//! Which states may replace the store of a replica, and what a replica reports about its store.

#![allow(clippy::unwrap_used, reason = "tests")]

mod history;
mod reports;
mod requirements;
mod snapshots;
mod transfers;

use std::sync::Arc;

use abide_partition_store::PartitionStore;

use super::rebuild::{Cause, rebuild};
use crate::event::{Incoming, queues};
use crate::node::inbox::Inbox;
use crate::test_node::{PARTITION, TestNode};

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
