//! Records stay in write-ahead log files until they are trimmed: what is written and read, and what damage does.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use abide_log::{BoxFuture, LocalLog as _, ReadOutcome};
use abide_log_server::{Database, DatabaseError, Disk, DiskFile, LogServer, LogServerOptions, Platform};
use abide_types::{Lsn, PartitionId};

use crate::space::{KIB, LOG, append, assert_readable, options, read, size_of, wait_until};

const QUIET: PartitionId = PartitionId(2);
const FILE_BYTES: u64 = 512 * KIB;

/// A directory, and what its servers have done to the journal.
struct Node {
    directory: tempfile::TempDir,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    free_bytes: AtomicU64,
    created_files: AtomicU64,
    written_bytes: AtomicU64,
    reads: AtomicU64,
    read_bytes: AtomicU64,
    /// Whether the disk rejects writes that are not aligned to 4,096 bytes.
    has_large_sectors: AtomicBool,
}

impl Node {
    /// A node with one write-ahead log file, which is full and has no records.
    fn new() -> Self {
        let counts = Arc::<Counts>::default();
        counts.free_bytes.store(1 << 40, Relaxed);
        let directory = tempfile::tempdir().unwrap();
        let node = Self { directory, counts };
        let server = node.start_unsealed();
        for (lsn, bytes, trimmed) in [(1, 507 * KIB, 0), (2, 507 * KIB, 0), (3, 8, 4)] {
            append(&server, PartitionId(9), lsn, bytes, trimmed);
        }
        drop(server);
        for file in node.oldest_first("journal").iter().rev().skip(1) {
            fs::remove_file(file).unwrap();
        }
        node
    }

    /// A node with 40 records of 100 KiB: five in each of seven sealed files, and five in the current one.
    fn filled() -> Self {
        let node = Self::new();
        let server = node.start();
        node.fill(&server, 1..41);
        // Files are sealed in the background.
        wait_until(|| node.files("sealed").len() == 7);
        node
    }

    fn start(&self) -> Arc<LogServer> {
        let server = self.start_unsealed();
        server.use_current_format();
        server
    }

    fn start_unsealed(&self) -> Arc<LogServer> {
        let mut platform = Platform::default();
        platform.disk = Arc::new(Counted(platform.disk, self.counts.clone()));
        let counts = self.counts.clone();
        let options = LogServerOptions {
            free_space: Arc::new(move |_| Ok(counts.free_bytes.load(Relaxed))),
            recent_bytes_max: 1,
            platform,
            ..options()
        };
        LogServer::open(self.directory.path(), options).unwrap()
    }

    fn fill(&self, server: &LogServer, records: Range<u64>) {
        for lsn in records {
            append(server, LOG, lsn, 100 * KIB, 0);
        }
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.directory.path().join("journal")).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().unwrap() == extension).collect()
    }

    /// As [`Self::files`], while none is being deleted.
    fn oldest_first(&self, extension: &str) -> Vec<PathBuf> {
        let first_frame = |path: &PathBuf| u64::from_le_bytes(fs::read(path).unwrap()[20..28].try_into().unwrap());
        let mut files = self.files(extension);
        files.sort_by_cached_key(first_frame);
        files
    }

    fn database_bytes(&self) -> u64 {
        size_of(&self.directory.path().join("db"))
    }

    /// Opens the database of a stopped server.
    fn database(&self) -> rocksdb::DB {
        rocksdb::DB::open_default(self.directory.path().join("db")).unwrap()
    }

    /// The number of records in the database, and its format.
    fn copied_and_format(&self) -> (usize, u8) {
        let database = self.database();
        let rows = database.iterator(rocksdb::IteratorMode::Start);
        let records = rows.filter(|row| row.as_ref().unwrap().0.len() == 19);
        (records.count(), database.get([1]).unwrap().unwrap()[8])
    }
}

/// The records that are reported as corrupt. Checks all others.
fn corrupt(server: &LogServer, records: Range<u64>) -> Vec<u64> {
    let is_corrupt = |lsn: &u64| match read(server, LOG, *lsn..lsn + 1) {
        ReadOutcome::Corrupt { .. } => true,
        _ => {
            assert_readable(server, LOG, *lsn, lsn + 1);
            false
        }
    };
    records.filter(is_corrupt).collect()
}

