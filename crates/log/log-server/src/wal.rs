//! The write-ahead log (WAL) of a log server, and the only place where requests wait for a disk sync.
//!
//! WAL files have a fixed size, and get direct, synchronous writes. Each write is a *frame*, which contains the changes
//! of one group commit. Frames are numbered consecutively across files. Start at [`Wal::append`].
//!
//! The first write to a block makes the sync slow, because the file system must commit its own metadata too. On ext4,
//! that costs 1.6–4 ms and 5.6 kB per commit, instead of 0.2 ms and the size of the data. For that reason, RocksDB's
//! own log is disabled, and files are reused. In a new file, a small frame also writes zeros ahead of itself, which the
//! next frames overwrite. Large frames do not, because the zeros would double the bytes written.
//!
//! A reused file still contains old bytes, and clients choose some of them. Each use of a file
//! therefore has a random salt, which is part of the checksum of each frame. Without it, bytes of a
//! client could pass as a frame.
//!
//! A crash can tear only the last frame, because frames are written one at a time. The WAL is therefore damaged if a
//! valid frame follows an invalid one. It is also damaged if a file has the wrong size, or if it ends before the last
//! frame that the database knows. The log server then refuses to start and names the file.
//!
//! Frames are aligned to the sectors of the disk. A file that was copied from a disk with smaller
//! sectors can be read but not continued, so the next frame begins another file.

mod frame_check;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

pub(crate) use self::frame_check::FrameCheck;
use crate::platform::{Disk, DiskFile, Platform};

/// Why the write-ahead log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// An I/O error.
    #[error("{doing} {}", file.display())]
    Io {
        /// The failed operation.
        doing: &'static str,
        /// The file.
        file: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file was modified or corrupted.
    #[error("{} is damaged: {problem}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The kind of damage.
        problem: String,
    },
}

/// Options of a write-ahead log.
#[derive(Debug, Clone)]
pub(crate) struct WalOptions {
    /// Size of the first file. Small, so that a new node starts quickly.
    pub first_bytes: u64,
    /// Size of all other files.
    pub file_bytes: u64,
    /// Whether files are salted, and can be sealed when they are full. Releases before 0.3.0 cannot read such files.
    pub is_current: Arc<AtomicBool>,
    /// Formerly sealed files of `file_bytes` whose records are no longer needed. They are reused before new files are
    /// created.
    pub spare: Arc<Mutex<Vec<PathBuf>>>,
}

/// The extension of the files that are not sealed. Only these files are read at startup.
pub(crate) const EXTENSION: &str = "journal";
/// Size of a file's header. Frames follow it.
const HEAD: usize = 4096;
const HEAD_MAGIC: &[u8; 8] = b"ABIDEJR1";
const SALTED_MAGIC: &[u8; 8] = b"ABIDEJR2";
/// The used bytes of a file's header: magic (8), file size (8), block size (4), first frame (8), salt (4, only if
/// salted), checksum (4).
const HEAD_USED: usize = 36;
const FRAME_MAGIC: u32 = 0x4652_4241;
/// The size of a frame's header: magic (4), checksum (4), length (4), zero (4), number (8). The checksum covers the
/// salt, the length, the number and the payload.
const FRAME_HEAD: usize = 24;
/// How many zeros a small frame writes after itself when it reaches blocks that were never written.
const FILL_BYTES: u64 = 1 << 20;
/// No zeros are written ahead while the moving average of about [`MEAN_FRAMES`] recent frames is at least this size.
const LARGE_FRAME_BYTES: u64 = 16 << 10;
const MEAN_FRAMES: u64 = 64;
/// The smaller of the two supported sector sizes. A direct write must be a multiple of the disk's sector size.
const SECTOR_MIN: usize = 512;
const SECTOR_MAX: usize = 4096;
/// Buffers of direct writes must be aligned to this.
const MEMORY_ALIGNMENT: usize = 4096;

