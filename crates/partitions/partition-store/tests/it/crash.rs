//! Copies the files of a store as a crash would leave them.

use std::fs;
use std::io;
use std::path::Path;

/// Copies the files of an open database. Data that is only in memory is lost.
pub fn copy(dir: &Path) -> tempfile::TempDir {
    loop {
        let copy = tempfile::tempdir().unwrap();
        match copy_files(dir, copy.path()) {
            Ok(()) => return copy,
            // A compaction deleted a file during the copy. A crash sees a single moment, so copy
            // again.
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::NotFound),
        }
    }
}

/// Copies the manifest first, because it refers only to complete files. A flush that ends later
/// adds files that the copied manifest does not contain.
fn copy_files(dir: &Path, to: &Path) -> io::Result<()> {
    let names = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_by_key(|name| !name.to_string_lossy().starts_with("MANIFEST"));
    for name in names {
        fs::copy(dir.join(&name), to.join(&name))?;
    }
    Ok(())
}
