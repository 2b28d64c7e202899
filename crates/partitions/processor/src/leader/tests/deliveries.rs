//! When a leader acknowledges the messages of another partition.

#![allow(clippy::unwrap_used, reason = "tests")]

use abide_rpc::proto::partition::{Delivered, Deliveries, Post, post};
use abide_service_protocol::RawEntry;
use abide_state_machine::proto::{self as state, message::Kind};
use abide_state_machine::{OutboxPosition, keys};
use abide_types::{Lsn, PartitionId};
use bytes::Bytes;
use expect_test::expect;
use prost::Message as _;

use super::samples::{greeter, id};
use super::{PEER, World, check};
use crate::leader::messages::inbound::{Inbound, to_wire};
use crate::leader::proposals::Proposals;
use crate::limits::ProcessorOptions;
use crate::test_node::{Disk, OWN, PARTITION, TestNode};

/// The messages of the other partition. `6=b` is the message `b` at position 6, and follows the word before it. A
/// position without a message only names the predecessor of the next one.
pub(super) fn deliveries(words: &[&str]) -> Post {
    let mut messages = Vec::new();
    let mut previous = None;
    for word in words {
        let (lsn, name) = word.split_once('=').unwrap_or((word, ""));
        let position = Some(to_wire(OutboxPosition { lsn: lsn.parse().unwrap(), ..Default::default() }));
        if !name.is_empty() {
            messages.push(Delivered { position, previous, message: message(name) });
        }
        previous = position;
    }
    let deliveries = Deliveries { from: PEER.0.into(), to: PARTITION.0.into(), messages };
    Post { kind: Some(post::Kind::Deliveries(deliveries)) }
}

/// A message with a fault, or else a call of the invocation `name`.
fn message(name: &str) -> Bytes {
    let encode = |kind| state::Message { kind: Some(kind) }.encode_to_vec();
    let value = state::SharedValue { size: 5000, ..Default::default() };
    match name {
        "truncated" => message("a").slice(..5),
        // An empty field with the number 15.
        "unknown-kind" => Bytes::from_static(&[15 << 3 | 2, 0]),
        "call-without-input" => {
            let reference = state::LargeMessage { value: Some(value) };
            [&reference.encode_to_vec()[..], &message("a")].concat().into()
        }
        "response-without-result" => {
            let response = state::Response { shared_outcome: Some(Box::new(value)), ..Default::default() };
            encode(Kind::Response(response)).into()
        }
        _ => encode(Kind::Invoke(state::Invoke {
            id: Bytes::copy_from_slice(&id(name).to_bytes()),
            target: Some(state::Target::from(&greeter())),
            input: RawEntry::input(Vec::new(), Bytes::new()).payload,
            ..Default::default()
        }))
        .into(),
    }
}

/// The invocations have no retention, so a second delivery would start them again.
#[test]
fn an_unreadable_message_holds_later_ones_until_it_is_readable() {
    for fault in ["truncated", "unknown-kind", "call-without-input", "response-without-result"] {
        check(
            &format!(
                "deliver 5=a 6={fault} 7=c
                 deliver 7 8=d
                 finish a done; send own
                 finish own done
                 reelect
                 deliver 5=a 6={fault} 7=c 8=d
                 deliver 6=b 7=c 8=d
                 finish b done; finish c done; finish d done
                 reelect
                 deliver 6=b 7=c 8=d"
            ),
            expect![[r#"
                1 a starts
                1 message 5 is acknowledged
                3 own starts
                3 client 3 receives accepted
                5 the peer is asked for its messages
                6 message 5 is acknowledged
                7 b starts
                7 c starts
                7 d starts
                7 message 6 is acknowledged
                7 message 7 is acknowledged
                7 message 8 is acknowledged
                9 the peer is asked for its messages
                10 message 6 is acknowledged
                10 message 7 is acknowledged
                10 message 8 is acknowledged
            "#]],
        );
    }
}

#[tokio::test]
async fn the_status_has_an_unreadable_message_until_it_is_delivered_and_other_senders_continue() {
    let mut world = World::new(ProcessorOptions::default()).await;
    let held = |world: &World| {
        let messages = world.context.statuses.all().remove(&PARTITION).unwrap().unreadable_messages;
        Vec::from_iter(messages.iter().map(|message| format!("{} {} {}", message.from.0, message.to.0, message.cause)))
    };
    world.run("deliver 5=unknown-kind").await;
    assert_eq!(held(&world), ["1 0 this version does not know its kind"]);

    let mut post = deliveries(&["9=other"]);
    let Some(post::Kind::Deliveries(other)) = &mut post.kind else { panic!("{post:?}") };
    other.from = 2;
    world.context.inbox.post(OWN, post);
    world.run("deliver 5 6=b").await;
    assert_eq!(world.transcript(), "2 other starts\n");
    assert_eq!(held(&world).len(), 1);

    world.run("deliver 5=a").await;
    assert_eq!(held(&world), [""; 0]);
}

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
        let message = Delivered { position: Some(to_wire(position)), previous: None, message: message("a") };
        let deliveries = Deliveries { from: from.0.into(), to: PARTITION.0.into(), messages: vec![message] };
        inbound.receive(deliveries, &store, &mut proposals).unwrap();
    }
    inbound.send_acknowledgements(&node.context, PARTITION);
    inbound.check_invariants(&[(from, stored)].into(), &proposals);
}