#[test]
fn a_growing_log_of_large_records_is_written_once() {
    let node = Node::new();
    let server = node.start();
    // The first frames cannot know that large ones follow.
    node.fill(&server, 1..21);
    node.counts.written_bytes.store(0, Relaxed);
    node.fill(&server, 21..221);
    assert_readable(&server, LOG, 1, 221);
    drop(server);
    let percent = node.counts.written_bytes.load(Relaxed) / (2 * 100 * KIB);
    assert!((100..=105).contains(&percent), "{percent} %");
    assert_eq!(node.copied_and_format(), (0, 2));
}

#[test]
fn small_frames_overwrite_zeros_only_in_new_files() {
    let node = Node::new();
    let server = node.start();
    let append_until = |records: Range<u64>| {
        node.counts.written_bytes.store(0, Relaxed);
        for lsn in records {
            append(&server, LOG, lsn, 12 * KIB - 256, 0);
        }
        node.counts.written_bytes.load(Relaxed) as f64 / (200 * 12 * KIB) as f64
    };
    assert!(append_until(1..201) > 1.7);
    append_until(201..601);
    append(&server, LOG, 601, 8, 280);
    // A start finds the spare files too.
    drop(server);
    let server = node.start();
    // The current file and the prepared ones are still new.
    for lsn in 602..682 {
        append(&server, LOG, lsn, 12 * KIB - 256, 0);
    }
    node.counts.written_bytes.store(0, Relaxed);
    node.counts.created_files.store(0, Relaxed);
    for lsn in 682..782 {
        append(&server, LOG, lsn, 12 * KIB - 256, 0);
    }
    assert!(node.counts.written_bytes.load(Relaxed) < 110 * 12 * KIB);
    assert_eq!(node.counts.created_files.load(Relaxed), 0);
    assert_readable(&server, LOG, 280, 782);
}

#[test]
fn a_start_reads_only_the_current_file_and_copies_nothing() {
    let node = Node::filled();
    // If files are prepared late, the writer creates its own, and several remain unused.
    for name in ["00000098.journal", "00000099.journal"] {
        fs::File::create(node.directory.path().join("journal").join(name)).unwrap().set_len(FILE_BYTES).unwrap();
    }
    node.counts.read_bytes.store(0, Relaxed);
    let server = node.start_unsealed();
    assert!(node.counts.read_bytes.load(Relaxed) < FILE_BYTES + KIB);
    let segment = server.tail(LOG).segments[0];
    assert_eq!((segment.tail, segment.committed), (Lsn(41), Lsn(40)));
    assert_eq!(server.stored_bytes(LOG, Lsn(3)..Lsn(38)) / (100 * KIB), 35);
    node.fill(&server, 41..51);
    assert_readable(&server, LOG, 1, 51);
    drop(server);
    assert_eq!(node.copied_and_format(), (0, 2));
}

#[test]
fn a_log_can_end_in_a_sealed_file() {
    let node = Node::filled();
    let server = node.start();
    for lsn in 1..=10 {
        append(&server, QUIET, lsn, 100 * KIB, 0);
    }
    drop(server);
    let segment = node.start().tail(LOG).segments[0];
    assert_eq!((segment.tail, segment.committed), (Lsn(41), Lsn(40)));
}

#[test]
fn small_records_of_many_logs_need_few_reads_and_a_small_index() {
    let node = Node::new();
    let server = node.start();
    for lsn in 1..=500 {
        for log in 1..=4 {
            append(&server, PartitionId(log), lsn, 400, 0);
        }
    }
    drop(server);
    let server = node.start();
    node.counts.reads.store(0, Relaxed);
    assert_readable(&server, LOG, 1, 501);
    let files = node.files("sealed").len() as u64 + 1;
    assert!(files > 1 && node.counts.reads.load(Relaxed) <= files);
    let index = server.property("rocksdb.live-sst-files-size").unwrap();
    assert!(index < 2000 * 4 + files * 2 * KIB, "{index} bytes");
}

