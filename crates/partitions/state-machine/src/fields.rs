//! Finds the fields of an encoded row without copying them. Start at [`Fields`].
//!
//! A decoded message owns its texts, and a scan would spend most of its time allocating them. prost has no messages
//! that borrow, and its public decoders cannot be inlined into a loop over fields.

use std::ops::Range;

/// The wire types of protobuf, which are the lowest three bits of a field's key.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;
/// The most bytes of a varint.
const VARINT_BYTES_MAX: usize = 10;

/// A row is not valid protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid protobuf")]
pub struct InvalidRow;

/// The position of some bytes in a row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Span {
    start: u32,
    end: u32,
}

impl Span {
    #[inline]
    pub(crate) fn all_of(row: &[u8]) -> Result<Self, InvalidRow> {
        let end = u32::try_from(row.len()).map_err(|_| InvalidRow)?;
        Ok(Self { start: 0, end })
    }

    #[inline]
    pub(crate) fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// The value of a field.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Value {
    /// An integer, a flag or an enum.
    Number(u64),
    /// Bytes, a text or a message.
    Bytes(Span),
    /// A number with a fixed size.
    Fixed,
}

/// Reads the fields of one message in a row.
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
    end: u32,
}

impl<'a> Fields<'a> {
    #[inline]
    pub(crate) fn new(row: &'a [u8], message: Span) -> Self {
        Self { rest: &row[message.range()], end: message.end }
    }

    /// The position of the next field in the row.
    #[inline]
    pub(crate) fn position(&self) -> u32 {
        self.end - self.rest.len() as u32
    }

    /// The tag and the value of the next field. `None` after the last one.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<(u32, Value)>, InvalidRow> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let key = self.number()?;
        let value = match key & 0b111 {
            VARINT => Value::Number(self.number()?),
            LENGTH_DELIMITED => {
                let length = self.number()?;
                Value::Bytes(self.take(length)?)
            }
            FIXED_32 => self.take(4).map(|_| Value::Fixed)?,
            FIXED_64 => self.take(8).map(|_| Value::Fixed)?,
            _ => return Err(InvalidRow),
        };
        Ok(Some((u32::try_from(key >> 3).map_err(|_| InvalidRow)?, value)))
    }

    #[inline(always)]
    fn number(&mut self) -> Result<u64, InvalidRow> {
        let mut number = 0;
        for (index, byte) in self.rest.iter().take(VARINT_BYTES_MAX).enumerate() {
            number |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.rest = &self.rest[index + 1..];
                return Ok(number);
            }
        }
        Err(InvalidRow)
    }

    #[inline(always)]
    fn take(&mut self, length: u64) -> Result<Span, InvalidRow> {
        let start = self.position();
        let rest = usize::try_from(length).ok().and_then(|length| self.rest.get(length..));
        self.rest = rest.ok_or(InvalidRow)?;
        Ok(Span { start, end: self.position() })
    }
}
