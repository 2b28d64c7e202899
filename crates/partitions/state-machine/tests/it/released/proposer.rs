//! Random choices among the rows of a partition and among few names, so that commands often meet.

use std::cell::Cell;

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Invocation};
use abide_types::{InvocationId, InvocationTarget, PartitionId, partition_of};
use bytes::Bytes;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::harness::{MapStore, target};

pub const PARTITIONS: u16 = 2;

/// The leader that proposes the next record.
pub struct Proposer {
    pub random: Cell<u64>,
    pub stores: Vec<MapStore>,
    pub partition: PartitionId,
    pub version: u32,
    /// The last record of its partition.
    pub applied: abide_types::Lsn,
    pub now: u64,
}

impl Proposer {
    pub fn below(&self, end: u64) -> u64 {
        self.random.set(self.random.get() + 1);
        xxh3_64(&self.random.get().to_le_bytes()) % end
    }

    pub fn one_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Whether leaders already set the fields that this version of the state machine has added.
    pub fn since(&self, version: u32) -> bool {
        version <= self.version
    }

    pub fn failure_retention(&self) -> u64 {
        if self.since(13) { self.retention() } else { 0 }
    }

    pub fn pick<T>(&self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        let choices: Vec<T> = choices.into_iter().collect();
        let index = self.below(choices.len().max(1) as u64);
        choices.into_iter().nth(index as usize)
    }

    pub fn one_of<T, const N: usize>(&self, choices: [T; N]) -> T {
        self.pick(choices).unwrap()
    }

    pub fn owns(&self, id: &InvocationId) -> bool {
        partition_of(id.partition_key(), PARTITIONS) == self.partition
    }

    pub fn other_partition(&self) -> PartitionId {
        PartitionId((self.partition.0 + 1) % PARTITIONS)
    }

    pub fn rows(&self, partition: PartitionId, table: Table) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let rows = &self.stores[usize::from(partition.0)].0;
        rows.range(keys::table_start(table)..keys::table_end(table))
    }

    /// An invocation of this partition.
    pub fn invocation(&self, fits: impl Fn(&Invocation) -> bool) -> Option<(InvocationId, Invocation)> {
        let rows = self
            .rows(self.partition, Table::Invocation)
            .map(|(key, row)| (keys::parse_invocation(key).unwrap(), Invocation::decode(row.clone()).unwrap()));
        self.pick(rows.filter(|(_, row)| fits(row)))
    }

    /// An invocation of any partition.
    pub fn any_id(&self) -> Option<InvocationId> {
        let partition = self.one_of([self.partition, self.other_partition()]);
        let table = self.one_of([Table::Invocation, Table::Invoked]);
        keys::parse_invocation(self.pick(self.rows(partition, table))?.0)
    }

    pub fn name(&self) -> &'static str {
        self.one_of(["a", "b", "c", "d"])
    }

    pub fn target(&self) -> InvocationTarget {
        match self.below(3) {
            0 => target("Svc", None, "go"),
            1 => target("Obj", Some(self.name()), self.one_of(["add", "add", "get"])),
            _ => target("Wf", Some(self.name()), self.one_of(["run", "run", "tell"])),
        }
    }

    /// None, one of a client, or one that an ingress has generated.
    pub fn idempotency_key(&self) -> Option<String> {
        let key = self.one_of([self.name(), "01JGXQ5B7Nabde0123456789AB"]);
        self.one_in(3).then(|| key.to_owned())
    }

    pub fn scope(&self) -> Option<String> {
        self.one_in(6).then(|| "tenant".to_owned())
    }

    pub fn request_id(&self) -> Bytes {
        vec![self.below(6) as u8].into()
    }

    pub fn retention(&self) -> u64 {
        // A workflow with a retention of a minute or more expires without a timer.
        if self.since(12) && self.one_in(4) {
            return 90_000;
        }
        self.one_of([0, 100, 100, 1500])
    }

    pub fn later(&self) -> u64 {
        self.now + self.below(500)
    }

    pub fn deployment(&self) -> state::Pinned {
        state::Pinned {
            deployment: vec![self.one_of([7, 8]); 16].into(),
            protocol: self.one_of([5, 6, 7]),
            code_version: if self.since(11) { self.one_of([0, 1, 2]) } else { 0 },
        }
    }

    /// Whether a caller sends the header with the code version, which only the engine may set.
    pub fn claims_code_version(&self) -> bool {
        self.since(11) && self.one_in(4)
    }
}
