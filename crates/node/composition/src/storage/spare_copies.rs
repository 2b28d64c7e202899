//! Keeps spare copies of the few files without which a database cannot be opened, and repairs these files from their
//! copies.
//!
//! RocksDB takes a damaged or short manifest for a complete one, and deletes the table files that it no longer lists.
//! The metadata server cannot get its vote back from other nodes. These files are small, and RocksDB only appends to
//! them. The folder `spare` of each database therefore has their bytes once more, in blocks with checksums. Start at
//! [`repair_all`] and [`follow`].

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

const SPARE: &str = "spare";
/// A block of a copy is length(4) checksum(4) bytes.
const HEADER_BYTES: usize = 8;
const BLOCK_BYTES_MAX: u64 = 1 << 20;
/// The time within which new bytes are copied.
const COPY_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two comparisons of all files with their copies.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The files of one database that have copies.
struct Database {
    dir: PathBuf,
    is_copied: fn(&str) -> bool,
    /// Whether a file shows that the database has data. The code that opens the database creates no new one beside such
    /// a file, and must use the same rule.
    is_data: fn(&str) -> bool,
    /// What is known of each copy, by the name of its file.
    copies: BTreeMap<String, Extent>,
}

/// The intact beginning of a copy.
#[derive(Debug, Clone, Copy, Default)]
struct Extent {
    /// Its size, with the headers of its blocks.
    stored: u64,
    /// The bytes of the file that it contains.
    copied: u64,
}

fn databases(node: &Path) -> [Database; 3] {
    fn is_manifest(name: &str) -> bool {
        name.starts_with("MANIFEST-")
    }
    fn has_metadata(name: &str) -> bool {
        is_manifest(name) || [".sst", ".blob", ".log"].iter().any(|ending| name.ends_with(ending))
    }
    fn is_table(name: &str) -> bool {
        name.ends_with(".sst")
    }
    fn is_table_or_log(name: &str) -> bool {
        is_table(name) || name.ends_with(".log")
    }
    [
        Database::new(node.join("partitions"), is_manifest, is_table),
        Database::new(node.join("log/db"), is_manifest, is_table),
        Database::new(node.join("metadata"), has_metadata, is_table_or_log),
    ]
}

/// Repairs the files in the directory of a node. Call it before the databases are opened.
pub(crate) fn repair_all(node: &Path) {
    for database in &mut databases(node) {
        database.run(|copies| copies.repair(true));
    }
}

/// Keeps the copies up to date and repairs damaged files, until `stop`. Blocks.
pub(crate) fn follow(node: &Path, stop: &CancellationToken) {
    let mut databases = databases(node);
    let mut checked = Instant::now();
    while !stop.is_cancelled() {
        let checks = checked.elapsed() >= CHECK_INTERVAL;
        for database in &mut databases {
            database.run(Database::update);
            if checks {
                database.run(|copies| copies.repair(false));
                checked = Instant::now();
            }
        }
        std::thread::sleep(COPY_INTERVAL);
    }
}

impl Database {
    fn new(dir: PathBuf, is_copied: fn(&str) -> bool, is_data: fn(&str) -> bool) -> Self {
        Self { dir, is_copied, is_data, copies: BTreeMap::new() }
    }

    fn run(&mut self, work: impl FnOnce(&mut Self) -> io::Result<()>) {
        let result = work(self);
        tolerate(&self.dir, result);
    }

    /// Copies the bytes that were added to the files, and deletes the copies of deleted files.
    fn update(&mut self) -> io::Result<()> {
        let names = names_in(&self.dir, self.is_copied)?;
        let spare = self.dir.join(SPARE);
        if !names.is_empty() && !spare.exists() {
            fs::create_dir(&spare)?;
        }
        for name in names_in(&spare, self.is_copied)?.iter().filter(|name| !names.contains(name)) {
            fs::remove_file(spare.join(name))?;
        }
        self.copies.retain(|name, _| names.contains(name));
        for name in names {
            tolerate(&self.dir.join(&name), self.extend(name));
        }
        Ok(())
    }

