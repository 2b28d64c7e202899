//! Keeps large values in blob files, so that compactions copy only their keys.
//!
//! RocksDB's garbage collection copies old blobs in each compaction, even if few of them are garbage. It is therefore
//! enabled only while garbage takes more than half of the blob files. Start at [`Blobs::adjust`].

use std::collections::BTreeSet;

use rocksdb::AsColumnFamilyRef;

use crate::engine::Db;

/// The two blob options of a column family that change while it is open, as they were last set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Blobs {
    writes: bool,
    collects: bool,
}

impl Blobs {
    /// Enables blob files and switches their garbage collection as needed. Call it before each write. `wants_blobs`
    /// means that the write has large values and that blob files are allowed.
    pub(crate) fn adjust(&mut self, db: &Db, family: &impl AsColumnFamilyRef, wants_blobs: bool) {
        let property = |name| db.property_int_value_cf(family, name).ok().flatten();
        let all = property("rocksdb.live-blob-file-size").unwrap_or(0);
        let garbage = property("rocksdb.live-blob-file-garbage-size").unwrap_or(0);
        let wanted = Self { writes: self.writes || wants_blobs, collects: all / 2 < garbage };
        if wanted == *self {
            return;
        }
        let writes = wanted.writes.to_string();
        let collects = wanted.collects.to_string();
        let options = [("enable_blob_files", &*writes), ("enable_blob_garbage_collection", &*collects)];
        match db.set_options_cf(family, &options) {
            Ok(()) => *self = wanted,
            // The write succeeds with the old options as well.
            Err(error) => tracing::warn!(%error, "cannot change the options for large values"),
        }
    }
}

/// The property of a column family that describes its files. The C API lists the blob files only in this text.
pub(crate) const FILES_PROPERTY: &str = "rocksdb.sstables";

/// The names of the blob files in the value of [`FILES_PROPERTY`].
pub(crate) fn blob_files(property: Option<String>) -> BTreeSet<String> {
    let name = |line: &str| {
        let rest = line.trim_start().strip_prefix("blob_file_number: ")?;
        let number: u64 = rest.split(' ').next()?.parse().ok()?;
        Some(format!("{number:06}.blob"))
    };
    property.unwrap_or_default().lines().filter_map(name).collect()
}
