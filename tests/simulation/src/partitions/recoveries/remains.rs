//! Reads how far the disks and the repository can take each partition. Start at [`Remains::read`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use abide_log::{LocalLog as _, LogChain};
use abide_metadata::{View, keys};
use abide_types::{Lsn, PartitionId};

use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;

/// The copies of one partition just before the loss.
#[derive(Debug, Default)]
pub(super) struct Remains {
    snapshot: Lsn,
    stores: BTreeMap<HostId, Lsn>,
    /// The hosts whose replica the latest metadata has moved away. Only a store that is as recent proves theirs.
    former: BTreeSet<HostId>,
    /// The committed records on each running log server.
    records: BTreeMap<HostId, Vec<Range<Lsn>>>,
}

impl Remains {
    pub(super) fn read(parts: &Parts, view: &View, partition: PartitionId) -> Self {
        let mut remains = Self::default();
        remains.read_repository(parts, partition);
        (0..parts.engines.len()).for_each(|host| remains.read_host(parts, view, partition, host));
        remains
    }

    pub(super) fn read_repository(&mut self, parts: &Parts, partition: PartitionId) {
        self.snapshot = parts.durability.in_snapshot(partition);
    }

    /// Adds what the disks of a host have now.
    pub(super) fn read_host(&mut self, parts: &Parts, view: &View, partition: PartitionId, host: HostId) {
        let engine = &parts.engines[host];
        self.stores.insert(host, engine.on_disk(partition));
        self.records.insert(host, committed_records(engine, partition, &chain(view, partition)));
    }

    /// Relates old copies to the latest metadata. They can have records of segments that a trim has removed since then,
    /// which do not count.
    pub(super) fn compare_with(&mut self, view: &View, partition: PartitionId) {
        let entry = &view.partition_table.partitions[&partition];
        let is_replica =
            |host: &HostId| view.nodes.by_name(&node_name(*host)).is_some_and(|(node, _)| entry.holds(node));
        self.former = self.stores.keys().copied().filter(|host| !is_replica(host)).collect();
        let first = chain(view, partition).segments().first().map_or(Lsn::ZERO, |segment| segment.base());
        self.records.values_mut().for_each(|ranges| ranges.retain(|records| first < records.end));
    }

    pub(super) fn lose(&mut self, host: HostId) {
        self.stores.remove(&host);
        self.lose_log(host);
    }

    pub(super) fn lose_log(&mut self, host: HostId) {
        self.records.remove(&host);
    }

    /// A first recovery drops the records that its best copy does not need, so a second one has only the states.
    pub(super) fn lose_during_recovery(&mut self, host: HostId) {
        self.stores.remove(&host);
        self.records.clear();
    }

    /// The first record that no state reaches with the records that continue it.
    pub(super) fn end(&self) -> Lsn {
        self.end_of(self.stores.values())
    }

    /// The same without the former stores.
    pub(super) fn end_of_replicas(&self) -> Lsn {
        self.end_of(self.stores.iter().filter(|(host, _)| !self.former.contains(host)).map(|(_, applied)| applied))
    }

    fn end_of<'a>(&self, stores: impl Iterator<Item = &'a Lsn>) -> Lsn {
        let mut next = stores.copied().fold(self.snapshot, Lsn::max).next();
        while let Some(records) = self.records.values().flatten().find(|records| records.contains(&next)) {
            next = records.end;
        }
        next
    }
}

pub(super) fn chain(view: &View, partition: PartitionId) -> LogChain {
    let stored = view.raw(&keys::log(partition)).expect("the partition has had a leader");
    LogChain::from_json(&stored.value).expect("this version has written it")
}

fn committed_records(engine: &Engine, partition: PartitionId, chain: &LogChain) -> Vec<Range<Lsn>> {
    let Some(log) = engine.log_server().map(|server| server.tail(partition)) else {
        return Vec::new();
    };
    let ranges = chain.segments().iter().filter_map(|segment| {
        let stored = log.segments.iter().find(|stored| stored.epoch == segment.epoch())?;
        Some(stored.base.max(log.trimmed)..stored.tail.min(segment.end().unwrap_or(stored.committed)))
    });
    ranges.collect()
}