/// A WAL file that is open for writing.
pub(crate) struct WalFile {
    number: u32,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    bytes: u64,
    /// The end of the blocks that have been written before, in this or an earlier use of the file. Writes beyond it are
    /// slow.
    written: u64,
    /// Frames are aligned to this size.
    block: usize,
    salt: Salt,
    /// Whether damage was found in the file. The writer then leaves the file, and it is never reused.
    pub is_damaged: bool,
}

/// A file that gets no more frames, because the WAL continues in another file.
pub(crate) struct FullFile {
    pub file: WalFile,
    /// The number of the last frame before the next file.
    pub last: u64,
}

/// The random bytes of one use of a file; `None` in the format of earlier versions.
type Salt = Option<[u8; 4]>;

/// The write-ahead log of a log server. Owned by its writer thread.
pub(crate) struct Wal {
    platform: Platform,
    directory: PathBuf,
    options: WalOptions,
    current: WalFile,
    position: u64,
    /// The smallest write that the disk accepts. Files from another disk can have smaller blocks.
    sector: usize,
    /// The number of the next frame.
    next: u64,
    file_next: u32,
    /// A moving average of the size of frames.
    mean_bytes: u64,
    buffer: AlignedBuffer,
}

/// A durable frame.
pub(crate) struct Frame<'a> {
    pub number: u64,
    /// The number of the file that contains the frame.
    pub file: u32,
    pub position: u64,
    pub payload: &'a [u8],
}

/// What the database knows about the WAL at startup.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    /// The number of the last frame whose changes the database has. Replay begins after it.
    pub applied: u64,
    /// The lowest number for a new file. Lower numbers can belong to sealed files.
    pub file_min: u32,
    /// The newest file must begin with this frame or a later one; 0 if the WAL may be new. Otherwise a file is missing,
    /// and the log server would forget records that it has acknowledged.
    pub first_min: u64,
}

/// A WAL that was opened, and the files other than its current one.
pub(crate) struct OpenedWal {
    pub wal: Wal,
    /// Files that can be reused.
    pub free: Vec<WalFile>,
    /// Full files whose frames were replayed, the oldest first.
    pub replayed: Vec<FullFile>,
}

