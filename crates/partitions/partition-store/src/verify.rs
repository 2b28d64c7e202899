//! Finds damage that RocksDB detected in a background compaction.
//!
//! RocksDB only counts such errors for the whole database. When the count increases, every
//! partition reads all of its rows once on a separate thread. The damaged partition gets a read
//! error, and its processor rebuilds it. Start at [`Verifier::check`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::StoreError;
use abide_types::PartitionId;
use rocksdb::ReadOptions;

use crate::shared::Shared;

/// The RocksDB property with the number of errors.
const BACKGROUND_ERRORS: &str = "rocksdb.background-errors";
/// The minimum time between two checks of a partition. RocksDB retries a failed compaction until
/// the damaged partition is dropped.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The state of the check for one partition.
pub(crate) struct Verifier {
    errors_seen: u64,
    not_before: Instant,
    running: Option<Running>,
}

struct Running {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), rocksdb::Error>>,
}

impl Verifier {
    /// Ignores earlier errors. If their cause still exists, it produces new ones.
    pub(crate) fn new(shared: &Shared) -> Self {
        Self {
            errors_seen: errors(shared),
            not_before: abide_clock::now(),
            running: None,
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

    /// Starts to read all rows if RocksDB reported new errors, and returns the result of a finished
    /// check.
    ///
    /// # Errors
    /// The partition is damaged; see [`crate::is_corruption`].
    pub(crate) fn check(
        &mut self,
        shared: &Arc<Shared>,
        partition: PartitionId,
        now: Instant,
    ) -> Result<(), StoreError> {
        if let Some(running) = self.running.take_if(|running| running.thread.is_finished()) {
            self.not_before = now + RECHECK_INTERVAL;
            match running.thread.join() {
                Ok(found) => found.map_err(|source| shared.error("read all rows", source))?,
                Err(_) => {
                    return Err(shared.bare_error("read all rows because the thread panicked"));
                }
            }
        }
        if self.running.is_some() || now < self.not_before {
            return Ok(());
        }
        let errors = errors(shared);
        if errors <= self.errors_seen {
            return Ok(());
        }
        tracing::warn!(
            %partition, errors,
            "RocksDB reported a background error; checking the partition for damage"
        );
        let (shared, stop) = (Arc::clone(shared), Arc::new(AtomicBool::new(false)));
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
        Ok(())
    }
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
