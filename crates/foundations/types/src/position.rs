//! Nodes, epochs and log positions.

use std::fmt;
use std::num::NonZeroU16;
use std::str::FromStr;

/// Identifies a node of a cluster. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "N{}", self.0)
    }
}

impl FromStr for NodeId {
    type Err = std::num::ParseIntError;

    /// Parses `N3` or `3`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix('N').unwrap_or(text).parse().map(Self)
    }
}

/// The number of times that a node has started. Messages of earlier generations are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Generation(pub u32);

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// One run of a node, from start to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeIncarnation {
    /// The node.
    pub node: NodeId,
    /// The generation.
    pub generation: Generation,
}

impl fmt::Display for NodeIncarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node, self.generation)
    }
}

/// A number granted by the metadata plane. A higher epoch replaces all lower ones. An epoch owns
/// exactly one segment. 0 is lower than any granted epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The next epoch.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("an epoch never exceeds 64 bits"))
    }

    /// The first epoch of a later range. A range has more epochs than a partition ever needs, so
    /// the result is greater than all epochs of this range, including those whose grants were lost.
    /// `None` beyond the last range.
    pub fn next_range(self, ranges: NonZeroU16) -> Option<Self> {
        let range = (self.0 >> Self::RANGE_BITS) + u64::from(ranges.get());
        range.checked_mul(1 << Self::RANGE_BITS).map(Self)
    }

    /// The lower bits of an epoch, which count the epochs of its range.
    pub const RANGE_BITS: u32 = 32;
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

/// A position in one partition's log. Contiguous across segments, starting at 1. A *tail* is the
/// position of the next record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Lsn(pub u64);

impl Lsn {
    /// The position before the first record.
    pub const ZERO: Self = Self(0);
    /// The position of the first record, and the tail of an empty log.
    pub const FIRST: Self = Self(1);

    /// The next position.
    #[must_use]
    pub fn next(self) -> Self {
        self.advance(1)
    }

    /// The position after `count` more records.
    #[must_use]
    pub fn advance(self, count: u64) -> Self {
        Self(self.0.checked_add(count).expect("an LSN never exceeds 64 bits"))
    }

    /// The previous position, or [`Lsn::ZERO`] if there is none.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The number of records in `[self, tail)`, or 0 if `tail` is not greater.
    pub fn until(self, tail: Self) -> u64 {
        tail.0.saturating_sub(self.0)
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_range_is_above_all_epochs_of_this_range() {
        let next = |epoch, ranges| Epoch(epoch).next_range(ranges);
        let one = NonZeroU16::MIN;
        assert_eq!(next(0, one), Some(Epoch(1 << 32)));
        assert_eq!(next((1 << 32) - 1, one), Some(Epoch(1 << 32)));
        assert_eq!(next(1 << 32, one), Some(Epoch(2 << 32)));
        assert_eq!(next(7, NonZeroU16::MAX), Some(Epoch(0xffff << 32)));
        assert_eq!(next(u64::MAX, one), None);
    }
}
