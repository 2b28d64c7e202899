//! The records that are only in the journal.
//!
//! Most records are trimmed seconds after they were written, without a read from disk. A full journal file is therefore
//! retained, and only what is left of it is copied to the database: when that is little, when too much is retained, or when
//! a reader needs many small records. Start at [`Retained::retire`].

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_log::Record;
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::{Mutex, MutexGuard};
use rocksdb::WriteBatch;

use crate::journal::JournalFile;
use crate::keys::{Key, read_record};
use crate::platform::{Database, DatabaseError, Disk};

/// The number of retained records. A restart writes all of them to the database.
const RECORDS_MAX: usize = 100_000;
/// A file is not retained for less than this fraction of its size.
const FEW_DIVISOR: u64 = 16;
/// The size of one read, and the bytes between two records that it includes.
const READ_BYTES_MAX: u64 = 1 << 20;
const GAP_BYTES_MAX: u64 = 128 << 10;
/// The records that a reader gets from the journal at a time. Each can cost a read from disk, so copying more is cheaper.
const READ_RECORDS_MAX: usize = 64;
/// From this mean size of its records on, copying a file costs more than reading each of them.
const LARGE_RECORD_BYTES: u64 = 8 << 10;

/// Where the value of a record is in a journal file, or in the payload of a frame.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    pub partition: PartitionId,
    pub epoch: Epoch,
    pub lsn: Lsn,
    pub bytes: Range<u64>,
}

/// The journal files whose records are not all in the database. Shared by the writer, the readers and the task for files.
pub(crate) struct Retained {
    disk: Arc<dyn Disk>,
    db: Arc<dyn Database>,
    /// The oldest first. Invariant: only the last one is being written.
    files: Mutex<VecDeque<File>>,
    /// Held while records are copied. Only its holder removes anything from `files`.
    copying: Mutex<()>,
    /// Held while a file is read, so that it is not reused, and no other read caches outdated pages of it.
    reading: Mutex<()>,
    /// The trim points on disk. Held while records are written, so that none follows its deletion.
    trimmed: Mutex<BTreeMap<PartitionId, Lsn>>,
}

struct File {
    path: PathBuf,
    /// Those that are not copied, in the order of their positions.
    records: Vec<Location>,
    /// Set when it is full, with the number of its last frame.
    full: Option<(JournalFile, u64)>,
}

impl Retained {
    /// `current` is the file that the journal continues. The database has the frames that it contains.
    pub(crate) fn new(disk: Arc<dyn Disk>, db: Arc<dyn Database>, current: &Path) -> Self {
        Self {
            disk,
            db,
            files: Mutex::new([File::new(current)].into()),
            copying: Mutex::default(),
            reading: Mutex::default(),
            trimmed: Mutex::default(),
        }
    }

    /// Adds the records of a durable frame, whose payload begins at `position` of the current file.
    pub(crate) fn add(&self, position: u64, records: impl Iterator<Item = Location>) {
        let mut files = self.files.lock();
        let current = files.back_mut().expect("the current file is retained");
        current.records.extend(records.map(|record| Location {
            bytes: position + record.bytes.start..position + record.bytes.end,
            ..record
        }));
    }

    /// Notes a durable trim. Call it before the records are deleted in the database.
    pub(crate) fn trim(&self, partition: PartitionId, trimmed: Lsn) {
        self.trimmed.lock().insert(partition, trimmed);
    }

    /// The journal has left `full` after the frame `last`, and continues in `next`. Returns the number of full files.
    pub(crate) fn rotate(&self, full: JournalFile, last: u64, next: &Path) -> usize {
        let mut files = self.files.lock();
        let current = files.back_mut().expect("the current file is retained");
        current.full = Some((full, last));
        files.push_back(File::new(next));
        files.len() - 1
    }

    /// Copies the oldest full file to the database, unless it is worth retaining as one of `files_max`. It can be reused after the
    /// next flush.
    pub(crate) fn retire(&self, files_max: usize) -> Result<Option<JournalFile>, DatabaseError> {
        let copying = self.copying.lock();
        if !self.should_retire(files_max) {
            return Ok(None);
        }
        self.copy(0, &copying)?;
        let reading = self.reading.lock();
        let oldest = self.files.lock().pop_front();
        drop(reading);
        let (file, last) = oldest.and_then(|it| it.full).expect("the file is full");
        let mut batch = WriteBatch::default();
        batch.put(Key::Applied.encode(), last.to_le_bytes());
        self.db.write(batch)?;
        Ok(Some(file))
    }

