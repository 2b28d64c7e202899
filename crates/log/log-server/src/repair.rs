//! Restores damaged records from other replicas.
//!
//! One leader writes all records of a segment, and the checksum of a record covers its log, epoch and position. Each
//! intact copy is therefore the right one, and a repair needs no agreement with the leader. Start at [`Repair::add`]
//! and [`Repair::restore`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_log::{LocalLog as _, LogChain, LogClient, ReadOutcome, ReadRequest, Record, Segment};
use abide_types::{Lsn, NodeId, PartitionId};

use crate::index::{RecordRange, SegmentId};
use crate::reader::DiskRead;
use crate::server::LogServer;

/// Returns the chain of a log as this node knows it from the metadata.
pub type ChainOf = Box<dyn Fn(PartitionId) -> Option<LogChain> + Send + Sync>;

/// The size of one read.
pub(crate) const READ_BYTES: usize = 1 << 20;
/// The pause after each MiB that a repair reads, which limits it to 32 MiB a second.
const PAUSE_PER_READ: Duration = Duration::from_millis(31);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of damaged ranges that are remembered. A later check finds the others again.
const RANGES_MAX: usize = 4096;
/// After this many records that no replica can return, the rest of a range waits for the next attempt.
const LOST_RECORDS_MAX: usize = 64;

/// Remembers the damaged records of a log server, and fetches intact copies of them.
pub(crate) struct Repair {
    server: Arc<LogServer>,
    client: Arc<LogClient>,
    chain_of: ChainOf,
    damaged: Vec<RecordRange>,
    /// The nodes that have not answered in this attempt.
    silent: BTreeSet<NodeId>,
}

/// The result of asking the replicas for the first records of a damaged range.
enum Fetched {
    /// Intact records, and the commit position of their segment.
    Records(Vec<Record>, Lsn),
    /// The log was trimmed up to this position, so the records are not needed.
    Trimmed(Lsn),
    /// The first record is damaged on another replica too.
    Damaged,
    /// No other replica answers, or has the record.
    Nothing,
}

impl Repair {
    pub(crate) fn new(server: Arc<LogServer>, client: Arc<LogClient>, chain_of: ChainOf) -> Self {
        Self { server, client, chain_of, damaged: Vec::new(), silent: BTreeSet::new() }
    }

    /// Whether no damage is known.
    pub(crate) fn is_done(&self) -> bool {
        self.damaged.is_empty()
    }

    /// Whether a record is known to be damaged.
    pub(crate) fn knows(&self, segment: SegmentId, lsn: Lsn) -> bool {
        self.damaged.iter().any(|range| range.segment == segment && range.records.contains(&lsn))
    }

    /// Verifies the suspected damage in `found`, and remembers the records that are still needed and really cannot be
    /// read. Returns true if there are any such records.
    pub(crate) async fn add(&mut self, mut found: Vec<RecordRange>) -> bool {
        RecordRange::merge(&mut found);
        let confirmed = self.confirm(found).await;
        let has_any = !confirmed.is_empty();
        self.damaged.extend(confirmed);
        RecordRange::merge(&mut self.damaged);
        self.damaged.truncate(RANGES_MAX);
        self.server.damage.set_damaged(&self.damaged);
        has_any
    }

    /// Tries to restore all damaged records. Those without an intact copy within reach stay damaged.
    pub(crate) async fn restore(&mut self) {
        self.silent.clear();
        let damaged = std::mem::take(&mut self.damaged);
        let mut has_restored = false;
        for range in self.confirm(damaged).await {
            has_restored |= self.restore_range(range).await;
        }
        RecordRange::merge(&mut self.damaged);
        if has_restored {
            self.server.replace_damaged_files();
        }
        self.server.damage.set_damaged(&self.damaged);
    }

    /// Returns the part of a range that a reader can still ask for; `None` if there is none. This excludes trimmed
    /// records, and records outside the segment's range in the chain, which were never committed.
    pub(crate) fn needed(&self, range: &RecordRange) -> Option<RecordRange> {
        let segment = self.segment(range.segment)?;
        let records = &range.records;
        let (trimmed, _) = self.server.views.get(range.segment.0)?.lock().stored_from();
        let start = records.start.max(trimmed).max(segment.base());
        let end = records.end.min(segment.end().unwrap_or(records.end));
        (start < end).then_some(RecordRange { segment: range.segment, records: start..end })
    }

    /// Reads the first records of a range from the local disk. Returns their number and size, which are 0 if the
    /// first one is damaged, or `None` if the process is shutting down.
    pub(crate) async fn read_locally(&self, range: &RecordRange) -> Option<(u64, usize)> {
        let RecordRange { segment, records } = range.clone();
        let read = move |server: &LogServer| match server.reader.read(segment, records, READ_BYTES) {
            DiskRead::Records(records) => (records.len() as u64, weight(&records)),
            DiskRead::Corrupt(_) => (0, 0),
        };
        self.server.blocking(read).await
    }