#[test]
fn only_the_records_of_a_quiet_log_are_copied_when_the_others_are_trimmed() {
    let node = Node::new();
    let server = node.start();
    for lsn in 1..=100 {
        append(&server, QUIET, lsn, 8, 0);
        append(&server, LOG, lsn, 100 * KIB, 0);
    }
    append(&server, LOG, 101, 8, 101);
    // Spare files are kept only shortly after a file has become full.
    drop(server);
    let server = node.start();
    wait_until(|| node.files("sealed").is_empty());
    assert!(node.files("journal").len() <= 3);
    assert_readable(&server, QUIET, 1, 101);
    drop(server);
    assert_eq!(node.copied_and_format(), (96, 2));
    assert_readable(&node.start(), QUIET, 1, 101);
}

#[test]
fn a_nearly_full_disk_gets_back_spare_and_half_empty_files_and_seals_no_more() {
    let node = Node::filled();
    let server = node.start();
    append(&server, LOG, 41, 8, 14);
    node.counts.free_bytes.store(10 * FILE_BYTES, Relaxed);
    append(&server, LOG, 42, 8, 15);
    wait_until(|| node.files("sealed").len() == 4);
    assert_readable(&server, LOG, 15, 43);
    assert!(node.database_bytes() < FILE_BYTES);
    node.fill(&server, 43..54);
    assert_readable(&server, LOG, 15, 54);
    drop(server);
    assert_eq!(node.files("sealed").len(), 4);
}

#[test]
fn a_directory_keeps_the_earlier_format_until_sealing_is_allowed() {
    let node = Node::new();
    node.fill(&node.start_unsealed(), 1..21);
    assert_eq!(node.files("sealed").len(), 0);
    assert_eq!(node.copied_and_format(), (15, 1));
    node.fill(&node.start(), 21..41);
    assert_eq!(node.copied_and_format(), (15, 2));
    assert_readable(&node.start(), LOG, 1, 41);
}

#[test]
fn a_later_format_is_rejected() {
    let node = Node::filled();
    let database = node.database();
    let mut identity = database.get([1]).unwrap().unwrap();
    identity[8] = 3;
    database.put([1], identity).unwrap();
    drop(database);
    let error = LogServer::open(node.directory.path(), options()).err();
    assert!(error.unwrap().to_string().contains("has format 3"));
}

#[test]
fn a_start_completes_the_rename_of_a_sealed_file() {
    let node = Node::filled();
    let sealed = node.oldest_first("sealed");
    fs::rename(&sealed[2], sealed[2].with_extension("journal")).unwrap();
    let server = node.start();
    assert_eq!(node.oldest_first("sealed"), sealed);
    node.fill(&server, 41..61);
    assert_readable(&server, LOG, 1, 61);
}

#[test]
fn damage_in_sealed_files_affects_only_their_records() {
    let node = Node::filled();
    let sealed = node.oldest_first("sealed");
    let open = |index: usize| fs::File::options().write(true).open(&sealed[index]);
    open(0).unwrap().write_all_at(&[0xa5; 4096], 0).unwrap();
    open(1).unwrap().write_all_at(b"x", 150 * KIB).unwrap();
    open(2).unwrap().set_len(350 * KIB).unwrap();
    fs::remove_file(&sealed[3]).unwrap();
    fs::copy(&sealed[5], &sealed[6]).unwrap();
    let server = node.start();
    let expected: Vec<u64> = [7..8, 14..21, 31..36].into_iter().flatten().collect();
    assert_eq!(corrupt(&server, 1..41), expected);
    let before = read(&server, LOG, 1..41);
    assert!(matches!(before, ReadOutcome::Records { records, .. } if records.len() == 6));
    node.fill(&server, 41..51);
    append(&server, LOG, 51, 8, 51);
    drop(server);
    let _server = node.start();
    wait_until(|| node.files("sealed").is_empty());
}