    fn extend(&mut self, name: String) -> io::Result<()> {
        let path = self.dir.join(SPARE).join(&name);
        let mut copy = File::options().read(true).append(true).create(true).open(path)?;
        let mut file = File::open(self.dir.join(&name))?;
        let stored = copy.metadata()?.len();
        // The size differs after a failed write, and if the directory was replaced.
        let known = self.copies.remove(&name).filter(|copy| copy.stored == stored);
        let mut extent = known.map_or_else(|| read_blocks(&copy, |_, _| Ok(())), Ok)?;
        if extent.stored < stored {
            copy.set_len(extent.stored)?;
        }
        file.seek(SeekFrom::Start(extent.copied))?;
        loop {
            let mut block = vec![0; HEADER_BYTES];
            let length = (&mut file).take(BLOCK_BYTES_MAX).read_to_end(&mut block)?;
            if length == 0 {
                self.copies.insert(name, extent);
                return Ok(());
            }
            let checksum = crc32c::crc32c(&block[HEADER_BYTES..]);
            block[..4].copy_from_slice(&(length as u32).to_be_bytes());
            block[4..HEADER_BYTES].copy_from_slice(&checksum.to_be_bytes());
            copy.write_all(&block)?;
            extent.stored += block.len() as u64;
            extent.copied += length as u64;
        }
    }

    /// Overwrites the bytes that differ from their copies. A missing file is created only if the database `is_closed`:
    /// RocksDB deletes it again when it opens, unless it needs it.
    fn repair(&mut self, is_closed: bool) -> io::Result<()> {
        let spare = self.dir.join(SPARE);
        let has_current = self.dir.join("CURRENT").exists();
        // An obsolete manifest must not return while `CURRENT` is missing: it would be unclear which one is in use.
        let creates = is_closed && has_current;
        for name in names_in(&spare, self.is_copied)? {
            tolerate(&self.dir.join(&name), self.repair_file(name, creates));
        }
        // If `CURRENT` and the data are gone, RocksDB creates a new database and reuses the file names. The old copies
        // would then overwrite its files. If data remains, keep the copies: they may be needed to restore lost files.
        if is_closed && !has_current && names_in(&self.dir, self.is_data)?.is_empty() {
            fs::remove_dir_all(spare)?;
        }
        Ok(())
    }

    fn repair_file(&mut self, name: String, creates: bool) -> io::Result<()> {
        let copy = File::open(self.dir.join(SPARE).join(&name))?;
        let path = self.dir.join(&name);
        let was_there = path.exists();
        if !was_there && !creates {
            return Ok(());
        }
        let file = File::options().read(true).write(true).create(creates).truncate(false).open(&path)?;
        let mut is_repaired = false;
        let extent = read_blocks(&copy, |offset, intact| {
            let mut found = vec![0; intact.len()];
            if file.read_exact_at(&mut found, offset).is_ok() && found == intact {
                return Ok(());
            }
            is_repaired = true;
            file.write_all_at(intact, offset)
        })?;
        // The next update replaces a damaged part of the copy.
        self.copies.insert(name, extent);
        if is_repaired {
            file.sync_all()?;
        }
        if is_repaired && was_there {
            tracing::warn!(file = %path.display(), "repaired a file from its spare copy; \
                check the disk unless the machine has lost power");
        }
        Ok(())
    }
}

/// The names of the files in `dir` that are `wanted`.
fn names_in(dir: &Path, wanted: fn(&str) -> bool) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let names: Vec<String> = names.collect::<io::Result<_>>()?;
    Ok(names.into_iter().filter(|name| wanted(name)).collect())
}

/// A failure costs only the protection of `path`, and the database reports a full or failing disk itself. A directory
/// is missing on a node without its role, and RocksDB can delete a file at any time.
fn tolerate(path: &Path, result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::debug!(path = %path.display(), %error, "cannot maintain the spare copies");
    }
}

/// Passes each block of a copy and its offset in the file to `visit`, up to the first block that is damaged or
/// incomplete.
fn read_blocks(copy: &File, mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<Extent> {
    let read_block = |at| {
        let mut header = [[0; 4]; 2];
        copy.read_exact_at(header.as_flattened_mut(), at).ok()?;
        let [length, checksum] = header.map(u32::from_be_bytes);
        let is_possible = (1..=BLOCK_BYTES_MAX).contains(&length.into());
        let mut block = is_possible.then(|| vec![0; length as usize])?;
        copy.read_exact_at(&mut block, at + HEADER_BYTES as u64).ok()?;
        (crc32c::crc32c(&block) == checksum).then_some(block)
    };
    let mut extent = Extent::default();
    while let Some(block) = read_block(extent.stored) {
        visit(extent.copied, &block)?;
        extent.stored += (HEADER_BYTES + block.len()) as u64;
        extent.copied += block.len() as u64;
    }
    Ok(extent)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
