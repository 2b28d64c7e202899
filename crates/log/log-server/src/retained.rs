//! Finds and reads the records in the files of the write-ahead log, and decides when a file can be released.
//!
//! Copying each record to the database would write it twice, so a record stays where it was written until it is
//! trimmed. Its position is in memory ([`crate::unsealed`]) until its file is full. The file is then *sealed*: the
//! positions go to the database, as the file's index ([`crate::sealed`]).
//!
//! All logs share the files, so a few records of one quiet log could keep every file. The last records of a nearly
//! empty file are therefore copied to the database. A record that was restored from another replica is in the database
//! too, and hides the damaged one. A file is released only when each of its records is trimmed or has an intact copy in
//! the database. Start at [`Retained::apply`] and [`Retained::retire`].

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_log::Record;
use abide_probe::{self as probe, Probe};
use abide_types::{Lsn, PartitionId};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use rocksdb::WriteBatch;

use crate::changes::{self, Change};
use crate::index::{Extent, Location, RecordRange, Run, SegmentId};
use crate::keys::{
    FORMAT_SEALED, Key, put_record, read_committed, read_number, read_record, read_storage, storage_value,
};
use crate::lock_order::{Guard, Rank, Ranked};
use crate::metrics::Metrics;
use crate::platform::{Database, DatabaseError, Disk};
use crate::sealed::SealedFiles;
use crate::span::Span;
use crate::unsealed::Unsealed;
use crate::wal::{Frame, FullFile, WalFile, WalOptions};

/// A file is nearly empty if its records have at most this fraction of its size.
pub(crate) const FEW_DIVISOR: u64 = 16;
/// The most reads from disk for one request. A log whose records are far apart gets shorter replies instead of late
/// ones.
const SPANS_MAX: usize = 64;

/// The files of the write-ahead log that have records which the database lacks.
///
/// The writer, the readers and the thread `log-files` share them. Their locks are taken in the order of [`Rank`].
pub(crate) struct Retained {
    pub disk: Arc<dyn Disk>,
    db: Arc<dyn Database>,
    metrics: Arc<Metrics>,
    /// Held while a file is sealed or copied.
    retiring: Ranked<Mutex<()>>,
    /// Shared from the lookup of a record until it is read. Exclusive while a file is renamed or released.
    reading: Ranked<RwLock<()>>,
    /// The durable trim point of each log. Held while records are written to the database, so that a record cannot be
    /// written after a trim has deleted it.
    trimmed: Ranked<Mutex<BTreeMap<PartitionId, Lsn>>>,
    pub unsealed: Ranked<Mutex<Unsealed>>,
    pub sealed: Ranked<Mutex<SealedFiles>>,
}

/// What has become of a full file. The change is durable, and the file can be renamed or released, only after
/// the next flush of the database.
pub(crate) enum Retired {
    /// The records of the file were copied to the database, so the file can be reused.
    Copied(WalFile),
    /// The file keeps its records, and the database has its index.
    Sealed(u32),
    /// The file was sealed earlier. Its records that are not trimmed are now in the database, so it can be reused.
    Emptied(PathBuf),
    /// Like `Emptied`, but the file is damaged and must not be reused.
    Replaced(PathBuf),
}

/// Whether a full file may be sealed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sealing {
    /// Not before the floor, because the node could still return to a release that cannot read sealed files.
    Forbidden,
    /// Only if damage prevents copying its records. The disk has little room, and a copy frees the file.
    IfDamaged,
    /// Always, unless the file is nearly empty and its records can be copied.
    Preferred,
}

impl Sealing {
    pub(crate) fn of(wal: &WalOptions, has_room: bool) -> Self {
        match (wal.is_current(), has_room) {
            (false, _) => Self::Forbidden,
            (true, false) => Self::IfDamaged,
            (true, true) => Self::Preferred,
        }
    }
}

/// The records of one file that are not trimmed.
#[derive(Default)]
pub(crate) struct FileContent {
    /// The positions of the records, in the order in which they lie in the file.
    pub records: Vec<Location>,
    /// The records whose positions are lost, because the index is damaged.
    pub unindexed: Vec<RecordRange>,
    /// The keys of the file's index in the database.
    index: Vec<Key>,
}

