//! The records that are in journal files.
//!
//! A record stays where it was written until it is trimmed. Its position is in memory ([`crate::unsealed`]) until its
//! file is full, and then in the database ([`crate::sealed`]). The last records of a nearly empty file are copied to the
//! database, so that one quiet log cannot keep all files. Start at [`Retained::apply`] and [`Retained::retire`].

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;

use abide_log::Record;
use abide_probe::{self as probe, Probe};
use abide_types::{Lsn, PartitionId};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use rocksdb::WriteBatch;

use crate::changes::{self, Change};
use crate::index::{Extent, Location, Run};
use crate::journal::{Frame, FullFile, JournalFile};
use crate::keys::{FORMAT_SEALED, Key, read_committed, read_number, read_storage, storage_value};
use crate::metrics::Metrics;
use crate::platform::{Database, DatabaseError, Disk};
use crate::sealed::SealedFiles;
use crate::span::Span;
use crate::unsealed::Unsealed;

/// A file is nearly empty if its records have at most this fraction of its size.
pub(crate) const FEW_DIVISOR: u64 = 16;
/// The reads from disk for one request. A log whose records are far apart gets shorter replies instead of late ones.
const SPANS_MAX: usize = 64;

/// The journal files with records that the database lacks. Shared by the writer, the readers and the task for files.
///
/// Locks are taken in the order of the fields.
pub(crate) struct Retained {
    disk: Arc<dyn Disk>,
    db: Arc<dyn Database>,
    metrics: Arc<Metrics>,
    /// Held while a file is sealed or copied.
    retiring: Mutex<()>,
    /// Shared from the lookup of a record until it is read. Exclusive while a file is renamed or released.
    reading: RwLock<()>,
    /// The trim points on disk. Held while rows are written, so that none follows its deletion.
    trimmed: Mutex<BTreeMap<PartitionId, Lsn>>,
    pub unsealed: Mutex<Unsealed>,
    pub sealed: Mutex<SealedFiles>,
}

/// What has happened to a file. It takes effect with the next flush of the database.
pub(crate) enum Retired {
    /// The database has its records.
    Copied(JournalFile),
    /// The database has its index.
    Sealed(u32),
    /// It was sealed, and the database has the records that are not trimmed.
    Emptied(PathBuf),
}

