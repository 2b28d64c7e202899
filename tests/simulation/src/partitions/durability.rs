//! Compares what log servers delete with what the disks and the repository contain. Start at [`Durability::watch`].
//!
//! - Each published snapshot is whole, and the configured number of them is retained.
//! - A log is trimmed only as far as the durability mode allows, and only after the trim delay.
//! - A snapshot with records that a recovery has discarded allows no trim, and nor does one of an abandoned history.
//!   The first kind is set aside, and not deleted.
//! - A replica reports no more than its disk has.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_log::{LocalLog as _, Segment};
use abide_snapshots::SnapshotMetadata;
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::Mutex;

use super::node::engine::Engine;
use super::repository::Repository;
use super::settings::Settings;
use crate::control::checks::Checks;

const INTERVAL: Duration = Duration::from_millis(100);

/// Watches the logs of a cluster. Clones share what they have seen.
#[derive(Clone)]
pub(super) struct Durability {
    settings: Arc<Settings>,
    engines: Vec<Engine>,
    pub(super) repository: Repository,
    logs: Arc<Mutex<BTreeMap<PartitionId, Log>>>,
}

/// What was seen of all partitions until some moment.
pub(super) struct Past(BTreeMap<PartitionId, Log>);

/// What was seen of one partition.
#[derive(Clone, Default)]
struct Log {
    /// The last deleted record: of any log server since the last recovery, and of each one.
    trimmed: Lsn,
    trimmed_by: BTreeMap<usize, Lsn>,
    /// The first record of each segment.
    bases: BTreeSet<Lsn>,
    /// The first record that each recovery may have discarded.
    recoveries: BTreeMap<Epoch, Lsn>,
    /// The retained snapshots after each change, and when that was noticed.
    published: Vec<(Instant, Vec<SnapshotMetadata>)>,
    /// What all disks had when the scenario deleted them.
    deleted: Option<Lsn>,
    /// The IDs of the snapshots that were taken after the directories that are in use were copied.
    abandoned: BTreeSet<String>,
}

impl Durability {
    pub(super) fn new(settings: Arc<Settings>, engines: Vec<Engine>, repository: Repository) -> Self {
        Self { settings, engines, repository, logs: Arc::default() }
    }

    /// Checks the rules again and again.
    pub(super) async fn watch(self, checks: Checks) {
        loop {
            sleep(INTERVAL).await;
            if let Err(violation) = self.check_all() {
                checks.fail(violation);
            }
        }
    }

    /// Checks the rules now.
    pub(super) fn check_all(&self) -> Result<(), String> {
        self.settings.partition_ids().try_for_each(|partition| {
            self.check(partition).map_err(|violation| format!("partition {partition}: {violation}"))
        })
    }

    /// The last record that a log server has deleted.
    pub(super) fn trimmed(&self, partition: PartitionId) -> Lsn {
        self.logs.lock().entry(partition).or_default().trimmed
    }

    /// Deletes the partition stores of all nodes, which must be stopped.
    pub(super) fn remove_stores(&self) {
        for (partition, log) in self.logs.lock().iter_mut() {
            log.deleted = log.deleted.max(self.disks(*partition).into_iter().min());
        }
        self.engines.iter().for_each(Engine::remove_stores);
    }

    /// Whether [`Self::remove_stores`] was called.
    pub(super) fn has_removed_stores(&self) -> bool {
        self.logs.lock().values().any(|log| log.deleted.is_some())
    }

    /// What has been seen so far.
    pub(super) fn past(&self) -> Past {
        Past(self.logs.lock().clone())
    }

    /// Notes that all directories were put back. The repository may keep its later snapshots.
    pub(super) fn return_to(&self, Past(mut past): Past) {
        for (partition, log) in self.logs.lock().iter_mut() {
            let mut earlier = past.remove(partition).unwrap_or_default();
            let mut own = earlier.retained().to_vec();
            let present = log.retained();
            earlier
                .abandoned
                .extend(present.iter().filter(|snapshot| !own.contains(snapshot)).map(|snapshot| snapshot.id.clone()));
            own.retain(|snapshot| present.contains(snapshot));
            earlier.published.push((now(), own));
            *log = earlier;
        }
    }

    /// The last record of the latest snapshot of this history.
    pub(super) fn in_snapshot(&self, partition: PartitionId) -> Lsn {
        Lsn(self.logs.lock().entry(partition).or_default().retained().last().map_or(0, |snapshot| snapshot.lsn))
    }

    /// Forgets a cluster that was lost, and deletes its snapshots.
    pub(super) fn reset(&self) {
        self.logs.lock().clear();
        self.repository.clear();
    }