#[test]
fn a_damaged_file_stays_until_its_records_are_trimmed() {
    let node = Node::new();
    let server = node.start();
    append(&server, LOG, 1, 8 * KIB, 0);
    append(&server, LOG, 2, 8 * KIB, 0);
    for lsn in 1..=6 {
        append(&server, QUIET, lsn, 100 * KIB, 0);
    }
    drop(server);
    let file = fs::File::options().write(true).open(&node.files("sealed")[0]);
    file.unwrap().write_all_at(b"x", 10 * KIB).unwrap();
    append(&node.start(), QUIET, 7, 8, 7);
    let server = node.start();
    assert_eq!(corrupt(&server, 1..3), [1]);
    append(&server, LOG, 3, 8, 3);
    wait_until(|| node.files("sealed").is_empty());
}

#[test]
fn a_damaged_index_affects_only_its_records() {
    let node = Node::filled();
    let server = node.start();
    for lsn in 1..=10 {
        append(&server, QUIET, lsn, 100 * KIB, 0);
    }
    drop(server);
    let database = node.database();
    for last in [10_u64, 40] {
        let key = [&[6, 0, 1][..], &1_u64.to_be_bytes(), &last.to_be_bytes(), &[0]].concat();
        let mut value = database.get(&key).unwrap().unwrap();
        value[5] ^= 1;
        database.put(key, value).unwrap();
    }
    database.flush().unwrap();
    drop(database);
    let server = node.start();
    assert_eq!(server.tail(LOG).segments[0].tail, Lsn(41));
    let expected: Vec<u64> = (6..11).chain(36..41).collect();
    assert_eq!(corrupt(&server, 1..41), expected);
}

#[test]
fn a_directory_continues_on_a_disk_with_other_sectors() {
    let node = Node::new();
    let mut end = 1;
    for has_large_sectors in [false, true, true, false] {
        node.counts.has_large_sectors.store(has_large_sectors, Relaxed);
        // Without sealing, the files from the other disk are reused.
        let server = node.start_unsealed();
        for lsn in end..end + 150 {
            append(&server, LOG, lsn, 10_000, 0);
        }
        end += 150;
        assert_readable(&server, LOG, 1, end);
    }
}

#[test]
fn a_file_with_room_left_is_not_continued_on_a_disk_with_larger_sectors() {
    let node = Node::new();
    append(&node.start(), LOG, 1, 10_000, 0);
    node.counts.has_large_sectors.store(true, Relaxed);
    append(&node.start(), LOG, 2, 10_000, 0);
    assert_readable(&node.start(), LOG, 1, 3);
}

#[test]
fn a_file_that_ends_early_returns_the_records_before_its_end() {
    let node = Node::filled();
    let file = fs::File::options().write(true).open(&node.oldest_first("sealed")[0]);
    file.unwrap().set_len(350 * KIB).unwrap();
    let found = read(&node.start(), LOG, 1..41);
    assert!(matches!(found, ReadOutcome::Records { records, .. } if records.len() == 3));
}

#[test]
fn a_start_does_not_forget_the_records_of_a_lost_file() {
    let refusal = |node: &Node| {
        let error = LogServer::open(node.directory.path(), options()).err();
        abide_types::error_chain(&error.expect("the start fails"))
    };
    let clear_header = |path: &Path| {
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[0; 4096], 0).unwrap();
    };

    // The database has no record yet, and the only file looks unused.
    let directory = tempfile::tempdir().unwrap();
    let counts = Node::new().counts;
    let node = Node { directory, counts };
    append(&node.start(), LOG, 1, 8, 0);
    clear_header(&node.files("journal")[0]);
    assert!(refusal(&node).contains("the file with frame 1 is missing"));

    // The previous file was copied to the database, and ends where the lost one began.
    let node = Node::filled();
    let server = node.start();
    append(&server, LOG, 41, 8, 41);
    append(&server, LOG, 42, 400 * KIB, 43);
    append(&server, LOG, 43, 400 * KIB, 0);
    drop(server);
    fs::remove_file(node.oldest_first("journal").last().unwrap()).unwrap();
    assert!(refusal(&node).contains("is missing"));
}

