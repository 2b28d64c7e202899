//! A disk in memory that keeps no more than [`Disk`] promises. A test can intercept each of its operations.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Poll;

use abide_log::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::database::Rows;
use crate::{Database, DatabaseError, Disk, DiskFile};

/// The files and the database of a log server. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<State>>,
    interceptor: Arc<Mutex<Option<Interceptor>>>,
}

/// Called before each operation. Returns whether the operation succeeds.
type Interceptor = Box<dyn FnMut(Operation) -> bool + Send>;

#[derive(Clone, Default)]
pub struct State {
    /// The position of each file in `contents`.
    names: BTreeMap<PathBuf, usize>,
    synced_names: BTreeMap<PathBuf, usize>,
    contents: Vec<Arc<Vec<u8>>>,
    unsynced_contents: BTreeSet<usize>,
    pub rows: Arc<Rows>,
    pub flushed_rows: Arc<Rows>,
    /// The size of each row that a trim has deleted, until a compaction frees it.
    pub garbage: Vec<(Vec<u8>, usize)>,
    pub free_bytes: u64,
    /// Whether writes to files wait.
    pub is_stalled: bool,
    /// Whether the cache returns zeros instead of the content of a file.
    pub has_outdated_cache: bool,
    /// Whether a directory is listed in descending order.
    pub lists_backwards: bool,
    /// The last "random" number. It survives crashes, so that no number repeats.
    pub random: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    ReadFile,
    WriteFile,
    SyncFile,
    ChangeDirectory,
    SyncDirectory,
    ReadRows,
    WriteRows,
    Flush,
}

/// Which changes a crash loses, of those that are not durable yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    Rows,
    FileNames,
    Both,
}

impl MemoryDisk {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns another disk with what a crash would leave of this one.
    pub fn after_crash(&self, loss: Loss) -> Self {
        let mut state = self.state().clone();
        if loss != Loss::Rows {
            state.names = state.synced_names.clone();
        }
        if loss != Loss::FileNames {
            state.rows = state.flushed_rows.clone();
        }
        state.flushed_rows = state.rows.clone();
        for file in std::mem::take(&mut state.unsynced_contents) {
            state.contents[file] = Arc::default();
        }
        Self { state: Arc::new(Mutex::new(state)), interceptor: Arc::default() }
    }

    /// Calls `succeeds` before each operation, except those that `succeeds` itself causes.
    pub fn intercept(&self, succeeds: impl FnMut(Operation) -> bool + Send + 'static) {
        *self.interceptor.lock() = Some(Box::new(succeeds));
    }

    /// Runs `action` before the next operation of a kind.
    pub fn before(&self, kind: Operation, action: impl FnOnce() + Send + 'static) {
        let mut action = Some(action);
        self.intercept(move |operation| {
            if let Some(action) = action.take_if(|_| operation == kind) {
                action();
            }
            true
        });
    }

    /// Fails all operations of a kind until [`Self::heal`].
    pub fn fail(&self, kind: Operation) {
        self.intercept(move |operation| operation != kind);
    }

    pub fn heal(&self) {
        *self.interceptor.lock() = None;
    }

    pub fn files(&self, extension: &str) -> Vec<PathBuf> {
        self.state().names.keys().filter(|path| path.extension().unwrap() == extension).cloned().collect()
    }

    /// Returns the first file that contains `bytes`, and their position.
    pub fn find(&self, bytes: &[u8]) -> Option<(PathBuf, usize)> {
        let state = self.state();
        state.names.iter().find_map(|(path, file)| {
            let at = state.contents[*file].windows(bytes.len()).position(|window| window == bytes)?;
            Some((path.clone(), at))
        })
    }

    pub fn edit(&self, path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let file = state.names[path];
        edit(Arc::make_mut(&mut state.contents[file]));
    }

    pub(super) fn begin(&self, operation: Operation) -> io::Result<MutexGuard<'_, State>> {
        let interceptor = self.interceptor.lock().take();
        if let Some(mut interceptor) = interceptor {
            let succeeds = interceptor(operation);
            *self.interceptor.lock() = Some(interceptor);
            if !succeeds {
                return Err(io::Error::other(format!("{operation:?} failed")));
            }
        }
        Ok(self.state())
    }
}

impl State {
    fn file(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Disk for MemoryDisk {
    fn create_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.begin(Operation::ReadFile)?;
        let paths = state.names.keys().cloned();
        Ok(if state.lists_backwards { paths.rev().collect() } else { paths.collect() })
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        let state = self.state();
        Ok(state.contents[state.file(path)?].len() as u64)
    }

    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let state = self.begin(Operation::ReadFile)?;
        let content = &state.contents[state.file(path)?];
        Ok(content[..content.len().min(bytes_max as usize)].to_vec())
    }

    fn read_cached(&self, path: &Path, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        let mut content = self.read_range(path, bytes)?;
        if self.state().has_outdated_cache {
            content.fill(0);
        }
        Ok(content)
    }

    fn create(&self, path: &Path, bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.begin(Operation::ChangeDirectory)?;
        let file = state.contents.len();
        state.contents.push(Arc::new(vec![0; bytes as usize]));
        state.unsynced_contents.insert(file);
        state.names.insert(path.into(), file);
        Ok(Box::new(OpenFile { disk: self.clone(), file }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.state().file(path)?;
        Ok(Box::new(OpenFile { disk: self.clone(), file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.begin(Operation::ChangeDirectory)?;
        let file = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        let replaced = state.names.insert(to.into(), file);
        assert_eq!(replaced, None, "two files are named {}", to.display());
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.begin(Operation::ChangeDirectory)?.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(())
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        let mut state = self.begin(Operation::SyncDirectory)?;
        state.synced_names = state.names.clone();
        Ok(())
    }

    fn open_database(&self, _: &Path, _: usize) -> Result<Arc<dyn Database>, DatabaseError> {
        Ok(Arc::new(self.clone()))
    }
}

struct OpenFile {
    disk: MemoryDisk,
    file: usize,
}

impl DiskFile for OpenFile {
    fn write<'a>(&'a mut self, bytes: &'a [u8], at: u64) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(poll_fn(move |_| {
            if self.disk.state().is_stalled {
                return Poll::Pending;
            }
            let mut state = self.disk.begin(Operation::WriteFile)?;
            let content = Arc::make_mut(&mut state.contents[self.file]);
            let end = at as usize + bytes.len();
            content.resize(content.len().max(end), 0);
            content[at as usize..end].copy_from_slice(bytes);
            Poll::Ready(Ok(()))
        }))
    }

    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async {
            self.disk.begin(Operation::SyncFile)?.unsynced_contents.remove(&self.file);
            Ok(())
        })
    }
}
