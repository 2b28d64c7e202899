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
//! A compaction that collects garbage and may not write blob files puts the values into its table files, where they are
//! not compressed. Only [`Blobs::wanted`] therefore chooses these options, also for the compactions that Abide starts.

use crate::engine::{BASE_LEVEL_BYTES, LARGE_BYTES_MIN};

/// A partition can have this many blob files of any size, and one more for each [`BYTES_A_FILE`] in them. Higher: fewer
/// values are copied. Lower: fewer files are open, and fewer are uploaded with a snapshot.
const FILES_MAX: u64 = 128;
const BYTES_A_FILE: u64 = 1 << 20;
/// The share of the blob files that the garbage collection copies. Copying mixes values of different ages, so that their
/// new files expire slowly. With half of the files, that garbage would keep the collection going for ever.
const COLLECTED_SHARE: f64 = 0.25;

/// The use of blob files by one column family.
#[derive(Debug)]
pub(crate) struct Blobs {
    /// As they were last set. `None` after a failure, which may have changed them or not.
    options: Option<FileOptions>,
    /// The rows since the last [`Self::adjust`].
    written: Written,
    has_large_values: bool,
    /// Whether the next flush should write a blob file.
    flushes_blobs: bool,
    manual: Option<Manual>,
}

/// The state of a column family from which its options follow.
pub(crate) struct Condition {
    pub(crate) table_bytes: u64,
    pub(crate) blob_bytes: u64,
    pub(crate) blob_files: u64,
    pub(crate) has_much_garbage: bool,
    pub(crate) is_disk_full: bool,
}

/// A running compaction that Abide has started to free space.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Manual {
    /// It copies no blob file.
    Tables,
    /// It also copies this share of the blob files.
    OldestBlobs { share: f64 },
}

/// The options that change while a column family is open. The default is how it is opened.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct FileOptions {
    is_enabled: bool,
    waits_for_compaction: bool,
    /// The share of the blob files that each compaction copies.
    collects: Option<f64>,
    /// Makes RocksDB delete old files after every 128 MiB instead of every 300 MiB, which are 25 files. It also
    /// compresses the last level if that is the base level, because it may have been compressed before the partition
    /// shrank.
    saves_space: bool,
}

impl FileOptions {
    /// The names and the values for RocksDB.
    fn values(self) -> [(&'static str, String); 6] {
        let (step_bytes, compression) =
            if self.saves_space { (128 << 20, "kLZ4Compression") } else { (300 << 20, "kDisableCompressionOption") };
        [
            ("enable_blob_files", self.is_enabled.to_string()),
            ("blob_file_starting_level", u8::from(self.waits_for_compaction).to_string()),
            ("enable_blob_garbage_collection", self.collects.is_some().to_string()),
            ("blob_garbage_collection_age_cutoff", self.collects.unwrap_or(COLLECTED_SHARE).to_string()),
            ("max_compaction_bytes", u64::to_string(&step_bytes)),
            ("bottommost_compression", compression.to_owned()),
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
    /// The state of a column family that was just opened or created.
    pub(crate) fn new() -> Self {
        Self {
            options: Some(FileOptions::default()),
            written: Written::default(),
            has_large_values: false,
            flushes_blobs: false,
            manual: None,
        }
    }

    /// Notes rows that the next flush will contain.
    pub(crate) fn note(&mut self, written: Written) {
        self.written.bytes += written.bytes;
        self.written.large_bytes += written.large_bytes;
    }

    /// Takes account of the rows that were noted since the last call.
    pub(crate) fn adjust(&mut self, occasion: Occasion) {
        let written = std::mem::take(&mut self.written);
        self.has_large_values |= written.large_bytes > 0;
        self.flushes_blobs = occasion == Occasion::Load || written.large_bytes > written.bytes / 2;
    }

    /// Notes the beginning or the end of a manual compaction.
    pub(crate) fn set_manual(&mut self, manual: Option<Manual>) {
        self.manual = manual;
    }

    fn wanted(&self, family: &Condition) -> FileOptions {
        let blob_bytes = family.blob_bytes;
        let is_enabled = self.has_large_values || blob_bytes > 0 || family.table_bytes >= BASE_LEVEL_BYTES;
        let has_too_many_files = family.blob_files > FILES_MAX + blob_bytes / BYTES_A_FILE;
        let saves_space = self.manual.is_some() || family.is_disk_full;
        let collects = match self.manual {
            Some(Manual::OldestBlobs { share }) => Some(share),
            // RocksDB would not check whether there is room for the copies.
            _ if saves_space => None,
            _ => (family.has_much_garbage || has_too_many_files).then_some(COLLECTED_SHARE),
        };
        // RocksDB also compacts within level 0, and would collect the values into table files there.
        let is_rewriting = matches!(self.manual, Some(Manual::OldestBlobs { .. }));
        let waits_for_compaction = is_enabled && !self.flushes_blobs && !is_rewriting;
        FileOptions { is_enabled, waits_for_compaction, collects, saves_space }
    }

    /// Sets the options, if they have to change.
    pub(crate) fn apply(
        &mut self,
        family: &Condition,
        set: impl FnOnce(&[(&str, &str)]) -> Result<(), rocksdb::Error>,
    ) {
        let wanted = self.wanted(family);
        if self.options == Some(wanted) {
            return;
        }
        let values = wanted.values();
        let values = values.each_ref().map(|(name, value)| (*name, value.as_str()));
        let set = set(&values);
        // Flushes and compactions succeed with the old options as well.
        let set = set.inspect_err(|error| tracing::warn!(%error, "cannot change the options for blob files"));
        self.options = set.is_ok().then_some(wanted);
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