    fn check(&self, partition: PartitionId) -> Result<(), Box<dyn Error>> {
        let mut logs = self.logs.lock();
        let log = logs.entry(partition).or_default();
        if self.settings.has_snapshots {
            self.read_repository(partition, log)?;
        }
        let mut trimmed = None;
        for (host, engine) in self.engines.iter().enumerate() {
            let Some(server) = engine.log_server() else {
                continue;
            };
            let last = Lsn(server.tail(partition).trimmed.0.saturating_sub(1));
            let known = log.trimmed_by.entry(host).or_default();
            if std::mem::replace(known, last) < last {
                trimmed = trimmed.max(Some(last));
            }
        }
        let Some(trimmed) = trimmed else {
            return Ok(());
        };
        self.read_chains(partition, log);
        if log.trimmed < trimmed {
            log.trimmed = trimmed;
            self.check_trim(partition, log)?;
        }
        Ok(())
    }

    fn read_repository(&self, partition: PartitionId, log: &mut Log) -> Result<(), Box<dyn Error>> {
        let mut retained = self.repository.retained(partition)?;
        retained.retain(|snapshot| !log.abandoned.contains(&snapshot.id));
        if retained == log.retained() {
            return Ok(());
        }
        self.read_chains(partition, log);
        let former = log.retained();
        let count = retained.len();
        let wanted = self.settings.snapshot_options.num_retained;
        // Recovered metadata can lack its record of the last snapshots, which the next one then replaces.
        let is_recovered =
            former.last().map(|snapshot| &snapshot.cluster) != retained.last().map(|snapshot| &snapshot.cluster);
        let discarded: Vec<_> = former.iter().filter(|old| !log.continues(old) && !retained.contains(old)).collect();
        discarded.iter().try_for_each(|snapshot| self.repository.check_set_aside(snapshot))?;
        let least = if is_recovered || !discarded.is_empty() { 1 } else { wanted.min(former.len() + 1) };
        if !(least..=wanted).contains(&count) {
            return Err(format!("{count} of {wanted} snapshots are retained").into());
        }
        let latest = &retained[count - 1];
        let is_newer = |old: &SnapshotMetadata| latest.epoch < old.epoch || latest.lsn < old.lsn && log.continues(old);
        if former.iter().any(is_newer) {
            return Err(format!("the snapshot of record {} replaces a newer one", latest.lsn).into());
        }
        self.repository.verify(latest)?;
        log.published.push((now(), retained));
        Ok(())
    }

    fn read_chains(&self, partition: PartitionId, log: &mut Log) {
        for chain in self.engines.iter().filter_map(|engine| engine.chain(partition)) {
            log.bases.extend(chain.segments().iter().map(Segment::base));
            for mark in chain.recoveries() {
                if log.recoveries.insert(mark.epoch, mark.at).is_none() {
                    log.trimmed = log.trimmed.min(mark.at.previous());
                }
            }
        }
    }

    fn check_trim(&self, partition: PartitionId, log: &Log) -> Result<(), String> {
        let settings = &self.settings;
        let trimmed = log.trimmed;
        let disks = self.disks(partition);
        for (engine, disk) in self.engines.iter().zip(&disks) {
            if let Some(status) = engine.statuses().get(&partition).filter(|status| *disk < status.durable) {
                let name = engine.name();
                let durable = status.durable;
                return Err(format!("{name} reports {durable} as durable, and has {disk}"));
            }
        }
        let has_it = |disk: &Lsn| Some(trimmed) <= log.deleted.max(Some(*disk));
        // A segment on a node that has left is trimmed without a snapshot.
        let is_abandoned = !settings.has_fixed_replicas() && log.bases.contains(&trimmed.next());
        let covered = log.covered(settings.trim_delay());
        let is_stored = if settings.has_snapshots && !is_abandoned {
            trimmed <= covered
        } else {
            trimmed <= covered || disks.iter().any(has_it)
        };
        let needs_all = settings.has_fixed_replicas() && settings.trims_behind_all_replicas();
        if !is_stored || needs_all && !disks.iter().all(has_it) {
            return Err(format!(
                "the log is trimmed up to {trimmed}, with disks at {disks:?} and snapshots that allow {covered}"
            ));
        }
        Ok(())
    }

    fn disks(&self, partition: PartitionId) -> Vec<Lsn> {
        self.engines.iter().map(|engine| engine.on_disk(partition)).collect()
    }
}

impl Log {
    fn retained(&self) -> &[SnapshotMetadata] {
        self.published.last().map_or(&[], |(_, retained)| retained)
    }

    /// Whether no recovery has discarded a record of `snapshot`.
    fn continues(&self, snapshot: &SnapshotMetadata) -> bool {
        let mut later = self.recoveries.range(Epoch(snapshot.epoch).next()..);
        later.all(|(_, at)| snapshot.lsn < at.0)
    }

    /// The last record that all usable snapshots had `delay` ago.
    fn covered(&self, delay: Duration) -> Lsn {
        let old = self.published.iter().filter(|(at, _)| *at + delay <= now() + INTERVAL);
        let oldest = old.filter_map(|(_, retained)| retained.iter().find(|snapshot| self.continues(snapshot)));
        Lsn(oldest.map(|snapshot| snapshot.lsn).max().unwrap_or(0))
    }
}
