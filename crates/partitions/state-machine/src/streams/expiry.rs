//! Decides when a stream expires, and deletes the rows of expired and deleted streams. Start at
//! [`Transaction::expire_streams`].
//!
//! Each stream has a row in the *queue*, the table `StreamExpiry`, which is sorted by time. Each use of a stream
//! postpones its expiry, but moving that row each time would double the cost of an append. The row therefore stays
//! until it is due, and only then moves to the current time of expiry. For example, if a stream expires after one idle
//! day and is used constantly, its row moves about once a day.
//!
//! A stream is deleted in two steps. First its own row is deleted, and its row in the queue moves to the time 0. The
//! upkeep of this and later records then deletes its *parts*, which are its chunks and producers.

use std::ops::ControlFlow;

use abide_types::Timestamp;
use bytes::Bytes;
use prost::Message as _;

use super::StreamId;
use super::rows::{self, Incarnation};
use crate::action::Action;
use crate::apply::Transaction;
use crate::keys;
use crate::proto::{Stream, StreamChunk, stream_expiry};
use crate::store::StoreError;

/// A stream expires a tenth of its idle time later than it has to. Reads then need a record to postpone the expiry only
/// once in each tenth.
const MARGIN_ONE_OF: u64 = 10;
/// Deleting a part also reads it. A large row therefore counts as one more row of the allowance for each multiple of
/// this size.
const BYTES_A_ROW: usize = 4 << 10;

impl Stream {
    /// Whether a read at this time has to postpone the expiry.
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        self.idle_ms().is_some_and(|idle| self.expires_at < now.0.saturating_add(idle))
    }

    /// How long the stream may be unused before it expires. `None` if it expires at a fixed time, or not at all.
    fn idle_ms(&self) -> Option<u64> {
        match self.expiry.and_then(|expiry| expiry.kind) {
            Some(stream_expiry::Kind::IdleMs(idle)) => Some(idle),
            Some(stream_expiry::Kind::At(_)) => None,
            // An open stream with an owner does not expire, because the owner can wait for days between appends.
            None if self.owner.is_some() && !self.is_closed => None,
            None => self.limits.map(|limits| limits.retention_ms).filter(|idle| *idle > 0),
        }
    }

    fn expiry_after_use(&self, at: Timestamp) -> u64 {
        match (self.expiry.and_then(|expiry| expiry.kind), self.idle_ms()) {
            (Some(stream_expiry::Kind::At(at)), _) => at,
            (_, Some(idle)) => at.0.saturating_add(idle).saturating_add(idle / MARGIN_ONE_OF),
            (_, None) => u64::MAX,
        }
    }
}

impl Transaction<'_> {
    /// Loads a stream. If it has expired but the upkeep has not reached it yet, deletes it now and returns `None`.
    pub(super) fn load_stream(&mut self, id: &StreamId) -> Result<Option<Stream>, StoreError> {
        let mut stream = rows::load(self.store, id)?;
        if let Some(expired) = stream.take_if(|stream| stream.expires_at <= self.expiry_cutoff().0) {
            self.retire_stream(id, &expired);
        }
        Ok(stream)
    }

    /// Postpones the expiry of a stream that was read, unless the margin still covers this read.
    pub(super) fn renew_stream(&mut self, id: &StreamId, stream: &mut Stream) {
        if stream.needs_renewal(self.at) {
            self.save_used_stream(id, stream);
        }
    }

    /// Saves a stream, and computes its expiry from the time of this record.
    pub(super) fn save_used_stream(&mut self, id: &StreamId, stream: &mut Stream) {
        stream.expires_at = stream.expiry_after_use(self.retention_start().unwrap_or(self.at));
        if stream.due == 0 {
            // A new stream adds two rows to delete later: its own, and its row in the queue.
            self.earn_upkeep();
            self.earn_upkeep();
        }
        if stream.due == 0 || stream.expires_at < stream.due {
            self.queue_stream(id, stream);
        }
        self.store.put(rows::stream_key(id), stream.encode_to_vec().into());
    }

    /// Moves the stream's row in the queue to the time `expires_at`. The caller saves the stream.
    fn queue_stream(&mut self, id: &StreamId, stream: &mut Stream) {
        let due = stream.expires_at.max(1);
        self.move_in_queue(Incarnation::of(id, stream), std::mem::replace(&mut stream.due, due), due);
    }

    /// Deletes the row of a stream, and leaves its parts to the upkeep.
    pub(super) fn retire_stream(&mut self, id: &StreamId, stream: &Stream) {
        self.store.delete(rows::stream_key(id));
        self.move_in_queue(Incarnation::of(id, stream), stream.due, 0);
        self.actions.push(Action::StreamChanged { id: *id });
    }

    /// Moves a row in the queue from the time `from` to the time `to`. `from` is 0 for a new stream, which has no row
    /// yet.
    fn move_in_queue(&mut self, incarnation: Incarnation, from: u64, to: u64) {
        if from > 0 {
            self.store.delete(incarnation.expiry(from));
        }
        let key = incarnation.expiry(to);
        self.heads.streams.note(&key);
        self.store.put(key, Bytes::new());
    }

    /// Earns the allowance for the later deletion of a chunk that has `bytes` of data in its row.
    pub(super) fn earn_stream_upkeep(&mut self, bytes: usize) {
        (0..=bytes / BYTES_A_ROW).for_each(|_| self.earn_upkeep());
    }

    /// Deletes up to `rows` stored replies whose deadlines have passed. Then processes up to `rows` rows of the streams
    /// that are due in the queue. A stream that was used in the meantime is only moved to its new time.
    pub(crate) fn expire_streams(&mut self, mut rows: usize) -> Result<(), StoreError> {
        let time = self.expiry_cutoff().0;
        self.heads.stream_requests.delete(self.store, time, rows)?;
        while rows > 0
            && let Some((key, position)) = self.heads.streams.first(self.store, time)?
        {
            rows -= 1;
            let incarnation = Incarnation::of_expiry(&key);
            let incarnation =
                incarnation.ok_or_else(|| StoreError::contradiction("read the expiry of a stream", &key))?;
            if keys::number_in(&key) == Some(0) {
                match self.delete_parts(incarnation, position, &mut rows)? {
                    Some(next) => self.store.put(key, next),
                    None => self.store.delete(key),
                }
            } else if let Some(mut stream) = self.load_stream(&incarnation.id)? {
                self.queue_stream(&incarnation.id, &mut stream);
                self.store.put(rows::stream_key(&incarnation.id), stream.encode_to_vec().into());
            }
        }
        Ok(())
    }

    /// Deletes parts of a stream from the key `position` on, until `rows` is used up, but at least one. Returns the key
    /// at which to continue, or `None` if all parts are deleted.
    fn delete_parts(
        &mut self,
        incarnation: Incarnation,
        position: Bytes,
        rows: &mut usize,
    ) -> Result<Option<Bytes>, StoreError> {
        let parts = incarnation.parts();
        let mut doomed = Vec::new();
        let mut next = None;
        self.store.scan(&position.max(parts.clone()), &keys::prefix_end(&parts), &mut |key, row| {
            if *rows == 0 && !doomed.is_empty() {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            *rows = rows.saturating_sub(1 + row.len() / BYTES_A_ROW);
            if rows::is_chunk(key) && StreamChunk::decode(row.clone()).is_ok_and(|chunk| chunk.data.is_empty()) {
                doomed.push(rows::data_of(key));
            }
            doomed.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        doomed.into_iter().for_each(|key| self.store.delete(key));
        Ok(next)
    }
}
