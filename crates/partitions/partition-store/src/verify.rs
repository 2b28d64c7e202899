//! Looks for damage that no read of a row has found, and pauses the compactions of a damaged partition.
//!
//! RocksDB counts the errors of compactions only for the whole database, so it does not tell which partition is
//! damaged. When the count increases, every partition reads all of its rows once on a separate thread. Apart from that,
//! [`crate::scrub`] checks all files slowly. Both note what they find in the partition's [`crate::Health`]. Start at
//! [`Verifier::check`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use abide_clock::Instant;
use abide_types::PartitionId;
use rocksdb::ReadOptions;

use crate::error::is_damage;
use crate::scrub::{Finding, Scrub};
use crate::shared::Shared;

/// The RocksDB property with the number of errors.
const BACKGROUND_ERRORS: &str = "rocksdb.background-errors";
/// The minimum time between two checks of a partition. RocksDB retries a failed compaction, so the count of errors
/// keeps increasing until the damaged partition has found its damage.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The state of the check for one partition.
pub(crate) struct Verifier {
    errors_seen: u64,
    not_before: Instant,
    running: Option<Running>,
    scrub: Scrub,
}

struct Running {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), rocksdb::Error>>,
}

impl Verifier {
    /// Creates a verifier that ignores the errors counted so far. If their cause still exists, it produces new ones.
    pub(crate) fn new(shared: &Shared) -> Self {
        Self {
            errors_seen: errors(shared),
            not_before: abide_clock::now(),
            running: None,
            scrub: Scrub::new(shared.stores.options().flush_interval, abide_clock::now()),
        }
    }

    /// Stops a running check.
    pub(crate) fn stop(&mut self) {
        if let Some(running) = self.running.take() {
            running.stop.store(true, Ordering::Relaxed);
            // The result is no longer needed.
            let _ = running.thread.join();
        }
    }

    /// Starts the checks that are due, and notes the results of those that have ended.
    pub(crate) fn check(&mut self, shared: &Arc<Shared>, partition: PartitionId, now: Instant) {
        self.check_after_errors(shared, partition, now);
        let health = &shared.health;
        let list = || shared.files().ok();
        let scrubber = shared.stores.scrubber();
        match scrubber.and_then(|scrubber| self.scrub.advance(scrubber, list, health.findings(), now)) {
            Some(Finding::Damaged(reason)) => health.note_damage(reason),
            Some(Finding::Intact(findings)) => health.note_intact(findings),
            None => {}
        }
        health.adjust_compactions(|pauses| pause_compactions(shared, shared.family_name(), pauses));
    }

    /// Reads all rows if RocksDB has reported new errors, unless the partition is known to be damaged.
    fn check_after_errors(&mut self, shared: &Arc<Shared>, partition: PartitionId, now: Instant) {
        if let Some(running) = self.running.take_if(|running| running.thread.is_finished()) {
            self.not_before = now + RECHECK_INTERVAL;
            // A panic was reported when it happened.
            match running.thread.join().unwrap_or(Ok(())) {
                Err(error) if is_damage(&error) => shared.health.note_damage(error.into_string()),
                Err(error) => {
                    tracing::warn!(%partition, %error, "cannot check the partition for damage")
                }
                Ok(()) => {}
            }
        }
        if self.running.is_some() || now < self.not_before || shared.health.damage().is_some() {
            return;
        }
        let errors = errors(shared);
        if errors <= self.errors_seen {
            return;
        }
        tracing::warn!(
            %partition, errors,
            "RocksDB reported a background error; checking the partition for damage"
        );
        let shared = Arc::clone(shared);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::Builder::new().name("verify".to_owned());
        match thread.spawn(move || read_all(&shared, &stopped)) {
            Ok(thread) => {
                self.errors_seen = errors;
                self.running = Some(Running { stop, thread });
            }
            // Retried at the next maintenance.
            Err(error) => tracing::warn!(%error, "cannot start the thread that checks for damage"),
        }
    }
}

/// Pauses or resumes the automatic compactions of a column family. Returns whether the option was set.
///
/// RocksDB repeats a compaction that reads a damaged block forever. New files would pile up meanwhile, until RocksDB
/// stalls the writes of all partitions. It does not stall them for a column family whose compactions are disabled.
pub(crate) fn pause_compactions(shared: &Shared, family: &str, pauses: bool) -> bool {
    let value = pauses.to_string();
    let options = [("disable_auto_compactions", &*value)];
    let family = shared.stores.db().cf_handle(family);
    family.is_some_and(|family| shared.stores.db().set_options_cf(&family, &options).is_ok())
}

fn errors(shared: &Shared) -> u64 {
    let counted = shared.stores.db().property_int_value(BACKGROUND_ERRORS);
    counted.ok().flatten().unwrap_or(0)
}

fn read_all(shared: &Shared, stop: &AtomicBool) -> Result<(), rocksdb::Error> {
    let Some(family) = shared.family() else {
        return Ok(());
    };
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_verify_checksums(true);
    let mut rows = shared.stores.db().raw_iterator_cf_opt(&family, options);
    rows.seek_to_first();
    while rows.valid() && !stop.load(Ordering::Relaxed) {
        rows.next();
    }
    rows.status()
}
