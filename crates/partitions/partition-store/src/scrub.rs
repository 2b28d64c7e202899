//! Finds damage in files that no read of a row has met.
//!
//! Without this check, each replica could collect damage unnoticed until no intact copy is left. Each partition
//! therefore has its files checked again and again by the node's [`Scrubber`], which reads slowly.
//!
//! A failed compaction makes the check urgent. RocksDB counts such errors only for the whole database, and repeats the
//! compaction until the damaged partition pauses it. When the count increases, each partition therefore checks its files
//! at once and at full speed. Start at [`Scrub::check`].

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_clock::Instant;

use crate::files::is_damaged_file;
use crate::scrubber::{Failures, Job, Scrubber};
use crate::shared::Shared;

/// The shortest time from the end of an urgent check to the next one. The count of errors keeps increasing until the
/// damaged partition has found its damage.
const URGENT_INTERVAL: Duration = Duration::from_secs(30);

/// The checks of one partition. It waits for at most one, which limits the queue of the thread.
pub(crate) struct Scrub {
    /// The shortest time between the starts of two regular checks.
    interval: Duration,
    begun_at: Instant,
    /// RocksDB's count of errors when the last urgent check began.
    errors_seen: u64,
    urgent_not_before: Instant,
    running: Option<Running>,
}

struct Running {
    /// Where the result will appear.
    failures: Arc<OnceLock<Failures>>,
    /// The partition's count of damage findings when the check began.
    findings: u64,
    is_urgent: bool,
}

/// What a check has found.
enum Finding {
    /// A file is damaged or missing.
    Damaged(String),
    /// All files are intact. Contains the count of damage findings when the check began, for `Health::note_intact`.
    Intact(u64),
}

impl Scrub {
    /// Ignores the errors counted so far. If their cause still exists, it produces new ones.
    pub fn of(shared: &Shared) -> Self {
        Self::new(shared.stores.options().flush_interval, shared.background_errors(), abide_clock::now())
    }

    fn new(interval: Duration, errors_seen: u64, now: Instant) -> Self {
        Self { interval, begun_at: now, errors_seen, urgent_not_before: now, running: None }
    }

    /// Notes the result of a check that has ended, and starts one that is due. Keeps the compactions of a damaged
    /// partition paused.
    pub fn check(&mut self, shared: &Shared, now: Instant) {
        let health = &shared.health;
        let list = || shared.files().ok();
        match self.finish(list, now) {
            Some(Finding::Damaged(reason)) => health.note_damage(reason),
            Some(Finding::Intact(findings)) => health.note_intact(findings),
            None => {}
        }
        if let Some(scrubber) = shared.stores.scrubber() {
            // The errors may be those of damage that is known already.
            let errors = if health.damage().is_some() { self.errors_seen } else { shared.background_errors() };
            self.begin(scrubber, list, errors, health.findings(), now);
        }
        health.adjust_compactions(|pauses| shared.pause_compactions(shared.family_name(), pauses));
    }

    /// Starts a check if one is due. `list` returns the current files of the partition, `errors` is RocksDB's count, and
    /// `findings` is how many times damage has been noted so far.
    fn begin(
        &mut self,
        scrubber: &Scrubber,
        list: impl FnOnce() -> Option<Vec<PathBuf>>,
        errors: u64,
        findings: u64,
        now: Instant,
    ) -> Option<()> {
        // An urgent check replaces a regular one, which may have read the file before it was damaged.
        let is_urgent = errors > self.errors_seen
            && self.urgent_not_before <= now
            && self.running.as_ref().is_none_or(|running| !running.is_urgent);
        let is_due = self.running.is_none() && self.begun_at + self.interval <= now;
        if !is_urgent && !is_due {
            return None;
        }
        self.begun_at = now;
        let failures = Arc::default();
        scrubber.submit(Job { files: list()?, is_urgent, failures: Arc::downgrade(&failures) })?;
        if is_urgent {
            tracing::warn!(errors, "RocksDB reported a background error; checking a partition for damage");
            self.errors_seen = errors;
        }
        self.running = Some(Running { failures, findings, is_urgent });
        Some(())
    }

    /// Returns the result of a check that has ended; `None` if there is no new result, or if it is inconclusive.
    fn finish(&mut self, list: impl FnOnce() -> Option<Vec<PathBuf>>, now: Instant) -> Option<Finding> {
        let Running { failures, findings, is_urgent } =
            self.running.take_if(|running| running.failures.get().is_some())?;
        if is_urgent {
            self.urgent_not_before = now + URGENT_INTERVAL;
        }
        let failures = failures.get()?;
        if failures.is_empty() {
            return Some(Finding::Intact(findings));
        }
        // A compaction may have deleted files since the check began.
        let current = list()?;
        let mut failures = failures.iter();
        let (file, error) = failures.find(|(file, error)| is_damaged_file(error) && current.contains(file))?;
        let reason = format!("cannot read {}: {error}", file.display());
        Some(Finding::Damaged(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scrubber::run;

    #[test]
    fn a_new_error_replaces_a_regular_check_and_further_ones_wait() {
        let (scrubber, jobs) = Scrubber::manual();
        let now = abide_clock::now();
        let hour = Duration::from_secs(3600);
        let mut scrub = Scrub::new(hour, 3, now);
        let now = now + hour;
        let begin = |scrub: &mut Scrub, errors, at| {
            scrub.begin(&scrubber, || Some(Vec::new()), errors, 0, at);
            jobs.try_recv().ok()
        };
        let regular = begin(&mut scrub, 3, now).expect("a check is due");
        assert!(!regular.is_urgent);
        let urgent = begin(&mut scrub, 4, now).expect("there is a new error");
        assert!(urgent.is_urgent);
        assert_eq!(regular.failures.strong_count(), 0, "the regular check is abandoned");
        assert!(begin(&mut scrub, 5, now).is_none());

        run(&urgent, &mut |_| ());
        assert!(matches!(scrub.finish(|| None, now), Some(Finding::Intact(0))));
        assert!(begin(&mut scrub, 5, now).is_none());
        assert!(begin(&mut scrub, 4, now + URGENT_INTERVAL).is_none());
        assert!(begin(&mut scrub, 5, now + URGENT_INTERVAL).is_some_and(|job| job.is_urgent));
    }

    #[test]
    fn a_missing_file_is_damage_only_if_the_store_still_needs_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("000007.sst");
        for is_needed in [false, true] {
            let (scrubber, jobs) = Scrubber::manual();
            let now = abide_clock::now();
            let mut scrub = Scrub::new(Duration::ZERO, 0, now);
            scrub.begin(&scrubber, || Some(vec![file.clone()]), 0, 0, now);
            run(&jobs.recv().expect("a check is due"), &mut |_| ());
            let current = || Some(Vec::from_iter(is_needed.then(|| file.clone())));
            let finding = scrub.finish(current, now);
            assert_eq!(matches!(finding, Some(Finding::Damaged(_))), is_needed);
        }
    }
}
