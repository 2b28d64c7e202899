//! Reads the state and the records of logs from the database and the write-ahead log. Start at [`Reader::read`].

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use abide_log::{PublishedChain, Record, ReplicaLog, StoredSegment};
use abide_probe::{self as probe, Probe};
use abide_types::{Epoch, Lsn, PartitionId};

use crate::index::{Location, ROW_RECORDS_MAX, Run, SegmentId};
use crate::keys::{Key, kind, read_chain, read_number, read_record};
use crate::platform::{Database, DatabaseError};
use crate::retained::Retained;

/// The maximum number of records in one reply, whatever size the request allows.
const RECORDS_MAX: usize = 16 << 10;

/// Reads the database and the files of the write-ahead log. Shared between threads.
#[derive(Clone)]
pub(crate) struct Reader {
    db: Arc<dyn Database>,
    pub retained: Arc<Retained>,
}

/// The result of a read from disk.
pub(crate) enum DiskRead {
    Records(Vec<Record>),
    Corrupt(Lsn),
}

/// Why the state of the logs cannot be read.
pub(crate) enum Problem {
    Database(DatabaseError),
    Damaged(String),
}

impl From<DatabaseError> for Problem {
    fn from(error: DatabaseError) -> Self {
        Self::Database(error)
    }
}

impl Reader {
    pub(crate) fn new(db: Arc<dyn Database>, retained: Arc<Retained>) -> Self {
        Self { db, retained }
    }

    /// The approximate size of the `records` of `log` that are in files of the write-ahead log.
    pub(crate) fn wal_bytes(&self, log: PartitionId, records: &Range<Lsn>) -> u64 {
        self.retained.bytes(log, records)
    }

    /// A RocksDB property.
    pub(crate) fn property(&self, name: &str) -> Option<u64> {
        self.db.property(name)
    }

    /// Compacts the database into as few files as possible. Blocks.
    pub(crate) fn compact(&self) {
        self.db.compact();
    }

    /// The approximate space that the `records` of `log` take in the files of the database. It includes trimmed records
    /// that no compaction has removed yet.
    pub(crate) fn file_bytes(&self, log: PartitionId, records: Range<(Epoch, Lsn)>) -> u64 {
        let key = |(epoch, lsn)| Key::Record(log, epoch, lsn).encode();
        self.db.file_bytes(key(records.start).as_ref(), key(records.end).as_ref())
    }

    /// The approximate space that `records` take in the files of the database, summed over the `segments` of `log`.
    pub(crate) fn segment_bytes(&self, log: PartitionId, segments: &[Epoch], records: &Range<Lsn>) -> u64 {
        let bytes = |epoch: &Epoch| self.file_bytes(log, (*epoch, records.start)..(*epoch, records.end));
        segments.iter().map(bytes).sum()
    }

    /// Reads the state of all logs.
    pub(crate) fn logs(&self) -> Result<BTreeMap<PartitionId, ReplicaLog>, Problem> {
        type Parts = (Epoch, Lsn, BTreeMap<Epoch, StoredSegment>);
        let mut logs: BTreeMap<PartitionId, Parts> = BTreeMap::new();
        let mut problem = None;
        let mut visit = |key: &[u8], value: &[u8]| -> Result<(), Problem> {
            let damaged = || Problem::Damaged(format!("key {key:02x?}"));
            let number = read_number(value).ok_or_else(damaged)?;
            match Key::decode(key).ok_or_else(damaged)? {
                Key::Promised(partition) => logs.entry(partition).or_default().0 = Epoch(number),
                Key::Trimmed(partition) => logs.entry(partition).or_default().1 = Lsn(number),
                Key::Segment(partition, epoch) => {
                    let segment = self.segment(partition, epoch, Lsn(number))?;
                    logs.entry(partition).or_default().2.insert(epoch, segment);
                }
                Key::Storage | Key::Applied | Key::Record(..) | Key::Chain(_) | Key::Sealed(_) | Key::Run(..) => {
                    return Err(damaged());
                }
            }
            Ok(())
        };
        let first = [kind::PROMISED];
        let end = [kind::RECORD];
        self.db.scan(&first, &end, &mut |key, value| match visit(key, value) {
            Ok(()) => ControlFlow::Continue(()),
            Err(found) => {
                problem = Some(found);
                ControlFlow::Break(())
            }
        })?;
        if let Some(problem) = problem {
            return Err(problem);
        }
        let restored =
            |(partition, (promised, trimmed, segments))| (partition, ReplicaLog::restored(promised, trimmed, segments));
        Ok(logs.into_iter().map(restored).collect())
    }

