//! Keeps the output of the services, so that it does not bury that of tests or checks. Start at [`ServiceLog`].

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};

use abide_terminal::note;

use crate::failure::Failure;

/// The most output that a failure shows.
const SHOWN_BYTES: u64 = 64 << 10;

/// A temporary file to which all services write.
pub(crate) struct ServiceLog(File);

impl ServiceLog {
    pub(crate) fn new() -> Result<Self, Failure> {
        let file = tempfile::tempfile().map_err(Failure::cannot("create a temporary file"))?;
        Ok(Self(file))
    }

    pub(crate) fn file(&self) -> &File {
        &self.0
    }

    /// Prints the end of the output, under a heading that ends with `source`. The services must have stopped, because
    /// they share the position in the file.
    pub(crate) fn show(mut self, source: &str) {
        let mut bytes = Vec::new();
        let length = self.0.metadata().map_or(0, |metadata| metadata.len());
        let start = self.0.seek(SeekFrom::Start(length.saturating_sub(SHOWN_BYTES)));
        if start.and_then(|_| self.0.read_to_end(&mut bytes)).is_ok_and(|read| read > 0) {
            let part = if length > SHOWN_BYTES { "the end of the output" } else { "the output" };
            note!("abide: {part} of {source}");
            String::from_utf8_lossy(&bytes).lines().for_each(|line| note!("  {line}"));
        }
    }
}
