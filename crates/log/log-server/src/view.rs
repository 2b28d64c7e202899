//! The in-memory state of each log, which the writer and the readers share. It consists of the log's [`ReplicaLog`],
//! the positions that are on disk, and a cache of recent records.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use abide_log::{
    FenceOutcome, FenceRequest, PublishedChain, ReadOutcome, ReadRequest, Record, ReplicaLog, SegmentStatus,
};
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::watch;

use crate::record_sizes::RecordSizes;

/// The logs by partition. Clones share them.
#[derive(Clone)]
pub(crate) struct Views(Arc<RwLock<BTreeMap<PartitionId, Arc<LogView>>>>);

impl Views {
    /// Creates the views from the logs and the chains that were found on disk.
    pub(crate) fn new(
        logs: impl IntoIterator<Item = (PartitionId, ReplicaLog)>,
        chains: impl IntoIterator<Item = (PartitionId, PublishedChain)>,
    ) -> Self {
        let views = logs.into_iter().map(|(partition, log)| (partition, Arc::new(LogView::new(log))));
        let views = Self(Arc::new(RwLock::new(views.collect())));
        for (partition, chain) in chains {
            views.get_or_create(partition).lock().store_chain(&chain);
        }
        views
    }

    pub(crate) fn get(&self, partition: PartitionId) -> Option<Arc<LogView>> {
        self.0.read().get(&partition).cloned()
    }

    pub(crate) fn get_or_create(&self, partition: PartitionId) -> Arc<LogView> {
        if let Some(view) = self.get(partition) {
            return view;
        }
        let mut views = self.0.write();
        let fresh = || Arc::new(LogView::new(ReplicaLog::default()));
        views.entry(partition).or_insert_with(fresh).clone()
    }

    pub(crate) fn partitions(&self) -> Vec<PartitionId> {
        self.0.read().keys().copied().collect()
    }

    /// Checks the invariants of each log. Call it between two batches, when the disk has everything that [`ReplicaLog`]
    /// has admitted.
    pub(crate) fn check_invariants(&self) {
        for (partition, view) in &*self.0.read() {
            let state = view.lock();
            let replica = &state.replica;
            replica.check_invariants();
            assert_eq!(state.trimmed, replica.trim_point(), "the trim point of log {partition} is on disk");
            for epoch in replica.segments().keys().chain(state.durable.keys()) {
                assert_eq!(
                    state.durable_tail(*epoch),
                    replica.tail(*epoch),
                    "the admitted records of log {partition} in {epoch} are on disk"
                );
            }
            for (epoch, recent) in &state.recent {
                let Some(first) = recent.front().map(Record::lsn) else {
                    continue;
                };
                let end = first.advance(recent.len() as u64);
                let positions = recent.iter().map(|record| (record.epoch(), record.lsn().0));
                assert!(
                    positions.eq((first.0..end.0).map(|lsn| (*epoch, lsn)))
                        && state.trimmed <= first
                        && Some(end) == state.durable_tail(*epoch),
                    "the records of log {partition} in memory, [{first}, {end}) of {epoch}, \
                     are the last ones on disk: {replica:?}"
                );
            }
        }
    }
}

/// The shared state of one log. The writer thread changes it. Connection tasks and readers read it, and also record
/// commit positions in it.
pub(crate) struct LogView {
    state: Mutex<ViewState>,
    readable: watch::Sender<Lsn>,
}

/// The state of one log, under the lock of its [`LogView`].
///
/// Invariant: `durable`, the tail of each segment, is never ahead of the disk. In contrast, `replica` already includes
/// the batch that the writer is working on.
#[derive(Default)]
pub(crate) struct ViewState {
    pub replica: ReplicaLog,
    durable: BTreeMap<Epoch, Lsn>,
    trimmed: Lsn,
    recent: BTreeMap<Epoch, VecDeque<Record>>,
    pub sizes: RecordSizes,
    /// The newest chain that a leader has stored here.
    chain: Option<PublishedChain>,
}

/// Where requested records are stored.
pub(crate) enum Lookup {
    Answer(ReadOutcome),
    /// The records are no longer in memory. Read them from the disk, up to `end`.
    Disk {
        end: Lsn,
        tail: Lsn,
        committed: Lsn,
    },
}

impl LogView {
    pub(crate) fn new(replica: ReplicaLog) -> Self {
        let tails = replica.segments().iter();
        let durable = tails.map(|(epoch, segment)| (*epoch, segment.tail)).collect();
        let trimmed = replica.trim_point();
        let state = ViewState {
            replica,
            durable,
            trimmed,
            recent: BTreeMap::new(),
            sizes: RecordSizes::default(),
            chain: None,
        };
        let readable = watch::Sender::new(state.readable());
        Self { state: Mutex::new(state), readable }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ViewState> {
        self.state.lock()
    }

    /// Subscribes to the end of the records that are both on disk here and known to be committed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Lsn> {
        self.readable.subscribe()
    }

    /// Notifies the subscribers if there are new committed records.
    pub(crate) fn announce(&self, state: MutexGuard<'_, ViewState>) {
        let readable = state.readable();
        drop(state);
        self.readable.send_if_modified(|last| {
            let newer = *last < readable;
            *last = readable.max(*last);
            newer
        });
    }

    /// Notifies the subscribers after a new segment was created. Unlike [`Self::announce`], this can lower the
    /// position: after a recovery, the new segment can begin before the end of the previous one.
    pub(crate) fn announce_segment(&self) {
        let state = self.lock();
        self.readable.send_replace(state.readable());
    }
}

