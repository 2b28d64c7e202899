//! Examines the partition stores and logs of all nodes. Start at [`Replicas::watch`].
//!
//! - After the same record, replicas contain the same rows.
//! - At most one node reports that it leads an epoch, and no replica reports that it has stopped. The exception is
//!   one on a node whose data the scenario has [taken](Replicas::note_loss), until the recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, sleep, time_of_day};
use abide_log::LogChain;
use abide_metadata::{View, keys};
use abide_partition_store::View as Rows;
use abide_processor::PartitionRole;
use abide_state_machine::keys::{self as rows, Table};
use abide_state_machine::proto::{Invocation, Status};
use abide_state_machine::{StoreError, expires_at};
use abide_types::{NodeId, PartitionId, Timestamp};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;

use super::node::engine::Engine;
use super::settings::Settings;
use crate::control::checks::Checks;
use crate::control::hosts::HostId;

/// How often the statuses are read.
const INTERVAL: Duration = Duration::from_millis(100);
/// The stores are read after this many intervals.
const COMPARE_AFTER: u32 = 15;
/// Larger clusters take turns with their partitions.
const COMPARED_MAX: u16 = 12;
/// A healthy log server lacks committed records for less than this time.
const LAG_MAX: Duration = Duration::from_millis(500);
/// Greater than every key.
const END: &[u8] = &[u8::MAX; 64];

/// The replicas on all nodes.
#[derive(Clone)]
pub(super) struct Replicas {
    settings: Arc<Settings>,
    engines: Vec<Engine>,
    losses: Arc<Mutex<BTreeSet<HostId>>>,
}

impl Replicas {
    pub(super) fn new(settings: Arc<Settings>, engines: Vec<Engine>) -> Self {
        Self { settings, engines, losses: Arc::default() }
    }

    /// Notes that a host has lost data. Where it has the only replica, that may stop and advise `abidectl recover`.
    pub(super) fn note_loss(&self, host: HostId) {
        self.losses.lock().insert(host);
    }

    /// Notes that the cluster was recovered or restored.
    pub(super) fn forget_losses(&self) {
        self.losses.lock().clear();
    }

    /// Checks the rules again and again.
    pub(super) async fn watch(self, checks: Checks) {
        let count = self.settings.partitions;
        let mut partitions = (0..count).map(PartitionId).cycle();
        for round in 1..u32::MAX {
            sleep(INTERVAL).await;
            let mut checked = self.check_statuses();
            if round.is_multiple_of(COMPARE_AFTER) {
                let next = partitions.by_ref().take(count.min(COMPARED_MAX).into());
                checked = checked.and_then(|()| self.compare_some(next));
            }
            if let Err(violation) = checked {
                checks.fail(violation);
            }
        }
    }

    /// Compares the replicas that have applied the same records.
    pub(super) fn compare(&self) -> Result<(), String> {
        self.compare_some(self.settings.partition_ids())
    }

    fn compare_some(&self, partitions: impl Iterator<Item = PartitionId>) -> Result<(), String> {
        for partition in partitions {
            let mut digests = BTreeMap::new();
            for engine in &self.engines {
                let Some(reader) = engine.reader(partition) else {
                    continue;
                };
                // It fails while the store is rebuilt.
                let Ok(rows) = reader.view() else { continue };
                let digest = digest(&rows).map_err(|error| error.to_string())?;
                let known = digests.entry((rows.history(), rows.applied()));
                let (first, expected) = known.or_insert((engine.name(), digest));
                if digest != *expected {
                    let name = engine.name();
                    let applied = rows.applied();
                    return Err(format!("partition {partition} differs on {first} and {name} after record {applied}"));
                }
            }
        }
        Ok(())
    }

    /// Why the replicas of a partition have not applied the same records, or misreport their state.
    pub(super) fn unequal(&self, view: &View) -> Option<String> {
        for (partition, entry) in &view.partition_table.partitions {
            let mut first = None;
            for node in &entry.replicas {
                let engine = self.engine(view, *node);
                let reader = engine.and_then(|engine| engine.reader(*partition));
                let rows = reader.as_ref().and_then(|reader| reader.view().ok());
                // Replicas with different histories would never be compared.
                let position = rows.map(|rows| (rows.history(), rows.applied()));
                let status = engine.and_then(|engine| engine.statuses().remove(partition));
                let (Some(position), Some(status)) = (position, status) else {
                    return Some(format!("partition {partition} does not run on {node}"));
                };
                let leads = entry.leader.is_some_and(|leader| leader.node == *node);
                if position != *first.get_or_insert(position)
                    || status.applied != position.1
                    || status.serves(entry.epoch) != leads
                {
                    let role = status.role;
                    let reported = status.applied;
                    return Some(format!(
                        "partition {partition} is at {first:?}, and on {node} at {position:?}: {role:?} at {reported}"
                    ));
                }
            }
        }
        None
    }

    /// Work that a partition has not done. With `expiry`, that includes deleting what has expired.
    pub(super) fn unfinished(&self, view: &View, expiry: bool) -> Option<String> {
        let mut partitions = view.partition_table.partitions.iter();
        partitions.find_map(|(partition, entry)| {
            let engine = entry.leader.and_then(|leader| self.engine(view, leader.node));
            let reader = engine.and_then(|engine| engine.reader(*partition));
            let problem = match reader.as_ref().map(|reader| reader.view()) {
                Some(Ok(rows)) => unfinished(&rows, expiry)?,
                _ => "no leader".to_owned(),
            };
            Some(format!("partition {partition} has {problem}"))
        })
    }

