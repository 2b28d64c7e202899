//! The disk of a node. It survives restarts, but a crash loses what was not synced.
//!
//! A write is in flight while the process waits for it. If the process is killed then, each sector
//! contains either the old or the new bytes. Start at [`Disk::mount`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_log::BoxFuture;
use abide_log_server::{Database, DatabaseError, DiskFile};
use parking_lot::Mutex;

use crate::database::{self, Tables};
use crate::process::Process;
use crate::random::Random;

/// A log server rejects records when its disk has less free space.
pub(crate) const FREE_BYTES_MIN: u64 = 256 << 10;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// The disk of a node. Clones share it.
#[derive(Clone)]
pub struct Disk(Arc<Inner>);

/// The content of a disk at some time.
pub struct DiskCopy(State);

struct Inner {
    random: Random,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    files: BTreeMap<PathBuf, File>,
    databases: BTreeMap<PathBuf, Tables>,
    directories: BTreeSet<PathBuf>,
    /// Changes of directories that are not synced, oldest first.
    renames: Vec<Rename>,
    in_flight: Vec<Write>,
    last_write: u64,
    faults: Faults,
}

#[derive(Clone)]
struct File {
    content: Vec<u8>,
    is_synced: bool,
}

/// A file that appeared at, moved to, or disappeared from a path.
struct Rename {
    path: PathBuf,
    /// What was there before.
    before: Option<File>,
}

struct Write {
    id: u64,
    path: PathBuf,
    at: usize,
    bytes: Vec<u8>,
}

/// What is wrong with a disk.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// The process crashes during this many-th synchronous write from now. Further numbers count
    /// from the restart after the previous crash.
    pub crash_at_writes: VecDeque<u32>,
    /// The next synchronous write fails.
    pub fail_write: bool,
    /// Synchronous writes take this much longer.
    pub slow: Duration,
    /// Synchronous writes take no random time in addition.
    pub is_exact: bool,
    /// No space is left.
    pub is_full: bool,
    /// Little space is left.
    pub is_nearly_full: bool,
    /// Reads from sealed files of the log return a wrong bit.
    pub garbles_sealed: bool,
    /// Writes return before they are durable. Real disks that do this lose data.
    pub acknowledges_early: bool,
}

/// Called when a disk makes its process crash.
pub type OnCrash = Arc<dyn Fn() + Send + Sync>;

impl Disk {
    /// Creates an empty disk. `name` distinguishes the random choices of the disks of a run.
    pub fn new(seed: u64, name: &str) -> Self {
        Self(Arc::new(Inner { random: Random::new(seed, name), state: Mutex::default() }))
    }

    /// Makes the disk available to a process until the process is killed.
    pub fn mount(&self, process: &Process, on_crash: OnCrash) -> Mounted {
        Mounted { disk: self.clone(), process: process.clone(), on_crash }
    }