    /// Reads each range again, and returns the needed part from its first unreadable record on. A record may have
    /// become readable: it was moved to the database during the check, or restored earlier, or its file has returned.
    async fn confirm(&self, ranges: Vec<RecordRange>) -> Vec<RecordRange> {
        let mut confirmed = Vec::new();
        for mut range in ranges {
            while let Some(needed) = self.needed(&range)
                && let Some((count, bytes)) = self.read_locally(&needed).await
            {
                if count == 0 {
                    // A trim during the read also makes the read fail, so check again that the records are needed.
                    confirmed.extend(self.needed(&needed));
                    break;
                }
                range.records.start = needed.records.start.advance(count);
                pause(bytes).await;
            }
        }
        confirmed
    }

    /// Restores the records of `range` from intact copies, and adds those that it cannot restore to `damaged`.
    /// Returns true if any record was restored.
    async fn restore_range(&mut self, mut range: RecordRange) -> bool {
        let segment = range.segment;
        let first = range.records.start;
        let mut restored = 0;
        let mut lost = 0;
        while range.len() > 0 && lost < LOST_RECORDS_MAX && self.server.has_room_to_apply() {
            let from = range.records.start;
            range.records.start = match self.fetch(&range).await {
                Fetched::Records(records, committed) => {
                    let count = records.len() as u64;
                    if !self.store(segment, records, committed).await {
                        break;
                    }
                    restored += count;
                    from.advance(count)
                }
                Fetched::Trimmed(first) => first,
                Fetched::Damaged => {
                    lost += 1;
                    self.damaged.push(RecordRange::of(segment, from));
                    from.next()
                }
                Fetched::Nothing => break,
            };
        }
        if range.len() > 0 {
            self.damaged.push(range);
        }
        if restored > 0 {
            let (partition, epoch) = segment;
            tracing::warn!(%partition, %epoch, %first, records = restored, "restored damaged records of the log; check the disk");
            self.server.metrics.restored_records.increment(restored);
            self.server.damage.add_restored(partition, restored);
        }
        restored > 0
    }

    /// Looks for intact copies of the first records of `range`. Asks the memory of this log server first, which can
    /// still have recent records, and then the other replicas.
    async fn fetch(&mut self, range: &RecordRange) -> Fetched {
        let request = ReadRequest {
            partition: range.segment.0,
            epoch: range.segment.1,
            from: range.records.start,
            end: Some(range.records.end),
            bytes_max: READ_BYTES,
        };
        let segment = self.segment(range.segment);
        let others = segment.iter().flat_map(Segment::nodes);
        let others = others.filter(|node| *node != self.client.node() && !self.silent.contains(node));
        let mut sources: Vec<Option<NodeId>> = others.map(Some).collect();
        sources.insert(0, None);
        let mut fetched = Fetched::Nothing;
        for source in sources {
            match self.ask(source, request).await {
                Some(ReadOutcome::Records { mut records, committed, .. }) if !records.is_empty() => {
                    // The client has verified that they continue from the requested position.
                    records.retain(|record| range.records.contains(&record.lsn()));
                    return Fetched::Records(records, committed);
                }
                Some(ReadOutcome::Trimmed { trimmed }) if request.from < trimmed => {
                    return Fetched::Trimmed(trimmed);
                }
                Some(ReadOutcome::Corrupt { .. }) => fetched = Fetched::Damaged,
                _ => {}
            }
        }
        fetched
    }

    /// Reads from the log server of `node`, or from this log server's memory if `node` is `None`. Returns `None` if the
    /// call fails, or if the records are not in memory.
    async fn ask(&mut self, node: Option<NodeId>, request: ReadRequest) -> Option<ReadOutcome> {
        let Some(node) = node else {
            return Some(self.server.read_cached(&request)?.outcome);
        };
        let reply = self.client.read(node, request, Duration::ZERO, READ_TIMEOUT);
        let reply = reply.await.inspect_err(|error| {
            tracing::debug!(%node, %error, "cannot read records for a repair");
            self.silent.insert(node);
        });
        Some(reply.ok()?.outcome)
    }

    /// Writes restored records to the database. Returns true if the write succeeded.
    async fn store(&self, segment: SegmentId, records: Vec<Record>, committed: Lsn) -> bool {
        let bytes = weight(&records);
        let write = move |server: &LogServer| server.reader.retained.restore(segment, &records, committed);
        let written = self.server.blocking(write).await;
        if let Some(Err(error)) = &written {
            tracing::error!(partition = %segment.0, %error, "cannot store restored records of the log");
        }
        pause(bytes).await;
        matches!(written, Some(Ok(())))
    }

    fn segment(&self, (log, epoch): SegmentId) -> Option<Segment> {
        let chain = (self.chain_of)(log)?;
        chain.segments().iter().find(|segment| segment.epoch() == epoch).cloned()
    }
}

fn weight(records: &[Record]) -> usize {
    records.iter().map(Record::weight).sum()
}

async fn pause(bytes: usize) {
    sleep(PAUSE_PER_READ.mul_f64(bytes as f64 / READ_BYTES as f64)).await;
}
