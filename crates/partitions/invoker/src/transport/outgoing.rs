//! Buffers frames until they are sent.

use std::collections::VecDeque;

use abide_service_protocol::{MessageType, RawEntry, frame};
use bytes::{Bytes, BytesMut};

use crate::api::LargeValue;

/// Payloads of at least this size are not copied.
const COPY_MAX: usize = 16 * 1024;

/// Maximum size of one write.
pub(crate) const PIECE_MAX: usize = 256 * 1024;

/// Frames in order. Small ones are joined to reduce the number of writes.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    finished: VecDeque<Bytes>,
    finished_length: usize,
    open: BytesMut,
    /// The part of the last frame that is not in memory yet. Invariant: no frame is added while this is set.
    unread: Option<Box<LargeValue>>,
}

impl From<Bytes> for Outgoing {
    /// Frames that are encoded already.
    fn from(frames: Bytes) -> Self {
        Self { finished_length: frames.len(), finished: [frames].into(), ..Self::default() }
    }
}

impl Outgoing {
    pub(crate) fn is_empty(&self) -> bool {
        self.finished.is_empty() && self.open.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.finished_length + self.open.len()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn put_message(&mut self, ty: MessageType, message: &impl prost::Message) {
        assert!(!self.has_unread(), "the last frame is complete");
        frame::put_message(ty, message, &mut self.open);
    }

    /// Adds an entry. With a `large_value`, its frame is incomplete until [`Self::read_value`] has read all of it.
    pub(crate) fn put_entry(&mut self, entry: RawEntry, large_value: Option<Box<LargeValue>>) {
        assert!(!self.has_unread(), "the last frame is complete");
        let more = large_value.as_ref().map_or(0, |value| value.added_bytes());
        frame::put_entry_header(entry.ty, entry.payload.len() + more, &mut self.open);
        self.put_bytes(entry.payload);
        self.unread = large_value;
    }

    /// Whether a part of the last frame is not in memory yet.
    pub(crate) fn has_unread(&self) -> bool {
        self.unread.is_some()
    }

    /// Reads more pieces of the last frame's large value, until the frame is complete or at least `bytes` wait to be
    /// sent. An error says why a piece could not be read.
    pub(crate) fn read_value(&mut self, bytes: usize) -> Result<(), String> {
        while self.len() < bytes
            && let Some(mut value) = self.unread.take()
        {
            match value.pieces.next().transpose()? {
                Some(piece) => {
                    self.put_bytes(piece);
                    self.unread = Some(value);
                }
                None => self.put_bytes(value.tail.payload),
            }
        }
        Ok(())
    }

    fn put_bytes(&mut self, bytes: Bytes) {
        if bytes.len() < COPY_MAX {
            self.open.extend_from_slice(&bytes);
        } else {
            self.finish_chunk();
            self.finished_length += bytes.len();
            self.finished.push_back(bytes);
        }
    }

    /// Removes and returns the next piece to send, of at most `length` bytes. `None` if nothing is buffered.
    pub(crate) fn take(&mut self, length: usize) -> Option<Bytes> {
        if self.finished.is_empty() {
            self.finish_chunk();
        }
        let first = self.finished.front_mut()?;
        let piece = if first.len() <= length { self.finished.pop_front()? } else { first.split_to(length) };
        self.finished_length -= piece.len();
        Some(piece)
    }

    /// Ends the current piece, which HTTP/2 sends in a DATA frame of its own.
    pub(crate) fn finish_chunk(&mut self) {
        if !self.open.is_empty() {
            let open = std::mem::take(&mut self.open).freeze();
            self.finished_length += open.len();
            self.finished.push_back(open);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn pieces_contain_all_frames_in_order() {
        let entry = |length: usize, fill: u8| RawEntry { ty: 0x0400, payload: vec![fill; length].into() };
        let entries = [entry(3, 1), entry(COPY_MAX, 2), entry(0, 3), entry(5, 4)];
        let mut expected = BytesMut::new();
        let mut outgoing = Outgoing::default();
        for entry in entries {
            frame::put_entry(&entry, &mut expected);
            outgoing.put_entry(entry, None);
        }
        assert_eq!(outgoing.len(), expected.len());
        let mut sent = Vec::new();
        while let Some(piece) = outgoing.take(1000) {
            assert!(!piece.is_empty() && piece.len() <= 1000);
            sent.extend_from_slice(&piece);
        }
        assert_eq!(sent, expected);
        assert!(outgoing.is_empty());
        assert_eq!(outgoing.len(), 0);
    }
}
