//! The thread that compares the checksums of table and blob files, for all partitions of a node.
//!
//! It reads at most [`BYTES_PER_SECOND`], unless a check is urgent. It knows only the paths of files, so it keeps neither
//! the database nor deleted files open for long. [`crate::scrub`] decides when a partition is checked.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::thread;
use std::time::Duration;

use crate::files;

/// The rate at which a node reads its files. 100 GiB take seven hours.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// The thread sleeps after it has read this much.
const BURST_BYTES: u64 = 1 << 20;
/// Opening a file counts as reading this much, which limits the number of small reads.
const OPEN_BYTES: u64 = 64 << 10;

/// The files that have failed a check.
pub(crate) type Failures = Vec<(PathBuf, io::Error)>;

pub(crate) struct Job {
    pub files: Vec<PathBuf>,
    pub is_urgent: bool,
    /// Receives the result. The job is abandoned when its store has dropped the other end.
    pub failures: Weak<OnceLock<Failures>>,
}

/// The queue of the node's thread that checks files. The thread ends after the queue is dropped.
pub(crate) struct Scrubber {
    queue: mpsc::Sender<Job>,
    /// The number of urgent jobs that are queued or running. The jobs before them do not pause either.
    urgent: Arc<AtomicUsize>,
}

impl Scrubber {
    pub fn start() -> io::Result<Self> {
        let (queue, jobs) = mpsc::channel();
        let urgent = Arc::<AtomicUsize>::default();
        let scrubber = Self { queue, urgent: Arc::clone(&urgent) };
        let thread = thread::Builder::new().name("scrub".to_owned());
        thread.spawn(move || {
            let mut throttle = ReadThrottle::default();
            for job in jobs {
                run(&job, &mut |bytes| {
                    if urgent.load(Ordering::Relaxed) == 0 {
                        thread::sleep(throttle.pause_after(bytes));
                    }
                });
                urgent.fetch_sub(usize::from(job.is_urgent), Ordering::Relaxed);
            }
        })?;
        Ok(scrubber)
    }

    /// Returns `None` if the thread has ended.
    pub fn submit(&self, job: Job) -> Option<()> {
        self.urgent.fetch_add(usize::from(job.is_urgent), Ordering::Relaxed);
        self.queue.send(job).ok()
    }

    /// A queue without a thread, whose jobs the caller runs.
    #[cfg(test)]
    pub fn manual() -> (Self, mpsc::Receiver<Job>) {
        let (queue, jobs) = mpsc::channel();
        (Self { queue, urgent: Arc::default() }, jobs)
    }
}

pub(crate) fn run(job: &Job, throttle: &mut dyn FnMut(u64)) {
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
}
