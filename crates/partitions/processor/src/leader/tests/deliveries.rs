//! When a leader acknowledges the messages of another partition.

#![allow(clippy::unwrap_used, reason = "tests")]

use abide_rpc::proto::partition::{Delivered, Deliveries};
use abide_state_machine::{OutboxPosition, keys};
use abide_types::{Lsn, PartitionId};
use bytes::Bytes;

use crate::leader::messages::inbound::{Inbound, to_wire};
use crate::leader::proposals::Proposals;
use crate::test_node::{Disk, PARTITION, TestNode};

#[tokio::test]
async fn a_repeated_message_is_not_acknowledged_while_it_is_only_proposed() {
    let node = TestNode::new();
    let disk = Disk::new();
    let from = PartitionId(1);
    let [stored, proposed] = [5, 6].map(|lsn| OutboxPosition { lsn, ..Default::default() });
    let mut store = disk.store();
    store.put(keys::inbound(from), stored.to_bytes());
    store.set_applied(Lsn(1));

    let mut inbound = Inbound::default();
    let mut proposals = Proposals::new(&node.context.options);
    for position in [stored, proposed, proposed] {
        let message = Delivered { position: Some(to_wire(position)), previous: None, message: Bytes::new() };
        let deliveries = Deliveries { from: from.0.into(), to: PARTITION.0.into(), messages: vec![message] };
        inbound.receive(deliveries, &store, &mut proposals).unwrap();
    }
    inbound.send_acknowledgements(&node.context, PARTITION);
    inbound.check_invariants(&[(from, stored)].into(), &proposals);
}