#[test]
fn sealed_files_are_kept_if_their_database_is_lost() {
    let node = Node::filled();
    let sealed = node.oldest_first("sealed");
    fs::remove_dir_all(node.directory.path().join("db")).unwrap();
    for file in node.files("journal") {
        fs::remove_file(file).unwrap();
    }
    assert!(LogServer::open(node.directory.path(), options()).is_err());
    assert_eq!(node.oldest_first("sealed"), sealed);
}

#[test]
fn a_database_that_has_lost_its_file_current_keeps_its_tables() {
    let node = Node::filled();
    let current = node.directory.path().join("db/CURRENT");
    let content = fs::read(&current).unwrap();
    fs::remove_file(&current).unwrap();
    for _restart in 0..2 {
        assert!(LogServer::open(node.directory.path(), options()).is_err());
    }
    fs::write(&current, content).unwrap();
    assert_readable(&node.start(), LOG, 1, 41);
}

#[test]
fn a_full_file_that_cannot_be_read_is_kept() {
    let node = Node::new();
    let server = node.start();
    append(&server, LOG, 1, 8 * KIB, 0);
    let path = node.oldest_first("journal").pop().unwrap();
    let file = fs::File::options().read(true).write(true).open(&path).unwrap();
    let mut intact = [0];
    file.read_exact_at(&mut intact, 10 * KIB).unwrap();
    file.write_all_at(&[!intact[0]], 10 * KIB).unwrap();
    // The file is nearly empty, so its record would be copied to the database.
    append(&server, QUIET, 1, 505 * KIB, 0);
    drop(server);
    file.write_all_at(&intact, 10 * KIB).unwrap();
    assert_readable(&node.start(), LOG, 1, 2);
}

#[test]
fn no_record_is_written_to_a_spare_file_that_was_deleted() {
    let node = Node::new();
    let server = node.start();
    node.fill(&server, 1..5);
    // The first file is used again. If its flush is slow, the server also prepares a new one.
    let mut spare = node.oldest_first("journal");
    spare.pop();
    assert!(!spare.is_empty());
    spare.iter().for_each(|path| fs::remove_file(path).unwrap());
    node.fill(&server, 5..8);
    drop(server);
    assert_readable(&node.start(), LOG, 1, 8);
}

/// A disk or a file that counts what is done to it.
struct Counted<T>(T, Arc<Counts>);

impl Counted<Arc<dyn Disk>> {
    fn count(&self, content: io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
        self.1.reads.fetch_add(1, Relaxed);
        let count = |content: &Vec<u8>| _ = self.1.read_bytes.fetch_add(content.len() as u64, Relaxed);
        content.inspect(count)
    }
}

impl Disk for Counted<Arc<dyn Disk>> {
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        self.0.create_directory(directory)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(directory)
    }

    fn size(&self, file: &Path) -> io::Result<u64> {
        self.0.size(file)
    }

    fn read(&self, file: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.count(self.0.read(file, bytes_max))
    }

    fn read_range(&self, file: &Path, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        self.count(self.0.read_range(file, bytes))
    }

    fn read_cached(&self, file: &Path, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        self.count(self.0.read_cached(file, bytes))
    }

    fn create(&self, file: &Path, bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        self.1.created_files.fetch_add(1, Relaxed);
        self.0.create(file, bytes)
    }

    fn open(&self, file: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Counted(self.0.open(file)?, self.1.clone())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        self.0.remove(file)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.0.sync_directory(directory)
    }

    fn open_database(&self, path: &Path, bytes: usize) -> Result<Arc<dyn Database>, DatabaseError> {
        self.0.open_database(path, bytes)
    }
}

impl DiskFile for Counted<Box<dyn DiskFile>> {
    fn write<'a>(&'a mut self, bytes: &'a [u8], at: u64) -> BoxFuture<'a, io::Result<()>> {
        let is_aligned = (at | bytes.len() as u64).is_multiple_of(4096);
        if self.1.has_large_sectors.load(Relaxed) && !is_aligned {
            return Box::pin(async { Err(io::ErrorKind::InvalidInput.into()) });
        }
        self.1.written_bytes.fetch_add(bytes.len() as u64, Relaxed);
        self.0.write(bytes, at)
    }

    fn written(&self) -> u64 {
        self.0.written()
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        self.0.sync()
    }
}
