//! Writes logs of random commands. It reads the rows as a leader does, so that most commands have an effect. Start at
//! [`record`].

use abide_state_machine::StateMachine;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{Lsn, PartitionId};
use bytes::Bytes;
use prost::Message as _;

use super::commands;
use super::proposer::{PARTITIONS, Proposer};
use crate::harness::MapStore;

/// The records of all partitions between two upgrades.
const RECORDS: u16 = 300;

/// The log of each partition of a cluster that has these versions, one after the other.
pub fn record(seed: u64, versions: &[u32]) -> Vec<Vec<Bytes>> {
    let mut logs = vec![Vec::new(); PARTITIONS.into()];
    let mut proposer = Proposer {
        random: (seed << 32).into(),
        stores: vec![MapStore::default(); PARTITIONS.into()],
        partition: PartitionId(0),
        version: 0,
        applied: Lsn::ZERO,
        now: 10_000,
    };
    for (version, number) in versions.iter().flat_map(|version| (0..RECORDS).map(|n| (*version, n))) {
        proposer.version = version;
        proposer.partition = PartitionId(number % PARTITIONS);
        proposer.applied = Lsn(logs[usize::from(proposer.partition.0)].len() as u64);
        // Rows are kept for some time after their retention.
        proposer.now += if proposer.one_in(150) { 3_600_000 } else { proposer.below(20) };
        let batch = if number < PARTITIONS {
            batch(&proposer, vec![commands::announce(&proposer)])
        } else {
            batch(&proposer, random_commands(&proposer))
        };
        let index = usize::from(proposer.partition.0);
        logs[index].push(Bytes::from(batch.encode_to_vec()));
        let lsn = Lsn(logs[index].len() as u64);
        let store = &mut proposer.stores[index];
        let mut machine = StateMachine::new(proposer.partition, PARTITIONS);
        machine.apply(store, lsn, batch.clone()).unwrap();
        assert_eq!(store.check(), Ok(()), "after {batch:?}");
    }
    logs
}

fn random_commands(proposer: &Proposer) -> Vec<Kind> {
    let commands = std::iter::repeat_with(|| commands::random(proposer)).flatten();
    let mut commands: Vec<_> = commands.take(proposer.one_of([1, 2, 3])).collect();
    // Clients repeat requests, and leaders repeat messages.
    if proposer.one_in(6) && !matches!(commands[0], Kind::AttemptEffects(_)) {
        commands.push(commands[0].clone());
    }
    commands
}

fn batch(proposer: &Proposer, commands: Vec<Kind>) -> state::Batch {
    let is_in_doubt = proposer.one_in(10);
    let command = |kind| state::Command { kind: Some(kind) };
    state::Batch {
        at: proposer.now,
        expiry: is_in_doubt.then_some(proposer.now - 300),
        latest: is_in_doubt.then_some(proposer.now + 300),
        is_traced: proposer.now.is_multiple_of(3),
        commands: commands.into_iter().map(command).collect(),
    }
}
