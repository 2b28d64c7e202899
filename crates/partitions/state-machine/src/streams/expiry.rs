//! Decides when a stream expires, and deletes the rows of those that are gone. Start at
//! [`Transaction::expire_streams`].
//!
//! Each use of a stream postpones its expiry, but moving its row in the queue each time would double the cost of an
//! append. The row therefore stays until it is due, and moves only then. For example, a stream that is used all day
//! long moves once a day.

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

/// A stream gets this part of its idle time in addition. Reads then need a record only once in that part.
const MARGIN_ONE_OF: u64 = 10;
/// A deletion has to read its row, so a row counts once more for each multiple of this size.
const BYTES_A_ROW: usize = 4 << 10;

impl Stream {
    /// Whether a read at this time has to postpone the expiry.
    pub fn needs_renewal(&self, now: Timestamp) -> bool {
        self.idle_ms().is_some_and(|idle| self.expires_at < now.0.saturating_add(idle))
    }

    /// For how long it may be unused, if it expires in that way.
    fn idle_ms(&self) -> Option<u64> {
        match self.expiry.and_then(|it| it.kind) {
            Some(stream_expiry::Kind::IdleMs(idle)) => Some(idle),
            Some(stream_expiry::Kind::At(_)) => None,
            // Its owner can wait for days between two appends.
            None if self.owner.is_some() && !self.is_closed => None,
            None => self.limits.map(|it| it.retention_ms).filter(|idle| 0 < *idle),
        }
    }

    fn expiry_after_use(&self, at: Timestamp) -> u64 {
        match (self.expiry.and_then(|it| it.kind), self.idle_ms()) {
            (Some(stream_expiry::Kind::At(at)), _) => at,
            (_, Some(idle)) => at.0.saturating_add(idle).saturating_add(idle / MARGIN_ONE_OF),
            (_, None) => u64::MAX,
        }
    }
}

impl Transaction<'_> {
    /// The stream with this id. One that has expired is gone from now on, although the upkeep has not reached it.
    pub(super) fn load_stream(&mut self, id: &StreamId) -> Result<Option<Stream>, StoreError> {
        let mut stream = rows::load(self.store, id)?;
        if let Some(expired) = stream.take_if(|it| it.expires_at <= self.expiry().0) {
            self.retire_stream(id, &expired);
        }
        Ok(stream)
    }

    /// Takes note of a read.
    pub(super) fn renew_stream(&mut self, id: &StreamId, stream: &mut Stream) {
        if stream.needs_renewal(self.at) {
            self.save_used_stream(id, stream);
        }
    }

    /// Stores a stream, with the expiry that follows from its use by this record.
    pub(super) fn save_used_stream(&mut self, id: &StreamId, stream: &mut Stream) {
        stream.expires_at = stream.expiry_after_use(self.latest().unwrap_or(self.at));
        if stream.due == 0 {
            // The row of the stream, and its row in the queue.
            self.earn_upkeep();
            self.earn_upkeep();
        }
        if stream.due == 0 || stream.expires_at < stream.due {
            self.queue_stream(id, stream);
        }
        self.store.put(rows::stream_key(id), stream.encode_to_vec().into());
    }

    /// Moves the stream's row in the queue to its expiry. The caller stores the stream.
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

    /// `from` is 0 for a new stream.
    fn move_in_queue(&mut self, incarnation: Incarnation, from: u64, to: u64) {
        if 0 < from {
            self.store.delete(incarnation.expiry(from));
        }
        let key = incarnation.expiry(to);
        self.heads.streams.note(&key);
        self.store.put(key, Bytes::new());
    }

    /// Takes note of a chunk with this much data in its row.
    pub(super) fn earn_stream_upkeep(&mut self, bytes: usize) {
        (0..=bytes / BYTES_A_ROW).for_each(|_| self.earn_upkeep());
    }

    /// Deletes up to `rows` replies to requests, and as many rows of streams that have expired or were deleted.
    pub(crate) fn expire_streams(&mut self, mut rows: usize) -> Result<(), StoreError> {
        let time = self.expiry().0;
        self.heads.stream_requests.delete(self.store, time, rows)?;
        while 0 < rows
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

    /// Deletes at least one part from `position` on. Returns the next position, unless all are deleted.
    fn delete_parts(
        &mut self,
        incarnation: Incarnation,
        position: Bytes,
        rows: &mut usize,
    ) -> Result<Option<Bytes>, StoreError> {
        let parts = incarnation.parts();
        let (mut doomed, mut next) = (Vec::new(), None);
        self.store.scan(&position.max(parts.clone()), &keys::prefix_end(&parts), &mut |key, row| {
            if *rows == 0 && !doomed.is_empty() {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            *rows = rows.saturating_sub(1 + row.len() / BYTES_A_ROW);
            if rows::is_chunk(key) && StreamChunk::decode(row.clone()).is_ok_and(|it| it.data.is_empty()) {
                doomed.push(rows::data_of(key));
            }
            doomed.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        doomed.into_iter().for_each(|key| self.store.delete(key));
        Ok(next)
    }
}
