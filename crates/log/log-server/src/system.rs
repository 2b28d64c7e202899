//! The disk and the threads of the operating system, and RocksDB. Start at [`Platform::default`].

use std::fs::{self, File};
use std::future::ready;
use std::io;
use std::num::NonZeroUsize;
use std::ops;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use abide_log::{BoxFuture, ReadReply};
use futures::executor::block_on;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, Direction, IteratorMode, Options, Range, ReadOptions,
    UniversalCompactOptions, WriteBatch, WriteOptions,
};
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use crate::durable_file;
use crate::platform::{Database, DatabaseError, Disk, DiskFile, Entry, Join, Platform, Threads, Visitor};

/// How long an operation waits for free file descriptors. Then it fails, which ends the process.
const DESCRIPTORS_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two checks for free file descriptors.
const DESCRIPTORS_INTERVAL: Duration = Duration::from_millis(50);
/// The number of file descriptors that must be free before an operation proceeds.
const DESCRIPTORS_MIN: usize = 4;

impl Platform {
    /// The operating system. The database keeps at most `open_files_max` files open, and `readers_max` threads read
    /// records.
    pub fn system(open_files_max: usize, readers_max: NonZeroUsize) -> Self {
        Self {
            disk: Arc::new(SystemDisk { open_files_max }),
            threads: Arc::new(SystemThreads::new(readers_max)),
            random: Arc::new(random),
        }
    }
}

impl Default for Platform {
    /// The operating system.
    fn default() -> Self {
        Self::system(1024, NonZeroUsize::new(2).expect("not zero"))
    }
}

/// Waits while the process or the machine has no file descriptors left. Such a shortage usually passes, but after a
/// failed write neither the write-ahead log nor RocksDB can continue.
fn wait_for_descriptors() {
    let is_shortage = |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
    for _ in 0..DESCRIPTORS_TIMEOUT.as_millis() / DESCRIPTORS_INTERVAL.as_millis() {
        let opened = (0..DESCRIPTORS_MIN).map(|_| File::open("/dev/null"));
        match opened.collect::<io::Result<Vec<File>>>() {
            Err(error) if is_shortage(&error) => std::thread::sleep(DESCRIPTORS_INTERVAL),
            _ => return,
        }
    }
}

/// Returns 64 random bits. The standard library seeds its hashers from the operating system.
fn random() -> u64 {
    use std::hash::BuildHasher as _;
    let now = std::time::SystemTime::now();
    std::hash::RandomState::new().hash_one((now, std::process::id()))
}

struct SystemDisk {
    open_files_max: usize,
}

