//! Storage of raft's log and vote.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use abide_supervisor::may_block;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use rocksdb::WriteBatch;

use super::database::Database;
use super::keys::{Key, number_of};
use super::values::{read_entry, read_log_id, read_vote};
use crate::disk::Row;
use crate::server::types::{Entry, LogId, RaftTypes, Vote};

/// Target size of one message to a follower.
const MESSAGE_BYTES: usize = 1 << 20;

/// The log. Clones share the database.
#[derive(Clone)]
pub(crate) struct LogStore {
    database: Arc<Database>,
}

impl LogStore {
    pub(crate) fn new(database: Arc<Database>) -> Self {
        Self { database }
    }

    /// Checks the log from its end, so that damage is detected at startup and not during an election.
    ///
    /// Version 0.6.0 could leave gigabytes of entries that the stored state already includes. The check therefore stops
    /// after `bytes_kept` of the entries up to `applied`, and returns the last entry that the caller must purge.
    pub(crate) fn check(&self, applied: Option<LogId>, bytes_kept: usize) -> io::Result<Option<LogId>> {
        self.stored_vote()?;
        self.stored_log_id(Key::Committed)?;
        let purged = self.stored_log_id(Key::Purged)?;
        let mut first: Option<LogId> = None;
        let mut applied_bytes = 0;
        let mut end = Key::ENTRY_RANGE.1.to_vec();
        while let Some(row) = self.database.last(&Key::ENTRY_RANGE.0, &end)? {
            let id = self.entry(&row)?.log_id;
            if let Some(next) = first {
                self.check_adjacent(id, next)?;
            }
            if applied.is_some_and(|applied| id.index <= applied.index && id <= applied) {
                if applied_bytes >= bytes_kept {
                    return Ok(Some(id));
                }
                applied_bytes += row.1.len();
            }
            first = Some(id);
            end = row.0.into();
        }
        if let (Some(purged), Some(first)) = (purged, first)
            && first.index != purged.index + 1
        {
            return Err(self
                .database
                .corrupt(format_args!("the log was purged up to {}, but begins at {}", purged.index, first.index)));
        }
        Ok(None)
    }

    fn check_adjacent(&self, id: LogId, next: LogId) -> io::Result<()> {
        if id.index + 1 == next.index {
            return Ok(());
        }
        Err(self.database.corrupt(format_args!("log entries between {id} and {next} are missing")))
    }

    /// Reads the vote, if there is one.
    pub(crate) fn stored_vote(&self) -> io::Result<Option<Vote>> {
        self.database.value(Key::Vote, read_vote)
    }

    fn stored_log_id(&self, key: Key<'_>) -> io::Result<Option<LogId>> {
        self.database.value(key, read_log_id)
    }

    fn entry(&self, row: &Row) -> io::Result<Entry> {
        let corrupt =
            |detail: String| self.database.corrupt(format_args!("log entry {:?}: {detail}", number_of(&row.0)));
        let entry = read_entry(&row.1).map_err(|error| corrupt(error.to_string()))?;
        if number_of(&row.0) != Some(entry.log_id.index) {
            return Err(corrupt(format!("it contains the index {}", entry.log_id.index)));
        }
        Ok(entry)
    }

    /// The ID of the last entry, or of the last purged one.
    pub(crate) fn last(&self) -> io::Result<Option<LogId>> {
        let (from, to) = Key::ENTRY_RANGE;
        match self.database.last(&from, &to)? {
            Some(row) => Ok(Some(self.entry(&row)?.log_id)),
            None => self.stored_log_id(Key::Purged),
        }
    }

    /// The ID of the last entry known to be committed.
    pub(crate) fn committed(&self) -> io::Result<Option<LogId>> {
        self.stored_log_id(Key::Committed)
    }

    /// Calls `visit` with each entry from `from` on. Only a few of them are in memory at a time.
    pub(crate) fn visit_from(&self, from: u64, mut visit: impl FnMut(Entry)) -> io::Result<()> {
        let mut last: Option<LogId> = None;
        loop {
            let next = last.map_or(from, |last| last.index + 1);
            let entries = self.entries_up_to(next, u64::MAX, MESSAGE_BYTES)?;
            let Some(first) = entries.first() else { return Ok(()) };
            if let Some(last) = last {
                self.check_adjacent(last, first.log_id)?;
            }
            last = entries.last().map(|entry| entry.log_id);
            entries.into_iter().for_each(&mut visit);
        }
    }

    /// Reads the entries from `from` up to `to`, exclusive, until their size reaches `bytes`. A
    /// missing entry is an error.
    fn entries_up_to(&self, from: u64, to: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = self.database.scan(&Key::Entry(from).bytes(), &Key::Entry(to).bytes(), bytes)?;
        let entries = rows.iter().map(|row| self.entry(row)).collect::<io::Result<Vec<_>>>()?;
        for pair in entries.windows(2) {
            self.check_adjacent(pair[0].log_id, pair[1].log_id)?;
        }
        Ok(entries)
    }
}

impl RaftLogReader<RaftTypes> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        may_block(|| self.entries_up_to(from, to, usize::MAX))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        may_block(|| self.entries_up_to(start, end, MESSAGE_BYTES))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.stored_vote()
    }
}

impl RaftLogStorage<RaftTypes> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let last_purged_log_id = self.stored_log_id(Key::Purged)?;
        Ok(LogState { last_purged_log_id, last_log_id: self.last()? })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let value = self.database.format().vote(vote)?;
        self.database.put_durably(Key::Vote, value).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut batch = WriteBatch::default();
        match committed {
            Some(id) => batch.put(Key::Committed.bytes(), self.database.format().log_id(&id)?),
            None => batch.delete(Key::Committed.bytes()),
        }
        self.database.write(batch)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        self.committed()
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let format = self.database.format();
        // The entries are readable as soon as `write` returns. The sync thread only makes them durable.
        may_block(|| {
            let mut batch = WriteBatch::default();
            for entry in entries {
                batch.put(Key::Entry(entry.log_id.index).bytes(), format.entry(&entry)?);
            }
            self.database.write(batch)
        })?;
        self.database.flush(Box::new(move |result| callback.io_completed(result)));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |id| id.index + 1);
        let mut batch = WriteBatch::default();
        batch.delete_range(Key::Entry(from).bytes(), Key::ENTRY_RANGE.1.to_vec());
        self.database.write(batch)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut batch = WriteBatch::default();
        batch.put(Key::Purged.bytes(), self.database.format().log_id(&log_id)?);
        batch.delete_range(Key::ENTRY_RANGE.0.to_vec(), Key::Entry(log_id.index + 1).bytes());
        self.database.write(batch)
    }
}
