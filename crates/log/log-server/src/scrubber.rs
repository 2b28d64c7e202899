//! Finds damaged records in the background.
//!
//! A log can keep records for days without reading them. Damage would then be noticed only when the other copies are
//! gone. The scrubber therefore reads all records again and again at a low rate, and passes the damaged ones to
//! [`crate::repair`]. Every few seconds, it also looks for files that are missing or have another size, and for reads
//! that have failed. Start at [`Scrubber::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep, sleep_until};
use abide_log::{LocalLog as _, LogClient};

use crate::index::{RecordRange, SegmentId};
use crate::repair::{ChainOf, Repair};
use crate::server::LogServer;
use crate::span::Span;
use crate::unsealed::FileUse;
use crate::wal::FrameCheck;

/// The rate at which the scrubber reads. At this rate, a check of 100 GiB takes seven hours.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// For the rate limit, each read counts as at least this size. A check at the normal rate thus makes at most 64 reads a
/// second.
const READ_BYTES_MIN: u64 = 64 << 10;
/// The pause between two checks of all records.
const CHECK_PAUSE: Duration = Duration::from_secs(60);
/// The time between two calls of [`Scrubber::look`], and before the first check of all records.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Checks the records of one log server, and restores the damaged ones.
pub struct Scrubber {
    server: Arc<LogServer>,
    repair: Repair,
    /// The size of each file at the last look; `None` if it was missing.
    sizes: BTreeMap<u32, Option<u64>>,
    next_look: Instant,
}

impl Scrubber {
    /// Creates the scrubber of `server`. It reads other replicas through `client`.
    pub fn new(server: Arc<LogServer>, client: Arc<LogClient>, chain_of: ChainOf) -> Self {
        Self {
            repair: Repair::new(server.clone(), client, chain_of),
            server,
            sizes: BTreeMap::new(),
            next_look: now() + LOOK_INTERVAL,
        }
    }

    /// Checks and repairs records until the future is dropped.
    pub async fn run(mut self) -> Infallible {
        let mut next_check = self.next_look;
        loop {
            sleep_until(self.next_look).await;
            self.look().await;
            if next_check <= now() {
                self.check_all().await;
                next_check = now() + CHECK_PAUSE;
            }
        }
    }

    /// Checks the files that have changed their size or have failed a read, and tries to restore all known damage.
    pub async fn look(&mut self) {
        let mut files = self.resized_files().await;
        let suspects = self.server.damage.take_suspects();
        let mut others = Vec::new();
        let stored = if suspects.is_empty() { Vec::new() } else { self.in_files() };
        for (segment, lsn) in suspects {
            if !self.repair.knows(segment, lsn) {
                let has = |(_, range): &&(u32, RecordRange)| range.segment == segment && range.records.contains(&lsn);
                files.extend(stored.iter().find(has).map(|(file, _)| *file));
                others.push(RecordRange::of(segment, lsn));
            }
        }
        self.repair.add(others).await;
        for file in files {
            // The damage is known to exist, so finding all of it is urgent.
            self.check_file(file, ReadSpeed::Fast).await;
        }
        if !self.repair.is_done() {
            self.repair.restore().await;
        }
        self.next_look = now() + LOOK_INTERVAL;
    }

    /// Reads all records once, and tries to restore the damaged ones.
    pub async fn check_all(&mut self) {
        let files = self.sealed_files().into_iter().chain(self.current_file());
        for file in files {
            self.check_file(file, ReadSpeed::Slow).await;
            self.look_if_due().await;
        }
        for range in self.in_database() {
            self.check_rows(range).await;
        }
        self.look().await;
    }

    async fn look_if_due(&mut self) {
        if self.next_look <= now() {
            self.look().await;
        }
    }

    /// Returns the files whose size has changed since the last look, including those that have disappeared. A file that
    /// is seen for the first time is compared with the configured file size.
    async fn resized_files(&mut self) -> BTreeSet<u32> {
        let mut files = self.sealed_files();
        files.extend(self.current_file());
        let measure = |server: &LogServer| {
            let retained = &server.reader.retained;
            let size = |file| {
                let _pinned = retained.pin();
                let path = retained.sealed.lock().path(file);
                (file, retained.disk.size(&path).ok())
            };
            files.into_iter().map(size).collect()
        };
        let sizes = self.server.blocking(measure).await.unwrap_or_default();
        let before = std::mem::replace(&mut self.sizes, sizes);
        let usual = Some(self.server.wal.file_bytes);
        let resized = self.sizes.iter().filter(|(file, size)| before.get(file).unwrap_or(&usual) != *size);
        resized.map(|(file, _)| *file).collect()
    }

