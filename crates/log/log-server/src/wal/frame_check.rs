//! Verifies the frames of the current file of the write-ahead log, a part at a time.
//!
//! These frames are otherwise read only at startup, which fails if one is damaged. A running log server that finds the
//! damage first can continue in another file, and then no longer needs them. Start at [`FrameCheck::begin`].

use std::path::PathBuf;

use super::{FRAME_HEAD, FileHeader, HEAD};
use crate::platform::Disk;

/// The size of one read, unless a frame is larger.
const READ_BYTES: u64 = 1 << 20;

/// The progress of a check of the frames in one file.
pub(crate) struct FrameCheck {
    found: FileHeader,
    position: u64,
    end: u64,
}

impl FrameCheck {
    /// Begins to check a file whose last frame ends at byte `end`. Returns `None` if the file's header is damaged.
    pub(crate) fn begin(disk: &dyn Disk, number: u32, path: PathBuf, end: u64) -> Option<Self> {
        let found = FileHeader::read(disk, number, path).ok()?;
        let position = HEAD as u64;
        (found.first > 0).then_some(Self { found, position, end })
    }

    pub(crate) fn is_done(&self) -> bool {
        self.end <= self.position
    }

    /// Checks the next frames. Returns the number of bytes read, or `None` if the next frame is damaged.
    pub(crate) fn step(&mut self, disk: &dyn Disk) -> Option<u64> {
        let start = self.position;
        let read = |bytes: u64| disk.read_range(&self.found.path, start..self.end.min(start + bytes));
        let mut content = read(READ_BYTES).ok()?;
        let length = u32::from_le_bytes(*content.get(8..)?.first_chunk()?);
        let frame_bytes = FRAME_HEAD as u64 + u64::from(length);
        if frame_bytes > READ_BYTES {
            content = read(frame_bytes).ok()?;
        }
        let mut offset = 0;
        while let Some(frame) = self.found.frame_at(&content, offset) {
            offset += (FRAME_HEAD + frame.payload.len()).next_multiple_of(self.found.block);
        }
        self.position += offset as u64;
        (offset > 0).then_some(content.len() as u64)
    }
}