impl ViewState {
    fn readable(&self) -> Lsn {
        let newest = self.durable.last_key_value();
        let readable = newest.map(|(epoch, tail)| self.replica.committed(*epoch).min(*tail));
        readable.unwrap_or(Lsn::ZERO).max(self.trimmed)
    }

    /// Fences the log, see [`ReplicaLog::fence`]. The reply names the last epoch of the stored chain as `newest` if
    /// that is higher than the epochs of the stored segments.
    pub(crate) fn fence(&mut self, request: &FenceRequest) -> FenceOutcome {
        let mut outcome = self.replica.fence(request.epoch, request.segment);
        if let FenceOutcome::Promised { newest, .. } = &mut outcome
            && let Some(known) = &self.chain
        {
            *newest = known.chain.epoch().max(*newest);
        }
        outcome
    }

    /// The newest chain that was stored.
    pub(crate) fn chain(&self) -> Option<&PublishedChain> {
        self.chain.as_ref()
    }

    /// Replaces the chain unless a newer one is stored. Returns whether it was replaced.
    pub(crate) fn store_chain(&mut self, chain: &PublishedChain) -> bool {
        let is_new = self.chain.as_ref().is_none_or(|known| chain.is_newer_than(known));
        if is_new {
            self.chain = Some(chain.clone());
        }
        is_new
    }

    /// Called when a batch is on disk. Keeps its records in memory.
    pub(crate) fn stored(&mut self, epoch: Epoch, tail: Lsn, records: &[Record]) {
        let durable = self.durable.entry(epoch).or_insert(tail);
        *durable = tail.max(*durable);
        let recent = self.recent.entry(epoch).or_default();
        for record in records {
            self.sizes.add(record);
            match recent.back() {
                Some(last) if last.lsn().next() != record.lsn() => {
                    // Records in between were trimmed and skipped.
                    recent.clear();
                    recent.push_back(record.clone());
                }
                _ => recent.push_back(record.clone()),
            }
        }
    }

    /// Returns the durable trim point, and the epochs of the segments that are on disk.
    pub(crate) fn stored_from(&self) -> (Lsn, Vec<Epoch>) {
        (self.trimmed, self.durable.keys().copied().collect())
    }

    /// Drops the records below `end` from memory.
    pub(crate) fn forget_recent(&mut self, epoch: Epoch, end: Lsn) {
        if let Some(recent) = self.recent.get_mut(&epoch) {
            while recent.front().is_some_and(|record| record.lsn() < end) {
                recent.pop_front();
            }
            if recent.is_empty() {
                self.recent.remove(&epoch);
            }
        }
    }

    /// Called when a new trim point is on disk.
    pub(crate) fn trimmed(&mut self, trimmed: Lsn, dead: &[Epoch]) {
        self.trimmed = trimmed;
        self.sizes.trim(trimmed);
        for epoch in dead {
            self.durable.remove(epoch);
        }
        let epochs: Vec<Epoch> = self.recent.keys().copied().collect();
        for epoch in epochs {
            self.forget_recent(epoch, trimmed);
        }
    }

    /// Records the commit position announced by the leader of `epoch`. Returns false if its segment
    /// is not on disk here or a higher epoch was promised.
    pub(crate) fn note_commit(&mut self, epoch: Epoch, base: Lsn, committed: Lsn) -> bool {
        self.durable.contains_key(&epoch) && self.replica.note_commit(epoch, base, committed)
    }

    /// The tail of the segment of `epoch` on disk; `None` if the segment is not on disk. Trimmed records count as
    /// stored.
    pub(crate) fn durable_tail(&self, epoch: Epoch) -> Option<Lsn> {
        self.durable.get(&epoch).map(|tail| self.trimmed.max(*tail))
    }

    pub(crate) fn lookup(&self, request: &ReadRequest) -> Lookup {
        let epoch = request.epoch;
        let from = request.from;
        // Use the trim point of `replica`, even if it is not on disk yet. `replica` counts all positions below it as
        // committed, also in a former leader's segment, whose records there may have been replaced.
        let trimmed = self.replica.trim_point();
        if from < trimmed && self.replica.has_reached(epoch) {
            return Lookup::Answer(ReadOutcome::Trimmed { trimmed });
        }
        let Some(tail) = self.durable_tail(epoch) else {
            return Lookup::Answer(ReadOutcome::Unknown);
        };
        let base = self.replica.segments().get(&epoch).map_or(from, |segment| segment.base);
        let committed = self.replica.committed(epoch);
        let end = request.end.unwrap_or(committed).min(tail);
        let mut found = Vec::new();
        if from < end && base <= from {
            let recent =
                self.recent.get(&epoch).filter(|recent| recent.front().is_some_and(|first| first.lsn() <= from));
            let Some(recent) = recent else {
                return Lookup::Disk { end, tail, committed };
            };
            let skip = recent.front().map_or(0, |first| first.lsn().until(from));
            let skip = usize::try_from(skip).unwrap_or(usize::MAX);
            let mut bytes = 0;
            for record in recent.iter().skip(skip) {
                if end <= record.lsn() || request.bytes_max <= bytes {
                    break;
                }
                bytes += record.weight();
                found.push(record.clone());
            }
        }
        Lookup::Answer(ReadOutcome::Records { records: found, tail, committed })
    }

    pub(crate) fn segments(&self) -> Vec<SegmentStatus> {
        let status = |(epoch, tail): (&Epoch, &Lsn)| {
            let segment = self.replica.segments().get(epoch)?;
            Some(SegmentStatus {
                epoch: *epoch,
                base: segment.base,
                tail: self.trimmed.max(*tail),
                committed: self.replica.committed(*epoch),
            })
        };
        self.durable.iter().filter_map(status).collect()
    }
}