/// Receives a record and what the disk has at its position; `None` if that cannot be read.
type Visit<'a, 'b> = dyn FnMut(&'a Location, Option<&[u8]>) -> ControlFlow<()> + 'b;

impl Retained {
    pub(crate) fn new(disk: Arc<dyn Disk>, db: Arc<dyn Database>, sealed: SealedFiles, metrics: Arc<Metrics>) -> Self {
        Self {
            disk,
            db,
            metrics,
            retiring: Ranked::new(Rank::Retiring, Mutex::default()),
            reading: Ranked::new(Rank::Reading, RwLock::default()),
            trimmed: Ranked::new(Rank::Trimmed, Mutex::default()),
            unsealed: Ranked::new(Rank::Unsealed, Mutex::default()),
            sealed: Ranked::new(Rank::Sealed, Mutex::new(sealed)),
        }
    }

    /// Notes the records of a durable frame, and writes its other changes to the database. Returns whether it trims a
    /// log.
    pub(crate) fn apply(&self, frame: &Frame<'_>) -> Result<bool, DatabaseError> {
        let invalid = || format!("invalid content in frame {} of the write-ahead log", frame.number);
        let mut batch = None::<WriteBatch>;
        let mut trims = false;
        for change in changes::decode(frame.payload).ok_or_else(invalid)? {
            match change {
                Change::Put(key, bytes) => {
                    let value = &frame.payload[bytes.clone()];
                    let decoded = Key::decode(key);
                    if let Some(Key::Record(partition, epoch, lsn)) = decoded {
                        let at = |offset: usize| frame.position + offset as u64;
                        let record = Location {
                            segment: (partition, epoch),
                            lsn,
                            file: frame.file,
                            bytes: at(bytes.start)..at(bytes.end),
                        };
                        let committed = read_committed(value).ok_or_else(invalid)?;
                        self.unsealed.lock().add(record, committed);
                        continue;
                    }
                    if let Some(Key::Trimmed(log)) = decoded {
                        self.trim(log, Lsn(read_number(value).ok_or_else(invalid)?));
                        trims = true;
                    }
                    batch.get_or_insert_default().put(key, value);
                }
                Change::Delete(key) => batch.get_or_insert_default().delete(key),
                Change::DeleteRange(from, to) => {
                    batch.get_or_insert_default().delete_range(from, to);
                }
            }
        }
        batch.map_or(Ok(()), |batch| self.db.write(batch))?;
        self.unsealed.lock().note_frame(frame);
        Ok(trims)
    }

    /// Notes a durable trim. Call it before the records are deleted in the database.
    pub(crate) fn trim(&self, log: PartitionId, first: Lsn) {
        let mut trimmed = self.trimmed.lock();
        trimmed.insert(log, first);
        self.unsealed.lock().trim(log, first);
    }

    /// Keeps all files in place. Hold it from the lookup of records until [`Self::read`] returns.
    pub(crate) fn pin(&self) -> Guard<RwLockReadGuard<'_, ()>> {
        self.reading.read()
    }

    /// Reads `records` in their order. Returns fewer if one is damaged, or after [`SPANS_MAX`] reads.
    pub(crate) fn read(&self, records: &[Location]) -> Vec<Record> {
        let mut found = Vec::new();
        for span in Span::split(records).take(SPANS_MAX) {
            let path = self.sealed.lock().path(span.file());
            let cached = self.disk.read_cached(&path, span.bytes());
            let mut intact = cached.map_or_else(|_| Vec::new(), |content| span.records(content));
            if intact.len() < span.len() {
                intact.clear();
                let _ = self.visit(&path, span, &mut |location, value| {
                    let Some(record) = value.and_then(|value| location.record(value)) else {
                        let (partition, _) = location.segment;
                        let lsn = location.lsn;
                        tracing::error!(file = %path.display(), %partition, %lsn, "cannot read a record in the write-ahead log");
                        return ControlFlow::Break(());
                    };
                    intact.push(record);
                    ControlFlow::Continue(())
                });
            }
            let is_complete = intact.len() == span.len();
            found.append(&mut intact);
            if !is_complete {
                probe::reached(Probe::LogFileDamaged);
                break;
            }
        }
        found
    }

    /// Reads records from the disk, not from a cache, and returns the damaged ones.
    pub(crate) fn verify(&self, span: Span<'_>) -> Vec<RecordRange> {
        let _pinned = self.pin();
        let path = self.sealed.lock().path(span.file());
        let mut damaged = Vec::new();
        let _ = self.visit(&path, span, &mut |location, value| {
            if value.and_then(|value| location.record(value)).is_none() {
                damaged.push(RecordRange::of(location.segment, location.lsn));
            }
            ControlFlow::Continue(())
        });
        RecordRange::merge(&mut damaged);
        damaged
    }

    /// Stores records of a segment in place of damaged ones. They are durable after the next flush of the database.
    pub(crate) fn restore(&self, segment: SegmentId, records: &[Record], committed: Lsn) -> Result<(), DatabaseError> {
        // A copy of the file could otherwise overwrite them with the damaged ones.
        let _retiring = self.retiring.lock();
        let rows = records.iter().map(|record| {
            let mut value = Vec::new();
            put_record(&mut value, record, committed.min(record.lsn()));
            (segment, record.lsn(), value)
        });
        self.write_rows(rows.collect()).map(drop)
    }

    /// The record, if the database has an intact copy.
    pub(crate) fn row(&self, (log, epoch): SegmentId, lsn: Lsn) -> Option<Record> {
        let value = self.db.get(Key::Record(log, epoch, lsn).encode().as_ref());
        Some(read_record(log, epoch, lsn, &value.ok()??)?.0)
    }

    /// The approximate size of some records of a log.
    pub(crate) fn bytes(&self, log: PartitionId, records: &Range<Lsn>) -> u64 {
        let size = |run: &Run| -> u64 { run.locations(records.clone()).map(|location| location.size()).sum() };
        let unsealed: u64 = self.unsealed.lock().of_log(log).map(size).sum();
        unsealed + self.sealed.lock().bytes(log, records)
    }

    /// Seals the oldest full file, or copies its records to the database. Returns `None` if no file is full.
    pub(crate) fn retire(&self, sealing: Sealing) -> Result<Option<Retired>, DatabaseError> {
        let _retiring = self.retiring.lock();
        let unsealed = self.unsealed.lock();
        let Some(FullFile { file, last }) = unsealed.full.front() else {
            return Ok(None);
        };
        let number = file.number();
        let few_bytes = file.bytes() / FEW_DIVISOR;
        let mut batch = WriteBatch::default();
        batch.put(Key::Applied.encode(), last.to_le_bytes());
        let bytes: u64 = unsealed.of_file(number).map(|run| run.extent().bytes).sum();
        drop(unsealed);
        let copy = |damage| self.copy(&self.content_of(number).records, damage);
        let seals = match sealing {
            Sealing::Forbidden => copy(Damage::Copy).map(|()| false)?,
            Sealing::Preferred if few_bytes < bytes => true,
            // A sealed file stays on disk, so that a later read can succeed.
            Sealing::Preferred | Sealing::IfDamaged => copy(Damage::Fail).is_err(),
        };
        if seals {
            self.seal(number, batch)?
        } else {
            self.db.write(batch)?
        }
        let _reading = self.reading.write();
        let full = self.unsealed.lock().pop();
        Ok(full.map(|full| if seals { Retired::Sealed(number) } else { Retired::Copied(full.file) }))
    }

    /// Gives a sealed file its new extension. Call it when a flush has made the index durable.
    pub(crate) fn rename(&self, file: u32) -> std::io::Result<()> {
        let _reading = self.reading.write();
        self.sealed.lock().rename(&*self.disk, file)
    }

    /// See [`SealedFiles::sparse`].
    pub(crate) fn sparse(&self, bytes_max: u64) -> Vec<(u64, u32)> {
        let trimmed = self.trimmed.lock().clone();
        self.sealed.lock().sparse(&trimmed, bytes_max)
    }

    /// Copies the remaining records of a sealed file, and deletes its index. Fails if a record would be lost.
    pub(crate) fn empty(&self, file: u32) -> Result<Retired, DatabaseError> {
        let _retiring = self.retiring.lock();
        let content = self.content_of(file);
        for RecordRange { segment, records } in content.unindexed {
            let mut records = (records.start.0..records.end.0).map(Lsn);
            if records.any(|lsn| self.row(segment, lsn).is_none()) {
                return Err("its index is damaged".into());
            }
        }
        self.copy(&content.records, Damage::Fail)?;
        let mut batch = WriteBatch::default();
        for key in content.index {
            probe::reached(Probe::SealedFileCopied);
            batch.delete(key.encode());
        }
        batch.delete(Key::Sealed(file).encode());
        self.db.write(batch)?;
        let _reading = self.reading.write();
        let mut sealed = self.sealed.lock();
        Ok(if sealed.is_damaged(file) {
            Retired::Replaced(sealed.remove(file))
        } else {
            Retired::Emptied(sealed.remove(file))
        })
    }

    /// Finds the records of a file, whether it is sealed or not.
    pub(crate) fn content_of(&self, file: u32) -> FileContent {
        let mut content = FileContent::default();
        let mut runs: Vec<Run> = self.unsealed.lock().of_file(file).cloned().collect();
        let extents = self.sealed.lock().extents(file);
        for Extent { segment, records, .. } in extents {
            let range = RecordRange { segment, records };
            let indexed = self.runs_of(file, &range, &mut content.index);
            let ranges = indexed.iter().map(|run| run.first..run.end());
            content.unindexed.extend(range.without(ranges));
            runs.extend(indexed);
        }
        // Read last, because a trim deletes rows of the index.
        let trimmed = self.trimmed.lock().clone();
        let first = |(log, _): SegmentId| trimmed.get(&log).copied().unwrap_or(Lsn::ZERO);
        content.unindexed.retain_mut(|range| {
            range.records.start = range.records.start.max(first(range.segment));
            range.len() > 0
        });
        let live = runs.iter().flat_map(|run| run.locations(first(run.segment)..run.end()));
        content.records.extend(live);
        content.records.sort_unstable_by_key(|location| location.bytes.start);
        content
    }

    /// Writes the index of a file together with `batch`, and with the format that earlier versions reject.
    fn seal(&self, file: u32, mut batch: WriteBatch) -> Result<(), DatabaseError> {
        let _trimmed = self.trimmed.lock();
        let runs: Vec<Run> = self.unsealed.lock().of_file(file).cloned().collect();
        let extents: Vec<Extent> = runs.iter().map(Run::extent).collect();
        let stored = self.db.get(Key::Storage.encode().as_ref())?;
        let storage = stored.as_deref().and_then(read_storage);
        let (storage, _) = storage.ok_or("invalid storage id")?;
        batch.put(Key::Storage.encode(), storage_value(storage, FORMAT_SEALED));
        batch.put(Key::Sealed(file).encode(), Extent::encode_all(file, &extents));
        for (key, value) in runs.iter().flat_map(Run::rows) {
            batch.put(key.encode(), value);
        }
        self.db.write(batch)?;
        self.sealed.lock().add(file, extents);
        probe::reached(Probe::LogFileSealed);
        Ok(())
    }

    /// Reads the intact part of the index for one extent of a sealed file. Adds the keys of all its rows to `keys`.
    fn runs_of(&self, file: u32, extent: &RecordRange, keys: &mut Vec<Key>) -> Vec<Run> {
        let key = |lsn| Key::Record(extent.segment.0, extent.segment.1, lsn).encode();
        let first = key(extent.records.start);
        let end = key(extent.records.end);
        let mut runs = Vec::new();
        let scanned = self.db.scan(first.as_ref(), end.as_ref(), &mut |key, value| {
            if let Some(key @ Key::Run(..)) = Key::decode(key) {
                let run = Run::from_row(key, value);
                if run.as_ref().is_none_or(|run| run.file == file) {
                    keys.push(key);
                    runs.extend(run);
                }
            }
            ControlFlow::Continue(())
        });
        if let Err(error) = scanned {
            tracing::error!(file, %error, "cannot read the index of a sealed log file");
        }
        runs
    }

    /// Copies records of one file to the database, except those that were restored there.
    fn copy(&self, records: &[Location], damage: Damage) -> Result<(), DatabaseError> {
        for span in Span::split(records) {
            let path = self.sealed.lock().path(span.file());
            let mut rows = Vec::new();
            let visited = self.visit(&path, span, &mut |location, value| {
                let is_intact = value.is_some_and(|value| location.record(value).is_some());
                match value {
                    _ if !is_intact && self.row(location.segment, location.lsn).is_some() => {}
                    Some(value) if is_intact || damage == Damage::Copy => {
                        rows.push((location.segment, location.lsn, value.to_vec()));
                    }
                    _ => return ControlFlow::Break(()),
                }
                ControlFlow::Continue(())
            });
            if visited.is_break() {
                return Err(format!("{} is damaged", path.display()).into());
            }
            self.metrics.copied_bytes.increment(self.write_rows(rows)?);
        }
        Ok(())
    }

    /// Writes the values of the records that are not trimmed to the database. Returns their size.
    fn write_rows(&self, rows: Vec<(SegmentId, Lsn, Vec<u8>)>) -> Result<u64, DatabaseError> {
        let trimmed = self.trimmed.lock();
        let mut batch = WriteBatch::default();
        let mut bytes = 0;
        for ((log, epoch), lsn, value) in rows {
            if trimmed.get(&log).is_none_or(|first| *first <= lsn) {
                bytes += value.len() as u64;
                batch.put(Key::Record(log, epoch, lsn).encode(), value);
            }
        }
        self.db.write(batch).map(|()| bytes)
    }

    /// Reads a span from the disk. A read that fails is repeated in halves, because a bad sector or an early end of the
    /// file must not hide the records beside it.
    fn visit<'a>(&self, path: &Path, span: Span<'a>, visit: &mut Visit<'a, '_>) -> ControlFlow<()> {
        match (self.disk.read_range(path, span.bytes()), span.halves()) {
            (Ok(content), _) => span.values(&content).try_for_each(|(location, value)| visit(location, Some(value))),
            (Err(error), Some(halves)) if error.kind() != ErrorKind::NotFound => {
                halves.into_iter().try_for_each(|half| self.visit(path, half, visit))
            }
            (Err(error), _) => {
                tracing::debug!(file = %path.display(), %error, "cannot read the write-ahead log");
                span.locations().iter().try_for_each(|location| visit(location, None))
            }
        }
    }
}

/// What a copy does with a damaged record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// Copies the damaged bytes, because the file cannot be sealed. Readers verify its checksum.
    Copy,
    /// Fails, because the file can stay and a later read may succeed.
    Fail,
}
