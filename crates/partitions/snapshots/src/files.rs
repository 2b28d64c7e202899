//! Uploads, downloads and verifies files, and caches their checksums.

use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher as _, Hash};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use abide_clock::Instant;
use futures::StreamExt as _;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};

use crate::blocking;
use crate::destination::Destination;
use crate::documents::compare_checksum;
use crate::error::RepositoryError;

/// The maximum number of cached checksums. When it is reached, the cache is cleared.
const KNOWN_MAX: usize = 65_536;
/// The maximum number of stored files that are remembered as intact.
const INTACT_MAX: usize = 400_000;
/// A stored file is verified again after this time, because its content can decay without any change in listings.
const INTACT_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// Remembers which files this node has read, so that it need not read them again.
///
/// The checksums of local files are cached by inode. Table files are immutable and exports are hard links to them, so a
/// snapshot has to read only new files.
#[derive(Default)]
pub struct KnownFiles {
    known: Mutex<HashMap<Inode, String>>,
    /// The files at destinations that had the right checksum, and when each was read.
    intact: Mutex<HashMap<FileVersion, Instant>>,
}

/// Identifies one version of a stored file: a hash of its URL and of everything that a listing reports about it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FileVersion(u64);

#[derive(PartialEq, Eq, Hash)]
struct Inode {
    device: u64,
    number: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl KnownFiles {
    /// Returns the SHA-256 and the length of a file. Blocks.
    pub(crate) fn of(&self, path: &Path) -> io::Result<(String, u64)> {
        let mut file = File::open(path)?;
        let meta = file.metadata()?;
        let inode = Inode {
            device: meta.dev(),
            number: meta.ino(),
            bytes: meta.len(),
            changed: (meta.mtime(), meta.mtime_nsec()),
        };
        if let Some(known) = self.known.lock().get(&inode) {
            return Ok((known.clone(), inode.bytes));
        }
        let hash = hash(&mut file)?;
        let bytes = inode.bytes;
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(inode, hash.clone());
        Ok((hash, bytes))
    }

    pub(crate) fn version_of(&self, listed: &impl Hash) -> FileVersion {
        FileVersion(self.intact.lock().hasher().hash_one(listed))
    }

    pub(crate) fn is_intact(&self, version: FileVersion) -> bool {
        let read_at = self.intact.lock().get(&version).copied();
        read_at.is_some_and(|at| abide_clock::now() < at + INTACT_FOR)
    }

    pub(crate) fn set_intact(&self, version: FileVersion, is_intact: bool) {
        let mut intact = self.intact.lock();
        let now = abide_clock::now();
        intact.remove(&version);
        if intact.len() >= INTACT_MAX {
            intact.clear();
        } else if intact.len() == intact.capacity() {
            intact.retain(|_, at| now < *at + INTACT_FOR);
        }
        intact.extend(is_intact.then_some((version, now)));
    }
}

fn hash(file: &mut File) -> io::Result<String> {
    let mut hasher = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finish().as_ref())),
            read => hasher.update(&buffer[..read]),
        }
    }
}

/// Downloads a file and verifies its checksum.
pub(crate) async fn download(
    destination: &Destination,
    from: &str,
    to: &Path,
    bytes: u64,
    sha256: &str,
) -> Result<(), RepositoryError> {
    let io_error = |source| RepositoryError::of_file("write", to, source);
    let path = to.to_owned();
    let mut file = blocking::run(move || File::create(path)).await;
    let mut content = destination.content(from).await?;
    let mut hasher = Context::new(&SHA256);
    let mut got = 0;
    while let Some(piece) = content.next().await {
        let piece = piece?;
        hasher.update(&piece);
        got += piece.len() as u64;
        let mut written = file.map_err(io_error)?;
        file = blocking::run(move || written.write_all(&piece).map(|()| written)).await;
    }
    file.map_err(io_error)?;
    compare_size(from, bytes, got)?;
    compare_checksum(from, sha256, &hex::encode(hasher.finish().as_ref()))
}

/// Downloads an object only to compute its SHA-256.
pub(crate) async fn stored_checksum(destination: &Destination, object: &str) -> Result<String, RepositoryError> {
    let mut content = destination.content(object).await?;
    let mut hasher = Context::new(&SHA256);
    while let Some(piece) = content.next().await {
        hasher.update(&piece?);
    }
    Ok(hex::encode(hasher.finish().as_ref()))
}

pub(crate) fn compare_size(path: &str, expected: u64, found: u64) -> Result<(), RepositoryError> {
    if expected == found {
        Ok(())
    } else {
        Err(RepositoryError::Damaged {
            path: path.to_owned(),
            problem: format!("it has {found} bytes instead of {expected}"),
        })
    }
}
