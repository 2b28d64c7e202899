//! Chooses the partitions of invocations that can be in any.
//!
//! A record costs much more than a command in it. An ingress therefore sends such invocations to only a few partitions
//! of each node at a time. All ingresses derive the turn from the time of day, so they choose the same ones.
//! `ingress_rates` chooses the node. Start at [`PartitionRotation::steer`].

use std::num::NonZeroUsize;
use std::sync::Arc;

use abide_partition_client::Leaders;
use abide_types::{NodeId, PartitionId, with_partition};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::plan::Arrival;

/// The length of a turn. Much longer than a call, and short enough to spread the data evenly.
const TURN_MS: u64 = 4000;

/// The partitions that have their turn.
pub(crate) struct PartitionRotation {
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
    partitions: Vec<Vec<PartitionId>>,
}

impl PartitionRotation {
    /// The turns of `width` partitions of each node.
    pub(crate) fn new(leaders: watch::Receiver<Leaders>, partitions: u16, width: NonZeroUsize) -> Self {
        let state = State { leaders, turn: None, chosen: Arc::default() };
        Self { partitions, width: width.get(), state: Mutex::new(state) }
    }

    /// Changes the ULID of an arrival so that, as an idempotency key of `service`, it belongs to a partition that has
    /// its turn. `choose` returns the index of a node.
    pub(crate) fn steer(
        &self,
        service: &str,
        Arrival { at, unique }: Arrival,
        choose: impl FnOnce(&[NodeId]) -> usize,
    ) -> u128 {
        let Some(chosen) = self.chosen(at.0 / TURN_MS) else {
            return unique;
        };
        let chosen = &chosen.partitions[choose(&chosen.nodes)];
        let partition = chosen[unique as usize % chosen.len()];
        with_partition(unique, service, partition, self.partitions)
    }

    /// The partitions of this turn, unless no partition has a leader.
    fn chosen(&self, turn: u64) -> Option<Arc<Chosen>> {
        let mut state = self.state.lock();
        if state.turn != Some(turn) || state.leaders.has_changed().unwrap_or(false) {
            let nodes = state.leaders.borrow_and_update().by_node();
            let first = turn as usize * self.width;
            let partitions = nodes.values().map(|led| {
                let indexes = first..first + self.width.min(led.len());
                indexes.map(|index| led[index % led.len()]).collect()
            });
            let chosen = Chosen { partitions: partitions.collect(), nodes: nodes.into_keys().collect() };
            state.turn = Some(turn);
            state.chosen = Arc::new(chosen);
        }
        (!state.chosen.nodes.is_empty()).then(|| state.chosen.clone())
    }
}

#[cfg(test)]
mod tests;