    /// Changes what is wrong with the disk.
    pub fn set_faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.0.state.lock().faults);
    }

    /// Free space in bytes.
    pub fn free_bytes(&self) -> u64 {
        match self.0.state.lock().faults {
            Faults { is_full: true, .. } => 0,
            Faults { is_nearly_full: true, .. } => 1 << 20,
            _ => 1 << 40,
        }
    }

    /// Changes a bit of one sealed file of the log, cuts it short, or deletes it. Returns false if there is none.
    pub fn damage_sealed(&self) -> bool {
        let random = &self.0.random;
        let mut state = self.0.state.lock();
        let sealed: Vec<PathBuf> = state.files.keys().filter(|path| is_sealed(path)).cloned().collect();
        let Some(path) = random.pick(&sealed) else {
            return false;
        };
        match (random.index(4), state.files.get_mut(path)) {
            (0, Some(file)) => file.content.truncate(random.index(file.content.len() + 1)),
            (1 | 2, Some(file)) => flip(&mut file.content, random),
            _ => drop(state.files.remove(path)),
        }
        true
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        *self.0.state.lock() = State::default();
    }

    /// What a snapshot of the volume would contain now.
    pub fn copy(&self) -> DiskCopy {
        let state = self.0.state.lock();
        let databases = state.databases.iter();
        DiskCopy(State {
            files: state.files.clone(),
            databases: databases.map(|(path, database)| (path.clone(), database.copy())).collect(),
            directories: state.directories.clone(),
            ..State::default()
        })
    }

    /// Replaces the disk with a copy.
    pub fn restore(&self, copy: DiskCopy) {
        *self.0.state.lock() = copy.0;
    }

    /// Loses what the killed process had not synced.
    pub fn crash(&self) {
        let random = &self.0.random;
        let mut state = self.0.state.lock();
        let state = &mut *state;
        for write in std::mem::take(&mut state.in_flight) {
            let Some(file) = state.files.get_mut(&write.path) else {
                continue;
            };
            // Everything, nothing or some sectors.
            let written = [1.0, 0.0, 0.5][random.index(3)];
            for (index, sector) in write.bytes.chunks(SECTOR).enumerate() {
                if random.chance(written) {
                    file.write(write.at + index * SECTOR, sector);
                }
            }
        }
        for file in state.files.values_mut().filter(|file| !file.is_synced) {
            let kept = random.index(file.content.len() + 1);
            file.content.truncate(kept);
            file.is_synced = true;
        }
        let lost = random.index(state.renames.len() + 1);
        for rename in state.renames.drain(..).rev().take(lost) {
            match rename.before {
                Some(file) => state.files.insert(rename.path, file),
                None => state.files.remove(&rename.path),
            };
        }
        for tables in state.databases.values() {
            tables.crash(random);
        }
    }
}

fn is_sealed(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sealed")
}

fn flip(content: &mut [u8], random: &Random) {
    if !content.is_empty() {
        content[random.index(content.len())] ^= 1;
    }
}

impl State {
    fn file(&mut self, path: &Path) -> io::Result<&mut File> {
        let file = self.files.get_mut(path);
        file.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn replace(&mut self, path: &Path, file: Option<File>) {
        let before = match file {
            Some(file) => self.files.insert(path.to_path_buf(), file),
            None => self.files.remove(path),
        };
        let path = path.to_path_buf();
        self.renames.push(Rename { path, before });
    }
}

impl File {
    fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        if self.content.len() < end {
            self.content.resize(end, 0);
        }
        self.content[at..end].copy_from_slice(bytes);
    }
}

/// A disk as one process sees it.
#[derive(Clone)]
pub struct Mounted {
    disk: Disk,
    process: Process,
    on_crash: OnCrash,
}

impl Mounted {
    /// Runs `access`, or fails if the process was killed.
    fn access<T>(&self, access: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        if !self.process.is_alive() {
            return Err(io::Error::other("the process was killed"));
        }
        access(&mut self.disk.0.state.lock())
    }

    /// Counts a synchronous write, and kills the process if it is to crash during this one.
    fn count_write(&self) -> io::Result<()> {
        let crashes = self.access(|state| {
            let crashes = &mut state.faults.crash_at_writes;
            if let Some(left) = crashes.front_mut() {
                *left = left.saturating_sub(1);
            }
            Ok(crashes.pop_front_if(|left| *left == 0).is_some())
        })?;
        if crashes {
            (self.on_crash)();
        }
        self.access(|_| Ok(()))
    }

    /// Waits as long as a disk sync takes.
    async fn sync(&self) -> io::Result<()> {
        self.count_write()?;
        let (delay, is_exact, fails) = self.access(|state| {
            let fails = std::mem::take(&mut state.faults.fail_write);
            Ok((state.faults.slow, state.faults.is_exact, fails))
        })?;
        let random = &self.disk.0.random;
        let usual = if !is_exact && random.chance(0.3) { random.millis(1..6) } else { Duration::ZERO };
        if !(delay + usual).is_zero() {
            sleep(delay + usual).await;
        }
        self.process.running().await;
        if fails { Err(io::Error::other("simulated write error")) } else { self.access(|_| Ok(())) }
    }
}

