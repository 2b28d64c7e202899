//! The handle for requests, and the thread that owns the files. Start at [`AuditLog::record`].

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;
use std::{fs, io, thread};

use tokio::sync::{mpsc, oneshot};

use crate::chain::Chain;
use crate::entry::{Entry, Event, Kind};

/// Events that wait for the disk. More are lost, and counted.
const QUEUE_MAX: usize = 1024;
/// Refusals that are recorded in one second. Clients must not be able to fill the disk, nor to displace
/// the refusals of others.
const REFUSALS_PER_SECOND_MAX: u64 = 20;

/// The audit log of a node. Cheap to clone. The default records nothing.
#[derive(Debug, Clone, Default)]
pub struct AuditLog {
    jobs: Option<mpsc::Sender<Job>>,
    /// Events that did not fit into the queue.
    lost: Arc<AtomicU64>,
}

enum Job {
    Record { kind: Kind, at_ms: u64, event: Event },
    Read { count: usize, reply: oneshot::Sender<Vec<Entry>> },
}

impl AuditLog {
    /// Continues the files in `folder`, which is created if it does not exist.
    ///
    /// # Errors
    /// The operating system does not allow the folder or another thread.
    pub fn open(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&folder)?;
        let (sender, jobs) = mpsc::channel(QUEUE_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let writer = Writer {
            chains: Kind::ALL.map(|kind| (kind, Chain::new(folder.clone(), kind))),
            lost: Arc::clone(&lost),
            unrecorded: 0,
            second: 0,
            refusals: 0,
        };
        let thread = thread::Builder::new().name("audit".to_owned());
        thread.spawn(move || writer.run(jobs))?;
        Ok(Self { jobs: Some(sender), lost })
    }

    /// Records an event. Never waits.
    pub fn record(&self, kind: Kind, event: Event) {
        let Some(jobs) = &self.jobs else { return };
        let now = abide_clock::time_of_day().duration_since(UNIX_EPOCH);
        let at_ms = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX));
        if jobs.try_send(Job::Record { kind, at_ms, event }).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The newest entries of each kind, the oldest first. They include all events recorded before.
    pub async fn newest(&self, count: usize) -> Vec<Entry> {
        let Some(jobs) = &self.jobs else {
            return Vec::new();
        };
        let (reply, entries) = oneshot::channel();
        // Both fail only if the thread has ended.
        let _ = jobs.send(Job::Read { count, reply }).await;
        entries.await.unwrap_or_default()
    }
}

/// Runs in its own thread.
struct Writer {
    chains: [(Kind, Chain); 2],
    lost: Arc<AtomicU64>,
    /// Events that the next line reports as lost.
    unrecorded: u64,
    /// The second of the last refusal, and the number of refusals in it.
    second: u64,
    refusals: u64,
}

impl Writer {
    fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.blocking_recv() {
            match job {
                Job::Record { kind, at_ms, event } => self.record(kind, at_ms, event),
                Job::Read { count, reply } => {
                    // The reader may be gone.
                    let _ = reply.send(self.newest(count));
                }
            }
        }
    }

    fn record(&mut self, kind: Kind, at_ms: u64, event: Event) {
        self.unrecorded += self.lost.swap(0, Ordering::Relaxed);
        if kind == Kind::Refusal && self.is_flood(at_ms / 1000) {
            self.unrecorded += 1;
            return;
        }
        let mut chains = self.chains.iter_mut();
        let Some((_, chain)) = chains.find(|(known, _)| *known == kind) else {
            return;
        };
        match chain.append(at_ms, event, self.unrecorded) {
            Ok(()) => self.unrecorded = 0,
            Err(error) => {
                // Once for each period in which the disk does not work.
                if self.unrecorded == 0 {
                    tracing::error!(%error, "cannot write the audit log");
                }
                self.unrecorded += 1;
            }
        }
    }

    /// Counts a refusal. Returns whether there were too many in this second.
    fn is_flood(&mut self, second: u64) -> bool {
        if self.second != second {
            self.second = second;
            self.refusals = 0;
        }
        self.refusals += 1;
        self.refusals > REFUSALS_PER_SECOND_MAX
    }

    fn newest(&self, count: usize) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (_, chain) in &self.chains {
            match chain.newest(count) {
                Ok(found) => entries.extend(found),
                Err(error) => tracing::error!(%error, "cannot read the audit log"),
            }
        }
        entries.sort_by_key(|entry| entry.at_ms);
        entries
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_flood_of_refusals_is_counted_and_hides_no_change() {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = Writer {
            chains: Kind::ALL.map(|kind| (kind, Chain::new(folder.path().to_owned(), kind))),
            lost: Arc::default(),
            unrecorded: 0,
            second: 0,
            refusals: 0,
        };
        for _ in 0..REFUSALS_PER_SECOND_MAX + 5 {
            writer.record(Kind::Refusal, 1000, Event::default());
        }
        writer.record(Kind::Change, 1001, Event::default());
        let entries = writer.newest(1000);
        assert_eq!(entries.len() as u64, REFUSALS_PER_SECOND_MAX + 1);
        let last = entries.last().unwrap();
        assert_eq!((last.kind, last.lost), (Kind::Change, 5));
    }

    #[tokio::test]
    async fn recorded_events_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let log = AuditLog::open(folder.path().join("audit")).unwrap();
        let event = Event {
            sender: "token alice".to_owned(),
            client: "10.0.0.7:4242".to_owned(),
            action: "DELETE /deployments/dp_1".to_owned(),
            result: "202".to_owned(),
        };
        log.record(Kind::Change, event.clone());
        let entries = log.newest(10).await;
        assert_eq!((entries[0].number, &entries[0].event), (1, &event));
        assert!(AuditLog::default().newest(10).await.is_empty());
    }
}