    /// Reads the first of the `wanted` records of a segment without copying them, until their size exceeds `bytes_max`. Returns
    /// none if they are damaged or already copied, or if a copy is cheaper.
    pub(crate) fn read(
        &self,
        segment: (PartitionId, Epoch),
        wanted: Range<Lsn>,
        bytes_max: usize,
    ) -> Vec<Record> {
        let _reading = self.reading.lock();
        let Some((path, locations)) = self.locate(segment, wanted, bytes_max as u64) else {
            return Vec::new();
        };
        let read = |it: Location| {
            let value = self.disk.read_range(&path, it.bytes).ok()?;
            Some(read_record(it.partition, it.epoch, it.lsn, &value)?.0)
        };
        locations.into_iter().map_while(read).collect()
    }

    /// Copies the records of one more file to the database. Returns false if it has all of them.
    pub(crate) fn copy_more(&self) -> Result<bool, DatabaseError> {
        let copying = self.copying.lock();
        let index = (self.files.lock().iter()).position(|file| !file.records.is_empty());
        match index {
            Some(index) => self.copy(index, &copying).map(|()| true),
            None => Ok(false),
        }
    }

    /// The number of files, including the current one.
    pub(crate) fn len(&self) -> usize {
        self.files.lock().len()
    }

    /// The file with the first record for [`Self::read`], and those that it contains.
    fn locate(
        &self,
        segment: (PartitionId, Epoch),
        mut wanted: Range<Lsn>,
        bytes_max: u64,
    ) -> Option<(PathBuf, Vec<Location>)> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for file in &*self.files.lock() {
            for record in &file.records {
                if wanted.is_empty() || bytes_max <= bytes {
                    break;
                }
                if (record.partition, record.epoch) == segment && record.lsn == wanted.start {
                    found.push(record.clone());
                    bytes += record.size();
                    wanted.start = record.lsn.next();
                }
            }
            if !found.is_empty() {
                let is_cheaper = found.len() <= READ_RECORDS_MAX || file.has_large_records();
                return is_cheaper.then(|| (file.path.clone(), found));
            }
        }
        None
    }

    fn should_retire(&self, files_max: usize) -> bool {
        let mut files = self.files.lock();
        let trimmed = self.trimmed.lock().clone();
        let records: usize = files.iter().map(|file| file.records.len()).sum();
        let is_too_much = files_max < files.len() - 1 || RECORDS_MAX < records;
        let oldest = &mut files[0];
        let Some((file, _)) = &oldest.full else {
            return false;
        };
        oldest.records.retain(|it| !it.is_trimmed(&trimmed));
        let sizes = oldest.records.iter().map(Location::size);
        is_too_much || sizes.sum::<u64>() <= file.bytes() / FEW_DIVISOR
    }

    fn copy(&self, index: usize, _copying: &MutexGuard<'_, ()>) -> Result<(), DatabaseError> {
        let (path, mut records) = {
            let file = &self.files.lock()[index];
            (file.path.clone(), file.records.clone())
        };
        let count = records.len();
        let trimmed = self.trimmed.lock().clone();
        records.retain(|it| !it.is_trimmed(&trimmed));
        runs(&records).try_for_each(|run| self.copy_run(&path, run))?;
        self.files.lock()[index].records.drain(..count);
        Ok(())
    }

    /// A damaged record is copied as it is. Its checksum is verified when it is read.
    fn copy_run(&self, path: &Path, records: &[Location]) -> Result<(), DatabaseError> {
        let start = records[0].bytes.start;
        let end = records[records.len() - 1].bytes.end;
        let reading = self.reading.lock();
        let content = (self.disk.read_range(path, start..end))
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        drop(reading);
        let trimmed = self.trimmed.lock();
        let mut batch = WriteBatch::with_capacity_bytes(content.len());
        for record in records.iter().filter(|it| !it.is_trimmed(&trimmed)) {
            let bytes = (record.bytes.start - start) as usize..(record.bytes.end - start) as usize;
            let key = Key::Record(record.partition, record.epoch, record.lsn);
            batch.put(key.encode(), &content[bytes]);
        }
        self.db.write(batch)
    }
}

impl File {
    fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            records: Vec::new(),
            full: None,
        }
    }

    fn has_large_records(&self) -> bool {
        let bytes: u64 = self.records.iter().map(Location::size).sum();
        LARGE_RECORD_BYTES * self.records.len() as u64 <= bytes
    }
}

impl Location {
    fn size(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    fn is_trimmed(&self, trimmed: &BTreeMap<PartitionId, Lsn>) -> bool {
        (trimmed.get(&self.partition)).is_some_and(|first| self.lsn < *first)
    }
}

/// Splits records into those that are read together.
fn runs(mut records: &[Location]) -> impl Iterator<Item = &[Location]> {
    std::iter::from_fn(move || {
        let start = records.first()?.bytes.start;
        let is_near = |pair: &&[Location]| {
            pair[1].bytes.start - pair[0].bytes.end <= GAP_BYTES_MAX
                && pair[1].bytes.end - start <= READ_BYTES_MAX
        };
        records.split_off(..1 + records.windows(2).take_while(is_near).count())
    })
}