impl Wal {
    /// Opens the WAL in `directory` and passes all frames after `start.applied` to `replay`.
    pub(crate) async fn open<E: From<WalError>>(
        platform: &Platform,
        directory: &Path,
        options: WalOptions,
        start: Start,
        mut replay: impl FnMut(Frame<'_>) -> Result<(), E>,
    ) -> Result<OpenedWal, E> {
        let disk = &platform.disk;
        let applied = start.applied;
        let (files, file_next) = FileHeader::all(&**disk, directory)?;
        let file_next = file_next.max(start.file_min);
        if files.last().map_or(0, |found| found.first) < start.first_min {
            let problem = format!("the file with frame {} is missing", start.first_min);
            return Err(damaged(directory, problem).into());
        }
        let Some(end) = replay_all(&**disk, &files, applied, &mut replay)? else {
            if applied != 0 {
                let problem = format!("the write-ahead log is empty, but the database contains frame {applied}");
                return Err(damaged(directory, problem).into());
            }
            return Ok(Self::begin(platform, directory, options, files, file_next).await?);
        };
        let firsts: Vec<u64> = files.iter().map(|found| found.first).collect();
        let mut free = Vec::new();
        let mut replayed = Vec::new();
        let mut current = None;
        for (index, found) in files.into_iter().enumerate() {
            let file = found.open(&**disk)?;
            // The frames of a file end where the next file begins.
            let last = firsts.get(index + 1).and_then(|next| next.checked_sub(1));
            match last {
                _ if index == end.file => current = Some(file),
                Some(last) if applied < last && firsts[index] > 0 => {
                    replayed.push(FullFile { file, last });
                }
                _ => free.push(file),
            }
        }
        let Some(mut current) = current else {
            return Err(damaged(directory, "the last file is missing".to_owned()).into());
        };
        let wal = Self {
            platform: platform.clone(),
            directory: directory.to_path_buf(),
            options,
            sector: current.probe_sector().await,
            current,
            position: end.position,
            next: end.next,
            file_next,
            mean_bytes: 0,
            buffer: AlignedBuffer::default(),
        };
        Ok(OpenedWal { wal, free, replayed })
    }

    /// Begins an empty WAL in one of the unused `files`, or in a new file if there are none.
    async fn begin(
        platform: &Platform,
        directory: &Path,
        options: WalOptions,
        files: Vec<FileHeader>,
        file_next: u32,
    ) -> Result<OpenedWal, WalError> {
        let disk = &platform.disk;
        let mut free = Vec::new();
        for found in files {
            free.push(found.open(&**disk)?);
        }
        let mut current = match free.pop() {
            Some(file) => file,
            None => WalFile::make(&**disk, directory, file_next, options.first_bytes, &options).await?,
        };
        current.begin(1, options.salt(platform)).await?;
        let wal = Self {
            platform: platform.clone(),
            directory: directory.to_path_buf(),
            options,
            sector: SECTOR_MIN,
            current,
            position: HEAD as u64,
            next: 1,
            file_next: file_next + 1,
            mean_bytes: 0,
            buffer: AlignedBuffer::default(),
        };
        Ok(OpenedWal { wal, free, replayed: Vec::new() })
    }

    /// Whether a payload of this size requires another file.
    pub(crate) fn is_full(&self, payload: usize) -> bool {
        self.current.block < self.sector || self.current.bytes < self.position + self.frame_bytes(payload)
    }

    /// The file that gets the next frame.
    pub(crate) fn current(&mut self) -> &mut WalFile {
        &mut self.current
    }

    /// Whether the current file should be replaced soon, because it is not salted.
    pub(crate) fn is_outdated(&self) -> bool {
        self.current.salt.is_none() && self.options.is_current()
    }

    /// Whether the next file should be prepared.
    pub(crate) fn is_half_full(&self) -> bool {
        self.current.bytes / 2 < self.position
    }

    /// Continues the WAL in `file`, and returns the previous file. Creates a new file instead if `file` is `None`, has
    /// been deleted, or is too small for a frame with `payload` bytes.
    pub(crate) async fn rotate(&mut self, file: Option<WalFile>, payload: usize) -> Result<FullFile, WalError> {
        let needed = HEAD as u64 + self.frame_bytes(payload);
        // Frames that are written to a deleted file would be lost at the next start.
        let exists = |file: &WalFile| self.platform.disk.size(&file.path).ok() == Some(file.bytes);
        let mut file = match file {
            Some(file) if needed <= file.bytes && exists(&file) => file,
            unusable => {
                let remove = |file: WalFile| self.platform.disk.remove(&file.into_path());
                if let Some(Err(error)) = unusable.map(remove) {
                    tracing::warn!(%error, "cannot remove a spare write-ahead log file");
                }
                self.make_file(self.options.file_bytes.max(needed)).await?
            }
        };
        file.block = file.block.max(self.sector);
        file.begin(self.next, self.options.salt(&self.platform)).await?;
        self.position = HEAD as u64;
        Ok(FullFile { file: std::mem::replace(&mut self.current, file), last: self.next - 1 })
    }

    /// Creates a file. The future is independent of the `Wal` and can run on another thread.
    pub(crate) fn make_file(&mut self, bytes: u64) -> impl Future<Output = Result<WalFile, WalError>> + Send + use<> {
        self.file_next += 1;
        let disk = self.platform.disk.clone();
        let directory = self.directory.clone();
        let number = self.file_next - 1;
        let options = self.options.clone();
        async move { WalFile::make(&*disk, &directory, number, bytes, &options).await }
    }

    pub(crate) fn options(&self) -> &WalOptions {
        &self.options
    }

    /// Writes a frame durably. After an error, the content of the disk is unknown and the WAL must not be used again.
    pub(crate) async fn append<'a>(&mut self, payload: &'a [u8]) -> Result<Frame<'a>, WalError> {
        assert!(!self.is_full(payload.len()), "the writer must rotate first");
        let bytes = self.frame_bytes(payload.len());
        self.mean_bytes = (self.mean_bytes * (MEAN_FRAMES - 1) + bytes) / MEAN_FRAMES;
        let mut end = self.position + bytes;
        if self.current.written < end && self.mean_bytes < LARGE_FRAME_BYTES {
            end = (end + FILL_BYTES).next_multiple_of(HEAD as u64).min(self.current.bytes);
        }
        let frame = self.buffer.take((end - self.position) as usize);
        let length = (payload.len() as u32).to_le_bytes();
        let number = self.next.to_le_bytes();
        let checksum = frame_checksum(self.current.salt, length, number, payload);
        frame[..4].copy_from_slice(&FRAME_MAGIC.to_le_bytes());
        frame[4..8].copy_from_slice(&checksum.to_le_bytes());
        frame[8..12].copy_from_slice(&length);
        frame[12..16].fill(0);
        frame[16..24].copy_from_slice(&number);
        frame[FRAME_HEAD..][..payload.len()].copy_from_slice(payload);
        frame[FRAME_HEAD + payload.len()..].fill(0);
        self.current.write(frame, self.position).await?;
        self.buffer.release_if_large();
        let frame = Frame {
            number: self.next,
            file: self.current.number,
            position: self.position + FRAME_HEAD as u64,
            payload,
        };
        self.position += bytes;
        self.next += 1;
        Ok(frame)
    }

    fn frame_bytes(&self, payload: usize) -> u64 {
        (FRAME_HEAD + payload).next_multiple_of(self.current.block) as u64
    }
}