impl Disk for SystemDisk {
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        abide_durable::create_directory(directory)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(directory)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    }

    fn size(&self, file: &Path) -> io::Result<u64> {
        Ok(fs::metadata(file)?.len())
    }

    fn read(&self, file: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.read_range(file, 0..self.size(file)?.min(bytes_max))
    }

    fn read_range(&self, file: &Path, bytes: ops::Range<u64>) -> io::Result<Vec<u8>> {
        read_with(file, bytes, durable_file::read_uncached)
    }

    fn read_cached(&self, file: &Path, bytes: ops::Range<u64>) -> io::Result<Vec<u8>> {
        read_with(file, bytes, durable_file::read_cached)
    }

    fn create(&self, file: &Path, bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        wait_for_descriptors();
        Ok(Box::new(SystemFile(durable_file::create(file, bytes)?)))
    }

    fn open(&self, file: &Path) -> io::Result<Box<dyn DiskFile>> {
        wait_for_descriptors();
        Ok(Box::new(SystemFile(durable_file::open(file)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        fs::remove_file(file)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        wait_for_descriptors();
        abide_durable::sync_directory(directory)
    }

    fn open_database(&self, directory: &Path, memory_bytes: usize) -> Result<Arc<dyn Database>, DatabaseError> {
        abide_durable::create_directory(directory)?;
        let mut options = options(memory_bytes, self.open_files_max);
        // Without its file `CURRENT`, RocksDB would begin an empty database and delete the tables.
        let is_table = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "sst");
        options.create_if_missing(!self.list(directory)?.iter().any(is_table));
        let db = DB::open(&options, directory)?;
        let mut write = WriteOptions::default();
        write.disable_wal(true);
        Ok(Arc::new(SystemDatabase { db, write }))
    }
}

/// Opens the file for each read, so that the number of files does not affect the number of descriptors.
fn read_with(
    file: &Path,
    bytes: ops::Range<u64>,
    read: fn(&File, &mut [u8], u64) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    wait_for_descriptors();
    let file = File::open(file)?;
    if file.metadata()?.len() < bytes.end {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let length = usize::try_from(bytes.end - bytes.start).map_err(io::Error::other)?;
    let mut content = vec![0; length];
    read(&file, &mut content, bytes.start)?;
    Ok(content)
}

struct SystemFile(File);

impl DiskFile for SystemFile {
    fn write<'a>(&'a mut self, bytes: &'a [u8], at: u64) -> BoxFuture<'a, io::Result<()>> {
        let mut written = self.0.write_all_at(bytes, at);
        if durable_file::WRITES_NEED_SYNC {
            written = written.and_then(|()| self.0.sync_data());
        }
        Box::pin(ready(written))
    }

    fn written(&self) -> u64 {
        rustix::fs::seek(&self.0, SeekFrom::Hole(0)).unwrap_or(u64::MAX)
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(ready(self.0.sync_all()))
    }
}

struct SystemDatabase {
    db: DB,
    write: WriteOptions,
}

impl Database for SystemDatabase {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DatabaseError> {
        Ok(self.db.get(key)?)
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DatabaseError> {
        Ok(self.db.write_opt(batch, &self.write)?)
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), DatabaseError>> {
        wait_for_descriptors();
        let flush = || {
            self.db.flush()?;
            // Files of the write-ahead log are reused after this flush, but RocksDB may have left its own files in the
            // cache of the drive.
            if durable_file::WRITES_NEED_SYNC {
                abide_durable::sync_directory(self.db.path())?;
            }
            Ok(())
        };
        Box::pin(ready(flush()))
    }

    fn scan(&self, from: &[u8], until: &[u8], visit: &mut Visitor<'_>) -> Result<(), DatabaseError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(until);
        let start = IteratorMode::From(from, Direction::Forward);
        for entry in self.db.iterator_opt(start, options) {
            let (key, value) = entry?;
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn last_until(&self, key: &[u8]) -> Result<Option<Entry>, DatabaseError> {
        let start = IteratorMode::From(key, Direction::Reverse);
        Ok(self.db.iterator(start).next().transpose()?)
    }

    fn property(&self, name: &str) -> Option<u64> {
        self.db.property_int_value(name).ok().flatten()
    }

    fn file_bytes(&self, from: &[u8], until: &[u8]) -> u64 {
        let sizes = self.db.get_approximate_sizes(&[Range::new(from, until)]);
        sizes.into_iter().sum()
    }

    fn compact(&self) {
        wait_for_descriptors();
        let everything = None::<&[u8]>;
        self.db.compact_range(everything, everything);
    }
}

fn options(memory_bytes: usize, open_files_max: usize) -> Options {
    let mut options = Options::default();
    // With the default sizes, a memtable holds the records of two files of the write-ahead log. The database therefore
    // flushes when such a file is freed, before the memtable is full.
    options.set_write_buffer_size(memory_bytes.max(4 << 20) / 2);
    options.set_max_write_buffer_number(3);
    options.set_compression_type(DBCompressionType::Lz4);
    // Few compactions, because records are rarely read and are deleted by trimming.
    options.set_compaction_style(rocksdb::DBCompactionStyle::Universal);
    let mut universal = UniversalCompactOptions::default();
    universal.set_size_ratio(20);
    universal.set_min_merge_width(4);
    universal.set_max_size_amplification_percent(300);
    options.set_universal_compaction_options(&universal);
    options.set_level_zero_file_num_compaction_trigger(8);
    options.set_max_background_jobs(2);
    options.set_max_open_files(i32::try_from(open_files_max).unwrap_or(i32::MAX));
    // Use few shards, because each shard of the cache of open files rounds its share of the limit up.
    options.set_table_cache_num_shard_bits(2);
    options.set_allow_concurrent_memtable_write(false);
    options.set_log_level(rocksdb::LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    // Each flush adds to the manifest, which RocksDB would replace only at 1 GiB.
    options.set_max_manifest_file_size(128 << 10);
    options.set_paranoid_checks(true);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(4 << 20));
    table.set_block_size(16 << 10);
    table.set_format_version(5);
    options.set_block_based_table_factory(&table);
    options
}

/// Each long-lived task has its own thread, because it blocks while it waits for the disk.
struct SystemThreads {
    readers_max: NonZeroUsize,
    /// The threads that read records. They are few and do not end, because the allocators keep many megabytes for each
    /// thread.
    readers: OnceLock<Runtime>,
}

impl SystemThreads {
    fn new(readers_max: NonZeroUsize) -> Self {
        Self { readers_max, readers: OnceLock::new() }
    }

    fn readers(&self) -> &Runtime {
        self.readers.get_or_init(|| {
            Builder::new_current_thread()
                .thread_name("log-reader")
                .max_blocking_threads(self.readers_max.get())
                .thread_keep_alive(Duration::MAX)
                .build()
                .expect("a runtime without drivers needs no resources")
        })
    }
}

impl Drop for SystemThreads {
    fn drop(&mut self) {
        // Do not wait for the readers. The last reference can be dropped by an asynchronous task or by a reader itself,
        // and neither may block.
        if let Some(readers) = self.readers.take() {
            readers.shutdown_background();
        }
    }
}

impl Threads for SystemThreads {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> io::Result<Box<dyn Join>> {
        let thread = abide_supervisor::spawn_thread(name, move || block_on(task))?;
        Ok(Box::new(Thread { name, thread: Some(thread) }))
    }

    fn read(&self, read: Box<dyn FnOnce() -> ReadReply + Send>) -> BoxFuture<'static, Option<ReadReply>> {
        let readers = self.readers().handle().clone();
        Box::pin(async move {
            let (reply, replied) = oneshot::channel();
            readers.spawn_blocking(move || {
                // The call can time out while the read waits for a thread.
                if !reply.is_closed() {
                    let _ = reply.send(read());
                }
            });
            replied.await.ok()
        })
    }

    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        self.readers().spawn_blocking(work);
    }
}

struct Thread {
    name: &'static str,
    thread: Option<JoinHandle<()>>,
}

impl Join for Thread {}

impl Drop for Thread {
    fn drop(&mut self) {
        // The last reference may be dropped by the thread itself, which cannot wait for its own end.
        let foreign = |thread: &JoinHandle<()>| thread.thread().id() != std::thread::current().id();
        if let Some(thread) = self.thread.take().filter(foreign)
            && thread.join().is_err()
        {
            tracing::error!(thread = self.name, "a thread of the log server panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc;
    use std::thread;

    use abide_log::{ReadOutcome, StorageId};
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn many_slow_reads_share_few_threads() {
        let threads_max = 3;
        let threads = SystemThreads::new(NonZeroUsize::new(threads_max).expect("not zero"));
        let (sender, used) = mpsc::channel();
        let reads = (0..threads_max * 10).map(|_| {
            let sender = sender.clone();
            threads.read(Box::new(move || {
                sender.send(thread::current().id()).expect("the test waits");
                thread::sleep(Duration::from_millis(10));
                ReadReply { storage: StorageId(1), outcome: ReadOutcome::Unknown }
            }))
        });
        assert!(join_all(reads).await.iter().all(Option::is_some));
        let used: HashSet<_> = used.try_iter().collect();
        assert!(used.len() <= threads_max, "{used:?}");
    }
}
