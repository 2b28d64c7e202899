//! Databases on the local disk, with RocksDB.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use abide_supervisor::may_block;
use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRawIterator, DBRecoveryMode, LogLevel, Options, ReadOptions,
    WriteBatch,
};

use super::flusher::Flusher;
use crate::disk::{Disk, DiskDatabase, Row, Synced};

/// The local disk.
#[derive(Debug)]
pub(crate) struct LocalDisk;

impl Disk for LocalDisk {
    fn open(&self, directory: &Path, memory_bytes: usize) -> io::Result<Arc<dyn DiskDatabase>> {
        abide_durable::create_directory(directory)?;
        let mut options = options(memory_bytes);
        // Without its file `CURRENT`, RocksDB would begin an empty database and delete the other files.
        options.create_if_missing(!has_data(directory));
        let db = DB::open(&options, directory).map_err(io::Error::other)?;
        let db = Arc::new(db);
        // On macOS, only `F_FULLFSYNC` flushes the cache of the drive. `File::sync_all` uses it, but some builds of
        // RocksDB do not. The flusher therefore also syncs the directory there.
        let directory = cfg!(target_os = "macos").then(|| File::open(directory)).transpose()?;
        Ok(Arc::new(RocksDatabase { flusher: Mutex::new(Some(Flusher::start(Arc::clone(&db), directory)?)), db }))
    }

    fn exists(&self, directory: &Path) -> bool {
        directory.exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        abide_durable::rename(from, to)
    }
}

/// Whether a directory has tables or a write-ahead log of RocksDB.
fn has_data(directory: &Path) -> bool {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files
        .map(|file| file.path())
        .any(|path| path.extension().is_some_and(|extension| extension == "sst" || extension == "log"))
}

struct RocksDatabase {
    db: Arc<DB>,
    /// `None` after the database was closed.
    flusher: Mutex<Option<Flusher>>,
}

impl RocksDatabase {
    /// A cursor that loads no value outside its range, because one value can have megabytes.
    fn cursor(&self, from: &[u8], to: &[u8]) -> DBRawIterator<'_> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        self.db.raw_iterator_opt(options)
    }
}

impl DiskDatabase for RocksDatabase {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db.get(key).map_err(io::Error::other)
    }

    fn scan(&self, from: &[u8], to: &[u8], bytes: usize) -> io::Result<Vec<Row>> {
        let mut rows = Vec::new();
        let mut read = 0;
        let mut cursor = self.cursor(from, to);
        cursor.seek_to_first();
        while let Some((key, value)) = cursor.item() {
            read += value.len();
            rows.push((key.into(), value.into()));
            if read >= bytes {
                break;
            }
            cursor.next();
        }
        cursor.status().map_err(io::Error::other)?;
        Ok(rows)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<Row>> {
        let mut cursor = self.cursor(from, to);
        cursor.seek_to_last();
        cursor.status().map_err(io::Error::other)?;
        Ok(cursor.item().map(|(key, value)| (key.into(), value.into())))
    }

    fn write(&self, batch: WriteBatch) -> io::Result<()> {
        // A busy disk can block the write for seconds. This thread may be the tokio worker that polls all sockets, so
        // heartbeats would stop unless another worker takes over.
        may_block(|| self.db.write(batch).map_err(io::Error::other))
    }

    fn sync(&self, done: Synced) {
        match &*self.flusher.lock() {
            Some(flusher) => flusher.flush(done),
            None => done(Err(io::Error::other("the metadata store is closed"))),
        }
    }

    fn property(&self, name: &str) -> Option<u64> {
        self.db.property_int_value(name).ok().flatten()
    }

    fn compact(&self) {
        let everything = None::<&[u8]>;
        self.db.compact_range(everything, everything);
    }

    fn close(&self) {
        let flusher = self.flusher.lock().take();
        if let Some(flusher) = flusher {
            flusher.stop();
            self.db.cancel_all_background_work(true);
        }
    }
}

/// A database that fails its first checks is never closed. Its thread would then release it while the process exits,
/// after RocksDB has destroyed its own locks.
impl Drop for RocksDatabase {
    fn drop(&mut self) {
        self.close();
    }
}

/// Returns the options of RocksDB. Two fifths of `memory_bytes` go to the write buffers, and the rest to the block
/// cache.
fn options(memory_bytes: usize) -> Options {
    let write_buffer_bytes = memory_bytes / 5;
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(memory_bytes - 2 * write_buffer_bytes));
    let mut options = Options::default();
    // A crash can tear only the last record, which was never acknowledged. After any earlier damage,
    // refuse to start instead of truncating, because a vote or an acknowledged entry might be lost.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(write_buffer_bytes);
    options.set_max_write_buffer_number(2);
    // Within a table, a large document would share its block with small rows, and each read of those would unpack it.
    // Each compaction would also copy it. RocksDB reads blob files whatever its options are, so older versions do too.
    options.set_enable_blob_files(true);
    options.set_min_blob_size(64 << 10);
    options.set_blob_compression_type(DBCompressionType::Lz4);
    // The database is small and changes rarely.
    options.set_max_total_wal_size(16 << 20);
    options.set_max_open_files(64);
    // Each document that exceeds the write buffer would cause a warning.
    options.set_log_level(LogLevel::Error);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    // Each flush adds to the manifest, which RocksDB would replace only at 1 GiB.
    options.set_max_manifest_file_size(128 << 10);
    options.set_stats_dump_period_sec(0);
    options
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_has_lost_its_file_current_keeps_its_data() {
        let directory = tempfile::tempdir().unwrap();
        let open = || LocalDisk.open(directory.path(), 1 << 20);
        let database = open().unwrap();
        let mut batch = WriteBatch::default();
        batch.put("vote", "N1");
        database.write(batch).unwrap();
        database.compact();
        database.close();
        drop(database);

        let current = directory.path().join("CURRENT");
        let content = std::fs::read(&current).unwrap();
        std::fs::remove_file(&current).unwrap();
        for _restart in 0..2 {
            assert!(open().is_err());
        }
        std::fs::write(&current, content).unwrap();
        let database = open().unwrap();
        assert_eq!(database.get(b"vote").unwrap().unwrap(), b"N1");
        database.close();
    }
}