impl WalOptions {
    pub(crate) fn use_current_format(&self) {
        self.is_current.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Relaxed)
    }

    /// Draws the salt for the next use of a file; `None` while files are not salted.
    fn salt(&self, platform: &Platform) -> Salt {
        self.is_current().then(|| ((platform.random)() as u32).to_le_bytes())
    }
}

fn frame_checksum(salt: Salt, length: [u8; 4], number: [u8; 8], payload: &[u8]) -> u32 {
    let checksum = salt.map_or(0, |salt| crc32c::crc32c(&salt));
    let checksum = crc32c::crc32c_append(checksum, &length);
    let checksum = crc32c::crc32c_append(checksum, &number);
    crc32c::crc32c_append(checksum, payload)
}

pub(crate) fn error(doing: &'static str, file: &Path, source: io::Error) -> WalError {
    WalError::Io { doing, file: file.to_path_buf(), source }
}

fn damaged(file: &Path, problem: String) -> WalError {
    WalError::Damaged { file: file.to_path_buf(), problem }
}

pub(crate) fn path_of(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("{number:08}.{EXTENSION}"))
}

/// Returns the number in the name of a file; `None` unless the name is a number with this `extension`.
pub(crate) fn number_of(path: &Path, extension: &str) -> Option<u32> {
    let (number, found) = path.file_name()?.to_str()?.split_once('.')?;
    number.parse().ok().filter(|_| found == extension)
}