impl Mounted {
    /// Waits until a write is durable.
    async fn complete(self, id: u64) -> io::Result<()> {
        self.sync().await?;
        self.access(|state| {
            let index = state.in_flight.iter().position(|write| write.id == id);
            if let Some(index) = index {
                let write = state.in_flight.remove(index);
                state.file(&write.path)?.write(write.at, &write.bytes);
            }
            Ok(())
        })
    }
}

impl abide_log_server::Disk for Mounted {
    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        self.access(|state| {
            state.directories.insert(directory.to_path_buf());
            Ok(())
        })
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.access(|state| {
            let files = state.files.keys();
            let inside = files.filter(|file| file.parent() == Some(directory));
            Ok(inside.cloned().collect())
        })
    }

    fn size(&self, file: &Path) -> io::Result<u64> {
        self.access(|state| Ok(state.file(file)?.content.len() as u64))
    }

    fn read(&self, file: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.access(|state| {
            let content = &state.file(file)?.content;
            let end = usize::try_from(bytes_max).map_or(content.len(), |max| max.min(content.len()));
            Ok(content[..end].to_vec())
        })
    }

    fn read_range(&self, file: &Path, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        self.access(|state| {
            let content = state.file(file)?.content.get(bytes.start as usize..bytes.end as usize);
            let mut content = content.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec();
            if state.faults.garbles_sealed && is_sealed(file) {
                flip(&mut content, &self.disk.0.random);
            }
            Ok(content)
        })
    }

    fn create(&self, file: &Path, bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        self.access(|state| {
            if state.faults.is_full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let zeros = File { content: vec![0; bytes as usize], is_synced: false };
            state.replace(file, Some(zeros));
            Ok(())
        })?;
        Ok(Box::new(OpenFile { mounted: self.clone(), path: file.to_path_buf(), is_synchronous: false }))
    }

    fn open(&self, file: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.access(|state| state.file(file).map(|_| ()))?;
        Ok(Box::new(OpenFile { mounted: self.clone(), path: file.to_path_buf(), is_synchronous: true }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.access(|state| {
            let file = state.file(from)?.clone();
            // In this order, a crash can leave both names, but not neither.
            state.replace(to, Some(file));
            state.replace(from, None);
            Ok(())
        })
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        self.access(|state| {
            state.file(file)?;
            state.replace(file, None);
            Ok(())
        })
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.count_write()?;
        self.access(|state| {
            let elsewhere = |rename: &Rename| rename.path.parent() != Some(directory);
            state.renames.retain(elsewhere);
            Ok(())
        })
    }

    fn open_database(&self, directory: &Path, _memory_bytes: usize) -> Result<Arc<dyn Database>, DatabaseError> {
        let tables = self.access(|state| {
            let databases = &mut state.databases;
            Ok(databases.entry(directory.to_path_buf()).or_default().clone())
        })?;
        let mounted = self.clone();
        let sync = move || -> BoxFuture<'static, io::Result<()>> {
            let mounted = mounted.clone();
            Box::pin(async move { mounted.sync().await })
        };
        let process = self.process.clone();
        Ok(Arc::new(database::Open::new(tables, process, Box::new(sync))))
    }
}

struct OpenFile {
    mounted: Mounted,
    path: PathBuf,
    is_synchronous: bool,
}

impl DiskFile for OpenFile {
    fn write<'a>(&'a mut self, bytes: &'a [u8], at: u64) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let at = usize::try_from(at).map_err(io::Error::other)?;
            if !self.is_synchronous {
                return self.mounted.access(|state| {
                    state.file(&self.path)?.write(at, bytes);
                    Ok(())
                });
            }
            let (id, is_early) = self.mounted.access(|state| {
                state.last_write += 1;
                state.in_flight.push(Write {
                    id: state.last_write,
                    path: self.path.clone(),
                    at,
                    bytes: bytes.to_vec(),
                });
                Ok((state.last_write, state.faults.acknowledges_early))
            })?;
            let complete = self.mounted.clone().complete(id);
            if is_early {
                self.mounted.process.spawn(complete);
                return Ok(());
            }
            complete.await
        })
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.mounted.sync().await?;
            self.mounted.access(|state| {
                state.file(&self.path)?.is_synced = true;
                Ok(())
            })
        })
    }
}