    /// Reads the copies of the chains of all logs.
    pub(crate) fn chains(&self) -> Result<BTreeMap<PartitionId, PublishedChain>, Problem> {
        let mut chains = BTreeMap::new();
        let mut problem = None;
        let first = [kind::CHAIN];
        let end = [kind::CHAIN + 1];
        self.db.scan(&first, &end, &mut |key, value| {
            let Some((Key::Chain(partition), chain)) = Key::decode(key).zip(read_chain(value)) else {
                problem = Some(Problem::Damaged(format!("key {key:02x?}")));
                return ControlFlow::Break(());
            };
            chains.insert(partition, chain);
            ControlFlow::Continue(())
        })?;
        problem.map_or(Ok(chains), Err)
    }

    /// Returns the tail of a segment and the last commit position stored with a record.
    fn segment(&self, partition: PartitionId, epoch: Epoch, base: Lsn) -> Result<StoredSegment, Problem> {
        let unsealed = self.retained.unsealed.lock();
        let runs = unsealed.of_segment((partition, epoch));
        let in_memory = runs.map(|run| (run.end().previous(), run.committed)).max();
        drop(unsealed);
        // Files that are not sealed have the latest frames, so the database matters only if they have no record of the
        // segment.
        let last = match in_memory {
            Some(last) => Some(last),
            None => self.last_row((partition, epoch))?,
        };
        let (tail, committed) = match last {
            None => (base, Lsn::ZERO),
            Some((lsn, committed)) if base <= lsn && lsn < Lsn(u64::MAX) => (lsn.next(), committed),
            Some((lsn, _)) => {
                let record = format!("record {lsn} of log {partition} under {epoch}");
                return Err(Problem::Damaged(record));
            }
        };
        Ok(StoredSegment { base, tail, committed })
    }

    /// Returns the LSN of the last record of a segment that the database stores or indexes, and the commit position
    /// stored with it. Returns `None` if there is no such record. A damaged row still counts as stored, because its
    /// record was acknowledged.
    fn last_row(&self, segment: SegmentId) -> Result<Option<(Lsn, Lsn)>, DatabaseError> {
        let end = Key::Record(segment.0, segment.1, Lsn(u64::MAX)).encode();
        let Some((key, value)) = self.db.last_until(end.as_ref())? else {
            return Ok(None);
        };
        let (lsn, committed) = match Key::decode(&key) {
            Some(Key::Record(log, epoch, lsn)) if (log, epoch) == segment => {
                (lsn, read_record(log, epoch, lsn, &value).map(|(_, record)| record))
            }
            Some(key @ Key::Run(log, epoch, lsn)) if (log, epoch) == segment => {
                (lsn, Run::from_row(key, &value).map(|run| run.committed))
            }
            _ => return Ok(None),
        };
        Ok(Some((lsn, committed.unwrap_or(Lsn::ZERO))))
    }