impl WalFile {
    /// Creates an unused file, from a spare one if possible.
    async fn make(
        disk: &dyn Disk,
        directory: &Path,
        number: u32,
        bytes: u64,
        options: &WalOptions,
    ) -> Result<Self, WalError> {
        let path = path_of(directory, number);
        let fits = bytes == options.file_bytes;
        let spare = options.spare.lock().pop_if(|_| fits);
        let spare = spare.filter(|spare| disk.size(spare).ok() == Some(bytes));
        let bytes = bytes.next_multiple_of(HEAD as u64);
        let mut buffer = AlignedBuffer::default();
        let create = async {
            let unfinished = path.with_extension("new");
            match &spare {
                Some(spare) => disk.open(spare)?.write(buffer.take_zeroed(HEAD), 0).await?,
                None => disk.create(&unfinished, bytes)?.sync().await?,
            }
            disk.rename(spare.as_ref().unwrap_or(&unfinished), &path)?;
            disk.sync_directory(directory)
        };
        create.await.map_err(|source| error("create", &path, source))?;
        let found = FileHeader { number, path, bytes, block: SECTOR_MIN, salt: None, first: 0 };
        let mut file = found.open(disk)?;
        if spare.is_none() {
            // Some file systems do not report unwritten blocks.
            file.written = 0;
        }
        file.block = file.probe_sector().await;
        Ok(file)
    }

    /// Finds the sector size of the disk by trying a direct write of the smaller size, which a disk with larger sectors
    /// rejects. The write overwrites unused zeros in the file's header.
    async fn probe_sector(&mut self) -> usize {
        let mut buffer = AlignedBuffer::default();
        let zeros = buffer.take_zeroed(SECTOR_MIN);
        match self.write(zeros, SECTOR_MIN as u64).await {
            Ok(()) => SECTOR_MIN,
            Err(_) => SECTOR_MAX,
        }
    }

    /// Writes the header for a new use of the file, which begins with frame `first`. Frames left from its previous use
    /// have lower numbers.
    async fn begin(&mut self, first: u64, salt: Salt) -> Result<(), WalError> {
        self.salt = salt;
        let mut head = [0; HEAD_USED];
        head[8..16].copy_from_slice(&self.bytes.to_le_bytes());
        head[16..20].copy_from_slice(&(self.block as u32).to_le_bytes());
        head[20..28].copy_from_slice(&first.to_le_bytes());
        let end = match salt {
            Some(salt) => {
                head[..8].copy_from_slice(SALTED_MAGIC);
                head[28..32].copy_from_slice(&salt);
                32
            }
            None => {
                head[..8].copy_from_slice(HEAD_MAGIC);
                28
            }
        };
        let checksum = crc32c::crc32c(&head[..end]);
        head[end..end + 4].copy_from_slice(&checksum.to_le_bytes());
        let mut buffer = AlignedBuffer::default();
        let block = buffer.take_zeroed(HEAD);
        block[..HEAD_USED].copy_from_slice(&head);
        self.write(block, 0).await
    }

