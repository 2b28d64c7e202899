//! The partitions that invocations of plain services reach.

use std::collections::BTreeMap;

use abide_partition_client::Leader;
use abide_types::{Epoch, HandlerKind, InvocationTarget, PartitionKey, ServiceKeys, ServiceKind, Timestamp};
use abide_types::{generated_key, partition_of, with_mark};
use ulid::ULID_LEN;

use super::*;

const SERVICES: [&str; 4] = ["S", "greeter", "Checkout", "mail.Sender"];

fn leaders(nodes: u16, partitions: u16) -> Leaders {
    let leader = |partition: u16| Leader { node: NodeId((partition % nodes).into()), epoch: Epoch(1) };
    (0..partitions).map(|partition| (PartitionId(partition), leader(partition))).collect()
}

fn random(number: u32) -> u128 {
    PartitionKey::of_key(&number.to_string()).0.into()
}

/// The partition of an invocation of `service`.
fn partition(service: &str, keys: ServiceKeys, key: Option<&str>, random: u128, count: u16) -> u16 {
    let target = InvocationTarget {
        service: service.to_owned(),
        key: None,
        handler: "run".to_owned(),
        service_kind: ServiceKind::Service,
        handler_kind: HandlerKind::Plain,
    };
    partition_of(target.id(keys, None, key, random).partition_key(), count).0
}

/// The partition of call `number` without a key. The nodes take turns.
fn steered(rotation: &PartitionRotation, service: &str, turn: u64, number: u32) -> u16 {
    let at = Timestamp(turn * TURN_MS);
    let unique = with_mark(u128::from(at.0) << 80 | random(number));
    let choose = |nodes: &[NodeId]| number as usize % nodes.len();
    let unique = rotation.steer(service, Arrival { at, unique }, choose);
    let key = generated_key(unique, &mut [0; ULID_LEN]).to_owned();
    partition(service, ServiceKeys::Few, Some(&key), 0, rotation.partitions)
}

/// The partitions that receive more than a tenth of `count` invocations.
fn preferred(rotation: &PartitionRotation, turn: u64, count: u32) -> Vec<u16> {
    let mut counts = BTreeMap::<u16, u32>::new();
    for number in 0..count {
        let partition = steered(rotation, "S", turn, number);
        *counts.entry(partition).or_default() += 1;
    }
    counts.retain(|_, received| count / 10 < *received);
    counts.into_keys().collect()
}

/// Panics unless all of 240 partitions receive calls, and none of 30 nodes more than 1.15 times the mean.
fn assert_spread(what: &str, partition_of_call: impl Fn(u32) -> u16) {
    const CALLS: u32 = 30_000;
    let mut received = [0; 240];
    (0..CALLS).for_each(|call| received[usize::from(partition_of_call(call))] += 1);
    assert!(!received.contains(&0), "{what}: {received:?}");
    for node in 0..30 {
        let in_turn: u32 = received.iter().skip(node).step_by(30).sum();
        let adjacent: u32 = received[8 * node..][..8].iter().sum();
        let calls = in_turn.max(adjacent);
        assert!(calls <= CALLS / 30 * 115 / 100, "{what}: {calls}");
    }
}

#[test]
fn an_ingress_uses_one_partition_of_each_node_in_turn() {
    let (sender, receiver) = watch::channel(leaders(3, 24));
    let rotation = PartitionRotation::new(receiver, 24, NonZeroUsize::MIN);
    assert_eq!(preferred(&rotation, 8, 100), [0, 1, 2]);
    assert_eq!(preferred(&rotation, 9, 100), [3, 4, 5]);
    sender.send_replace(leaders(2, 24));
    assert_eq!(preferred(&rotation, 9, 100), [18, 19]);
    sender.send_replace(Leaders::default());
    assert_eq!(preferred(&rotation, 9, 1000), [0; 0]);
}

#[test]
fn wider_turns_use_more_partitions() {
    let width = NonZeroUsize::MIN.saturating_add(1);
    let rotation = PartitionRotation::new(watch::channel(leaders(2, 24)).1, 24, width);
    assert_eq!(preferred(&rotation, 1, 2000), [4, 5, 6, 7]);
}

#[test]
fn each_call_without_a_key_reaches_the_chosen_one_of_thirty_nodes() {
    let rotation = PartitionRotation::new(watch::channel(leaders(30, 240)).1, 240, NonZeroUsize::MIN);
    for service in SERVICES {
        assert_spread(service, |call| {
            let partition = steered(&rotation, service, (call / 30).into(), call);
            assert_eq!(u32::from(partition % 30), call % 30);
            partition
        });
    }
}

/// Schedules use idempotency keys. Kafka, gRPC and handlers use hashes as random numbers.
#[test]
fn other_invocations_spread_over_thirty_nodes() {
    let keys = ServiceKeys::of_new_cluster(240);
    for service in SERVICES {
        let of = |key: Option<String>, random| partition(service, keys, key.as_deref(), random, 240);
        assert_spread("keys", |call| of(Some(format!("order-{call}")), 0));
        assert_spread("records", |call| of(None, random(call)));
    }
}
