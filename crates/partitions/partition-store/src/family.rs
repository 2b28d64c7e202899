//! One column family: the sizes of its files, and the compactions that Abide starts itself. These run with other
//! [options](crate::blobs), and only if the disk has room for them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{BottommostLevelCompaction, BoundColumnFamily, CompactOptions};

use crate::blobs::{BlobFile, Blobs, Condition, FILES_PROPERTY, Manual, Occasion, Written};
use crate::engine::Db;
use crate::full_disk::FullDisk;

/// The space that one step of a [manual](Manual) compaction can need: one file and the files below it.
const STEP_BYTES_MAX: u64 = 384 << 20;

/// All keys of a partition.
pub(crate) static EVERYTHING: Range<Bytes> = Bytes::new()..Bytes::from_static(&[u8::MAX]);

/// A column family, with the state of its options.
pub(crate) struct Family<'a> {
    pub(crate) db: &'a Db,
    pub(crate) full_disk: &'a FullDisk,
    pub(crate) handle: Arc<BoundColumnFamily<'a>>,
    pub(crate) blobs: Arc<Mutex<Blobs>>,
}

impl Family<'_> {
    /// Notes rows that the next flush will contain.
    pub(crate) fn note(&self, written: Written) {
        self.blobs.lock().note(written);
    }

    /// Decides how the next flush and the compactions use blob files.
    pub(crate) fn adjust(&self, occasion: Occasion) {
        self.change_options(|blobs| blobs.adjust(occasion));
    }

    fn change_options(&self, change: impl FnOnce(&mut Blobs)) {
        let mut blobs = self.blobs.lock();
        change(&mut blobs);
        let condition = Condition {
            table_bytes: self.table_bytes(),
            blob_bytes: self.blob_bytes(),
            blob_files: self.number("rocksdb.num-blob-files"),
            has_much_garbage: self.has_much_garbage(),
            is_disk_full: self.full_disk.is_full(),
        };
        blobs.apply(&condition, |values| self.db.set_options_cf(&self.handle, values));
    }

    /// Compacts the table files. That also deletes the blob files without live values, and counts the garbage in the others.
    /// The error is the space that it needs.
    pub(crate) fn compact_tables(
        &self,
        keys: &Range<Bytes>,
        options: &CompactOptions,
        room: &dyn Fn() -> u64,
    ) -> Result<(), u64> {
        require(self.step_bytes(), room())?;
        self.compact(keys, Manual::Tables, options);
        Ok(())
    }

    /// Copies the live values to new blob files, up to the last file with garbage, and deletes the old files. Each step
    /// takes as many of the oldest files as there is room for, and so makes room for the next. The error is the space
    /// that the next step needs.
    pub(crate) fn rewrite_blobs(&self, room: &dyn Fn() -> u64) -> Result<(), u64> {
        let mut files = self.blob_files();
        let newest = self.newest_blob_file_with_garbage();
        while let Some(oldest) = files.first().copied().filter(|file| Some(file.number) <= newest) {
            let step_bytes = self.step_bytes();
            let available = room();
            require(step_bytes + oldest.live_bytes(), available)?;
            let mut needed = step_bytes;
            let fitting = files.iter().take_while(|file| {
                // RocksDB takes a share of the files, which include those that the step has written. It can thus copy more.
                needed += 2 * file.live_bytes();
                Some(file.number) <= newest && needed <= available
            });
            self.rewrite_oldest_blobs(fitting.count().max(1), files.len());
            files = self.blob_files();
            if files.first().is_some_and(|file| file.number == oldest.number) {
                // RocksDB does not report that a compaction has failed.
                tracing::warn!(file = oldest.number, "cannot rewrite a blob file; its garbage stays on the disk");
                break;
            }
        }
        Ok(())
    }

    /// Rewrites the oldest `count` of `all` blob files.
    #[expect(clippy::cast_precision_loss, reason = "a partition has far fewer files")]
    fn rewrite_oldest_blobs(&self, count: usize, all: usize) {
        // RocksDB rounds the number of files down.
        let share = ((count as f64 + 0.5) / all as f64).min(1.0);
        self.compact(&EVERYTHING, Manual::OldestBlobs { share }, &last_level_too());
    }

    fn compact(&self, keys: &Range<Bytes>, manual: Manual, options: &CompactOptions) {
        self.change_options(|blobs| blobs.set_manual(Some(manual)));
        self.db.compact_range_cf_opt(&self.handle, Some(&keys.start), Some(&keys.end), options);
        self.change_options(|blobs| blobs.set_manual(None));
    }

    pub(crate) fn newest_blob_file_with_garbage(&self) -> Option<u64> {
        self.blob_files().iter().rfind(|file| file.live_bytes() < file.bytes).map(|file| file.number)
    }

    pub(crate) fn blob_files(&self) -> Vec<BlobFile> {
        BlobFile::all_in(self.db.property_value_cf(&self.handle, FILES_PROPERTY).ok().flatten())
    }

    /// The size of the blob files that consist mainly of large values.
    pub(crate) fn large_blob_bytes(&self) -> u64 {
        self.blob_files().iter().filter(|file| file.has_large_values()).map(|file| file.bytes).sum()
    }

    pub(crate) fn table_bytes(&self) -> u64 {
        self.number("rocksdb.live-sst-files-size")
    }

    pub(crate) fn blob_bytes(&self) -> u64 {
        self.number("rocksdb.live-blob-file-size")
    }

    /// The bytes of the values in blob files that compactions have found deleted.
    pub(crate) fn blob_garbage(&self) -> u64 {
        self.number("rocksdb.live-blob-file-garbage-size")
    }

    /// Whether a quarter of the blob files is garbage.
    pub(crate) fn has_much_garbage(&self) -> bool {
        self.blob_garbage() > self.blob_bytes() / 4
    }

    pub(crate) fn live_blob_bytes(&self) -> u64 {
        self.blob_bytes().saturating_sub(self.blob_garbage())
    }

    /// The most space that a compaction of the table files needs at one time.
    pub(crate) fn step_bytes(&self) -> u64 {
        self.table_bytes().min(STEP_BYTES_MAX)
    }

    pub(crate) fn number(&self, property: &str) -> u64 {
        let value = self.db.property_int_value_cf(&self.handle, property);
        value.ok().flatten().unwrap_or(0)
    }
}

fn require(bytes: u64, room: u64) -> Result<(), u64> {
    if bytes <= room { Ok(()) } else { Err(bytes) }
}

/// Makes a compaction also rewrite the files of the last level into which it merges nothing.
pub(crate) fn last_level_too() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options
}