    /// Reads records of a segment from the beginning of `wanted`, until their size reaches `bytes_max`. The result ends
    /// before a damaged record. It is [`DiskRead::Corrupt`] only if the first record cannot be read.
    pub(crate) fn read(&self, segment: SegmentId, wanted: Range<Lsn>, bytes_max: usize) -> DiskRead {
        let from = wanted.start;
        let mut found = Selection::new(wanted.clone(), bytes_max);
        let _pinned = self.retained.pin();
        // Look in memory before the database. A run leaves memory only after it has reached the database, so this order
        // cannot miss a run that is moving.
        let unsealed = self.retained.unsealed.lock();
        if let Some(run) = unsealed.of_segment(segment).find(|run| run.contains(from)) {
            found.add_run(run);
        }
        drop(unsealed);
        if found.locations.is_empty() {
            let key = |lsn| Key::Record(segment.0, segment.1, lsn).encode();
            let first = key(from);
            // A run has the key of its last record, which can be beyond the wanted ones.
            let end = key(Lsn(u64::MAX));
            let mut visit = |key: &[u8], value: &[u8]| match found.add_row(key, value) {
                Some(()) if !found.is_full() => ControlFlow::Continue(()),
                _ => ControlFlow::Break(()),
            };
            if let Err(error) = self.db.scan(first.as_ref(), end.as_ref(), &mut visit) {
                let partition = segment.0;
                let lsn = found.wanted.start;
                tracing::error!(%partition, %lsn, %error, "cannot read the log database");
            }
        }
        let mut records = found.records;
        records.append(&mut self.retained.read(&found.locations));
        if records.is_empty() {
            records = self.read_restored(segment, Selection::new(wanted, bytes_max));
        }
        if records.is_empty() { DiskRead::Corrupt(from) } else { DiskRead::Records(records) }
    }

    /// Looks up records in the database one at a time, by their keys. This finds restored records that [`Self::read`]
    /// misses otherwise: their file is not sealed yet, or a scan fails on a nearby row.
    fn read_restored(&self, segment: SegmentId, mut found: Selection) -> Vec<Record> {
        while !found.is_full()
            && let Some(record) = self.retained.row(segment, found.wanted.start)
        {
            found.count(record.weight() as u64);
            found.records.push(record);
        }
        found.records
    }
}

/// The consecutive records of one reply: first those from the database, then those to read from the write-ahead log.
struct Selection {
    /// The requested records that are not selected yet.
    wanted: Range<Lsn>,
    bytes_left: u64,
    records: Vec<Record>,
    locations: Vec<Location>,
    /// The number of rows of later records that the scan has skipped in search of the index row with the next record.
    skipped: usize,
}

impl Selection {
    fn new(wanted: Range<Lsn>, bytes_max: usize) -> Self {
        Self { wanted, bytes_left: bytes_max.max(1) as u64, records: Vec::new(), locations: Vec::new(), skipped: 0 }
    }

    fn is_full(&self) -> bool {
        let count = self.records.len() + self.locations.len();
        self.wanted.is_empty() || self.bytes_left == 0 || count >= RECORDS_MAX
    }

    /// Adds the records that a row of the database contains or indexes. Returns `None` if the scan must stop, because
    /// the row is damaged or does not continue the selection.
    fn add_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let next = self.wanted.start;
        match Key::decode(key)? {
            Key::Record(log, epoch, lsn) if lsn == next && self.locations.is_empty() => {
                let (record, _) = read_record(log, epoch, lsn, value)?;
                self.count(record.weight() as u64);
                self.records.push(record);
            }
            // This row is a later record of the same file, which a repair has restored. The index row with the wanted
            // record follows it, because an index row has the key of its last record.
            Key::Record(..) if self.locations.is_empty() && self.skipped < ROW_RECORDS_MAX => {
                self.skipped += 1;
            }
            key => {
                let run = Run::from_row(key, value).filter(|run| run.contains(next))?;
                probe::reached(Probe::SealedFileRead);
                self.add_run(&run);
            }
        }
        Some(())
    }

    fn add_run(&mut self, run: &Run) {
        for location in run.locations(self.wanted.clone()) {
            if self.is_full() {
                break;
            }
            self.count(location.size());
            self.locations.push(location);
        }
    }

    fn count(&mut self, bytes: u64) {
        self.wanted.start = self.wanted.start.next();
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }
}
