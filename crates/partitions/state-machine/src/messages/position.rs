//! Positions of messages in the outbox of a partition.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::proto;

/// The size of a stored position with a term.
const POSITION_BYTES: usize = 20;

/// The position of a message in an outbox. Positions are ordered and never reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutboxPosition {
    /// The term of the leader that sent the message; 0 before version 3 of the state machine.
    pub term: u64,
    /// The record.
    pub lsn: u64,
    /// The index within the record.
    pub index: u32,
}

impl OutboxPosition {
    /// Encodes the position as a value of [`crate::keys::Table::Inbound`].
    pub fn to_bytes(self) -> Bytes {
        let mut value = BytesMut::with_capacity(POSITION_BYTES);
        value.put_u64(self.lsn);
        value.put_u32(self.index);
        if self.term > 0 {
            value.put_u64(self.term);
        }
        value.freeze()
    }

    /// Reads a value of [`crate::keys::Table::Inbound`].
    pub fn from_bytes(mut value: &[u8]) -> Option<Self> {
        Some(Self {
            lsn: value.try_get_u64().ok()?,
            index: value.try_get_u32().ok()?,
            term: match value {
                [] => 0,
                mut term => term.try_get_u64().ok()?,
            },
        })
    }
}

/// A value of [`crate::keys::Table::Inbound`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Received {
    /// The position of the last message.
    pub(crate) position: OutboxPosition,
    /// The receiver's record with the first message of the sender's term, if it had received an earlier term.
    pub(crate) term_changed_at: Option<u64>,
}

impl Received {
    pub(crate) fn to_bytes(self) -> Bytes {
        match self.term_changed_at {
            Some(lsn) => [&self.position.to_bytes()[..], &lsn.to_be_bytes()].concat().into(),
            None => self.position.to_bytes(),
        }
    }

    pub(crate) fn from_bytes(value: &[u8]) -> Option<Self> {
        let term_changed_at = value.get(POSITION_BYTES..).and_then(|mut rest| rest.try_get_u64().ok());
        Some(Self { position: OutboxPosition::from_bytes(value)?, term_changed_at })
    }
}

impl From<proto::OutboxPosition> for OutboxPosition {
    fn from(position: proto::OutboxPosition) -> Self {
        Self { term: position.term, lsn: position.lsn, index: position.index }
    }
}

impl From<OutboxPosition> for proto::OutboxPosition {
    fn from(position: OutboxPosition) -> Self {
        Self { lsn: position.lsn, index: position.index, term: position.term }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_pinned() {
        let old = OutboxPosition { term: 0, lsn: 1, index: 2 };
        assert_eq!(old.to_bytes()[..], *b"\0\0\0\0\0\0\0\x01\0\0\0\x02");
        let new = OutboxPosition { term: 3, ..old };
        assert_eq!(new.to_bytes()[12..], *b"\0\0\0\0\0\0\0\x03");
        for position in [old, new] {
            let value = position.to_bytes();
            assert_eq!(OutboxPosition::from_bytes(&value), Some(position));
            assert_eq!(OutboxPosition::from_bytes(&value[..value.len() - 1]), None);
        }
    }
}
