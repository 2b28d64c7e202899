//! The in-memory index of the files of the write-ahead log that are not sealed yet. These are the current file, and the
//! full files that wait for the thread `log-files`. A restart rebuilds this index by replaying them. Start at
//! [`Unsealed::add`].

use std::collections::{BTreeMap, VecDeque};

use abide_types::{Epoch, Lsn, PartitionId};

use crate::index::{Location, Run, SegmentId};
use crate::wal::{Frame, FullFile};

/// The positions of the records that the database neither stores nor indexes yet.
#[derive(Default)]
pub(crate) struct Unsealed {
    /// The positions of the records, by segment and file number. Invariant: no run is empty.
    runs: BTreeMap<(SegmentId, u32), Run>,
    /// The full files that wait to be sealed or copied, the oldest first.
    pub full: VecDeque<FullFile>,
    /// The file with the last frame, and the byte position at which that frame ends. `None` once that file has been
    /// sealed or copied.
    pub last_frame: Option<(FileUse, u64)>,
}

/// One use of a file. A file that was copied is written again from its beginning, under the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileUse {
    pub file: u32,
    /// The number of the first frame that was noted in this use.
    since: u64,
}

impl Unsealed {
    /// Notes the frame that was written last.
    pub(crate) fn note_frame(&mut self, frame: &Frame<'_>) {
        let continued = self.last_frame.map(|(used, _)| used).filter(|used| used.file == frame.file);
        let used = continued.unwrap_or(FileUse { file: frame.file, since: frame.number });
        self.last_frame = Some((used, frame.position + frame.payload.len() as u64));
    }

    /// Adds a record at the end of its segment. `committed` is the commit position that was stored with it.
    pub(crate) fn add(&mut self, record: Location, committed: Lsn) {
        let empty =
            || Run { segment: record.segment, file: record.file, first: record.lsn, committed, values: Vec::new() };
        let run = self.runs.entry((record.segment, record.file)).or_insert_with(empty);
        if run.end() != record.lsn {
            // A segment skips positions only after its earlier records were trimmed.
            *run = empty();
        }
        run.committed = committed;
        run.values.push(record.bytes);
    }

    /// Forgets the records of a log before `first`.
    pub(crate) fn trim(&mut self, log: PartitionId, first: Lsn) {
        self.runs.retain(|_, run| {
            if run.segment.0 == log {
                run.trim(first);
            }
            !run.values.is_empty()
        });
    }

    /// Removes and returns the oldest full file, and forgets the positions of its records.
    pub(crate) fn pop(&mut self) -> Option<FullFile> {
        let full = self.full.pop_front()?;
        self.runs.retain(|_, run| run.file != full.file.number());
        self.last_frame.take_if(|(used, _)| used.file == full.file.number());
        Some(full)
    }

    /// The runs in a file, by segment.
    pub(crate) fn of_file(&self, file: u32) -> impl Iterator<Item = &Run> {
        self.runs.values().filter(move |run| run.file == file)
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.values()
    }

    pub(crate) fn of_log(&self, log: PartitionId) -> impl Iterator<Item = &Run> {
        let runs = self.runs.range(((log, Epoch(0)), 0)..).map(|(_, run)| run);
        runs.take_while(move |run| run.segment.0 == log)
    }

    pub(crate) fn of_segment(&self, segment: SegmentId) -> impl Iterator<Item = &Run> {
        self.of_log(segment.0).filter(move |run| run.segment == segment)
    }
}
