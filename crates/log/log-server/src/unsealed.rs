//! The positions of the records in the files that a start would replay: the current file, and full ones that wait for
//! the task for files. Start at [`Unsealed::add`].

use std::collections::{BTreeMap, VecDeque};

use abide_types::{Epoch, Lsn, PartitionId};

use crate::index::{Location, Run, SegmentId};
use crate::wal::FullFile;

/// The records that the database does not know.
#[derive(Default)]
pub(crate) struct Unsealed {
    /// By segment and file. Invariant: none is empty.
    runs: BTreeMap<(SegmentId, u32), Run>,
    /// The oldest first.
    pub full: VecDeque<FullFile>,
    /// The file with the last frame, and the end of that frame. `None` if the database knows that file.
    pub last_frame: Option<(u32, u64)>,
}

impl Unsealed {
    /// Adds the last record of its segment, which was stored with the commit position `committed`.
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

    /// Forgets the oldest full file.
    pub(crate) fn pop(&mut self) -> Option<FullFile> {
        let full = self.full.pop_front()?;
        self.runs.retain(|_, run| run.file != full.file.number());
        self.last_frame.take_if(|(file, _)| *file == full.file.number());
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