impl Retained {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        db: Arc<dyn Database>,
        sealed: SealedFiles,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            disk,
            db,
            metrics,
            retiring: Mutex::default(),
            reading: RwLock::default(),
            trimmed: Mutex::default(),
            unsealed: Mutex::default(),
            sealed: Mutex::new(sealed),
        }
    }

    /// Notes the records of a durable frame, and writes its other changes to the database. Returns whether it trims a log.
    pub(crate) fn apply(&self, frame: &Frame<'_>) -> Result<bool, DatabaseError> {
        let invalid = || format!("invalid content in frame {} of the journal", frame.number);
        let (mut batch, mut trims) = (None::<WriteBatch>, false);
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
        Ok(trims)
    }

    /// Notes a durable trim. Call it before the records are deleted in the database.
    pub(crate) fn trim(&self, log: PartitionId, first: Lsn) {
        let mut trimmed = self.trimmed.lock();
        trimmed.insert(log, first);
        self.unsealed.lock().trim(log, first);
    }

    /// Keeps all files in place. Hold it from the lookup of records until [`Self::read`] returns.
    pub(crate) fn pin(&self) -> RwLockReadGuard<'_, ()> {
        self.reading.read()
    }

    /// Reads the first of `records`, and stops at a damaged one.
    pub(crate) fn read(&self, records: &[Location]) -> Vec<Record> {
        let mut found = Vec::new();
        for span in Span::split(records).take(SPANS_MAX) {
            let path = self.sealed.lock().path(span.file());
            let cached = self.disk.read_cached(&path, span.bytes());
            let mut intact = cached.map_or_else(|_| Vec::new(), |it| span.records(&it));
            if intact.len() < span.len() {
                match self.disk.read_range(&path, span.bytes()) {
                    Ok(content) => intact = span.records(&content),
                    Err(error) => {
                        tracing::error!(file = %path.display(), %error, "cannot read the log journal");
                    }
                }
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

    /// The approximate size of some records of a log.
    pub(crate) fn bytes(&self, log: PartitionId, records: &Range<Lsn>) -> u64 {
        let size = |run: &Run| -> u64 { run.locations(records.clone()).map(|it| it.size()).sum() };
        let unsealed: u64 = self.unsealed.lock().of_log(log).map(size).sum();
        unsealed + self.sealed.lock().bytes(log, records)
    }

    /// Seals the oldest full file, or copies its records if it is nearly empty or `may_seal` is false.
    pub(crate) fn retire(&self, may_seal: bool) -> Result<Option<Retired>, DatabaseError> {
        let _retiring = self.retiring.lock();
        let trimmed = self.trimmed.lock();
        let unsealed = self.unsealed.lock();
        let Some(FullFile { file, last }) = unsealed.full.front() else {
            return Ok(None);
        };
        let (number, few_bytes) = (file.number(), file.bytes() / FEW_DIVISOR);
        let mut batch = WriteBatch::default();
        batch.put(Key::Applied.encode(), last.to_le_bytes());
        let runs: Vec<Run> = unsealed.of_file(number).cloned().collect();
        drop(unsealed);
        let extents: Vec<Extent> = runs.iter().map(Run::extent).collect();
        let seals = may_seal && few_bytes < extents.iter().map(|it| it.bytes).sum();
        if seals {
            self.seal(number, &runs, extents, batch)?;
            drop(trimmed);
        } else {
            drop(trimmed);
            self.copy(&runs, Damage::Copy)?;
            self.db.write(batch)?;
        }
        let _reading = self.reading.write();
        let full = self.unsealed.lock().pop();
        Ok(full.map(|full| match seals {
            true => Retired::Sealed(number),
            false => Retired::Copied(full.file),
        }))
    }

    /// Gives a sealed file its name, after the flush.
    pub(crate) fn rename(&self, file: u32) -> std::io::Result<()> {
        let _reading = self.reading.write();
        self.sealed.lock().rename(&*self.disk, file)
    }

    /// See [`SealedFiles::sparse`].
    pub(crate) fn sparse(&self, bytes_max: u64) -> Vec<(u64, u32)> {
        let trimmed = self.trimmed.lock().clone();
        self.sealed.lock().sparse(&trimmed, bytes_max)
    }

    /// Copies the remaining records of a sealed file, and deletes its index.
    pub(crate) fn empty(&self, file: u32) -> Result<Retired, DatabaseError> {
        let _retiring = self.retiring.lock();
        let extents = self.sealed.lock().extents(file);
        let mut runs = Vec::new();
        for extent in extents {
            runs.extend(self.runs_of(file, &extent)?);
        }
        self.copy(&runs, Damage::Fail)?;
        let mut batch = WriteBatch::default();
        for run in &runs {
            probe::reached(Probe::SealedFileCopied);
            batch.delete(Key::Run(run.segment.0, run.segment.1, run.end().previous()).encode());
        }
        batch.delete(Key::Sealed(file).encode());
        self.db.write(batch)?;
        let _reading = self.reading.write();
        Ok(Retired::Emptied(self.sealed.lock().remove(file)))
    }

    /// Writes the index of a file together with `batch`, and with the format that earlier versions reject.
    fn seal(
        &self,
        file: u32,
        runs: &[Run],
        extents: Vec<Extent>,
        mut batch: WriteBatch,
    ) -> Result<(), DatabaseError> {
        let stored = self.db.get(Key::Storage.encode().as_ref())?;
        let storage = stored.as_deref().and_then(read_storage);
        let (storage, _) = storage.ok_or("invalid storage id")?;
        batch.put(Key::Storage.encode(), storage_value(storage, FORMAT_SEALED));
        batch.put(
            Key::Sealed(file).encode(),
            Extent::encode_all(file, &extents),
        );
        for (key, value) in runs.iter().flat_map(Run::rows) {
            batch.put(key.encode(), value);
        }
        self.db.write(batch)?;
        self.sealed.lock().add(file, extents);
        probe::reached(Probe::LogFileSealed);
        Ok(())
    }

    /// Reads the index of one extent of a sealed file.
    fn runs_of(&self, file: u32, extent: &Extent) -> Result<Vec<Run>, DatabaseError> {
        let key = |lsn| Key::Record(extent.segment.0, extent.segment.1, lsn).encode();
        let (first, end) = (key(extent.records.start), key(extent.records.end));
        let mut runs = Vec::new();
        (self.db).scan(first.as_ref(), end.as_ref(), &mut |key, value| {
            if let Some(key @ Key::Run(..)) = Key::decode(key) {
                runs.push(Run::from_row(key, value));
            }
            ControlFlow::Continue(())
        })?;
        let runs: Option<Vec<Run>> = runs.into_iter().collect();
        let mut runs = runs.ok_or("its index is damaged")?;
        runs.retain(|run| run.file == file);
        Ok(runs)
    }

    /// Copies the records of one file that are not trimmed. After a crash, the database has a prefix of each run.
    fn copy(&self, runs: &[Run], damage: Damage) -> Result<(), DatabaseError> {
        let first = |trimmed: &BTreeMap<PartitionId, Lsn>, log| {
            trimmed.get(&log).copied().unwrap_or(Lsn::ZERO)
        };
        let trimmed = self.trimmed.lock().clone();
        let live =
            (runs.iter()).map(|run| run.locations(first(&trimmed, run.segment.0)..run.end()));
        let mut records: Vec<Location> = live.flatten().collect();
        records.sort_unstable_by_key(|it| it.bytes.start);
        for span in Span::split(&records) {
            let path = self.sealed.lock().path(span.file());
            let content = (self.disk.read_range(&path, span.bytes()))
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            if damage == Damage::Fail && span.records(&content).len() < span.len() {
                return Err(format!("{} is damaged", path.display()).into());
            }
            let trimmed = self.trimmed.lock();
            let mut batch = WriteBatch::with_capacity_bytes(content.len());
            for (record, value) in span.values(&content) {
                let (partition, epoch) = record.segment;
                if first(&trimmed, partition) <= record.lsn {
                    batch.put(Key::Record(partition, epoch, record.lsn).encode(), value);
                    self.metrics.copied_bytes.increment(record.size());
                }
            }
            self.db.write(batch)?;
        }
        Ok(())
    }
}

/// What a copy does with a damaged record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damage {
    /// Copies it as it is, because the file must be retired. Readers verify its checksum.
    Copy,
    /// Fails, because the file can stay and a later read may succeed.
    Fail,
}
