//! A store that counts what it does.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_state_machine::proto::{OutboxAcked, command::Kind};
use abide_state_machine::{OutboxPosition, Store, StoreError, check_invariants, keys, value_of_message};
use abide_types::PartitionId;
use bytes::Bytes;

/// What the stores of a test have done.
#[derive(Default, Clone)]
pub struct Costs {
    /// Rows that scans have passed, including deleted ones: a store steps over them until it is
    /// compacted.
    pub scanned: usize,
    /// Single rows that were read, and scans.
    pub reads: usize,
    pub read_bytes: usize,
    /// The size of the largest row that was read, other than a piece of a value.
    pub largest_read: usize,
    /// Rows that were written or deleted.
    pub writes: usize,
    pub written_bytes: usize,
    deleted: BTreeSet<Bytes>,
}

impl Costs {
    fn add_read(&mut self, key: &[u8], bytes: usize) {
        self.read_bytes += bytes;
        if key[0] != keys::Table::Piece as u8 {
            self.largest_read = self.largest_read.max(bytes);
        }
    }
}

thread_local! {
    /// Counted for a partition between [`count_costs`] and [`take_costs`].
    static COSTS: RefCell<Option<Costs>> = const { RefCell::new(None) };
}

pub fn count_costs() {
    COSTS.set(Some(Costs::default()));
}

pub fn take_costs() -> Costs {
    COSTS.take().expect("the costs are counted")
}

fn count(change: impl FnOnce(&mut Costs)) {
    COSTS.with_borrow_mut(|costs| costs.as_mut().map(change));
}

/// A store backed by a map.
#[derive(Default, Clone, PartialEq, Debug)]
pub struct MapStore(pub BTreeMap<Bytes, Bytes>);

impl MapStore {
    /// The command with which the leader deletes messages from the outbox.
    pub fn acknowledge(&self, to: PartitionId, positions: impl IntoIterator<Item = OutboxPosition>) -> Kind {
        let mut acked = OutboxAcked { to_partition: to.0.into(), ..Default::default() };
        for position in positions {
            acked.positions.push(position.into());
            let value = self.0.get(&keys::outbox(to, position)).and_then(value_of_message);
            if value.is_some() {
                acked.with_values.push(position.into());
            }
        }
        Kind::OutboxAcked(acked)
    }

    /// Checks the invariants of the rows. This does not count as a cost.
    pub fn check(&self) -> Result<(), String> {
        let costs = COSTS.take();
        let checked = check_invariants(self);
        COSTS.set(costs);
        checked.map(drop).map_err(|error| error.to_string())
    }
}

impl Store for MapStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.0.get(key).cloned();
        count(|costs| {
            costs.reads += 1;
            costs.add_read(key, value.as_ref().map_or(0, Bytes::len));
        });
        Ok(value)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        count(|costs| {
            costs.writes += 1;
            costs.written_bytes += value.len();
            costs.deleted.remove(&key);
        });
        self.0.insert(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.0.remove(&key);
        count(|costs| {
            costs.writes += 1;
            costs.deleted.insert(key);
        });
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let from = Bytes::copy_from_slice(from);
        let to = Bytes::copy_from_slice(to);
        let mut end = to.clone();
        count(|costs| costs.reads += 1);
        for (key, value) in self.0.range(from.clone()..to) {
            count(|costs| {
                costs.scanned += 1;
                costs.add_read(key, value.len());
            });
            if visit(key, value).is_break() {
                end = key.clone();
                break;
            }
        }
        count(|costs| costs.scanned += costs.deleted.range(from..end).count());
        Ok(())
    }
}
