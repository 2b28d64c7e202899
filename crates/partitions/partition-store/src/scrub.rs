//! Finds damage in files that nothing reads.
//!
//! Without this check, each replica could collect damage unnoticed until no intact copy is left. One thread per node
//! compares the checksums of all table and blob files, one partition after the other, and reads at most
//! [`BYTES_PER_SECOND`]. It knows only the paths of files, so it keeps neither the database nor deleted files open for
//! long. Start at [`Scrub::advance`].

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::thread;
use std::time::Duration;

use abide_clock::Instant;

use crate::files::{self, is_damaged_file};

/// The rate at which a node reads its files. 100 GiB take seven hours.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// The thread sleeps after it has read this much.
const BURST_BYTES: u64 = 1 << 20;
/// Opening a file counts as reading this much, which limits the number of small reads.
const OPEN_BYTES: u64 = 64 << 10;

/// The files that have failed a check.
type Failures = Vec<(PathBuf, io::Error)>;

struct Job {
    files: Vec<PathBuf>,
    /// Receives the result. The job is abandoned when the [`Scrub`] of its store has dropped the other end.
    failures: Weak<OnceLock<Failures>>,
}

/// The queue of the node's thread that checks files. The thread ends after the queue is dropped.
pub(crate) struct Scrubber(mpsc::Sender<Job>);

impl Scrubber {
    pub fn start() -> io::Result<Self> {
        let (queue, jobs) = mpsc::channel();
        let thread = thread::Builder::new().name("scrub".to_owned());
        thread.spawn(move || {
            let mut throttle = ReadThrottle::default();
            for job in jobs {
                run(&job, &mut |bytes| thread::sleep(throttle.pause_after(bytes)));
            }
        })?;
        Ok(Self(queue))
    }
}

fn run(job: &Job, throttle: &mut dyn FnMut(u64)) {
    let mut failures = Vec::new();
    for file in &job.files {
        if job.failures.strong_count() == 0 {
            return;
        }
        throttle(OPEN_BYTES);
        failures.extend(files::check(file, throttle).err().map(|error| (file.clone(), error)));
    }
    if let Some(result) = job.failures.upgrade() {
        result.get_or_init(|| failures);
    }
}

/// Limits the rate of reads.
#[derive(Default)]
struct ReadThrottle {
    unpaid_bytes: u64,
}

impl ReadThrottle {
    fn pause_after(&mut self, bytes: u64) -> Duration {
        self.unpaid_bytes += bytes;
        if self.unpaid_bytes < BURST_BYTES {
            return Duration::ZERO;
        }
        let bytes = std::mem::take(&mut self.unpaid_bytes);
        Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND)
    }
}

/// The checks of one partition. At most one is queued or running, which limits the queue of the thread.
pub(crate) struct Scrub {
    /// The shortest time between the starts of two checks.
    interval: Duration,
    begun_at: Instant,
    /// The running check: where its result will appear, and the partition's count of damage findings when it began.
    running: Option<(Arc<OnceLock<Failures>>, u64)>,
}

/// What a check has found.
pub(crate) enum Finding {
    /// A file is damaged or missing.
    Damaged(String),
    /// All files are intact. Contains the count of damage findings when the check began, for `Health::note_intact`.
    Intact(u64),
}

impl Scrub {
    pub fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, begun_at: now, running: None }
    }

    /// Starts a check if one is due, or returns the result of one that has ended. Returns `None` if there is no new
    /// result, or if it is inconclusive. `list` returns the current files of the partition, and `findings` is how many
    /// times damage has been noted so far.
    pub fn advance(
        &mut self,
        scrubber: &Scrubber,
        list: impl FnOnce() -> Option<Vec<PathBuf>>,
        findings: u64,
        now: Instant,
    ) -> Option<Finding> {
        let Some((result, findings)) = self.running.take() else {
            if self.begun_at + self.interval <= now {
                self.begun_at = now;
                let result = Arc::default();
                let files = list()?;
                let failures = Arc::downgrade(&result);
                scrubber.0.send(Job { files, failures }).ok()?;
                self.running = Some((result, findings));
            }
            return None;
        };
        let Some(failures) = result.get() else {
            self.running = Some((result, findings));
            return None;
        };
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

    #[test]
    fn the_pauses_limit_the_rate_whatever_the_size_of_the_reads() {
        for size in [512, 2 << 10, 8 << 20] {
            let mut throttle = ReadThrottle::default();
            let pauses = (0..(40 << 20) / size).map(|_| throttle.pause_after(size));
            assert_eq!(pauses.sum::<Duration>(), Duration::from_secs(10), "{size}");
        }
    }

    #[test]
    fn a_missing_file_is_damage_only_if_the_store_still_needs_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("000007.sst");
        for is_needed in [false, true] {
            let (queue, jobs) = mpsc::channel();
            let scrubber = Scrubber(queue);
            let now = abide_clock::now();
            let mut scrub = Scrub::new(Duration::ZERO, now);
            scrub.advance(&scrubber, || Some(vec![file.clone()]), 0, now);
            run(&jobs.recv().expect("a check is due"), &mut |_| ());
            let current = || Some(Vec::from_iter(is_needed.then(|| file.clone())));
            let finding = scrub.advance(&scrubber, current, 0, now);
            assert_eq!(matches!(finding, Some(Finding::Damaged(_))), is_needed);
        }
    }
}
