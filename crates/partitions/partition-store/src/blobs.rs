//! Keeps values of 512 bytes or more in blob files, so that compactions copy only their keys.
//!
//! Three options of a column family follow from what it stores:
//!
//! - **Whether.** A partition uses blob files once it has a large value, or has outgrown its base level. A smaller
//!   partition has little to copy.
//! - **When.** A blob file for each flush would make 1,440 files a day. Values therefore move out in their first
//!   compaction, which takes 16 flushes. A flush that consists mostly of large values writes its blob file itself, so
//!   that these are written only once. So do the flushes of a load, which are few and large.
//! - **Garbage collection.** It copies the oldest files in each compaction, even if few of their values are garbage. It
//!   is therefore enabled only while garbage takes more than a quarter of the files, or while many are tiny. Values with
//!   one retention never need it, because each file expires as a whole.
//!
//! Start at [`Blobs::adjust`].

use rocksdb::AsColumnFamilyRef;

use crate::engine::{BASE_LEVEL_BYTES, Db, LARGE_BYTES_MIN};

/// A partition can have this many blob files of any size, and one more for each [`BYTES_A_FILE`] in them. Higher: fewer
/// values are copied. Lower: fewer files are open, and fewer are uploaded with a snapshot.
const FILES_MAX: u64 = 128;
const BYTES_A_FILE: u64 = 1 << 20;

/// The use of blob files by one column family.
#[derive(Debug, Default)]
pub(crate) struct Blobs {
    /// As they were last set.
    options: BlobOptions,
    /// The rows since the last [`Self::adjust`].
    written: Written,
    /// How often blob files had been rewritten at the last [`Self::adjust`].
    rewrites: u64,
}

/// The options that change while a column family is open. The default is how it is opened.
#[derive(Debug, Clone, Copy, Default)]
struct BlobOptions {
    is_enabled: bool,
    waits_for_compaction: bool,
    collects: bool,
}

impl BlobOptions {
    /// The names and the values for RocksDB.
    fn values(self) -> [(&'static str, &'static str); 3] {
        let text = |is_on| if is_on { "true" } else { "false" };
        [
            ("enable_blob_files", text(self.is_enabled)),
            ("blob_file_starting_level", if self.waits_for_compaction { "1" } else { "0" }),
            ("enable_blob_garbage_collection", text(self.collects)),
        ]
    }
}

/// When the options are adapted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// Before each flush that the store starts.
    Flush,
    /// Before each write of a [load](crate::rebuild), whose flushes RocksDB starts itself.
    Load,
}

/// The size of some values that were written.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Written {
    bytes: usize,
    /// The part of `bytes` that is in large values.
    pub(crate) large_bytes: usize,
}

impl Written {
    pub(crate) fn add(&mut self, value: &[u8]) {
        self.bytes += value.len();
        if value.len() >= LARGE_BYTES_MIN {
            self.large_bytes += value.len();
        }
    }
}

impl Blobs {
    /// Notes rows that the next flush will contain.
    pub(crate) fn note(&mut self, written: Written) {
        self.written.bytes += written.bytes;
        self.written.large_bytes += written.large_bytes;
    }

    /// Adapts the options to the rows that were noted since the last call. Call it only if blob files are allowed.
    /// `rewrites` is how often [`crate::reclaim`] has rewritten blob files on this node.
    pub(crate) fn adjust(&mut self, db: &Db, family: &impl AsColumnFamilyRef, occasion: Occasion, rewrites: u64) {
        let written = std::mem::take(&mut self.written);
        let number = |name| db.property_int_value_cf(family, name).ok().flatten().unwrap_or(0);
        let blob_bytes = number("rocksdb.live-blob-file-size");
        let all_bytes = blob_bytes + number("rocksdb.live-sst-files-size");
        let is_enabled = self.options.is_enabled || written.large_bytes > 0 || all_bytes >= BASE_LEVEL_BYTES;
        let is_mostly_large = written.large_bytes > written.bytes / 2;
        let has_much_garbage = number("rocksdb.live-blob-file-garbage-size") > blob_bytes / 4;
        let has_too_many_files = number("rocksdb.num-blob-files") > FILES_MAX + blob_bytes / BYTES_A_FILE;
        let collects = has_much_garbage || has_too_many_files;
        if std::mem::replace(&mut self.rewrites, rewrites) != rewrites && collects {
            // A rewrite may have left the collection switched off.
            self.options.collects = false;
        }
        let waits_for_compaction = is_enabled && !is_mostly_large && occasion == Occasion::Flush;
        self.set(db, family, BlobOptions { is_enabled, waits_for_compaction, collects });
    }

    fn set(&mut self, db: &Db, family: &impl AsColumnFamilyRef, wanted: BlobOptions) {
        // A compaction of `reclaim` may have changed another option for a while, so set only those that differ.
        let former = self.options.values();
        let changed: Vec<_> = wanted.values().into_iter().filter(|option| !former.contains(option)).collect();
        if changed.is_empty() {
            return;
        }
        match db.set_options_cf(family, &changed) {
            Ok(()) => self.options = wanted,
            // The flush succeeds with the old options as well.
            Err(error) => tracing::warn!(%error, "cannot change the options for blob files"),
        }
    }
}

/// The property of a column family that describes its files. The C API lists the blob files only in this text.
pub(crate) const FILES_PROPERTY: &str = "rocksdb.sstables";

/// One blob file, as RocksDB describes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BlobFile {
    /// Later files have higher numbers.
    pub(crate) number: u64,
    values: u64,
    pub(crate) bytes: u64,
    /// The part of `bytes` that compactions have found deleted.
    garbage_bytes: u64,
}

impl BlobFile {
    /// Lists the blob files in the value of [`FILES_PROPERTY`], from the oldest to the newest.
    pub(crate) fn all_in(property: Option<String>) -> Vec<Self> {
        let mut files: Vec<_> = property.unwrap_or_default().lines().filter_map(Self::parse).collect();
        files.sort_unstable_by_key(|file| file.number);
        files
    }

    fn parse(line: &str) -> Option<Self> {
        let field = |name: &str| line.split_once(name)?.1.split_whitespace().next()?.parse().ok();
        Some(Self {
            number: field("blob_file_number:")?,
            values: field("total_blob_count:")?,
            bytes: field("total_blob_bytes:")?,
            garbage_bytes: field("garbage_blob_bytes:")?,
        })
    }

    pub(crate) fn name(&self) -> String {
        format!("{:06}.blob", self.number)
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }

    /// Whether its values are large on average.
    pub(crate) fn has_large_values(&self) -> bool {
        self.bytes >= self.values * LARGE_BYTES_MIN as u64
    }
}
