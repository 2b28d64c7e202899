//! Protects the stores against the loss of the file `CURRENT`, which names RocksDB's manifest.
//!
//! Without that file, RocksDB would create a new database in the directory and delete all table files as obsolete.
//! Start at [`restore`].

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use crate::error::OpenError;

pub(crate) const CURRENT_FILE: &str = "CURRENT";

/// Writes `CURRENT` again if it is missing or damaged in a directory with table files. The new file names the only
/// manifest. There is usually just one, because RocksDB keeps a second manifest only for a moment.
///
/// # Errors
/// `CURRENT` needs repair, but the directory has no manifest or several. The directory must not be opened.
pub(crate) fn restore(dir: &Path) -> Result<(), OpenError> {
    let failed = |source| OpenError::Directory { dir: dir.to_owned(), source };
    let names = fs::read_dir(dir).and_then(|entries| {
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect::<io::Result<Vec<_>>>()
    });
    let names = names.map_err(failed)?;
    let current = match fs::read(dir.join(CURRENT_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(failed)?,
    };
    let manifests = names.iter().filter(|name| name.starts_with("MANIFEST-"));
    let contents: Vec<_> = manifests.map(|name| format!("{name}\n")).collect();
    let has_tables = names.iter().any(|name| name.ends_with(".sst"));
    if !has_tables || contents.iter().any(|content| content.as_bytes() == current) {
        return Ok(());
    }
    let [content] = &contents[..] else {
        return Err(OpenError::Condemned {
            dir: dir.to_owned(),
            reason: format!("the file {CURRENT_FILE} names no manifest"),
        });
    };
    tracing::warn!(directory = %dir.display(), "the file {CURRENT_FILE} of the partition stores is missing or \
        damaged; writing it again");
    let mut file = File::create(dir.join(CURRENT_FILE)).map_err(failed)?;
    let written = file.write_all(content.as_bytes());
    written.and_then(|()| file.sync_all()).map_err(failed)
}