    async fn write(&mut self, bytes: &[u8], at: u64) -> Result<(), WalError> {
        self.written = self.written.max(at + bytes.len() as u64);
        let written = self.file.write(bytes, at).await;
        written.map_err(|source| error("write", &self.path, source))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// Closes the file.
    pub(crate) fn into_path(self) -> PathBuf {
        self.path
    }
}

/// A file found at startup.
struct FileHeader {
    number: u32,
    path: PathBuf,
    bytes: u64,
    block: usize,
    salt: Salt,
    /// The number of the file's first frame, or 0 if the file is unused.
    first: u64,
}

/// The end of the WAL, as found by the replay.
struct End {
    /// The index of the last file with frames.
    file: usize,
    /// Where the next frame begins in that file.
    position: u64,
    /// The number of the next frame.
    next: u64,
}

/// Passes the frames after `applied` to `replay`, and returns the end of the WAL. Returns `None` if no file is in use.
fn replay_all<E: From<WalError>>(
    disk: &dyn Disk,
    files: &[FileHeader],
    applied: u64,
    replay: &mut impl FnMut(Frame<'_>) -> Result<(), E>,
) -> Result<Option<End>, E> {
    let mut next = applied + 1;
    let mut end = None;
    for (file, found) in files.iter().enumerate() {
        // Never used, or the process ended while the file was being reused.
        if found.first == 0 {
            continue;
        }
        let following = files.get(file + 1).map(|file| file.first);
        if following.is_some_and(|following| following <= next) {
            continue;
        }
        if next < found.first {
            let first = found.first;
            let problem = format!("it begins with frame {first}; frame {next} is missing");
            return Err(damaged(&found.path, problem).into());
        }
        let (position, number) = found.replay(disk, next, replay)?;
        next = number;
        if following.is_some_and(|following| next < following) {
            return Err(damaged(&found.path, format!("frame {next} is invalid")).into());
        }
        end = Some(End { file, position, next });
    }
    Ok(end)
}

impl FileHeader {
    /// Returns the files in `directory` that are not sealed, sorted by their first frame, and the number for the next
    /// file. Deletes files whose creation was interrupted.
    fn all(disk: &dyn Disk, directory: &Path) -> Result<(Vec<Self>, u32), WalError> {
        let mut files = Vec::new();
        let mut file_next = 1;
        let paths = disk.list(directory);
        for path in paths.map_err(|source| error("list", directory, source))? {
            if path.extension().is_some_and(|end| end == "new") {
                // The process ended before the file was completely initialized.
                disk.remove(&path).map_err(|source| error("remove", &path, source))?;
            } else if let Some(number) = number_of(&path, EXTENSION) {
                file_next = file_next.max(number + 1);
                files.push(Self::read(disk, number, path)?);
            }
        }
        files.sort_by_key(|found| found.first);
        // If the writer left a file without writing a frame, the header of its successor names the same first frame.
        // The successor has the frames, and must be sorted after the empty file.
        for index in 1..files.len() {
            let found = &files[index - 1];
            let next = &files[index];
            if found.first == next.first && found.has_frames(disk)? {
                files.swap(index - 1, index);
            }
        }
        Ok((files, file_next))
    }

    fn has_frames(&self, disk: &dyn Disk) -> Result<bool, WalError> {
        if self.first == 0 {
            return Ok(false);
        }
        let contents = disk.read(&self.path, self.bytes);
        let contents = contents.map_err(|source| error("read", &self.path, source))?;
        let first = self.frame_at(&contents, HEAD);
        Ok(first.is_some_and(|frame| frame.number == self.first))
    }

    fn read(disk: &dyn Disk, number: u32, path: PathBuf) -> Result<Self, WalError> {
        let failed = |source| error("read", &path, source);
        let bytes = disk.size(&path).map_err(failed)?;
        let content = disk.read(&path, HEAD_USED as u64).map_err(failed)?;
        let head = content.first_chunk().copied().unwrap_or([0; HEAD_USED]);
        if bytes < HEAD as u64 {
            return Err(damaged(&path, format!("it has only {bytes} bytes")));
        }
        if head == [0; HEAD_USED] {
            return Ok(Self { number, path, bytes, block: SECTOR_MAX, salt: None, first: 0 });
        }
        let number_at = |at: usize| {
            let number: Option<&[u8; 8]> = head[at..].first_chunk();
            number.map_or(0, |number| u64::from_le_bytes(*number))
        };
        let word_at = |at: usize| -> Salt { head[at..].first_chunk().copied() };
        let (salt, end) = if &head[..8] == SALTED_MAGIC { (word_at(28), 32) } else { (None, 28) };
        let is_known = salt.is_some() || &head[..8] == HEAD_MAGIC;
        let is_intact = word_at(end) == Some(crc32c::crc32c(&head[..end]).to_le_bytes());
        let block = (number_at(16) & u64::from(u32::MAX)) as usize;
        if !is_known || !is_intact || !matches!(block, SECTOR_MIN | SECTOR_MAX) {
            return Err(damaged(&path, "invalid header".to_owned()));
        }
        if number_at(8) != bytes {
            let problem = format!("expected {} bytes, found {bytes}", number_at(8));
            return Err(damaged(&path, problem));
        }
        Ok(Self { number, first: number_at(20), path, bytes, block, salt })
    }

    /// Passes the file's frames from number `next` on to `replay`. Returns the byte position and the frame number that
    /// follow its last frame.
    fn replay<E: From<WalError>>(
        &self,
        disk: &dyn Disk,
        next: u64,
        replay: &mut impl FnMut(Frame<'_>) -> Result<(), E>,
    ) -> Result<(u64, u64), E> {
        let contents = disk.read(&self.path, self.bytes);
        let contents = contents.map_err(|source| error("read", &self.path, source))?;
        let mut position = HEAD;
        let mut number = self.first;
        while let Some(frame) = self.frame_at(&contents, position).filter(|frame| frame.number == number) {
            position += (FRAME_HEAD + frame.payload.len()).next_multiple_of(self.block);
            number += 1;
            if next < number {
                replay(frame)?;
            }
        }
        let mut behind = (position..contents.len()).step_by(self.block).skip(1);
        let later = behind.find_map(|at| self.frame_at(&contents, at).filter(|frame| number < frame.number));
        if let Some(later) = later {
            let problem = format!("frame {number} at byte {position} is invalid, but frame {} follows", later.number);
            return Err(damaged(&self.path, problem).into());
        }
        if number < next {
            let problem = format!("it ends before frame {number}, which the database contains");
            return Err(damaged(&self.path, problem).into());
        }
        Ok((position as u64, number))
    }

    fn open(self, disk: &dyn Disk) -> Result<WalFile, WalError> {
        let file = disk.open(&self.path);
        let file = file.map_err(|source| error("open", &self.path, source))?;
        Ok(WalFile {
            number: self.number,
            path: self.path,
            written: file.written(),
            file,
            bytes: self.bytes,
            block: self.block,
            salt: self.salt,
            is_damaged: false,
        })
    }

    fn frame_at<'a>(&self, contents: &'a [u8], position: usize) -> Option<Frame<'a>> {
        let bytes = contents.get(position..)?;
        let head = bytes.get(..FRAME_HEAD)?;
        if head[..4] != FRAME_MAGIC.to_le_bytes() {
            return None;
        }
        let checksum = &head[4..8];
        let length = &head[8..12];
        let number = &head[16..24];
        let length: [u8; 4] = length.try_into().ok()?;
        let number: [u8; 8] = number.try_into().ok()?;
        let payload = bytes[FRAME_HEAD..].get(..u32::from_le_bytes(length) as usize)?;
        let fits = frame_checksum(self.salt, length, number, payload).to_le_bytes() == checksum;
        fits.then_some(Frame {
            number: u64::from_le_bytes(number),
            file: self.number,
            position: (position + FRAME_HEAD) as u64,
            payload,
        })
    }
}

/// A buffer that is aligned to [`MEMORY_ALIGNMENT`], as direct writes require.
#[derive(Default)]
struct AlignedBuffer(Vec<u8>);

impl AlignedBuffer {
    /// Returns a slice of `bytes` bytes with arbitrary content.
    fn take(&mut self, bytes: usize) -> &mut [u8] {
        let needed = bytes + MEMORY_ALIGNMENT;
        if self.0.len() < needed {
            self.0 = vec![0; needed.next_power_of_two()];
        }
        let start = self.0.as_ptr().align_offset(MEMORY_ALIGNMENT);
        &mut self.0[start..start + bytes]
    }

    /// Frees the memory of a burst or a large record, so that it is not held while the next batch is assembled.
    fn release_if_large(&mut self) {
        if self.0.len() > (8 << 20) {
            self.0 = Vec::new();
        }
    }

    fn take_zeroed(&mut self, bytes: usize) -> &mut [u8] {
        let taken = self.take(bytes);
        taken.fill(0);
        taken
    }
}

#[cfg(test)]
#[path = "wal_tests.rs"]
mod tests;
