//! Applies changes of the cluster's metadata to a leader: other leaders, rules, the state machine's version.

use std::collections::BTreeMap;

use abide_metadata::{PartitionEntry, View, keys};
use abide_state_machine::{StoreError, VERSION};
use abide_types::{Feature, NodeId, PartitionId};

use super::attempts::grants::KEEPER;
use super::attempts::start::count_running;
use super::deadlines::Deadline;
use super::partition::Partition;
use super::parts::Parts;

/// The metadata that the leader has applied.
#[derive(Default)]
pub(crate) struct AppliedMetadata {
    view_version: u64,
    table_version: u64,
    /// `None` until the leader has read the rules, and 0 if the cluster has never had any.
    rules_version: Option<u64>,
    /// The last known leader of each partition to which this partition sends messages.
    leaders: BTreeMap<PartitionId, Option<NodeId>>,
}

impl AppliedMetadata {
    /// Applies the changes in `view`. Returns this partition's entry if the partition table has changed, and `None`
    /// otherwise.
    pub(crate) fn update<'v>(
        &mut self,
        view: &'v View,
        partition: &mut Partition<'_>,
        parts: &mut Parts<'_>,
    ) -> Result<Option<&'v PartitionEntry>, StoreError> {
        if view.version == self.view_version {
            return Ok(None);
        }
        self.view_version = view.version;
        announce(view, partition);
        self.update_rules(view, partition, parts)?;
        let is_paused = view.is_paused();
        if std::mem::replace(&mut parts.attempts.scheduler.is_paused, is_paused) != is_paused {
            partition.deadlines.touch(Deadline::Attempts);
            partition.deadlines.touch(Deadline::Leases);
        }
        let table = &view.partition_table;
        if table.version == self.table_version {
            return Ok(None);
        }
        self.table_version = table.version;
        if let Some(entry) = table.partitions.get(&KEEPER) {
            parts.grants.on_keeper(entry.epoch, &mut partition.deadlines);
        }
        for to in parts.outbox.destinations().collect::<Vec<_>>() {
            let leader = table.partitions.get(&to).and_then(|entry| entry.leader).map(|leader| leader.node);
            if self.leaders.insert(to, leader) != Some(leader) {
                parts.outbox.resend(to);
                partition.deadlines.touch(Deadline::Outbox);
            }
        }
        Ok(table.partitions.get(&partition.id))
    }

    fn update_rules(
        &mut self,
        view: &View,
        partition: &mut Partition<'_>,
        parts: &mut Parts<'_>,
    ) -> Result<(), StoreError> {
        let stored = view.raw(keys::LIMITS);
        let version = stored.map_or(0, |stored| stored.version);
        if self.rules_version.replace(version) == Some(version) {
            return Ok(());
        }
        let book = match stored.map(|stored| partition.context.rule_cache.decode(stored)).transpose() {
            Ok(book) => book.unwrap_or_default(),
            Err(error) => {
                tracing::error!(version, %error, "invalid rules; the previous ones stay in force");
                return Ok(());
            }
        };
        let adds_subjects = book.adds_subjects(parts.attempts.scheduler.book());
        let now = abide_clock::now();
        let time = partition.context.now();
        parts.attempts.scheduler.set_book(book, now, time);
        partition.deadlines.touch(Deadline::Attempts);
        if adds_subjects {
            count_running(partition, &mut parts.attempts)?;
        }
        for id in parts.attempts.attempted() {
            parts.attempts.offer_place(&id);
        }
        parts.grants.report_all(&mut partition.deadlines);
        Ok(())
    }
}

/// Proposes the announcement of this leader, unless it has already announced the version that is in force.
///
/// The announcement sets the version of the state machine for all later commands. This is the latest version that all
/// nodes support, because older followers have to compute the same state.
///
/// Invariant: the version is at least the floor, and a leader does nothing else until its first announcement is
/// applied. Its commands therefore never meet the older version at which the log may have ended.
pub(crate) fn announce(view: &View, partition: &mut Partition<'_>) {
    let in_force = view.state_machine_in_force().clamp(Feature::FLOOR, VERSION);
    if in_force <= partition.version {
        return;
    }
    partition.version = in_force;
    partition.service_keys = view.service_keys();
    partition.announce(None);
}
