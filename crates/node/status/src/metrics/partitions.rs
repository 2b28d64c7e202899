//! Gauges of the partition replicas on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use abide_processor::{Blocked, PartitionLoad, PartitionRole, PartitionStatus};
use abide_rpc::proto::cluster::NodeStatus;
use abide_types::PartitionId;
use metrics::gauge;

use super::storage::queue_bytes;
use super::value::{count, number};
use crate::state::Member;

/// Updates the gauges of partitions.
#[derive(Default)]
pub(super) struct PartitionGauges {
    /// The partitions whose gauges were set last time. Those that left this node are set to 0.
    reported: Mutex<BTreeSet<PartitionId>>,
}

impl PartitionGauges {
    pub(super) fn update(&self, member: &Member, status: &NodeStatus) {
        let Some(processors) = member.processors.get() else {
            return;
        };
        let statuses = processors.statuses();
        for replica in &status.replicas {
            let lag = replica.tail.saturating_sub(replica.applied + 1);
            let not_durable = replica.applied.saturating_sub(replica.durable);
            set_lags(replica.partition, lag, not_durable);
        }
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        for gone in reported.iter().filter(|known| !statuses.contains_key(known)) {
            set_lags(gone.0.into(), 0, 0);
            set_status_age(*gone, Duration::ZERO);
        }
        *reported = statuses.keys().copied().collect();
        drop(reported);
        for (partition, status) in &statuses {
            // A stopped replica reports nothing more, so its status does not age.
            let age = match status.role {
                PartitionRole::Stopped => Duration::ZERO,
                _ => status.said_at.elapsed(),
            };
            set_status_age(*partition, age);
        }
        invocations(&statuses);
        queues(&statuses);
    }
}

fn invocations(statuses: &BTreeMap<PartitionId, PartitionStatus>) {
    let sum = |of: fn(&PartitionStatus) -> usize| count(statuses.values().map(of).sum());
    gauge!("abide_invocations_invoked").set(sum(|status| status.invoked));
    gauge!("abide_invocations_backing_off").set(sum(|status| status.load.backing_off));
    gauge!("abide_invocations_on_disk").set(sum(|status| status.load.on_disk));
    for (index, reason) in Blocked::ALL.into_iter().enumerate() {
        let blocked = statuses.values().map(|status| status.load.blocked[index] as usize);
        gauge!("abide_invocations_blocked", "reason" => reason.name()).set(count(blocked.sum()));
    }
    gauge!("abide_timers_in_memory").set(sum(|status| status.load.timers));
    gauge!("abide_outbox_messages").set(sum(|status| status.load.outbox));
    gauge!("restate_partition_shuffle_inflight").set(sum(|status| status.load.outbox_sent));
}

/// The longest queue of each kind.
fn queues(statuses: &BTreeMap<PartitionId, PartitionStatus>) {
    let longest = |of: fn(&PartitionLoad) -> usize| {
        let lengths = statuses.values().map(|status| of(&status.load));
        count(lengths.max().unwrap_or(0))
    };
    let lengths = [
        ("partition-events", longest(|load| load.events), PartitionLoad::EVENTS_MAX),
        ("partition-effects", longest(|load| load.effects), PartitionLoad::EFFECTS_MAX),
        ("partition-proposals", longest(|load| load.proposals), PartitionLoad::PROPOSALS_MAX),
        ("partition-records", longest(|load| load.records), PartitionLoad::RECORDS_MAX),
    ];
    for (queue, length, capacity) in lengths {
        gauge!("abide_queue_length", "queue" => queue).set(length);
        gauge!("abide_queue_capacity", "queue" => queue).set(count(capacity));
    }
    queue_bytes("partition-proposals", longest(|load| load.proposals_bytes), PartitionLoad::PROPOSALS_BYTES_MAX);
}

fn set_lags(partition: u32, lag: u64, not_durable: u64) {
    let partition = partition.to_string();
    gauge!("restate_partition_applied_lsn_lag", "partition" => partition.clone()).set(number(lag));
    gauge!("abide_partition_durable_lsn_lag", "partition" => partition).set(number(not_durable));
}

fn set_status_age(partition: PartitionId, age: Duration) {
    gauge!("restate_partition_time_since_last_status_update_seconds", "partition" => partition.to_string())
        .set(age.as_secs_f64());
}
