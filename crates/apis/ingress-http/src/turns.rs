//! Chooses the partitions of invocations that can be in any.
//!
//! A record costs much more than a command in it. An ingress therefore sends such invocations to only a few partitions of
//! each node at a time. All ingresses derive the turn from the time of day, so they choose the same ones. `demand` chooses
//! the node. Start at [`Turns::steer`].

use std::num::NonZeroUsize;
use std::sync::Arc;

use abide_partition_client::Leaders;
use abide_types::{NodeId, PartitionKey, Timestamp, generated_key, partition_of};
use parking_lot::Mutex;
use tokio::sync::watch;
use ulid::ULID_LEN;

/// The length of a turn. Much longer than a call, and short enough to spread the data evenly.
const TURN_MS: u64 = 4000;
/// The number of cores that one leader can keep busy.
const CORES_A_LEADER: usize = 4;
/// The search for a key ends after this many times the expected tries. A partition can have no keys of a service.
const TRIES_FACTOR: usize = 8;

/// The partitions that have their turn.
pub(crate) struct Turns {
    partitions: u16,
    /// The number of partitions of each node that have their turn together.
    width: usize,
    state: Mutex<State>,
}

struct State {
    leaders: watch::Receiver<Leaders>,
    turn: Option<u64>,
    chosen: Arc<Chosen>,
}

/// The nodes that lead partitions, and for each the partitions that have their turn.
#[derive(Default)]
struct Chosen {
    nodes: Vec<NodeId>,
    partitions: Vec<Vec<u16>>,
}

impl Turns {
    /// The turns in a cluster whose nodes have `cores` each.
    pub(crate) fn new(
        leaders: watch::Receiver<Leaders>,
        partitions: u16,
        cores: NonZeroUsize,
    ) -> Self {
        let state = State {
            leaders,
            turn: None,
            chosen: Arc::default(),
        };
        Self {
            partitions,
            width: cores.get().div_ceil(CORES_A_LEADER),
            state: Mutex::new(state),
        }
    }

    /// Returns `unique` or a slightly later ULID. As an idempotency key of `service`, it belongs to a partition that has its turn.
    /// `choose` returns the index of a node.
    pub(crate) fn steer(
        &self,
        service: &str,
        unique: u128,
        at: Timestamp,
        choose: impl FnOnce(&[NodeId]) -> usize,
    ) -> u128 {
        let Some(chosen) = self.chosen(at.0 / TURN_MS) else {
            return unique;
        };
        let chosen = &chosen.partitions[choose(&chosen.nodes)];
        let tries = TRIES_FACTOR * usize::from(self.partitions) / chosen.len();
        let mut text = [0; ULID_LEN];
        let has_turn = |candidate: &u128| {
            let key = generated_key(*candidate, &mut text);
            let key = PartitionKey::of_idempotency_key(service, key);
            chosen.contains(&partition_of(key, self.partitions).0)
        };
        (unique..).take(tries).find(has_turn).unwrap_or(unique)
    }

    /// The partitions of this turn, unless no partition has a leader.
    fn chosen(&self, turn: u64) -> Option<Arc<Chosen>> {
        let mut state = self.state.lock();
        if state.turn != Some(turn) || state.leaders.has_changed().unwrap_or(false) {
            let nodes = state.leaders.borrow_and_update().by_node();
            let first = turn as usize * self.width;
            let partitions = nodes.values().map(|led| {
                let indexes = first..first + self.width.min(led.len());
                indexes.map(|index| led[index % led.len()].0).collect()
            });
            let chosen = Chosen {
                partitions: partitions.collect(),
                nodes: nodes.into_keys().collect(),
            };
            (state.turn, state.chosen) = (Some(turn), Arc::new(chosen));
        }
        (!state.chosen.nodes.is_empty()).then(|| state.chosen.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use abide_partition_client::Leader;
    use abide_types::{Epoch, PartitionId};

    use super::*;

    fn leaders(nodes: u16) -> Leaders {
        let leader = |partition: u16| Leader {
            node: NodeId((partition % nodes).into()),
            epoch: Epoch(1),
        };
        (0..24).map(|it| (PartitionId(it), leader(it))).collect()
    }

    /// The partitions that receive more than a tenth of `count` invocations.
    fn preferred(turns: &Turns, turn: u64, count: u32) -> Vec<u16> {
        let mut counts = BTreeMap::<u16, u32>::new();
        for number in 0..count {
            let (unique, at) = (u128::from(number) << 32, Timestamp(turn * TURN_MS));
            let unique = turns.steer("S", unique, at, |nodes| number as usize % nodes.len());
            let key =
                PartitionKey::of_idempotency_key("S", generated_key(unique, &mut [0; ULID_LEN]));
            *counts.entry(partition_of(key, 24).0).or_default() += 1;
        }
        counts.retain(|_, received| count / 10 < *received);
        counts.into_keys().collect()
    }

    #[test]
    fn an_ingress_uses_one_partition_of_each_node_in_turn() {
        let (sender, receiver) = watch::channel(leaders(3));
        let turns = Turns::new(receiver, 24, NonZeroUsize::MIN);
        assert_eq!(preferred(&turns, 8, 3), [0, 1, 2]);
        assert_eq!(preferred(&turns, 9, 100), [3, 4, 5]);
        sender.send_replace(leaders(2));
        assert_eq!(preferred(&turns, 9, 100), [18, 19]);
        sender.send_replace(Leaders::default());
        assert_eq!(preferred(&turns, 9, 1000), [0; 0]);
    }

    #[test]
    fn nodes_with_more_cores_use_more_partitions() {
        let cores = NonZeroUsize::MIN.saturating_add(7);
        let turns = Turns::new(watch::channel(leaders(2)).1, 24, cores);
        assert_eq!(preferred(&turns, 1, 2000), [4, 5, 6, 7]);
    }
}