    async fn check_file(&mut self, file: u32, speed: ReadSpeed) {
        if let Some((used, end)) = self.last_frame().filter(|(used, _)| used.file == file) {
            if self.has_intact_frames(used, end, speed).await {
                return;
            }
            tracing::error!(file, "the current file of the write-ahead log is damaged; continuing in another one");
            self.server.leave_file(file);
        }
        let list = move |server: &LogServer| server.reader.retained.content_of(file);
        let content = self.server.blocking(list).await.unwrap_or_default();
        let mut found = content.unindexed;
        for span in Span::split(&content.records) {
            let records = span.locations().to_vec();
            let verify = move |server: &LogServer| -> Vec<RecordRange> {
                let spans = Span::split(&records);
                spans.flat_map(|span| server.reader.retained.verify(span)).collect()
            };
            found.extend(self.server.blocking(verify).await.unwrap_or_default());
            self.throttle(span.bytes().end - span.bytes().start, speed).await;
        }
        if !found.is_empty() && self.repair.add(found).await {
            let mut sealed = self.server.reader.retained.sealed.lock();
            if !sealed.is_damaged(file) {
                tracing::error!(file = %sealed.path(file).display(), "a file of the log is damaged; restoring its \
                    records from other replicas");
            }
            sealed.mark_damaged(file);
        }
    }

    /// Checks the frames of the file that is being written, up to byte `end`. Returns false if one is damaged, so that a
    /// restart would fail. Returns true without finishing if the writer leaves the file during the check.
    async fn has_intact_frames(&self, used: FileUse, end: u64, speed: ReadSpeed) -> bool {
        let begin = move |server: &LogServer| {
            let retained = &server.reader.retained;
            let path = retained.sealed.lock().path(used.file);
            FrameCheck::begin(&*retained.disk, used.file, path, end)
        };
        let mut state = self.server.blocking(begin).await;
        loop {
            let mut check = match state {
                _ if self.last_frame().is_none_or(|(current, _)| current != used) => return true,
                Some(Some(check)) if !check.is_done() => check,
                Some(None) => return false,
                _ => return true,
            };
            let step = move |server: &LogServer| {
                let bytes = check.step(&*server.reader.retained.disk)?;
                Some((check, bytes))
            };
            let stepped = self.server.blocking(step).await;
            if let Some(Some((_, bytes))) = &stepped {
                self.throttle(*bytes, speed).await;
            }
            state = stepped.map(|stepped| stepped.map(|(check, _)| check));
        }
    }

    /// Checks records that are in the database.
    async fn check_rows(&mut self, mut range: RecordRange) {
        while let Some(needed) = self.repair.needed(&range)
            && let Some((count, bytes)) = self.repair.read_locally(&needed).await
        {
            let from = needed.records.start;
            if count == 0 {
                self.repair.add(vec![RecordRange::of(needed.segment, from)]).await;
            }
            range.records.start = from.advance(count.max(1));
            self.throttle(bytes as u64, ReadSpeed::Slow).await;
            self.look_if_due().await;
        }
    }

    fn sealed_files(&self) -> Vec<u32> {
        let sealed = self.server.reader.retained.sealed.lock();
        sealed.iter().map(|(file, _)| file).collect()
    }

    fn current_file(&self) -> Option<u32> {
        self.last_frame().map(|(used, _)| used.file)
    }

    fn last_frame(&self) -> Option<(FileUse, u64)> {
        self.server.reader.retained.unsealed.lock().last_frame
    }

    /// The records in files of the write-ahead log, with the number of their file.
    fn in_files(&self) -> Vec<(u32, RecordRange)> {
        let retained = &self.server.reader.retained;
        let range = |segment: SegmentId, records| RecordRange { segment, records };
        let unsealed = retained.unsealed.lock();
        let runs = unsealed.runs().map(|run| (run.file, range(run.segment, run.first..run.end())));
        let mut found: Vec<_> = runs.collect();
        drop(unsealed);
        for (file, extents) in retained.sealed.lock().iter() {
            let extents = extents.iter();
            found.extend(extents.map(|extent| (file, range(extent.segment, extent.records.clone()))));
        }
        found
    }

    /// The stored records that are in no file of the write-ahead log, and must therefore be in the database.
    fn in_database(&self) -> Vec<RecordRange> {
        let mut stored = Vec::new();
        for log in self.server.partitions() {
            stored.extend(
                self.server
                    .tail(log)
                    .segments
                    .iter()
                    .map(|segment| RecordRange { segment: (log, segment.epoch), records: segment.base..segment.tail }),
            );
        }
        let mut in_files: Vec<RecordRange> = self.in_files().into_iter().map(|(_, range)| range).collect();
        RecordRange::merge(&mut in_files);
        let rest = |range: &RecordRange| {
            let covered = in_files.iter().filter(|other| other.segment == range.segment);
            range.without(covered.map(|other| other.records.clone()))
        };
        stored.iter().flat_map(rest).collect()
    }

    /// Counts a read of `bytes` in the metrics, and sleeps long enough to keep the scrubber at the rate of `speed`.
    async fn throttle(&self, bytes: u64, speed: ReadSpeed) {
        self.server.metrics.checked_bytes.increment(bytes);
        let rate = match speed {
            ReadSpeed::Slow => BYTES_PER_SECOND,
            ReadSpeed::Fast => 8 * BYTES_PER_SECOND,
        };
        sleep(Duration::from_micros(bytes.max(READ_BYTES_MIN) * 1_000_000 / rate)).await;
    }
}

/// How fast a file is read.
#[derive(Clone, Copy)]
enum ReadSpeed {
    Slow,
    /// Eight times as fast, for a file that is suspected of damage.
    Fast,
}