    /// Why a machine cannot be lost: a log server lacks records of an open segment, or a partition store
    /// lacks those of earlier ones.
    pub(super) fn incomplete(&self, view: &View) -> Option<String> {
        for (partition, entry) in &view.partition_table.partitions {
            if entry.write_quorum < 2 {
                return Some(format!("one replica is a quorum of log {partition}"));
            }
            let stored = view.raw(&keys::log(*partition));
            let chain = stored.and_then(|stored| LogChain::from_json(&stored.value).ok());
            let open = chain.as_ref().and_then(LogChain::last);
            let Some(open) = open.filter(|open| open.epoch() == entry.epoch) else {
                return Some(format!("log {partition} has no segment of {}", entry.epoch));
            };
            for node in &entry.replicas {
                let Some(engine) = self.engine(view, *node) else {
                    return Some(format!("{node} does not exist"));
                };
                let storage = engine.log_server().map(|server| server.storage());
                if storage.is_none() || open.storage(*node) != storage {
                    return Some(format!("{node} does not vote for log {partition}"));
                }
                let Some(status) = engine.statuses().remove(partition) else {
                    return Some(format!("partition {partition} does not run on {node}"));
                };
                if status.durable.next() < open.base() {
                    return Some(format!("{node} lacks old records of partition {partition}"));
                }
                let mut copies = status.log_copies.iter(now());
                if entry.leader.is_some_and(|leader| leader.node == *node)
                    && !copies.all(|(copy, behind)| copy.connected && behind < LAG_MAX)
                {
                    return Some(format!("log {partition} lacks records on a node"));
                }
            }
        }
        None
    }

    fn check_statuses(&self) -> Result<(), String> {
        let mut leaders = BTreeMap::new();
        for (host, engine) in self.engines.iter().enumerate() {
            for (partition, status) in engine.statuses() {
                if status.role == PartitionRole::Stopped {
                    let reason = status.stopped.unwrap_or_default();
                    if reason.contains("there is no other replica") && self.losses.lock().contains(&host) {
                        continue;
                    }
                    return Err(format!("partition {partition} has stopped: {reason}"));
                }
                if status.role == PartitionRole::Leader
                    && let Some(other) = leaders.insert((partition, status.epoch), engine)
                {
                    let epoch = status.epoch;
                    let names = [other.name(), engine.name()];
                    return Err(format!("{names:?} lead {epoch} of partition {partition}"));
                }
            }
        }
        Ok(())
    }

    fn engine(&self, view: &View, node: NodeId) -> Option<&Engine> {
        let name = &view.nodes.get(node)?.name;
        self.engines.iter().find(|engine| engine.name() == *name)
    }
}

fn digest(rows: &Rows<'_>) -> Result<u64, StoreError> {
    let mut hasher = DefaultHasher::new();
    rows.scan(&[], END, &mut |key, value| {
        for part in [key, &value[..]] {
            hasher.write_usize(part.len());
            hasher.write(part);
        }
        ControlFlow::Continue(())
    })?;
    Ok(hasher.finish())
}

fn unfinished(rows: &Rows<'_>, expiry: bool) -> Option<String> {
    let now = Timestamp::from_system(time_of_day());
    let invocation = |key: &[u8], value: &Bytes| {
        let row = Invocation::decode(value.clone()).expect("the row is an invocation");
        let expires = expiry && expires_at(&row) < now;
        (row.status() != Status::Completed || expires).then(|| {
            let id = rows::parse_invocation(key).map(|id| id.to_string());
            format!("the invocation {id:?} of {:?}: {:?}", row.target, row.status())
        })
    };
    let of_object = |key: &[u8], _: &Bytes| {
        let object = rows::parse_object(key).filter(|_| expiry)?;
        let expires = matches!(object.service, "Session" | "Receipt" | "Vote");
        expires.then(|| format!("rows of {}/{}", object.service, object.key))
    };
    // The invariants of the state machine show that all other rows of streams depend on these.
    let of_stream = |key: &[u8], _: &Bytes| {
        (expiry && rows::number_in(key)? < now.0).then(|| "rows of an expired stream".to_owned())
    };
    find(rows, Table::Outbox, |_, _| Some("a message".to_owned()))
        .or_else(|| find(rows, Table::Invoked, |_, _| Some("an attempt".to_owned())))
        .or_else(|| find(rows, Table::Invocation, invocation))
        .or_else(|| find(rows, Table::State, of_object))
        .or_else(|| find(rows, Table::Promise, of_object))
        .or_else(|| find(rows, Table::PromiseWaiter, of_object))
        .or_else(|| find(rows, Table::StreamExpiry, of_stream))
        .or_else(|| find(rows, Table::StreamRequest, of_stream))
}

/// The first description that a row of the table has.
fn find(rows: &Rows<'_>, table: Table, describe: impl Fn(&[u8], &Bytes) -> Option<String>) -> Option<String> {
    let mut found = None;
    let from = rows::table_start(table);
    let to = rows::table_end(table);
    let scanned = rows.scan(&from, &to, &mut |key, value| {
        found = describe(key, value);
        match found {
            Some(_) => ControlFlow::Break(()),
            None => ControlFlow::Continue(()),
        }
    });
    scanned.err().map(|error| error.to_string()).or(found)
}
